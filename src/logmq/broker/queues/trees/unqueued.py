"""Finds the members of trees that no queue will read, because they were sent after their queue had been deleted.

Deleting a task's queue keeps its topic, and producers that are running go on sending there. Such a topic is searched
as bytes, once, from where it ended at the deletion. The deleted queue has counted the members before that point.

A send also creates a deleted topic again, and its client creates the queue only afterwards. So members count as lost
only if no queue has come for them within some seconds.
"""

from collections.abc import Collection, Iterable, Sequence
from typing import NamedTuple

from logmq.broker.queues.core.context import QueueContext
from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.messages.scanning import members_in
from logmq.broker.queues.messages.stretches import read_stretches, reveal_acknowledged
from logmq.broker.queues.state.values import PartitionEnd, Range
from logmq.config.groups import is_task_queue
from logmq.model import Format, TopicMetadata

_PATIENCE_S = 30.0
"""How long members wait for a queue before they count as lost."""


class _Waiting(NamedTuple):
    """The members in one topic that a queue may still come for."""

    until_s: float
    roots: set[str]


class UnqueuedMembers:
    """The members in those topics of one group's tasks that have no queue. Not thread-safe."""

    def __init__(self, group: str, context: QueueContext) -> None:
        self.lost: set[str] = set()
        """The trees of the members for which no queue has come, for as long as any topic lacks its queue."""
        self._waiting: dict[int, _Waiting] = {}
        """By topic id."""
        self._group = group
        self._context = context
        self._ends: dict[tuple[int, int], int] = {}
        """By topic id and partition, the offset from which the messages have yet to be searched."""
        self._task_topics: set[str] = set()
        """The names of the topics of the group's tasks, with or without a queue."""
        self._topics_version = -1
        """The version of the broker's topics from which those names are."""

    def skip(self, ends: Iterable[PartitionEnd]) -> None:
        """Mark the messages before these ends as searched, so that later searches begin there."""
        for topic_id, index, offset in ends:
            self._ends[topic_id, index] = max(offset, self._ends.get((topic_id, index), 0))

    def is_waiting(self, root: str) -> bool:
        """Whether a tree has members that a queue may still come for."""
        return any(root in waiting.roots for waiting in self._waiting.values())

    async def search(self, queues: Sequence[Queue]) -> list[str]:
        """Search the new messages in those topics of the group's tasks that none of its `queues` reads.

        Trees whose members have waited too long for a queue are added to `lost`, and returned. Raises: LogMQError.
        """
        topics = self._context.logs.topics
        if topics.version != self._topics_version:
            self._topics_version = topics.version
            self._task_topics = {name for name in topics.names() if is_task_queue(self._group, name)}

        without_queue = self._task_topics.difference([queue.state.topic for queue in queues])
        if not without_queue:
            self.lost.clear()
        for topic in list(map(topics.get, sorted(without_queue))):
            if topic.format is not Format.PLAIN:  # a plain topic has no headers, and so no members
                await self._search_topic(topic)

        newly_lost = self._end_waits(queues)
        self.lost.update(newly_lost)
        return newly_lost

    def _end_waits(self, queues: Sequence[Queue]) -> list[str]:
        """Stop waiting for the topics of these queues, and for those whose time is up. Returns the latter's trees."""
        lost = []
        for topic_id, waiting in list(self._waiting.items()):
            if any(queue.state.topic_id == topic_id for queue in queues):
                del self._waiting[topic_id]
            elif waiting.until_s <= self._context.clock.monotonic():
                del self._waiting[topic_id]
                lost += sorted(waiting.roots)
        return lost

    async def _search_topic(self, topic: TopicMetadata) -> None:
        """Search the messages that a topic has got since its last search, and note the trees with members there."""
        logs = self._context.logs
        partitions = list(topic.partitions())
        await reveal_acknowledged(logs, partitions)  # so that the ends below include every confirmed send

        for partition in partitions:
            start = self._ends.get((topic.id, partition.index), 0)
            span = Range(start, logs.records.bounds(partition).high_watermark)
            async for stretch in read_stretches(self._context.reader, lambda: topic, partition.index, span):
                if stretch.window is not None:  # otherwise these messages are deleted or damaged
                    self._note_members(topic, await members_in(stretch.window, stretch.span))
                self.skip([PartitionEnd(topic.id, partition.index, stretch.span.end)])

    def _note_members(self, topic: TopicMetadata, roots: Collection[str]) -> None:
        """Note that these trees have members in a topic without a queue.

        The topic's first members start a wait of `_PATIENCE_S` for a queue, which later members do not extend.
        """
        if roots:
            new = _Waiting(self._context.clock.monotonic() + _PATIENCE_S, set())
            self._waiting.setdefault(topic.id, new).roots.update(roots)
