"""Which messages a queue needs, when they are old, and how far copying them lets retention or compaction go on."""

import asyncio
from heapq import nsmallest
from itertools import chain

from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.state.state import QueueState
from logmq.broker.queues.state.values import Range
from logmq.config.quantities import DAY, HOUR, SECOND
from logmq.limits import READ_SIZE
from logmq.model import Format, TopicMetadata, TopicPartition
from logmq.records import frames

_OFFSETS_PER_TURN = 5_000


def old_after_ms(topic: TopicMetadata) -> int:
    """The age from which a message of this topic is old: a hold on it may then keep others from being removed."""
    settings = topic.settings
    ages_ms = []
    if settings.may_delete and settings.retention_ms is not None:
        ages_ms.append(settings.retention_ms)
    if settings.may_delete and settings.retention_bytes is not None:
        ages_ms.append(HOUR)
    if settings.is_compacted:
        ages_ms.append(min(DAY, settings.max_compaction_lag_ms))
    return max(SECOND, min(ages_ms, default=DAY))


def needed_offsets(state: QueueState, index: int, span: Range, count_max: int) -> list[int]:
    """The first offsets in a range of read messages that the queue needs, for the jobs of `unrecorded_starts`."""
    jobs = state.partitions[index]
    listed = [one.offsets_in(*span, count_max) for one in (*jobs.waiting, *jobs.without_letters)]
    unrecorded = [record.offsets for record in state.unmoved_records() if record.partition == index]
    others = [offset for offset in chain(jobs.running, jobs.failed, *unrecorded) if span.start <= offset < span.end]
    return nsmallest(count_max, set(chain(others, *listed)))


async def first_offset_since(queue: Queue, index: int, time_ms: int) -> int:
    """The offset of a partition's first message from this time on, or its end. Raises: LogMQError."""
    logs = queue.context.logs
    partition = TopicPartition(queue.state.topic, index)
    await logs.refresh_bounds([partition])
    end = logs.records.bounds(partition).high_watermark  # before the search, during which new messages may arrive
    offset, _ = await logs.find_timestamp(partition, max(0, time_ms))
    return end if offset < 0 else offset


async def useful_end(queue: Queue, index: int) -> int:
    """The offset up to which a partition's messages should be copied now; 0 if that would free nothing.

    Those messages are old, the queue has read them, and their transactions have ended. Raises: LogMQError.
    """
    topic = queue.topic()
    jobs = queue.state.partitions[index]
    first = needed_offsets(queue.state, index, Range(jobs.copied_end, jobs.first_unread), 1)
    if not first:
        return 0

    young_start = await first_offset_since(queue, index, queue.context.clock.now_ms() - old_after_ms(topic))
    stable_end = queue.context.logs.records.bounds(TopicPartition(topic.name, index)).last_stable_offset
    read_end = min(jobs.first_unread, stable_end)
    old_end = min(young_start, read_end)
    if first[0] >= old_end:
        return 0

    # Compaction and a limit on the size also remove messages that are not old.
    removes_young = topic.settings.is_compacted or topic.settings.retention_bytes is not None
    removable = Range(first[0], read_end if removes_young else old_end)
    return min(old_end, await _end_of_unneeded(queue, index, removable))


async def _end_of_unneeded(queue: Queue, index: int, span: Range) -> int:
    """The offset after the last message in a range that the queue does not need; 0 if it needs all."""
    unneeded_end = 0
    position = span.start  # where the message after the last needed one begins
    while offsets := needed_offsets(queue.state, index, Range(position, span.end), _OFFSETS_PER_TURN):
        for offset, end in await _ends_of(queue, index, offsets):
            if offset > position:
                unneeded_end = offset
            position = end
        await asyncio.sleep(0)
    return span.end if position < span.end else unneeded_end


async def _ends_of(queue: Queue, index: int, offsets: list[int]) -> list[tuple[int, int]]:
    """For the first few of some messages, the offset of each and that of the next message in the log."""
    topic = queue.topic()
    if topic.format is Format.BATCH:
        return [(offset, offset + 1) for offset in offsets]

    # The offsets of a plain topic count bytes. A message that cannot be read counts as a single byte.
    messages = await queue.context.reader.select(topic, index, offsets, READ_SIZE)
    sizes = dict.fromkeys(messages.missing, 1)
    for offset, value in zip(messages.found, messages.values(), strict=True):
        sizes[offset] = frames.HEADER_SIZE + len(value or b"")
    return [(offset, offset + sizes[offset]) for offset in sorted(sizes)]
