"""Finds the newest record of a key, from the end of its partition backwards; fast where there is none."""

from __future__ import annotations

import asyncio

from logmq.broker.broker import Broker
from logmq.broker.consuming.reading import read
from logmq.broker.producing.partitioner import partition_of
from logmq.errors import LogMQError, UnreadableBatch
from logmq.limits import READ_SIZE, SHOWN_BATCH_SIZE_MAX
from logmq.model import Topic, TopicPartition
from logmq.records import batches
from logmq.records.compression import decompress
from logmq.records.records import Record, decode
from logmq.storage.engine import Chunk

_FIRST_STEP = 1_000
_GROWTH = 4
"""Each step back is so much longer than the one before. Within a step, records can only be read forwards."""


async def find_newest(
    broker: Broker, topic: Topic, key: bytes, index: int | None = None
) -> tuple[TopicPartition, Record] | None:
    """The newest record of a key and its partition; None if there is none.

    Without `index`, the partition that the key determines comes first. Others are only looked through if it has no such
    record, as after clients that choose partitions differently. Raises: Damaged, UnreadableBatch, UnknownPartition.
    """
    first = partition_of(key, topic.partition_count) if index is None else index
    others = [one for one in topic.partitions() if one.index != first] if index is None else []
    for partition in [TopicPartition(topic.name, first), *others]:
        record = await _newest(broker, partition, key)
        if record is not None:
            return partition, record
    return None


async def _newest(broker: Broker, partition: TopicPartition, key: bytes) -> Record | None:
    broker.topics.check_partition(partition)
    await broker.refresh_bounds([partition])
    bounds = broker.records.bounds(partition)
    end, step = bounds.last_stable_offset, _FIRST_STEP
    while end > bounds.log_start_offset:
        offset = begin = max(bounds.log_start_offset, end - step)
        newest: Record | None = None
        while offset < end and (chunk := await read(broker, partition, offset, READ_SIZE)).data:
            newest = await asyncio.to_thread(_newest_in, chunk, key, end) or newest
            offset = chunk.next_offset
        if newest is not None:
            return newest
        end, step = begin, step * _GROWTH
    return None


def _newest_in(chunk: Chunk, key: bytes, end: int) -> Record | None:
    """The last record before `end` with this key. Raises: UnreadableBatch: one that may have it cannot be decoded."""
    for position, header in reversed(list(batches.headers(chunk.data))):
        if header.base_offset >= end:
            continue
        data = chunk.data[position : position + header.size]
        try:
            if key not in decompress(header.compression, data[batches.HEADER_SIZE :], SHOWN_BATCH_SIZE_MAX):
                continue
            found = [one for one in decode(data, SHOWN_BATCH_SIZE_MAX) if one.key == key and one.offset < end]
        except LogMQError as error:
            raise UnreadableBatch(header.base_offset, header.next_offset, str(error)) from error
        if found:
            return found[-1]
    return None
