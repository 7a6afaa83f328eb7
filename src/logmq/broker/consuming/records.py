"""The records of a chunk as readers see them."""

import asyncio
from bisect import bisect_left
from collections.abc import Iterator
from typing import NamedTuple

from logmq.errors import LogMQError, UnreadableBatch
from logmq.limits import DECOMPRESSED_SIZE_MAX, READ_SIZE
from logmq.model import TopicMetadata
from logmq.records import batches, frames
from logmq.records.compression import is_small
from logmq.records.records import BatchRecord, decode_from
from logmq.storage.engine import Chunk

NO_TIME = -1


class RecordPage(NamedTuple):
    """Some records of a partition, and the offset from which to read the next ones."""

    records: list[BatchRecord]
    next_offset: int


def records_in(
    topic: TopicMetadata, chunk: Chunk, offset: int, *, count_max: int | None = None, size_max: int | None = None
) -> RecordPage:
    """The records of a chunk from `offset` on, as bytes: at most `count_max`, and about `size_max` bytes.

    The result stops before a batch that cannot be read. Records of a plain topic have the
    timestamp -1. Raises: UnreadableBatch, if that is the first batch requested.
    """
    found: list[BatchRecord] = []
    count_left = len(chunk.data) if count_max is None else count_max
    size_left = size_max
    walk = _frames(chunk, offset) if chunk.is_plain(topic) else _batches(chunk, offset)
    try:
        for record in walk:
            if count_left == 0 or (size_left is not None and size_left <= 0 and found):
                return RecordPage(found, record.offset)
            found.append(record)
            count_left -= 1
            if size_left is not None:
                size_left -= size_of(record)
    except UnreadableBatch as error:
        if not found:
            raise
        return RecordPage(found, error.first_offset)
    return RecordPage(found, max(chunk.next_offset, offset))


async def page_of(
    topic: TopicMetadata, chunk: Chunk, offset: int, *, count_max: int | None = None, size_max: int
) -> RecordPage:
    """`records_in` for the event loop: on a thread if compressed batches hold more than an uncompressed chunk would."""
    if chunk.is_plain(topic) or is_small(chunk.data, READ_SIZE):
        return records_in(topic, chunk, offset, count_max=count_max, size_max=size_max)
    return await asyncio.to_thread(records_in, topic, chunk, offset, count_max=count_max, size_max=size_max)


def _frames(chunk: Chunk, offset: int) -> Iterator[BatchRecord]:
    starts, end = frames.walk(chunk.data)
    index = bisect_left(starts, offset - chunk.first_offset)
    starts.append(end)
    for start, stop in zip(starts[index:], starts[index + 1 :], strict=False):
        yield BatchRecord(chunk.first_offset + start, NO_TIME, None, chunk.data[start + frames.HEADER_SIZE : stop])


def _batches(chunk: Chunk, offset: int) -> Iterator[BatchRecord]:
    for position, header in batches.headers(chunk.data):
        if header.next_offset <= offset:
            continue
        try:
            yield from decode_from(chunk.data[position : position + header.size], offset, DECOMPRESSED_SIZE_MAX)
        except LogMQError as error:
            raise UnreadableBatch(header.base_offset, header.next_offset, str(error)) from error


def size_of(record: BatchRecord) -> int:
    """The bytes of a record's key, value and headers together."""
    size = len(record.key or b"") + len(record.value or b"")
    for name, value in record.headers:
        size += len(name.encode()) + len(value or b"")
    return size
