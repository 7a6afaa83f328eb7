"""Chooses the partition of each message that is sent to a topic, and leaves optional headers out for a plain one."""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from itertools import islice
from operator import attrgetter
from typing import NamedTuple

from logmq.api.arguments.values import Outgoing, Run, Single
from logmq.api.kafka.cluster import ClusterClient, Layout, LayoutWatch
from logmq.api.kafka.key_hashes import partitions_of
from logmq.api.kafka.retry import is_transient
from logmq.api.sending.runs import divided, keys_in
from logmq.client.address import Address
from logmq.client.errors import ProtocolViolation
from logmq.client.http_link import RequestRefused
from logmq.diagnostics.log_relay import logger
from logmq.errors import Throttled
from logmq.limits import MIB, PLACED_KEYS_MAX
from logmq.model import Format, KeyHash
from logmq.runtime.clock import monotonic
from logmq.wire.http.call import HttpRequest
from logmq.wire.http.records import PLACE_KEYS, SHOW_PARTITIONER, KeysToPlace
from logmq.wire.http.topics import DESCRIBE_TOPIC
from logmq.wire.key_layouts import KeysMoved
from logmq.wire.partitioner import PARTITIONERS, crc32_partition_of

_log = logger("logmq.client")

_OPTIONAL_SIZE = attrgetter("optional_size")
_FRESH_S = 5.0
"""For how long a topic's layout is used. If its keys move sooner, the broker refuses them."""
_KNOWN_SIZE_MAX = 16 * MIB
_KNOWN_KEY_OVERHEAD = 100
"""The memory for the partitions of one topic's keys, and what each takes besides its bytes."""


class _Lookup(NamedTuple):
    """What one `refresh` has found. It is replaced as a whole, so another thread never sees parts of two."""

    fresh_until_s: float
    partition_count: int
    key_hash: KeyHash | None
    """None if no message had a key."""
    known: Mapping[bytes, int] | None = None
    """If the hash is not enough, the partitions of the keys that the broker was asked for."""


_EXPIRED = _Lookup(float("-inf"), 0, None)


class Route:
    """A topic's partitions and their leaders, as last seen."""

    def __init__(self, cluster: ClusterClient, topic: str, *, is_guess: bool = False) -> None:
        """With `is_guess`, the broker chooses the partitions in the end, so keys are only hashed."""
        self._cluster = cluster
        self._layouts = LayoutWatch(cluster, topic)
        self._is_guess = is_guess
        self._lookup = _EXPIRED
        self._key_hash: KeyHash = "murmur2"
        self._has_strays = False
        self._known: dict[bytes, int] = {}
        self._known_size = 0
        self._left_behind: dict[bytes, int] = {}
        """The partitions of keys that are not where the hash leads. Another producer may move them at any time."""
        self.layout_version = 0
        """That by which keys are placed; 0 if there are none, or if the broker does not tell."""
        self._refused_version: int | None = None
        self._has_keys = False
        self._has_optional_headers = False
        self._warning: str | None = None
        """The broker's last warning about the topic's keys that was logged."""
        self.may_be_plain = True
        """False once the topic is known to have the batch format, which it then keeps."""
        self.turn = -1
        """Advances whenever messages are placed. Those without a key go to the partition after it."""
        self.topic = topic
        self.layout = Layout(b"", ())
        self.partition_count = 0

    def leader(self, partition: int) -> Address | None:
        """The leader of a partition; None if there is none."""
        leaders = self.layout.leaders
        return leaders[partition] if partition < len(leaders) else None

    def expire(self) -> None:
        """Make the next message wait for `refresh`."""
        self._lookup = _EXPIRED

    def note_refused(self, layout_version: int) -> None:
        """Note that a leader no longer accepts keys that were placed by this version."""
        if layout_version == self.layout_version:
            self._refused_version = layout_version
            self.expire()

    def can_place(self, messages: Sequence[Outgoing]) -> bool:
        """Whether `place` can be called without a `refresh` before it."""
        if not self._has_keys and keys_in(messages):
            self.expire()
            self._has_keys = True
        if self.may_be_plain and not self._has_optional_headers and any(map(_OPTIONAL_SIZE, messages)):
            self.expire()
            self._has_optional_headers = True
        if self._has_strays and self._unknown_keys(messages):
            return False
        named = [one.partition for one in messages if one.partition is not None]
        return monotonic() < self._lookup.fresh_until_s and (not named or max(named) < self.partition_count)

    def _unknown_keys(self, messages: Sequence[Outgoing]) -> list[bytes]:
        """The keys for whose partitions the broker has to be asked."""
        if not self._has_strays:
            return []
        keys = dict.fromkeys(keys_in(messages, to_place=True))
        return [key for key in keys if key not in self._known and key not in self._left_behind]

    def prepared_count(self, messages: Sequence[Outgoing]) -> int:
        """How many items from the front `place` can take after `prepare`. Others may have joined them meanwhile."""
        if self._lookup is _EXPIRED:
            return 0
        unknown = set(self._unknown_keys(messages))
        if not unknown:
            return len(messages)
        return next(index for index, one in enumerate(messages) if not unknown.isdisjoint(keys_in([one])))

    async def prepare(self, messages: Sequence[Outgoing], timeout_s: float) -> None:
        """Find out what `place` needs for these messages. One attempt."""
        if monotonic() >= self._lookup.fresh_until_s or not self._unknown_keys(messages):
            await self.refresh(timeout_s)
        keys = self._unknown_keys(messages)
        count = max(1, min(PLACED_KEYS_MAX, MIB // max([1, *map(len, keys)])))
        for start in range(0, len(keys), count):
            await self._ask_for_keys(keys[start : start + count], timeout_s)

    async def refresh_leaders(self, timeout_s: float, *, create: bool = True) -> None:
        """Look up the topic, which the broker may `create` if it is missing. One attempt."""
        layout = await self._layouts.layout(timeout_s, create=create)
        if layout.id != self.layout.id:  # the topic was created again
            self._forget_keys()
            self.may_be_plain = True
        self.layout = layout
        if len(self.layout.leaders) != self.partition_count:
            self.expire()
            self.partition_count = len(self.layout.leaders)

    async def refresh(self, timeout_s: float, *, create: bool = True) -> None:
        """Look up the topic, and if the messages need it, its format and how its keys are placed. One attempt."""
        await self.refresh_leaders(timeout_s, create=create)
        if self._has_keys and self.partition_count > 1:
            await self._ask_for_keys([], timeout_s)
        elif self._has_keys:
            self._adopt(1, "murmur2", has_strays=False)
        if self._refused_version == self.layout_version:  # the caller pauses, since another broker may be behind
            self._refused_version = None
            raise KeysMoved(self.topic)
        if self._has_optional_headers and self.may_be_plain:
            await self.refresh_format(timeout_s)
        key_hash = self._key_hash if self._has_keys else None
        known = self._known if self._has_strays else None
        self._lookup = _Lookup(monotonic() + _FRESH_S, self.partition_count, key_hash, known)

    async def refresh_format(self, timeout_s: float) -> None:
        """Ask for the topic's format, which Kafka's protocol tells only once messages are stored. One attempt."""
        if (topic := await self._ask(DESCRIBE_TOPIC(topic=self.topic), timeout_s)) is not None:
            self.may_be_plain = topic.format == Format.PLAIN

    async def _ask_for_keys(self, keys: list[bytes], timeout_s: float) -> None:
        """Learn how the topic's keys are placed, and the partitions of these."""
        answer = await self._ask(PLACE_KEYS(KeysToPlace(keys), topic=self.topic), timeout_s)
        if answer is None:
            shown = await self._ask(SHOW_PARTITIONER(topic=self.topic), timeout_s)
            self._adopt(0, "murmur2" if shown is None else shown.partitioner, has_strays=False)
            return
        if answer.partition_count != self.partition_count:
            self.expire()
            raise Throttled(f"topic {self.topic} has just got more partitions")

        if answer.warning not in {None, self._warning}:
            self._warning = answer.warning
            _log.warning("%s", answer.warning)

        self._adopt(answer.version, answer.partitioner, has_strays=answer.has_strays)
        homes = partitions_of(keys, self.partition_count, answer.partitioner)
        for key, partition, home in zip(keys, answer.partitions, homes, strict=True):
            if partition == home:
                self._known[key] = partition
                self._known_size += len(key) + _KNOWN_KEY_OVERHEAD
            else:
                self._left_behind[key] = partition

    def _adopt(self, version: int, key_hash: KeyHash, *, has_strays: bool) -> None:
        if version != self.layout_version:
            self._forget_keys()  # first, so that no other thread takes the old layout for the new version
        self.layout_version = version
        self._key_hash = key_hash
        self._has_strays = has_strays and not self._is_guess

    def _forget_keys(self) -> None:
        self.expire()
        self._known = {}
        self._known_size = 0
        self._left_behind = {}

    async def _ask[A](self, request: HttpRequest[A], timeout_s: float) -> A | None:
        """The answer to a request; None if it is refused, as on a port without HTTP."""
        try:
            async with self._cluster.http(timeout_s) as link:
                return await link.call(request)
        except (RequestRefused, ProtocolViolation) as error:
            if is_transient(error):
                raise
            return None

    def partition_of(self, message: Single) -> int | None:
        """The partition that `place` would choose for one message; None if `place` is needed. For any thread."""
        fresh_until_s, count, key_hash, known = self._lookup
        if monotonic() >= fresh_until_s:
            return None
        if self.may_be_plain and (message.optional_size or message.has_chosen_time):
            return None
        if message.partition is not None:
            return message.partition if message.partition < count else None
        if message.key is not None and known is not None:
            return known.get(message.key)
        if message.key is not None and count == 1:
            return None if key_hash is None else 0
        if message.key is not None:
            return None if key_hash is None else PARTITIONERS[key_hash](message.key, count)
        if message.exclusive_key is not None:
            return _partition_of_job(message.exclusive_key, count)
        return (self.turn + 1) % count

    def place(self, messages: Sequence[Outgoing]) -> Mapping[int, list[Outgoing]]:
        """The messages by partition. Those that may go anywhere stay together, in a partition chosen in turn."""
        if self.may_be_plain:
            for one in filter(_OPTIONAL_SIZE, messages):
                one.drop_optional_headers()

        count = self.partition_count
        self.turn = default = (self.turn + 1) % count
        keys = keys_in(messages, to_place=True) if count > 1 else []
        of_keys = iter(self._looked_up(keys) if self._has_strays else partitions_of(keys, count, self._key_hash))

        placed: dict[int, list[Outgoing]] = defaultdict(list)
        for one in messages:
            keyless = default if one.exclusive_key is None else _partition_of_job(one.exclusive_key, count)
            if one.partition is not None:
                placed[one.partition].append(one)
            elif not keys:
                placed[keyless].append(one)
            elif type(one) is Single:
                placed[keyless if one.key is None else next(of_keys)].append(one)
            else:
                for partition, part in divided(one, _partitions_in(one, of_keys, keyless)).items():
                    placed[partition].append(part)
        return placed

    def _looked_up(self, keys: list[bytes]) -> Sequence[int]:
        partitions = [self._known[key] if key in self._known else self._left_behind[key] for key in keys]
        for key in keys:
            self._left_behind.pop(key, None)
        if self._known_size > _KNOWN_SIZE_MAX:
            self._forget_keys()
        return partitions


def _partitions_in(run: Run, of_keys: Iterator[int], keyless: int) -> list[int]:
    """The partition of each message of a run. Each message with a key takes the next of `of_keys`."""
    if all(run.keys):
        return list(islice(of_keys, len(run.keys)))
    return [keyless if key is None else next(of_keys) for key in run.keys]


def _partition_of_job(exclusive_key: bytes, partition_count: int) -> int:
    """The jobs of an exclusive key share a partition, so that their offsets give their order.

    The hash is the same for every topic, whichever one places the keys of its messages.
    """
    return crc32_partition_of(exclusive_key, partition_count)
