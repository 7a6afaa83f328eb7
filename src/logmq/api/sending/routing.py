"""Chooses the partition of each message that is sent to a topic, and leaves optional headers out for a plain one."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping
from operator import attrgetter
from typing import NamedTuple, TypeVar

from logmq.api.arguments.values import Outgoing
from logmq.api.kafka.cluster import ClusterClient, Layout
from logmq.api.kafka.key_hashes import partitions_of
from logmq.api.kafka.retry import is_transient
from logmq.client.address import Address
from logmq.client.errors import ProtocolViolation
from logmq.client.http_link import RequestRefused
from logmq.diagnostics.log_relay import logger
from logmq.model import Format
from logmq.runtime.clock import monotonic
from logmq.wire.http.call import HttpRequest
from logmq.wire.http.records import SHOW_PARTITIONER
from logmq.wire.http.topics import DESCRIBE_TOPIC
from logmq.wire.partitioner import PARTITIONERS, KeyHash, crc32_partition_of

A = TypeVar("A")

_log = logger("logmq.client")

_OPTIONAL_SIZE = attrgetter("optional_size")
_FRESH_S = 5.0
"""For how long a topic's layout is used, and so how soon keys follow partitions that were added."""


class _Lookup(NamedTuple):
    """What one `refresh` has found. It is replaced as a whole, so another thread never sees parts of two."""

    fresh_until_s: float
    partition_count: int
    key_hash: KeyHash | None
    """None if no message had a key."""


_EXPIRED = _Lookup(float("-inf"), 0, None)


class Route:
    """A topic's partitions and their leaders, as last seen."""

    def __init__(self, cluster: ClusterClient, topic: str) -> None:
        self._cluster = cluster
        self._lookup = _EXPIRED
        self._key_hash: KeyHash = "murmur2"
        self._has_keys = False
        self._has_optional_headers = False
        self._has_warned_of_times = False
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

    def can_place(self, messages: list[Outgoing]) -> bool:
        """Whether `place` can be called without a `refresh` before it."""
        if not self._has_keys and any(one.key is not None for one in messages):
            self.expire()
            self._has_keys = True
        if self.may_be_plain and not self._has_optional_headers and any(map(_OPTIONAL_SIZE, messages)):
            self.expire()
            self._has_optional_headers = True
        named = [one.partition for one in messages if one.partition is not None]
        return monotonic() < self._lookup.fresh_until_s and (not named or max(named) < self.partition_count)

    async def refresh_leaders(self, timeout_s: float, *, create: bool = True) -> None:
        """Look up the topic, which the broker may `create` if it is missing. One attempt."""
        layout = await self._cluster.layout(self.topic, timeout_s, create=create)
        if layout.id != self.layout.id:  # the topic was created again
            self.expire()
            self.may_be_plain = True
        self.layout = layout
        if len(self.layout.leaders) != self.partition_count:
            self.expire()
            self.partition_count = len(self.layout.leaders)

    async def refresh(self, timeout_s: float, *, create: bool = True) -> None:
        """Look up the topic, and if the messages need it, its format and how its keys are placed. One attempt."""
        await self.refresh_leaders(timeout_s, create=create)
        if self._has_keys and self.partition_count > 1:
            self._key_hash = await self._key_hash_in_use(timeout_s)
        if self._has_optional_headers and self.may_be_plain:
            await self.refresh_format(timeout_s)
        key_hash = self._key_hash if self._has_keys else None
        self._lookup = _Lookup(monotonic() + _FRESH_S, self.partition_count, key_hash)

    async def refresh_format(self, timeout_s: float) -> None:
        """Ask for the topic's format, which Kafka's protocol tells only once messages are stored. One attempt."""
        if (topic := await self._ask(DESCRIBE_TOPIC(topic=self.topic), timeout_s)) is not None:
            self.may_be_plain = topic.format == Format.PLAIN

    async def _key_hash_in_use(self, timeout_s: float) -> KeyHash:
        """murmur2, as in Kafka's Java client, unless the broker has found that librdkafka places the topic's keys."""
        answer = await self._ask(SHOW_PARTITIONER(topic=self.topic), timeout_s)
        return "crc32" if answer is not None and answer.partitioner == "crc32" else "murmur2"

    async def _ask(self, request: HttpRequest[A], timeout_s: float) -> A | None:
        """The answer to a request; None from an older broker, or a port without HTTP."""
        try:
            async with self._cluster.http(timeout_s) as link:
                return await link.call(request)
        except (RequestRefused, ProtocolViolation) as error:
            if is_transient(error):
                raise
            return None

    def warn_of_lost_times(self) -> None:
        """Log, only once, that the topic has stored messages without the timestamps that the caller gave."""
        if not self._has_warned_of_times:
            self._has_warned_of_times = True
            _log.warning(
                "topic %s is plain, so messages get the time of their arrival instead of their timestamp;"
                " change it to format=batch with: logmq topic convert %s",
                self.topic,
                self.topic,
            )

    def partition_of(self, message: Outgoing) -> int | None:
        """The partition that `place` would choose for one message; None if `place` is needed. For any thread."""
        fresh_until_s, count, key_hash = self._lookup
        if monotonic() >= fresh_until_s:
            return None
        if self.may_be_plain and (message.optional_size or message.has_chosen_time):
            return None
        if message.partition is not None:
            return message.partition if message.partition < count else None
        if message.key is not None and count > 1:
            return None if key_hash is None else PARTITIONERS[key_hash](message.key, count)
        if message.exclusive_key is not None:
            return _partition_of_job(message.exclusive_key, count)
        return (self.turn + 1) % count

    def place(self, messages: list[Outgoing]) -> Mapping[int, list[Outgoing]]:
        """The messages by partition. Those that may go anywhere stay together, in a partition chosen in turn."""
        if self.may_be_plain:
            for one in filter(_OPTIONAL_SIZE, messages):
                one.drop_optional_headers()

        count = self.partition_count
        self.turn = default = (self.turn + 1) % count
        keys = [one.key for one in messages if one.key is not None and one.partition is None] if count > 1 else []
        of_keys = partitions_of(keys, count, self._key_hash)
        placed: dict[int, list[Outgoing]] = defaultdict(list)
        if len(keys) == len(messages):
            for one, partition in zip(messages, of_keys, strict=True):
                placed[partition].append(one)
            return placed
        remaining = iter(of_keys)
        for one in messages:
            if one.partition is not None:
                placed[one.partition].append(one)
            elif one.key is not None:
                placed[next(remaining, default)].append(one)
            elif one.exclusive_key is not None:
                placed[_partition_of_job(one.exclusive_key, count)].append(one)
            else:
                placed[default].append(one)
        return placed


def _partition_of_job(exclusive_key: bytes, partition_count: int) -> int:
    """The jobs of an exclusive key share a partition, so that their offsets give their order.

    The hash is the same for every topic, whichever one places the keys of its messages.
    """
    return crc32_partition_of(exclusive_key, partition_count)
