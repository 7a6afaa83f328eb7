"""What a program does with its own broker without a connection, except appends (appends.py).

Everything here runs on the broker's event loop.
"""

from functools import partial
from typing import NamedTuple

from logmq.broker.broker import BrokerCore
from logmq.broker.consuming.chunks import read
from logmq.broker.consuming.reading import from_earliest
from logmq.broker.consuming.records import NO_TIME, page_of
from logmq.broker.topics import DEFAULT
from logmq.errors import TopicExists
from logmq.limits import MIB, READ_SIZE
from logmq.model import Format, TopicPartition
from logmq.records.frames import HEADER_SIZE
from logmq.records.records import BatchRecord
from logmq.values.arguments import check_settings, checked

_PAGE_SIZE = 8 * MIB
"""Bytes of messages that are decoded at a time. A compressed chunk may have gigabytes."""


class Message(NamedTuple):
    """A message from `Broker.read` or `Broker.follow`, with its key and payload as bytes."""

    offset: int
    payload: bytes | None
    """None for a tombstone."""
    key: bytes | None = None
    headers: tuple[tuple[str, bytes | None], ...] = ()
    timestamp_ms: int | None = None
    """None in topics that store only values."""

    @property
    def next_offset(self) -> int:
        """Where to continue reading, and what to commit."""
        return self.offset + 1


class _PlainMessage(Message):
    """A message of a plain topic, whose offsets count bytes."""

    __slots__ = ()

    @property
    def next_offset(self) -> int:
        """Where the next message begins, so that a group that commits it has no lag."""
        return self.offset + HEADER_SIZE + len(self.payload or b"")

    def __repr__(self) -> str:
        return repr(Message(*self))


class Direct:
    """The broker's log as the program sees it."""

    def __init__(self, broker: BrokerCore) -> None:
        self._broker = broker

    async def create(self, name: str, partitions: int | None, settings: object, *, exist_ok: bool) -> None:
        """Create a topic of the format `batch`. Raises: TopicExists, unless `exist_ok`."""
        checked(name, str, "a topic name")
        if partitions is not None:
            partitions = checked(partitions, int, "partitions")
        given = check_settings(settings)
        texts = {setting: DEFAULT if value is None else str(value) for setting, value in given.items()}
        try:
            await self._broker.topics.create(name, format=Format.BATCH, partition_count=partitions, overrides=texts)
        except TopicExists:
            if not exist_ok:
                raise

    async def start(self, partition: TopicPartition, offset: int | str) -> int:
        """The number of an offset that may be `earliest` or `latest`. Raises: UnknownTopic, UnknownPartition."""
        if not isinstance(offset, str):
            return int(offset)
        if offset == "latest":
            await self._broker.sync_acknowledged([partition])
        bounds = self._broker.records.bounds(partition)
        return bounds.log_start_offset if offset == "earliest" else bounds.last_stable_offset

    async def read(self, partition: TopicPartition, offset: int, count: int | None) -> tuple[list[Message], int]:
        """Messages of one chunk from `offset` on, and where to continue; none at the end. Raises: LogMQError."""
        topic = self._broker.topics.check_partition(partition)
        chunk = await read(self._broker, partition, offset, READ_SIZE)
        found = await page_of(topic, chunk, offset, count_max=count, size_max=_PAGE_SIZE)
        kind = _PlainMessage if chunk.is_plain(topic) else Message
        messages = [kind(one.offset, one.value, one.key, one.headers, _time_of(one)) for one in found.records]
        return messages, found.next_offset

    async def read_earliest(
        self, partition: TopicPartition, offset: int, count: int | None
    ) -> tuple[list[Message], int]:
        """Read the first messages of a partition, and return them with the offset at which to continue.

        `offset` was the start of the log. If retention moves the start meanwhile, the read follows it.
        """
        return await from_earliest(offset, partial(self.read_acknowledged, partition, count=count))

    async def read_acknowledged(
        self, partition: TopicPartition, offset: int, count: int | None
    ) -> tuple[list[Message], int]:
        """Read messages for a reader that does not wait, with an early sync if they are not visible yet."""
        await self._broker.make_visible(partition, offset)
        return await self.read(partition, offset, count)

    async def wait(self, partition: TopicPartition, offset: int, timeout_s: float) -> None:
        """Wait until there may be something at or after `offset`, or the time is over."""
        await self._broker.records.wait_any({partition: offset}, timeout_s)

    async def commit(self, group: str, partition: TopicPartition, offset: int) -> None:
        """Commit a group's offset in one partition, durably."""
        await self._broker.commit_offsets(group, {partition: offset})

    async def committed(self, group: str, partition: TopicPartition) -> int | None:
        """A group's committed offset in a partition, or None."""
        return await self._broker.committed_offset(group, partition)


def _time_of(record: BatchRecord) -> int | None:
    return None if record.timestamp_ms == NO_TIME else record.timestamp_ms
