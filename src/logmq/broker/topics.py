"""The topics of this broker: names and settings are kept in Meta, logs in the store."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, Protocol

from msgspec.structs import replace

from logmq.broker.applied_codecs import AppliedCodecs
from logmq.broker.conversions import Conversions
from logmq.broker.refused_topics import NewTopic, RefusedTopics
from logmq.config import Config, topic_settings
from logmq.config.ignored_settings import check_names, parse_overrides
from logmq.diagnostics.callbacks import call_each
from logmq.diagnostics.log_relay import logger
from logmq.errors import (
    InternalTopic,
    InvalidPartitionCount,
    InvalidSetting,
    LogMQError,
    Throttled,
    TooManyPartitions,
    TooManyTopics,
    TopicExists,
    UnknownPartition,
    UnknownTopic,
)
from logmq.limits import PARTITION_COUNT_MAX
from logmq.model import (
    TASK_TOPIC_PREFIX,
    Format,
    SettingValue,
    TopicMetadata,
    TopicPartition,
    asks_for_compression,
    check_topic_name,
    is_internal,
    plain_compression_warning,
)
from logmq.runtime.turns import in_turns
from logmq.storage.conversion import copy_specs
from logmq.storage.engine import LogStore, Meta, ReviseLayout, specs_of

if TYPE_CHECKING:
    from logmq.peers.routed_store import RoutedStore

_log = logger(__name__)

DEFAULT = "default"
"""The value that resets a topic's setting."""
_POLICY = "cleanup.policy"
_KEY_HASH = "key.hash"
_NO_OVERRIDES: Mapping[str, str] = {}
_TURN_PARTITION_COUNT = 1000
"""Partitions that get new settings before other clients have their turn."""


class KeyMover(Protocol):
    """Carries out the changes of a topic that may move its keys."""

    async def add_partitions(self, name: str, partition_count: int) -> TopicMetadata:
        """Grow a topic to so many partitions."""
        ...

    async def store_settings(self, name: str, values: Mapping[str, SettingValue], reset: list[str]) -> TopicMetadata:
        """Set some of a topic's settings, and reset others."""
        ...


class Topics:
    """All topics by name. Changes go to Meta first, so that a crash in between leaves no unknown logs."""

    def __init__(
        self,
        meta: Meta,
        store: LogStore,
        config: Config,
        topics: Iterable[TopicMetadata],
        routed: RoutedStore | None = None,
        *,
        alone: bool = False,
    ) -> None:
        """`routed` reaches the partitions that other brokers lead. If it is `alone`, nobody else changes topics."""
        self._alone = alone
        self._meta = meta
        self._store = store
        self.config = config
        self.by_name = {topic.name: topic for topic in topics}
        """Others only read it, where a call of `get` would cost too much."""
        self._topic_count = self._partition_count = 0
        """Internal topics do not count."""
        self._names_by_id: dict[int, str] = {}
        self._index()
        self.version = 0
        """Grows with every change, so that caches derived from topics know they are stale."""
        self.changing = asyncio.Lock()
        """Held while a topic is changed."""
        self._refreshing = asyncio.Lock()
        self._refreshes_begun = 0
        """How many refreshes have begun."""
        self._gone_listeners: list[Callable[[set[str]], None]] = []
        self._grown_listeners: list[Callable[[TopicMetadata, int], None]] = []
        self._key_mover: KeyMover = self
        self._refused = RefusedTopics()
        self.codecs = AppliedCodecs(meta)
        self.conversions = Conversions(self, meta, store, routed)
        self.conversions.resume(self.by_name.values())

    def __iter__(self) -> Iterator[TopicMetadata]:
        """The topics of this moment by name, including internal ones."""
        return iter(sorted(self.by_name.values(), key=lambda topic: topic.name))

    def names(self) -> Collection[str]:
        """The names of all topics, in no order."""
        return self.by_name.keys()

    def get(self, name: str) -> TopicMetadata:
        """The topic of this name. Raises: InvalidTopicName, UnknownTopic."""
        topic = self.by_name.get(name)
        if topic is None:
            raise UnknownTopic(check_topic_name(name))
        return topic

    def with_id(self, id: int) -> TopicMetadata | None:
        """The topic with this `TopicMetadata.id`; None if there is none."""
        topic = self.by_name.get(self._names_by_id.get(id, ""))
        return topic if topic is not None and topic.id == id else None

    def check_partition(self, partition: TopicPartition) -> TopicMetadata:
        """The topic of a partition that exists. Raises: InvalidTopicName, UnknownTopic, UnknownPartition."""
        topic = self.by_name.get(partition.topic) or self.get(partition.topic)
        if not 0 <= partition.index < len(topic.log_ids):
            raise UnknownPartition(topic.name, partition.index, len(topic.log_ids))
        return topic

    # -- what other brokers do -----------------------------------------------------------------------------------------

    async def refresh(self) -> None:
        """Learn of all changes that other brokers made before this call. Raises: Unavailable."""
        required = self._refreshes_begun + 1
        async with self._refreshing:
            if self._refreshes_begun < required:  # else another waiting caller has refreshed for all of them
                self._refreshes_begun += 1
                # Even if nothing is new to Meta: it may have learnt of a change by itself just now.
                await self._meta.refresh()
                await self.reload()

    async def reload(self) -> None:
        """Adopt the topics that Meta knows now. Raises: Unavailable."""
        async with self.changing:
            topics = {topic.name: topic for topic in await self._meta.topics()}
            await self.codecs.reload(topics.values())
            if topics == self.by_name:
                return
            gone = {name for name, topic in self.by_name.items() if not _is_same(topic, topics.get(name))}
            for topic in topics.values():
                self._announce_growth(topic)
            self.by_name = topics
            self._index()
            self.version += 1
            self.conversions.resume(topics.values())
        if gone:
            call_each(self._gone_listeners, gone)

    def on_gone(self, listener: Callable[[set[str]], None]) -> None:
        """Call `listener` with the names of topics that another broker drops, even if they are created again."""
        self._gone_listeners.append(listener)

    def on_grown(self, listener: Callable[[TopicMetadata, int], None]) -> None:
        """Call `listener` with each topic that any broker has added partitions to, and with their former number."""
        self._grown_listeners.append(listener)

    def _announce_growth(self, topic: TopicMetadata) -> None:
        known = self.by_name.get(topic.name)
        if known is not None and known.id == topic.id and known.partition_count < topic.partition_count:
            call_each(self._grown_listeners, topic, known.partition_count)

    def adopt(self, topic: TopicMetadata) -> None:
        """Take over what Meta has returned after a change of format. The caller holds `changing`."""
        known = self.by_name.get(topic.name)
        if known is not None and known.id == topic.id and known != topic:  # else `reload` will notice the difference
            self.by_name[topic.name] = topic
            self.version += 1

    def _index(self) -> None:
        self._names_by_id = {topic.id: name for name, topic in self.by_name.items()}
        clients = [topic for topic in self.by_name.values() if not topic.internal]
        self._topic_count, self._partition_count = len(clients), sum([topic.partition_count for topic in clients])

    async def find(self, name: str) -> TopicMetadata:
        """The topic of this name, even if another broker created it a moment ago. Raises: as `get`, Unavailable."""
        if name not in self.by_name:
            check_topic_name(name)
            await self._await_changes()
        return self.get(name)

    async def find_partition(self, partition: TopicPartition) -> TopicMetadata:
        """The topic of a partition that exists, even if another broker added the partition a moment ago.

        Raises: InvalidTopicName, UnknownTopic, UnknownPartition, Unavailable.
        """
        if partition.index >= (await self.find(partition.topic)).partition_count:
            await self._await_changes()
        return self.check_partition(partition)

    async def _await_changes(self) -> None:
        """Learn of all changes of topics that were made before this call.

        In a cluster, that reads all topics. A single broker only has to wait for a change of its own.
        """
        if self._alone:
            async with self.changing:
                return
        await self.refresh()

    def check_new(
        self, name: str, partition_count: int | None, overrides: Mapping[str, str], *, internal: bool = False
    ) -> tuple[int, dict[str, SettingValue]]:
        """The partition count and the settings that a new topic would have.

        Raises: InvalidTopicName, InternalTopic, TopicExists, InvalidPartitionCount, InvalidSetting, TooManyTopics,
            TooManyPartitions.
        """
        check_topic_name(name)
        assert is_internal(name) or not internal, f"{name} is missing in INTERNAL_TOPICS"
        if is_internal(name) and not internal:
            raise InternalTopic(name)
        count = self.config.partition_count if partition_count is None else partition_count
        _check_count(count)
        if name in self.by_name:
            raise TopicExists(name)
        if not internal:
            self._check_limits(count)
        return count, parse_overrides(overrides)

    def limited_counts(self) -> tuple[int, int]:
        """The numbers of topics and partitions that count towards `topics_max` and `partitions_max`."""
        return self._topic_count, self._partition_count

    def _check_limits(self, partition_count: int, *, topic_count: int = 1) -> None:
        """Check that so many more are allowed. Raises: TooManyTopics, TooManyPartitions."""
        config = self.config
        if topic_count and self._topic_count >= config.topics_max:
            raise TooManyTopics(config.topics_max)
        if self._partition_count + partition_count > config.partitions_max:
            raise TooManyPartitions(self._partition_count + partition_count, config.partitions_max)

    async def create(
        self,
        name: str,
        *,
        format: Format | None,
        partition_count: int | None = None,
        overrides: Mapping[str, str] = _NO_OVERRIDES,
        internal: bool = False,
    ) -> TopicMetadata:
        """Create a topic with empty logs, by default as many as `partition_count` of the settings says.

        Without a `format` it is batch if it is for tasks, or its settings need keys or name a codec. Otherwise its
        first message decides.
        Durability: it survives a power cut when this returns. Raises: as `check_new`, and DiskFull, Throttled.
        """
        try:
            _, values = self.check_new(name, partition_count, overrides, internal=internal)
        except InvalidSetting:
            self._refused.note(name, NewTopic(format, partition_count, overrides))
            raise
        if not internal and topic_settings(self.config, values).is_compacted:
            if format is Format.PLAIN and _POLICY in values:
                raise InvalidSetting(_POLICY, "compaction needs keys, which format=plain lacks; leave the format out")
            format = Format.BATCH
        if format is None and (asks_for_compression(values) or name.startswith(TASK_TOPIC_PREFIX)):
            format = Format.BATCH
        async with self.changing:
            # Checked again: others may have been quicker.
            count, values = self.check_new(name, partition_count, overrides, internal=internal)
            await self.codecs.note_set(name, values)
            topic = await self._meta.create_topic(name, format, count, values)
            try:
                await self._store.create(specs_of(topic))
            except BaseException:
                await self._meta.begin_drop(name)
                await self._meta.finish_drop(name)
                raise
            self.by_name[name] = topic
            self._names_by_id[topic.id] = name
            self._refused.forget(name)
            if not internal:
                self._topic_count += 1
                self._partition_count += count
            self.version += 1
        _warn_if_plain(topic, values)
        return topic

    async def ensure(self, name: str, *, format: Format) -> tuple[TopicMetadata, bool]:
        """The topic, created if missing and if `auto_create_topics` allows it, and whether this call created it.

        Raises: as `create`, UnknownTopic.
        """
        if name in self.by_name:
            return self.by_name[name], False
        if not self.config.auto_create_topics:
            return await self.find(name), False
        new = self._refused.automatic(name, format)
        try:
            return await self.create(name, **new._asdict()), True
        except TopicExists:  # another client was quicker
            return await self.find(name), False

    async def alter(
        self, name: str, *, partition_count: int | None = None, overrides: Mapping[str, str] = _NO_OVERRIDES
    ) -> TopicMetadata:
        """Add partitions and change settings; the value `DEFAULT` resets one.

        Raises: UnknownTopic, InternalTopic, InvalidPartitionCount, InvalidSetting, TooManyPartitions, DiskFull,
            Throttled.
        """
        reset = [setting for setting, text in overrides.items() if text.lower() == DEFAULT]
        check_names(reset)
        values = parse_overrides({setting: text for setting, text in overrides.items() if setting not in reset})
        topic = await self.find(name)
        if _POLICY in overrides and topic_settings(self.config, values).is_compacted:
            await self._prepare_for_compaction(topic, partition_count)
        async with self.changing:
            topic = self.get(name)
            if topic.internal:
                raise InternalTopic(name)
            if partition_count is not None:  # checked first, so that a refused request changes nothing
                self._check_more(topic, partition_count)
        if overrides:
            changer = self._key_mover if _KEY_HASH in overrides else self
            topic = await changer.store_settings(name, values, reset)
        if partition_count is not None:
            topic = await self._key_mover.add_partitions(name, partition_count)
        if asks_for_compression(values) and not topic.new_log_ids:
            with suppress(LogMQError):  # the settings are stored, even if the topic has to stay plain
                topic = await self.conversions.prepare_for_keys(name)
            _warn_if_plain(topic, values)
        return topic

    async def _prepare_for_compaction(self, topic: TopicMetadata, partition_count: int | None) -> None:
        """Make sure that a topic can have keys. Raises: InvalidSetting, and as `_check_more`."""
        if partition_count is not None:
            self._check_more(topic, partition_count)
        if not topic.internal and (await self.conversions.prepare_for_keys(topic.name)).format is Format.PLAIN:
            raise InvalidSetting(
                _POLICY,
                f"compaction needs keys, and topic {topic.name} is plain; first change it to format=batch with:"
                f" logmq topic convert {topic.name}",
            )

    def _check_more(self, topic: TopicMetadata, partition_count: int) -> None:
        """Check that a topic can have so many partitions. Raises: InvalidPartitionCount, TooManyPartitions."""
        _check_count(partition_count)
        before = topic.partition_count
        if topic.new_log_ids:
            raise Throttled(f"topic {topic.name} cannot get more partitions while it is being converted", 1000)
        if partition_count < before:
            raise InvalidPartitionCount(partition_count, f"cannot reduce topic {topic.name!r} from {before} partitions")
        self._check_limits(partition_count - before, topic_count=0)

    def move_keys_with(self, mover: KeyMover) -> None:
        """Let `alter` leave it to `mover` to call `store_settings` and `add_partitions`."""
        self._key_mover = mover

    async def store_settings(
        self, name: str, values: Mapping[str, SettingValue], reset: list[str], revise: ReviseLayout | None = None
    ) -> TopicMetadata:
        """The last step of a change of settings, which begins with `alter`. Raises: as `alter`."""
        async with self.changing:
            self.get(name)  # it may have been dropped meanwhile
            await self.codecs.note_set(name, values)
            topic = await self._meta.alter_topic(name, values, reset=reset, revise=revise)
            specs = specs_of(topic)
            async for start in in_turns(range(0, len(specs), _TURN_PARTITION_COUNT), 1):
                await self._store.configure(specs[start : start + _TURN_PARTITION_COUNT])
            self._announce_growth(topic)
            self.by_name[name] = topic
            self.version += 1
        return topic

    async def add_partitions(
        self, name: str, partition_count: int, revise: ReviseLayout | None = None
    ) -> TopicMetadata:
        """The last step of a growth, which begins with `alter`. Raises: as `alter`."""
        async with self.changing:
            topic = self.get(name)
            self._check_more(topic, partition_count)  # again: another request may have added some
            before = topic.partition_count
            topic = await self._meta.add_partitions(name, partition_count, revise)
            await self._store.create(specs_of(topic, first=before))
            self._announce_growth(topic)
            self.by_name[name] = topic
            self._partition_count += partition_count - before
            self.version += 1
        return topic

    async def revise_layout(self, name: str, revise: ReviseLayout) -> TopicMetadata:
        """Replace a topic's key layout by what `revise` makes of it, with no other change in between.

        Raises: UnknownTopic, DiskFull, Unavailable.
        """
        async with self.changing:
            topic = await self._meta.revise_layout(name, revise)
            if self._alone:
                self.adopt(replace(self.get(name), key_layout=topic.key_layout))
        if not self._alone:
            await self.refresh()  # other brokers may have changed more of it
        return self.get(name)

    async def drop(self, name: str, *, internal: bool = False) -> None:
        """Delete a topic and its records. Durability: it stays deleted after a power cut once this returns.

        Raises: UnknownTopic; InternalTopic, unless the broker itself asks with `internal`.
        """
        await self.find(name)
        async with self.changing:
            topic = self.get(name)
            if topic.internal and not internal:
                raise InternalTopic(name)
            await self._meta.begin_drop(name)
            if self.by_name.pop(name, None) is not None:
                self._names_by_id.pop(topic.id, None)
                if not topic.internal:
                    self._topic_count -= 1
                    self._partition_count -= topic.partition_count
            self.version += 1
            copies = [copy.partition for copy in copy_specs(topic) if self._store.leads(copy.partition)]
            await self._store.drop([*topic.partitions(), *copies])
            await self.codecs.forget(name)  # before another broker can create a topic of this name
            await self._meta.finish_drop(name)


def may_have_had_id(topic: TopicMetadata, topic_id: int) -> bool:
    """Whether this may be the topic that had the id, rather than one that a client has created in its place.

    Its id has changed if it was found by its files, or if Meta is an older copy: a new topic never has a lower one.
    """
    return topic.is_found or topic.id <= topic_id


def _is_same(topic: TopicMetadata, other: TopicMetadata | None) -> bool:
    """Whether `other` is this very topic, not a new one of the same name."""
    return other is not None and other.id == topic.id


def _check_count(count: int) -> None:
    if not 1 <= count <= PARTITION_COUNT_MAX:
        raise InvalidPartitionCount(count, f"a topic has 1 to {PARTITION_COUNT_MAX} partitions")


def _warn_if_plain(topic: TopicMetadata, changed: Mapping[str, SettingValue]) -> None:
    """The answers of the text protocol and of Kafka's have no place for a warning, so it is logged."""
    if topic.format is Format.PLAIN and asks_for_compression(changed):
        _log.warning(plain_compression_warning(topic.name), extra={"topic": topic.name})
