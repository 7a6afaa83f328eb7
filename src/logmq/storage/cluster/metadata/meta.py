"""`Meta` on the KV store: a topic is a key, and every change a transaction that requires this broker to be alive.

topics/<name>          JSON: format, log ids, overrides, created_ms; while the topic is being dropped also `dropping`
                       and the lanes that may still hold its logs; `format_facts`, see `TopicMetadata`; during a
                       conversion, its format is `converting` and `unconverted` lists the partitions that are left
entries/<kind>/<key>   a small text, such as a user or a rule
counters               JSON: the next log id, producer id and node id, the cluster's id, and the version of topics and
                       entries
changes/<broker>       a random token of that broker's last change

Every broker may change them, and finds the changes of others by polling the version. Each change also writes the
counters and its token. If a change is sent again because no answer came, only one of the attempts can succeed, however
late the other arrives, as both compare the counters; and the token shows whether one has, despite later changes.

A change of topics or entries returns only when it is in the object store too (catalog_writer.py).
"""

import asyncio
import json
from base64 import urlsafe_b64encode
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import suppress
from typing import Any, NamedTuple

from msgspec.structs import replace

from logmq.config import Config, topic_settings
from logmq.config.topics import altered_overrides
from logmq.diagnostics.log_relay import logger
from logmq.errors import Throttled, TopicExists, Unavailable, UnknownTopic
from logmq.limits import CLUSTER_PLACES_KEPT_MAX, LOG_IDS_PER_MS
from logmq.model import Format, KeyLayout, SettingValue, TopicMetadata
from logmq.runtime.clock import Clock
from logmq.runtime.pacing import Backoff
from logmq.runtime.sources import uuid4
from logmq.storage.cluster.formats import CHANGES, COUNTERS, ENTRIES, LANE_COUNT, TOPICS, lane_of
from logmq.storage.cluster.metadata.catalog_writer import CatalogWriter
from logmq.storage.cluster.services.services import (
    RETRY_MAX_S,
    RETRY_S,
    KVStore,
    ServiceTimeout,
    StoredValue,
    until_answered,
)
from logmq.storage.conversion import specs_with_copies
from logmq.storage.engine import EntryCheck, LogSpec, ReviseLayout
from logmq.storage.key_facts import key_facts, other_overrides, with_key_facts

_log = logger("logmq.storage.cluster.meta")

_VERSION = "version"
_POLICY = "cleanup.policy"
_KEY_FACTS = "key_facts"
_FACTS = "format_facts"
_CONVERTING = "converting"
"""The stored format of a topic while its logs are being replaced."""
_DROP_POLL_S = 0.05
_TIME_MAX_S = 30.0
"""The time limit for a read or change, including the wait for its turn; clients get an error before they give up."""
_START_TIME_MAX_S = 6.0
"""The time limit for a read or change at the start of a broker, which somebody may be watching."""
_SAVE_TIME_MAX_S = 10.0
"""The time limit for saving a change in the object store. Other changes of topics wait behind it."""

type Fields = dict[str, Any]
type Change = Callable[[Fields, str | None], str | None]
"""Gets the counters, which it may increase, and a key's value, and returns the new one. None stands for no key."""
type TopicChange = Callable[[Fields, Fields | None], Fields | None]
"""Gets the counters, which it may increase, and a topic's fields, and returns the new ones. None means no topic."""
_NO_ENTRIES: Mapping[str, str | None] = {}


class _PolledTopic(NamedTuple):
    """A topic as a poll has found it. Its text is decoded only once, since each change causes a poll of all topics."""

    text: bytes
    fields: Fields
    metadata: TopicMetadata

    @property
    def is_dropping(self) -> bool:
        """Whether its drop has begun."""
        return bool(self.fields.get("dropping"))


class ClusterMeta:
    """The cluster's topics in the state of the last poll; users, rules and the like as entries."""

    def __init__(
        self,
        kv: KVStore,
        incarnation: str,
        alive: Mapping[str, int],
        config: Config,
        clock: Clock,
        catalog: CatalogWriter | None = None,
    ) -> None:
        """`alive` is the condition of transactions: that this broker's key exists, or nothing for tools.

        Tools have no `catalog` either. The brokers save their changes.
        """
        self._catalog = catalog
        self._kv = kv
        self._token_key = CHANGES + incarnation
        self._alive = dict(alive)
        self._config = config
        self._clock = clock
        self._lock = asyncio.Lock()
        self._version: int | None = None
        """The version at the last poll."""
        self._polled: StoredValue | None = None
        """The counters with that version."""
        self._last_version = 0
        """The version that was last read or written."""
        self._foreign_version = 0
        """The last version that this broker has read without having written it."""
        self._known: dict[str, _PolledTopic] = {}
        self._there: list[TopicMetadata] = []
        """The known topics that are not being dropped."""
        self._on_change: Callable[[], None] = _nothing
        self._on_drop: Callable[[], None] = _nothing
        self._on_silence: Callable[[str], None] | None = None

    def on_change(self, callback: Callable[[], None]) -> None:
        """Call `callback` after any broker's change of topics or entries, and before this broker's next one."""
        self._on_change = callback

    def on_drop(self, callback: Callable[[], None]) -> None:
        """Call `callback` when a drop is waiting to be finished."""
        self._on_drop = callback

    def on_silence(self, callback: Callable[[str], None]) -> None:
        """Call `callback` with the reason whenever a read gets no answer and is retried."""
        self._on_silence = callback

    def seen_version(self) -> int:
        """The newest version that this broker has seen. It writes no object until the catalog has that version."""
        return 0 if self._catalog is None else self._catalog.seen_version

    async def refresh(self) -> bool:
        """Load what other brokers have changed in topics or entries. Returns whether anything had changed."""
        return await self._persist(self._look)

    async def _look(self) -> bool:
        # Without the lock, so that the check of users and rules does not queue behind others in a slow database.
        polled = self._polled if self._version == self._last_version else None
        if polled is not None and await self._kv.is_current(COUNTERS, polled.revision):
            return False

        async with self._lock:
            # The counters first: the topics are of this version or newer, and if newer they are read again next time.
            counters = await self._read_counters()
            version = _version_in(counters)
            if version == self._version:
                self._polled = counters
                return False
            topics = await self._kv.under(TOPICS)
            await self._read_counters()  # so that the catalog learns of a newer version before it is used
            polled_topics = [self._decoded(key.removeprefix(TOPICS), topics[key].value) for key in sorted(topics)]
            self._known = {topic.metadata.name: topic for topic in polled_topics}
            self._there = [topic.metadata for topic in polled_topics if not topic.is_dropping]
            self._version = version
            self._polled = counters
            self._on_change()
            return True

    def _decoded(self, name: str, text: bytes) -> _PolledTopic:
        if (known := self._known.get(name)) is not None and known.text == text:
            return known
        fields = json.loads(text)
        return _PolledTopic(text, fields, self._topic(name, fields))

    def _polled_fields(self, name: str) -> Fields | None:
        return self._known[name].fields if name in self._known else None

    async def _read_counters(self) -> StoredValue | None:
        """Needs the lock. Raises: ServiceTimeout, also if etcd has gone back to an older version."""
        stored = await self._kv.get(COUNTERS)
        if self._catalog is not None:
            self._catalog.see(_version_in(stored))
        if _version_in(stored) > self._last_version:
            self._last_version = self._foreign_version = _version_in(stored)
        return stored

    async def last_foreign_change(self) -> int:
        """A number that grows whenever another broker or a command changes topics or entries.

        This reads the KV store.
        """

        async def read() -> int:
            async with self._lock:
                await self._read_counters()
            return self._foreign_version

        return await self._persist(read)

    def specs(self) -> list[LogSpec]:
        """The logs of all topics at the last poll."""
        return [spec for topic in self._there for spec in specs_with_copies(topic)]

    async def topics(self) -> list[TopicMetadata]:
        """Refresh, and return all topics except those that are being dropped. Raises: Unavailable."""
        await self.refresh()
        return list(self._there)

    async def dropping(self) -> list[TopicMetadata]:
        """Refresh, and return the topics whose drop has begun but not finished. Raises: Unavailable."""
        await self.refresh()
        return [topic for topic, _ in self.drops()]

    def has_drops(self) -> bool:
        """Whether topics were being dropped at the last poll."""
        return len(self._there) < len(self._known)

    def drops(self) -> list[tuple[TopicMetadata, set[int]]]:
        """Topics that were being dropped at the last poll, with the lanes that may still hold their logs."""
        return [(topic.metadata, set(topic.fields["lanes"])) for topic in self._known.values() if topic.is_dropping]

    async def strike(self, topic: TopicMetadata, lanes: Collection[int]) -> None:
        """Record that these lanes no longer hold logs of a topic that is being dropped. Raises: Unavailable."""

        def strike(_: Fields, fields: Fields | None) -> Fields | None:
            if fields is None or not fields.get("dropping") or tuple(fields["log_ids"]) != topic.log_ids:
                return fields  # a new topic of the same name
            left = [lane for lane in fields["lanes"] if lane not in lanes]
            return {**fields, "lanes": left} if left else None

        await self._change_topic(topic.name, strike)

    def _topic(self, name: str, fields: Fields) -> TopicMetadata:
        return _decode_topic(name, fields, self._config)

    async def create_topic(
        self, name: str, format: Format | None, partition_count: int, overrides: Mapping[str, SettingValue]
    ) -> TopicMetadata:
        """Add a topic with new log ids. Without a format it is plain, and its format stays open.

        Raises: TopicExists.
        """

        def create(counters: Fields, topic: Fields | None) -> Fields:
            if topic is not None:
                raise TopicExists(name)
            return {
                "format": (format or Format.PLAIN).value,
                _FACTS: {} if format else {"format_is_open": True},
                "log_ids": list(_take(counters, "log_id", partition_count)),
                **_settings_fields(KeyLayout(), overrides),
                "created_ms": self._clock.now_ms(),
            }

        return self._topic(name, await self._change_topic(name, create))

    async def import_topic(self, topic: TopicMetadata) -> TopicMetadata:
        """Add a topic with the log ids that it has in another store, and move the counter of ids past them.

        Raises: TopicExists.
        """

        def enter(counters: Fields, known: Fields | None) -> Fields:
            if known is not None:
                raise TopicExists(topic.name)
            counters["log_id"] = max(counters.get("log_id", 1), max(topic.log_ids) + 1)
            return fields_of(topic)

        return self._topic(topic.name, await self._change_topic(topic.name, enter))

    async def add_partitions(
        self, name: str, partition_count: int, revise: ReviseLayout | None = None
    ) -> TopicMetadata:
        """Grow a topic to `partition_count` partitions, in one transaction with the change that `revise` makes.

        Raises: UnknownTopic; Throttled: the topic is being converted.
        """

        def add(counters: Fields, topic: Fields | None) -> Fields:
            known = _undropped(name, topic)
            if known["format"] == _CONVERTING:
                raise Throttled(f"topic {name} is being converted")
            if revise is not None:
                known = self._revised(name, known, revise)
            missing = max(0, partition_count - len(known["log_ids"]))
            if missing:
                _skip_log_ids(counters, self._clock.now_ms())
            return {**known, "log_ids": [*known["log_ids"], *_take(counters, "log_id", missing)]}

        return self._topic(name, await self._change_topic(name, add))

    async def revise_layout(self, name: str, revise: ReviseLayout) -> TopicMetadata:
        """Replace a topic's key layout by what `revise` makes of it, in one transaction. Raises: UnknownTopic."""
        fields = await self._change_topic(name, lambda _, topic: self._revised(name, _undropped(name, topic), revise))
        return self._topic(name, fields)

    def _revised(self, name: str, fields: Fields, revise: ReviseLayout) -> Fields:
        topic = self._topic(name, fields)
        return {**fields, **_settings_fields(revise(topic), topic.overrides)}

    async def alter_topic(
        self,
        name: str,
        overrides: Mapping[str, SettingValue],
        *,
        reset: Collection[str] | None = None,
        revise: ReviseLayout | None = None,
    ) -> TopicMetadata:
        """Replace a topic's own settings, or with `reset` lose only those, in one transaction with `revise`.

        Raises: UnknownTopic.
        """

        def alter(_: Fields, topic: Fields | None) -> Fields:
            known = _undropped(name, topic)
            before = self._topic(name, known)
            altered = altered_overrides(before.overrides, overrides, reset)
            layout = before.key_layout if revise is None else revise(before)
            return {**known, **_settings_fields(layout, altered)}

        return self._topic(name, await self._change_topic(name, alter))

    async def begin_conversion(self, name: str) -> TopicMetadata:
        """Give a plain topic the ids of its new logs. Each new log is in the lane of the log that it replaces.

        Raises: UnknownTopic.
        """

        def begin(counters: Fields, topic: Fields | None) -> Fields:
            known = _undropped(name, topic)
            if known["format"] != Format.PLAIN:
                return known
            new_ids = [
                _take(counters, "log_id", 1 + (log_id - counters["log_id"]) % LANE_COUNT)[-1]
                for log_id in known["log_ids"]
            ]
            facts = {**known.get(_FACTS, {}), "new_log_ids": new_ids}
            return {**known, "format": _CONVERTING, _FACTS: facts, "unconverted": list(range(len(new_ids)))}

        topic = self._topic(name, await self._change_topic(name, begin))
        await self.refresh()  # so that the store knows the new logs
        return topic

    async def finish_conversion(
        self, topic: TopicMetadata, indexes: Sequence[int], *, has_records: bool
    ) -> TopicMetadata:
        """Record that these partitions use their new logs. Once all do, it is a batch topic. Raises: UnknownTopic."""
        done = set(indexes)
        if done.isdisjoint((self._polled_fields(topic.name) or {}).get("unconverted", ())):
            return topic

        def finish(_: Fields, fields: Fields | None) -> Fields:
            known = dict(_known(topic.name, fields))
            current = self._topic(topic.name, known)
            if known.get("dropping") or current.id != topic.id:
                raise UnknownTopic(topic.name)
            if not current.new_log_ids:
                return known
            current = replace(current, has_byte_offsets=current.has_byte_offsets or has_records)
            if left := [index for index in known.pop("unconverted") if index not in done]:
                return {**known, _FACTS: current.format_facts(), "unconverted": left}
            new = current.converted()
            return {**known, "format": new.format.value, "log_ids": list(new.log_ids), _FACTS: new.format_facts()}

        return self._topic(topic.name, await self._change_topic(topic.name, finish))

    async def cancel_conversion(self, name: str, drop_copies: Callable[[], Awaitable[None]]) -> TopicMetadata:
        """Return the topic as it is, since a cluster never cancels a conversion.

        Each leader switches its logs by itself, so it is never certain that no partition uses its copy.
        """
        await self.refresh()
        return self._topic(name, _known(name, self._polled_fields(name)))

    async def begin_drop(self, name: str) -> TopicMetadata:
        """Mark a topic as being dropped, and note the lanes that have its logs. Raises: UnknownTopic."""

        def drop(_: Fields, topic: Fields | None) -> Fields:
            known = _known(name, topic)
            if known["format"] == _CONVERTING:  # the copies are dropped with the other logs
                log_ids = [*known["log_ids"], *known[_FACTS]["new_log_ids"]]
                known = {**known, "format": Format.PLAIN.value, "log_ids": log_ids, _FACTS: {}}
            return {**known, "dropping": True, "lanes": sorted({lane_of(log_id) for log_id in known["log_ids"]})}

        # `finish_drop` saves it. The caller drops the logs by name, and after a pause that could be a new topic's.
        return self._topic(name, await self._commit_topic(name, drop))

    async def finish_drop(self, name: str) -> None:
        """Wait until the leaders of all lanes with logs of the topic have dropped them, see membership/member.py.

        Raises: Unavailable: it takes too long. The topic is gone for clients; its logs follow when they have leaders.
        """
        await self._save()
        deadline = asyncio.get_running_loop().time() + _TIME_MAX_S
        while asyncio.get_running_loop().time() < deadline:
            self._on_drop()
            stored = await self._persist(lambda: self._kv.get(f"{TOPICS}{name}"))
            if stored is None or not json.loads(stored.value).get("dropping"):
                await self.refresh()
                await self._save()  # or a recovery would find the drop unfinished, and the name still in use
                return
            await asyncio.sleep(_DROP_POLL_S)
        raise Unavailable(f"{name!r} is dropped; the records of partitions without a leader will be deleted later")

    async def take_producer_ids(self, count: int, at_least: int = 0) -> int:
        """Reserve `count` consecutive producer ids, from `at_least` on, in the cluster's counter. Returns the first."""
        first = 0

        def take(counters: Fields, _: str | None) -> None:
            nonlocal first
            counters["producer_id"] = max(at_least, counters.get("producer_id", 1))
            first = _take(counters, "producer_id", count)[0]

        await self._change(None, take)
        return first

    async def take_node_id(self, place: str = "", living: Collection[int] = ()) -> int:
        """The number that a broker at this place had before, unless one in `living` has it; otherwise a new one.

        Kafka clients know a broker by its number, and only then connect again to one that was restarted. It has 31
        bits, as they require. Raises: Unavailable.
        """
        taken = 0

        def take(counters: Fields, _: str | None) -> None:
            nonlocal taken
            places = counters.setdefault("places", {})
            known = places.pop(place, None)
            taken = _take(counters, "node_id", 1)[0] if known is None or known in living else known
            if place:
                places[place] = taken
            if len(places) > CLUSTER_PLACES_KEPT_MAX:
                del places[next(iter(places))]

        await self._change(None, take, time_max_s=_START_TIME_MAX_S)
        return taken

    async def is_of_first_release(self) -> bool:
        """Whether only that release has run here. Later ones record places with node ids. Raises: Unavailable."""
        stored = await self._persist(lambda: self._kv.get(COUNTERS))
        counters = {} if stored is None else json.loads(stored.value)
        return "node_id" in counters and "places" not in counters

    async def cluster_id(self) -> str:
        """The permanent id of the cluster, which is made now if the KV store has none."""
        stored = await self._persist(lambda: self._kv.get(COUNTERS))
        if stored is not None:
            return str(json.loads(stored.value)["cluster_id"])
        return str((await self._change(None, lambda _counters, _topic: None))[0]["cluster_id"])

    async def entries(self, kind: str) -> dict[str, str]:
        """Read all entries of a kind from the KV store, by key. Raises: Unavailable."""
        prefix = f"{ENTRIES}{kind}/"
        stored = await self._persist(lambda: self._kv.under(prefix))
        return {key.removeprefix(prefix): one.value.decode() for key, one in sorted(stored.items())}

    async def change_entries(self, kind: str, changes: Mapping[str, str | None]) -> None:
        """Set entries of a kind in one transaction, or remove those whose value is None. Raises: Unavailable."""
        keys = {f"{ENTRIES}{kind}/{key}": value for key, value in changes.items()}
        await self._change(None, lambda _counters, _topic: None, keys)
        await self._save()

    async def revise_entry(
        self, kind: str, key: str, revise: Callable[[str | None], str | None], check: EntryCheck | None = None
    ) -> str | None:
        """Replace an entry by what `revise` makes of its current value, and return that. None stands for no entry.

        `revise` and `check` may be called several times. Raises: Unavailable.
        """
        _, value = await self._change(f"{ENTRIES}{kind}/{key}", lambda _counters, current: revise(current), check=check)
        await self._save()
        return value

    async def forget(self) -> None:
        """Delete the token of the last change. Only for tools, which make no further changes."""
        with suppress(ServiceTimeout):
            await self._kv.commit({}, {}, [self._token_key])

    async def close(self) -> None:
        """Do nothing, since the owner of the KV store closes that."""

    async def _change_topic(self, name: str, change: TopicChange) -> Fields:
        fields = await self._commit_topic(name, change)
        await self._save()
        return fields

    async def _commit_topic(self, name: str, change: TopicChange) -> Fields:
        """Change a topic in etcd; returns its new fields, which are empty if it is gone."""

        def change_text(counters: Fields, text: str | None) -> str | None:
            fields = change(counters, None if text is None else json.loads(text))
            return None if fields is None else json.dumps(fields)

        _, text = await self._change(TOPICS + name, change_text)
        return {} if text is None else dict(json.loads(text))

    async def _save(self) -> None:
        """Wait until this broker's changes are in the object store. Raises: Unavailable."""
        if self._catalog is None:
            return
        version = self._catalog.seen_version
        reasons = ["no answer in time"]
        try:
            async with asyncio.timeout(_SAVE_TIME_MAX_S):
                await until_answered(self._catalog.save, on_failure=reasons.append)
        except TimeoutError:
            raise Unavailable(
                f"the change is in effect, but could not be saved in the object store yet ({reasons[-1]}); the brokers"
                " keep trying"
            ) from None
        if self._version is not None and self._version > version:
            # The caller is about to adopt its result, which a later change has already replaced.
            asyncio.get_running_loop().call_soon(self._on_change)

    async def _change(
        self,
        key: str | None,
        change: Change,
        entries: Mapping[str, str | None] = _NO_ENTRIES,
        time_max_s: float = _TIME_MAX_S,
        check: EntryCheck | None = None,
    ) -> tuple[Fields, str | None]:
        """Carry out a change once; returns the new counters and value. Raises: Unavailable, and as `change`."""
        made: dict[str, tuple[Fields, str | None]] = {}
        reason = "no response"
        pause_s = RETRY_S
        backoff = Backoff(2 * RETRY_S, RETRY_MAX_S)
        try:
            async with asyncio.timeout(time_max_s), self._lock:
                while True:
                    # The key first: if the counters have not changed when this commits, nor has the key.
                    current = None if key is None else await self._until_answered(lambda: self._kv.get(key))
                    stored = await self._until_answered(self._read_counters)
                    counters: Fields = {"cluster_id": _new_id()} if stored is None else json.loads(stored.value)
                    if made:
                        if (done := made.get(await self._until_answered(self._last_token))) is not None:
                            await self._until_answered(self._read_counters)  # it may have arrived since the last read
                            return done
                        # The token of a broker without a key is deleted, and then the outcome cannot be known.
                        if not await self._until_answered(self._is_alive):
                            raise Unavailable("this broker was declared dead")
                    value = change(counters, None if current is None else current.value.decode())
                    if check is not None:
                        await check(value)  # after the counters, so a change of what it reads fails the commit
                    if key is not None or entries:
                        counters[_VERSION] = counters.get(_VERSION, 0) + 1
                    token = uuid4().hex  # a new one for each attempt, as a late one may be the one that succeeds
                    made[token] = counters, value
                    before = {COUNTERS: stored} | ({} if key is None else {key: current})
                    try:
                        if await self._commit(before, made[token], key, token, entries):
                            return made[token]
                        reason = "too many conflicting changes by other brokers"
                    except ServiceTimeout as error:
                        if str(error) != reason:  # log each reason once, not at each attempt
                            reason = str(error)
                            _log.warning(
                                f"{self._kv.name} did not answer a metadata change; retrying",
                                extra={"reason": reason},
                            )
                        pause_s = backoff.next_pause_s()
                    await asyncio.sleep(pause_s)
        except TimeoutError:
            raise Unavailable(f"timed out changing the metadata in {self._kv.name}: {reason}") from None

    async def _last_token(self) -> str:
        """The token of this broker's last successful change; empty if there was none."""
        stored = await self._kv.get(self._token_key)
        return "" if stored is None else stored.value.decode()

    async def _is_alive(self) -> bool:
        return all([await self._kv.get(name) is not None for name in self._alive])

    async def _commit(
        self,
        before: Mapping[str, StoredValue | None],
        made: tuple[Fields, str | None],
        key: str | None,
        token: str,
        entries: Mapping[str, str | None],
    ) -> bool:
        """Try to commit a change; returns whether it succeeded. Raises: ServiceTimeout."""
        expected = {name: 0 if stored is None else stored.revision for name, stored in before.items()}
        counters, new_value = made
        changes = {**entries, COUNTERS: json.dumps(counters)}
        if key is not None:
            changes[key] = new_value
        puts = {name: value.encode() for name, value in changes.items() if value is not None}
        deletes = [name for name, value in changes.items() if value is None]
        if await self._kv.commit(expected | self._alive, puts | {self._token_key: token.encode()}, deletes) is None:
            return False
        self._last_version = counters.get(_VERSION, 0)
        if self._catalog is not None and (key is not None or entries):
            self._catalog.apply(counters[_VERSION], changes)
        return True

    async def _persist[T](self, ask: Callable[[], Awaitable[T]]) -> T:
        """Repeat a request until it is answered. Raises: Unavailable, when the time is up."""
        try:
            async with asyncio.timeout(_TIME_MAX_S):
                return await self._until_answered(ask)
        except TimeoutError:
            raise Unavailable(f"timed out reading the metadata from {self._kv.name}") from None

    async def _until_answered[T](self, read: Callable[[], Awaitable[T]]) -> T:
        return await until_answered(read, on_failure=self._on_silence)


def topics_in(values: Mapping[str, str], *, with_dropping: bool = False) -> list[TopicMetadata]:
    """The topics among a cluster's keys. Settings that they do not override have LogMQ's defaults."""
    config = Config()
    found = {key.removeprefix(TOPICS): json.loads(text) for key, text in values.items() if key.startswith(TOPICS)}
    return [
        _decode_topic(name, fields, config)
        for name, fields in found.items()
        if with_dropping or not fields.get("dropping")
    ]


def dropped_logs_in(values: Mapping[str, str]) -> set[int]:
    """The ids of the logs that are being dropped. Their objects may be gone already (dropped_objects.py)."""
    topics = [json.loads(text) for key, text in values.items() if key.startswith(TOPICS)]
    return {log_id for fields in topics if fields.get("dropping") for log_id in fields["log_ids"]}


def fields_of(topic: TopicMetadata) -> Fields:
    """What is stored of a topic that is neither being converted nor dropped."""
    return {
        "format": topic.format.value,
        _FACTS: topic.format_facts(),
        "log_ids": list(topic.log_ids),
        **_settings_fields(topic.key_layout, topic.overrides),
        "created_ms": topic.created_ms,
    }


def _settings_fields(layout: KeyLayout, overrides: Mapping[str, SettingValue]) -> Fields:
    return {"overrides": other_overrides(overrides), _KEY_FACTS: key_facts(layout, overrides)}


def _decode_topic(name: str, fields: Fields, config: Config) -> TopicMetadata:
    overrides = fields["overrides"]
    settings = topic_settings(config, overrides)
    format = Format.PLAIN if fields["format"] == _CONVERTING else Format(fields["format"])
    topic = TopicMetadata(name, format, tuple(fields["log_ids"]), overrides, settings, fields["created_ms"])
    topic = topic.with_format_facts(fields.get(_FACTS, {}))
    return with_key_facts(topic, fields.get(_KEY_FACTS, {}), config)


def _version_in(counters: StoredValue | None) -> int:
    return 0 if counters is None else int(json.loads(counters.value).get(_VERSION, 0))


def _nothing() -> None:
    """The default callback."""


def _known(name: str, fields: Fields | None) -> Fields:
    if fields is None:
        raise UnknownTopic(name)
    return fields


def _undropped(name: str, fields: Fields | None) -> Fields:
    """A topic's fields. One that is being dropped counts as unknown, since a change would be lost."""
    return _known(name, None if fields is None or fields.get("dropping") else fields)


def _take(counters: Fields, counter: str, count: int) -> range:
    """Reserve numbers that were never used before."""
    first = counters.get(counter, 1)
    counters[counter] = first + count
    return range(first, first + count)


def _skip_log_ids(counters: Fields, now_ms: int) -> None:
    """Let the next log id tell the time (`TopicMetadata.growths`), and still be in the lane whose turn it is."""
    behind = now_ms * LOG_IDS_PER_MS - counters["log_id"]
    counters["log_id"] += LANE_COUNT * max(1, behind // LANE_COUNT + 1)


def _new_id() -> str:
    return urlsafe_b64encode(uuid4().bytes).decode().rstrip("=")
