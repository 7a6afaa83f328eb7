"""Finds the newest record of a key: by the index of its topic, or else by scanning backwards from the end.

Within a partition the newest record is the last one. But a key can be in several partitions, because clients hash keys
differently and partitions get added. Among those, the latest timestamp counts.
"""

from collections.abc import Sequence
from enum import Enum
from typing import Final

from logmq.broker.consuming.chunks import read
from logmq.broker.consuming.index.entries import Hit
from logmq.broker.consuming.index.fetching import fetch_nowait
from logmq.broker.consuming.key_index import KeyIndex, KeyIndexes
from logmq.broker.consuming.keys import keys_of, records_at
from logmq.broker.consuming.records import size_of
from logmq.broker.topic_logs import TopicLogs
from logmq.errors import Damaged, LogMQError, OffsetOutOfRange, UnreadableBatch, ValuesOnly
from logmq.limits import READ_SIZE
from logmq.model import Bounds, Format, TopicMetadata, TopicPartition
from logmq.records.records import BatchRecord
from logmq.runtime.transit import Share
from logmq.runtime.turns import in_turns
from logmq.wire.partitioner import PARTITIONERS

_FIRST_STEP = 1_000
_GROWTH = 4
"""Each step back is so much longer than the one before. Within a step, records can only be read forwards."""

type Newest = tuple[TopicPartition, BatchRecord]


class Unknown(Enum):
    """The result of a lookup that would have to wait. It cannot be None, which means that the key has no record."""

    UNKNOWN = "unknown"


UNKNOWN: Final = Unknown.UNKNOWN


async def check_keyed(logs: TopicLogs, topic: TopicMetadata) -> None:
    """Check that a topic has keys, or still waits for the first message, which decides that. Raises: ValuesOnly."""
    if topic.format is not Format.PLAIN:
        return
    if topic.format_is_open:
        await logs.refresh_bounds(topic.partitions())
        if not any(logs.records.bounds(each).high_watermark for each in topic.partitions()):
            return
    raise ValuesOnly(topic.name, "keys", "key")


def unsynced_partitions(logs: TopicLogs, topic: TopicMetadata, key: bytes) -> list[TopicPartition]:
    """The partitions that need `sync_acknowledged` before a read by key can find all that was acknowledged."""
    if not logs.has_sync_interval:
        return []
    return [partition for partition in topic.partitions() if logs.may_have_unsynced(partition, key)]


def newest_nowait(logs: TopicLogs, indexes: KeyIndexes, topic: TopicMetadata, key: bytes) -> Newest | Unknown | None:
    """The newest record of a key or None, if the index of a topic with one partition shows that without waiting.

    Celery asks that before it stores each result, and for each `state` and `get`. A record from here is so small that
    it needs no `Share`. If this returns `UNKNOWN`, `find_newest` has the answer, or the error.
    """
    if topic.partition_count > 1 or indexes.existing(topic) is None:
        return UNKNOWN
    partition = TopicPartition(topic.name, 0)
    try:
        index = indexes.led(partition)
        hits = index.find_nowait(key)
        if not hits:
            return UNKNOWN if hits is None else None
        record = fetch_nowait(logs, partition, hits[0], index.position_of)
    except LogMQError:
        return UNKNOWN
    return UNKNOWN if record is None or record.key != key else (partition, record)


async def find_newest(
    logs: TopicLogs, indexes: KeyIndexes, topic: TopicMetadata, key: bytes, index: int | None = None
) -> Newest | None:
    """The newest record of a key and its partition; None if there is none. With `index`, only that partition counts.

    If the key is where one of the known hashes places it, other partitions that cannot be read do not matter.
    Raises: Damaged, UnreadableBatch, UnknownTopic, UnknownPartition, NotLeader, Unavailable.
    """
    return (await look_up(logs, indexes, topic, key, index)).newest


async def newest_for_client(
    logs: TopicLogs, indexes: KeyIndexes, topic: TopicMetadata, key: bytes, index: int | None = None
) -> Newest | None:
    """The newest record of a key, or None. A large record first waits for its turn to use memory."""
    if index is None and (found := newest_nowait(logs, indexes, topic, key)) is not UNKNOWN:
        return found
    with Share(logs.transit.answers) as share:
        return (await look_up_for_client(logs, indexes, share, topic, key, index)).newest


async def look_up_for_client(
    logs: TopicLogs, indexes: KeyIndexes, share: Share, topic: TopicMetadata, key: bytes, index: int | None = None
) -> KeyLookup:
    """Search for the newest record of a key. If that record is large, wait until `share` has memory for it."""
    return await share.load(
        lambda _: look_up(logs, indexes, topic, key, index),
        lambda lookup: 0 if lookup.newest is None else size_of(lookup.newest[1]),
        topic=topic.name,
    )


async def look_up(
    logs: TopicLogs, indexes: KeyIndexes, topic: TopicMetadata, key: bytes, index: int | None
) -> KeyLookup:
    """Search a topic, or only the partition `index`, for the newest record of a key. Returns the finished search.

    The partitions in which a known hash places the key are searched first. If the key is there, other partitions that
    cannot be read do not matter.
    """
    lookup = KeyLookup(logs, key, indexes.of(topic) or indexes.existing(topic))
    if index is not None:
        await lookup.search([TopicPartition(topic.name, index)])
        return lookup
    if topic.partition_count == 1 or len(key) > topic.settings.message_size_max_bytes:
        await lookup.search(topic.partitions())  # without the slow hash; the limit may once have been higher
        return lookup

    likely = dict.fromkeys(partition_of(key, topic.partition_count) for partition_of in PARTITIONERS.values())
    await lookup.search([TopicPartition(topic.name, each) for each in likely])
    if len(likely) == topic.partition_count:
        return lookup
    try:
        await lookup.search([each for each in topic.partitions() if each.index not in likely])
    except LogMQError:
        if lookup.newest is None:
            raise
    return lookup


class KeyLookup:
    """The search for one key."""

    def __init__(self, logs: TopicLogs, key: bytes, index: KeyIndex | None) -> None:
        self._logs = logs
        self._key = key
        self._index = index
        self.newest: Newest | None = None
        self.last_offsets: dict[int, int] = {}
        """In each searched partition that has the key."""

    async def search(self, partitions: Sequence[TopicPartition]) -> None:
        """Update `newest` with what these partitions have."""
        for partition in partitions:
            self._logs.topics.check_partition(partition)
        await self._logs.refresh_bounds(partitions)
        async for partition in in_turns(partitions):
            record = await self.last_in(partition)
            if record is None:
                continue
            self.last_offsets[partition.index] = record.offset
            if self.newest is None or record.timestamp_ms > self.newest[1].timestamp_ms:
                self.newest = partition, record

    def indexed_offset(self, partition: TopicPartition, end: int) -> int | None:
        """The offset of the key's last record, if it is recent. None also if the index lacks any before `end`."""
        return None if self._index is None else self._index.recent_offset(partition, self._key, end)

    async def catch_up(self, partition: TopicPartition) -> None:
        """Index what is new in a partition, so that `last_in` has little to wait for."""
        if self._index is not None:
            await self._index.catch_up(partition)

    async def last_in(self, partition: TopicPartition) -> BatchRecord | None:
        """The key's last record in a partition whose bounds are up to date.

        A record that is gone when it is read was either deleted or replaced: another search tells which.
        """
        gone: Hit | int | None = None
        while (last := await self._last(partition)) is not None and last != gone:
            if (record := await self._record(partition, last)) is not None and record.key == self._key:
                return record
            gone = last
        return None

    async def may_be_hidden(self, partition: TopicPartition, bounds: Bounds, end: int | None = None) -> bool:
        """Whether the key may be among the records before `end` that an open transaction has hidden at `bounds`."""
        offset = bounds.last_stable_offset
        end = bounds.high_watermark if end is None else min(end, bounds.high_watermark)
        while offset < end:
            try:
                chunk = await read(self._logs, partition, offset, READ_SIZE, uncommitted=True)
            except OffsetOutOfRange:
                return True
            async for keys in keys_of(chunk.data, only=self._key):
                if isinstance(keys, UnreadableBatch) or any(each < end for each, _ in keys):
                    return True
            if chunk.next_offset <= offset:  # the log was replaced
                return True
            offset = chunk.next_offset
        return False

    async def _last(self, partition: TopicPartition) -> Hit | int | None:
        """The key's last entry in the index, or the offset of a later record that a scan has found."""
        index = self._index
        if index is None:
            return await self._scan(partition, 0, self._logs.records.bounds(partition).last_stable_offset, READ_SIZE)

        found = await index.find(partition, self._key)
        hit = found.hits[0] if found.hits else None
        after = 0 if hit is None else hit.offset + 1
        for start, end in reversed(found.uncovered):
            if after < end:
                async with index.scanning(found) as size_max:
                    if (offset := await self._scan(partition, max(start, after), end, size_max)) is not None:
                        return offset
        return hit

    async def _record(self, partition: TopicPartition, last: Hit | int) -> BatchRecord | None:
        if isinstance(last, int):
            return await record_at(self._logs, partition, last, self._key)
        assert self._index is not None
        fetched = await self._index.fetch(partition, self._key, [last])
        return fetched.records[0] if fetched.records else None

    async def _scan(self, partition: TopicPartition, start: int, end: int, size_max: int) -> int | None:
        """The last offset of the key in `[start, end)`. Records that are older than `newest` are not read."""
        if self.newest is not None:
            start = max(start, await self._logs.records.find_timestamp(partition, self.newest[1].timestamp_ms))
        step = _FIRST_STEP
        while end > (start := max(start, self._logs.records.bounds(partition).log_start_offset)):
            begin = max(start, end - step)
            read_size = READ_SIZE if step == _FIRST_STEP else size_max
            if (found := await self._scan_forwards(partition, begin, end, read_size)) is not None:
                return found
            end = begin
            step = step * _GROWTH
        return None

    async def _scan_forwards(self, partition: TopicPartition, offset: int, end: int, size_max: int) -> int | None:
        """The offset of the key's last record in `[offset, end)`, found by reading that whole range; None without one.

        Raises: Damaged, UnreadableBatch: records after the last one with the key cannot be read.
        """
        last: int | Damaged | UnreadableBatch | None = None
        while offset < end:
            try:
                chunk = await read(self._logs, partition, offset, size_max)
            except OffsetOutOfRange as error:  # deleted meanwhile
                last, offset = None, max(error.log_start_offset, offset + 1)
                continue
            except Damaged as error:
                last, offset = error, max(error.next_offset, offset + 1)
                continue
            if not chunk.data:
                break
            async for keys in keys_of(chunk.data, only=self._key):
                if isinstance(keys, UnreadableBatch):
                    last = keys if keys.first_offset < end else last
                else:
                    last = max((each for each, _ in keys if offset <= each < end), default=last)
            offset = chunk.next_offset
        if isinstance(last, LogMQError):
            raise last
        return last


async def record_at(
    logs: TopicLogs, partition: TopicPartition, offset: int, key: bytes | None = None
) -> BatchRecord | None:
    """The record at an offset; None if it has been removed. Raises: Damaged, UnreadableBatch, NotLeader."""
    try:
        chunk = await read(logs, partition, offset, 1)
    except OffsetOutOfRange:
        return None
    found = await records_at(chunk.data, [offset], key)
    return found[0] if found else None
