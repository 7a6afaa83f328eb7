"""Finds the members of trees that no queue will read, because they were sent after their queue had been deleted.

Deleting a task's queue keeps its topic, and producers that are running go on sending there. Such a topic is searched
as bytes, once, from where it ended at the deletion. The deleted queue has counted the members before that point.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Sequence

from logmq.broker.queues.core.context import QueueContext
from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.state.values import PartitionEnd, Range
from logmq.broker.queues.trees.unread import read_chunk
from logmq.config.groups import is_task_queue
from logmq.model import Format, TopicMetadata


class Strays:
    """The members in those topics of one group's tasks that have no queue. Not thread-safe."""

    def __init__(self, group: str, context: QueueContext) -> None:
        self._group = group
        self._context = context
        self._ends: dict[tuple[int, int], int] = {}
        """By topic id and partition, the offset from which the messages have yet to be searched."""
        self._roots: dict[int, set[str]] = {}
        """By topic id."""

    def skip(self, ends: Iterable[PartitionEnd]) -> None:
        """Leave out the messages before these ends."""
        for topic_id, index, offset in ends:
            self._ends[topic_id, index] = max(offset, self._ends.get((topic_id, index), 0))

    async def among(self, roots: Iterable[str], queues: Sequence[Queue]) -> set[str]:
        """Return the roots whose trees have members that none of the group's `queues` reads. Raises: LogMQError."""
        topics = self._context.logs.topics
        names = {name for name in topics.names() if is_task_queue(self._group, name)}
        names.difference_update([queue.state.topic for queue in queues])
        unserved = [topic for topic in map(topics.get, sorted(names)) if topic.format is not Format.PLAIN]

        self._roots = {topic.id: self._roots.get(topic.id, set()) for topic in unserved}
        found = [await self._search(topic, self._roots[topic.id]) for topic in unserved]
        return {root for root in roots if any(root in some for some in found)}

    async def _search(self, topic: TopicMetadata, roots: set[str]) -> set[str]:
        """Add the trees of the members among a topic's new messages to `roots`, and return those."""
        logs = self._context.logs
        partitions = list(topic.partitions())
        if logs.has_sync_interval:
            await logs.sync_acknowledged(partitions)
        await logs.refresh_bounds(partitions)

        for partition in partitions:
            end = logs.records.bounds(partition).high_watermark
            while (start := self._ends.get((topic.id, partition.index), 0)) < end:
                chunk = await read_chunk(self._context, topic, partition.index, Range(start, end))
                roots.update(chunk.counts)
                self.skip([PartitionEnd(topic.id, partition.index, chunk.span.end)])
                await asyncio.sleep(0)
        return roots
