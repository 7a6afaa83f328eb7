"""Reads a partition in stretches, for the searches through messages that no queue has read yet.

A search looks only at the bytes of messages, for a priority, a parent or a tree. It passes over what retention has
deleted, and learns which offsets are damaged.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Collection
from typing import NamedTuple

from logmq.broker.queues.messages.reading import Reader, damaged_range
from logmq.broker.queues.messages.window import Window
from logmq.broker.queues.state.values import Range
from logmq.broker.topic_logs import TopicLogs
from logmq.errors import Damaged, OffsetOutOfRange
from logmq.limits import READ_SIZE
from logmq.model import TopicMetadata, TopicPartition


class Stretch(NamedTuple):
    """What one read has found. It covers at least one offset, so a search always advances."""

    span: Range
    window: Window | None = None
    """None if the messages are deleted or damaged. The window may have more messages than `span`."""
    damage: Damaged | None = None


async def read_stretch(
    reader: Reader, topic: TopicMetadata, index: int, span: Range, *, uncommitted: bool = True
) -> Stretch:
    """Read one chunk from the start of `span`, by default including the messages of open transactions.

    If the messages there are damaged or deleted, the stretch has no window, and covers the offsets to skip. Raises:
    Unavailable, UnknownTopic.
    """
    start = span.start
    try:
        window = await reader.read(topic, index, start, READ_SIZE, uncommitted=uncommitted)
    except Damaged as error:
        return Stretch(Range(start, min(span.end, damaged_range(error, start).end)), damage=error)
    except OffsetOutOfRange as error:
        return Stretch(Range(start, max(start + 1, error.log_start_offset)))

    end = max(start + 1, window.chunk.next_offset)
    return Stretch(Range(start, min(span.end, end)), window)


async def read_stretches(
    reader: Reader,
    topic: Callable[[], TopicMetadata],
    index: int,
    span: Range,
    *,
    first_wanted: Callable[[Range], Range | None] = lambda rest: rest,
) -> AsyncIterator[Stretch]:
    """Read all of `span` stretch by stretch, also in open transactions, and let other tasks run between the stretches.

    Before each read, `topic` returns the topic, or raises to end the search. `first_wanted` gets the rest of the span,
    and returns the first part of that to read, if any. Raises: Unavailable, UnknownTopic.
    """
    rest = span
    while rest.start < rest.end and (wanted := first_wanted(rest)) is not None:
        stretch = await read_stretch(reader, topic(), index, wanted)
        yield stretch
        rest = Range(stretch.span.end, span.end)
        await asyncio.sleep(0)


async def reveal_acknowledged(logs: TopicLogs, partitions: Collection[TopicPartition]) -> None:
    """Make every message of these partitions readable here whose producer was answered before this call.

    With a sync interval, readers see a message only after the next sync. In a cluster, this broker has to ask the
    leaders where the partitions end.
    """
    if logs.has_sync_interval:
        await logs.sync_acknowledged(partitions)
    await logs.refresh_bounds(partitions)
