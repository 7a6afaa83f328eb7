"""Reads from a partition, over as many chunks as it takes: the records at an offset, and where the last ones begin."""

import asyncio
from collections.abc import Awaitable, Callable, Iterator

from logmq.broker.consuming.chunks import read
from logmq.broker.consuming.records import RecordPage, records_in, size_of
from logmq.broker.topic_logs import TopicLogs
from logmq.errors import Damaged, OffsetOutOfRange, PartitionUnreadable, UnreadableBatch
from logmq.limits import DECOMPRESSED_SIZE_MAX, LAST_BATCHES_SIZE_MAX, LAST_FRAMES_SIZE_MAX, READ_SIZE
from logmq.model import Format, TopicMetadata, TopicPartition
from logmq.records import batches, frames
from logmq.records.compression import is_small
from logmq.records.records import BatchRecord, decode
from logmq.storage.engine import Chunk

_FIRST_STEP_SIZE = 16 * 1024
_FEW = 500
"""Records that take a millisecond or two to extract."""
_SMALL_SIZE = 16 * 1024
"""Bytes that are decompressed in less time than it takes to hand them to a thread and back."""


async def from_earliest[Result](start_offset: int, read_from: Callable[[int], Awaitable[Result]]) -> Result:
    """Read from the first offset of a partition, which was `start_offset`, even if retention moves it meanwhile."""
    while True:
        try:
            return await read_from(start_offset)
        except OffsetOutOfRange as error:
            start_offset = error.log_start_offset


async def find_records(
    logs: TopicLogs, partition: TopicPartition, offset: int, count_max: int, size_max: int
) -> RecordPage:
    """The records available from `offset` on: at most `count_max`, and about `size_max` bytes.

    At least one, if there is one. The page ends before what cannot be read; reading on from there raises the error.

    Raises: OffsetOutOfRange, Damaged, UnreadableBatch, UnknownTopic, UnknownPartition, NotLeader.
    """
    topic = logs.topics.check_partition(partition)
    found: list[BatchRecord] = []
    size = 0
    while True:
        try:
            chunk = await read(logs, partition, offset, min(READ_SIZE, size_max))
            if not chunk.data:
                return RecordPage(found, max(offset, chunk.next_offset))  # it may have been inside the last message
            more = await _records_in(topic, chunk, offset, count_max - len(found), max(1, size_max - size))
        except Damaged, UnreadableBatch, PartitionUnreadable:
            if not found:
                raise
            return RecordPage(found, offset)
        found += more.records
        size += sum(map(size_of, more.records))
        offset = more.next_offset
        if len(found) >= count_max or size >= size_max or offset < chunk.next_offset:
            return RecordPage(found, offset)


async def _records_in(topic: TopicMetadata, chunk: Chunk, offset: int, count_max: int, size_max: int) -> RecordPage:
    """Decode the records of a chunk from `offset` on, on a thread if that would block the event loop for long."""
    if count_max <= _FEW and (chunk.is_plain(topic) or is_small(chunk.data, _SMALL_SIZE)):
        return records_in(topic, chunk, offset, count_max=count_max, size_max=size_max)
    return await asyncio.to_thread(records_in, topic, chunk, offset, count_max=count_max, size_max=size_max)


async def offset_of_last(logs: TopicLogs, partition: TopicPartition, count: int) -> int:
    """The offset at which the last `count` records begin; that of the first record if there are fewer.

    In a plain topic, LAST_FRAMES_SIZE_MAX are searched for them. Elsewhere, what is too large to search (or damaged) is
    counted by offsets, which markers and aborted records have, too.
    """
    bounds = logs.records.bounds(partition)
    start = bounds.log_start_offset
    end = bounds.visible_end
    topic = logs.topics.get(partition.topic)
    if count == 0:
        return end
    step = _FIRST_STEP_SIZE if topic.format is Format.PLAIN else count
    while True:
        offset = max(start, end - step)
        try:
            offsets = await _offsets(logs, topic, partition, offset, end)
        except _TooLarge, Damaged:
            return max(start, end - count)
        if len(offsets) >= count:
            return offsets[-count]
        if offset == start or (offsets and step >= LAST_FRAMES_SIZE_MAX):
            return offsets[0] if offsets else end
        step *= 4


class _TooLarge(Exception):
    """There are more than LAST_BATCHES_SIZE_MAX bytes of batches."""


async def _offsets(
    logs: TopicLogs, topic: TopicMetadata, partition: TopicPartition, offset: int, end: int
) -> list[int]:
    """The offsets of all records at or after `offset`."""
    found: list[int] = []
    size = 0
    while offset < end and (chunk := await read(logs, partition, offset, READ_SIZE)).data:
        size += len(chunk.data)
        if chunk.is_plain(topic):
            starts, _ = frames.walk(chunk.data)
            found += [chunk.first_offset + start for start in starts if chunk.first_offset + start >= offset]
        elif size > LAST_BATCHES_SIZE_MAX:
            raise _TooLarge
        else:
            offsets = _offsets_of_batches(chunk)
            listed = list(offsets) if is_small(chunk.data, READ_SIZE) else await asyncio.to_thread(list, offsets)
            found += [each for each in listed if each >= offset]
        offset = chunk.next_offset
        await asyncio.sleep(0)  # others get their turn
    return found


def _offsets_of_batches(chunk: Chunk) -> Iterator[int]:
    """The offsets of a chunk's records. Only batches in which compaction has left gaps are decoded."""
    for position, header in batches.headers(chunk.data):
        if header.record_count > header.last_offset_delta:
            yield from range(header.base_offset, header.next_offset)
        else:
            batch = chunk.data[position : position + header.size]
            yield from (record.offset for record in decode(batch, DECOMPRESSED_SIZE_MAX))
