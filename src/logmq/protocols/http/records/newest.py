"""Finds the newest record of a key, from the end of its partition backwards."""

from __future__ import annotations

import asyncio

from logmq.broker.consuming.newest import newest_in
from logmq.limits import READ_SIZE
from logmq.model import Topic, TopicPartition
from logmq.protocols.http.context import Context
from logmq.protocols.http.records.reading import read
from logmq.records.records import Record

_FIRST_STEP = 1_000
_GROWTH = 4
"""Each step back is so much longer than the one before. Within a step, records can only be read forwards."""


async def find_newest(
    context: Context, topic: Topic, key: bytes, index: int | None = None
) -> tuple[TopicPartition, Record] | None:
    """The newest record of a key and its partition; None if there is none.

    Without `index`, the partition that the key determines comes first. Others are only looked through if it has no such
    record, as after clients that choose partitions differently. Raises: Damaged, UnreadableBatch, UnknownPartition.
    """
    first = context.partitioner.of_key(key, topic.partition_count) if index is None else index
    others = [one for one in topic.partitions() if one.index != first] if index is None else []
    for partition in [TopicPartition(topic.name, first), *others]:
        record = await _newest(context, partition, key)
        if record is not None:
            return partition, record
    return None


async def _newest(context: Context, partition: TopicPartition, key: bytes) -> Record | None:
    context.broker.topics.check_partition(partition)
    await context.broker.refresh_bounds([partition])
    bounds = context.broker.records.bounds(partition)
    end, step = bounds.last_stable_offset, _FIRST_STEP
    while end > bounds.log_start_offset:
        offset = begin = max(bounds.log_start_offset, end - step)
        newest: Record | None = None
        while offset < end and (chunk := await read(context, partition, offset, READ_SIZE)).data:
            newest = await asyncio.to_thread(newest_in, chunk, key, end) or newest
            offset = chunk.next_offset
        if newest is not None:
            return newest
        end, step = begin, step * _GROWTH
    return None
