"""Finds the members of trees among the messages that the queues of a group have stored, but not read.

A backlog is searched as bytes, and only once. For each chunk that has members, their numbers by tree stay in memory
until the queue has read the chunk. So a long backlog holds open only the trees that are in it. Nothing is stored.
"""

import asyncio
from collections import Counter, deque
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple

from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.messages.scanning import members_in
from logmq.broker.queues.messages.stretches import read_stretch, reveal_acknowledged
from logmq.broker.queues.state.job_list import NEVER
from logmq.broker.queues.state.partition_state import PartitionState
from logmq.broker.queues.state.values import PartitionEnd, Range
from logmq.errors import UnknownTopic
from logmq.model import Format, TopicPartition


class Chunk(NamedTuple):
    """Messages that were unread when they were searched."""

    span: Range
    counts: Counter[str]
    """Their members, by root."""
    damage: str = ""
    """If they cannot be read, the reason. They may then have members of any tree."""


class _Search:
    """The search in one partition."""

    def __init__(self, version: int) -> None:
        self.version = version
        self.end = 0
        """The messages from here on are neither searched nor pending."""
        self.pending = deque[Range]()
        """The ranges that have yet to be searched."""
        self.chunks: list[Chunk] = []
        """The searched chunks that have members, or are damaged."""


class UnreadMembers:
    """The members in the backlogs of one group, as of the last search. Not thread-safe."""

    def __init__(self) -> None:
        self.counts = Counter[str]()
        """By root. Members that were read since the last search still count."""
        self.damage = ""
        """Describes unread messages that cannot be searched, if there are any."""
        self._searches: dict[tuple[Queue, int], _Search] = {}
        self._lock = asyncio.Lock()

    async def search(self, queues: Sequence[Queue]) -> None:
        """Update `counts` and `damage` from the unread messages of these queues. Raises: LogMQError.

        The search covers every message whose producer was answered before this call.
        """
        partitions = {(queue, one.index): one for queue in queues for one in _partitions_of(queue)}
        if not partitions:
            return
        logs = queues[0].context.logs
        await reveal_acknowledged(logs, partitions.values())  # so that the ends below include those messages

        async with self._lock:
            for (queue, index), partition in partitions.items():
                await self._search_partition(queue, index, logs.records.bounds(partition).high_watermark)
            damages = [chunk.damage for search in self._searches.values() for chunk in search.chunks]
            self.damage = max(damages, default="")  # any of them that is not empty

    async def count_before(self, queue: Queue, ends: Mapping[int, int]) -> Counter[str]:
        """The unread members of a queue before these offsets, by root. Call `search` first. Raises: LogMQError."""
        counts = Counter[str]()
        for index, end in ends.items():
            search = self._searches.get((queue, index))
            if search is None:
                continue
            for chunk in list(search.chunks):
                if chunk.span.end <= end:
                    counts += chunk.counts
                elif chunk.span.start < end:  # only a part of the chunk counts, so that part is searched again
                    first = await _search_chunk(queue, index, Range(chunk.span.start, end))
                    counts += first.counts
        return counts

    def queues_with(self, root: str) -> list[Queue]:
        """The queues that have unread members of a tree."""
        if root not in self.counts:
            return []
        searches = self._searches.items()
        return [queue for (queue, _), search in searches if any(root in chunk.counts for chunk in search.chunks)]

    def ends_of(self, queue: Queue) -> list[PartitionEnd]:
        """For each partition of an open queue, the offset before which all members have been read, or found unread."""
        ends = []
        for index, jobs in queue.state.partitions.items():
            search = self._searches.get((queue, index))
            searched = 0
            if search is not None:
                searched = min([search.end, *[span.start for span in search.pending]])
            ends.append(PartitionEnd(queue.state.topic_id, index, max(jobs.cursor, searched)))
        return ends

    def forget(self, queue: Queue) -> Counter[str]:
        """Stop counting the members in a queue that is being deleted, and return their numbers by root."""
        counts = Counter[str]()
        indexes = [index for one, index in self._searches if one is queue]
        for index in indexes:
            for chunk in self._searches.pop((queue, index)).chunks:
                counts.update(self._uncounted(chunk).counts)
        return counts

    async def _search_partition(self, queue: Queue, index: int, end: int) -> None:
        """Search the new messages of a partition, and again what is left of the chunks that were partly read."""
        queue.topic()  # raises if the queue is closed, and so has forgotten its cursors
        jobs = queue.state.partitions[index]
        if (queue, index) not in self._searches and jobs.cursor >= end and not jobs.gaps:  # nothing is unread
            return
        search = self._searches.setdefault((queue, index), _Search(queue.state.version))
        self._drop_outdated(search, jobs, queue.state.version)
        if search.end < end:
            search.pending.append(Range(search.end, end))
            search.end = end

        while search.pending:
            span = _first_unread(jobs, search.pending[0])
            if span is None:  # the queue has read all of this range
                search.pending.popleft()
                continue
            chunk = await _search_chunk(queue, index, span)
            queue.topic()  # it may have been replaced while it was read
            search.pending[0] = Range(chunk.span.end, search.pending[0].end)
            if chunk.counts or chunk.damage:
                search.chunks.append(chunk)
                self.counts.update(chunk.counts)
            await asyncio.sleep(0)

    def _drop_outdated(self, search: _Search, jobs: PartitionState, version: int) -> None:
        """Have the chunks searched again that were damaged, or of which the queue has read any message.

        If the queue has a new version, all chunks are dropped instead, and the search starts over with `search.end` at
        0.
        """
        if search.version != version:  # the cursor may have been moved back
            search.version = version
            search.end = 0
            search.pending.clear()

        kept = []
        for chunk in search.chunks:
            is_unread = chunk.span.start >= jobs.cursor or _first_unread(jobs, chunk.span) == chunk.span
            if search.end and is_unread and not chunk.damage:
                kept.append(chunk)
            elif search.end:
                search.pending.append(self._uncounted(chunk).span)
            else:
                self._uncounted(chunk)
        search.chunks = kept

    def _uncounted(self, chunk: Chunk) -> Chunk:
        """Take a chunk's members out of `counts`, and return the chunk."""
        for root, count in chunk.counts.items():
            self.counts[root] -= count
            if not self.counts[root]:
                del self.counts[root]
        return chunk


def _partitions_of(queue: Queue) -> list[TopicPartition]:
    """The partitions in which a queue may have members. A plain topic has no headers."""
    with suppress(UnknownTopic):  # the queue is about to be deleted, or its files are missing
        topic = queue.topic()
        if topic.format is not Format.PLAIN:
            return list(topic.partitions())
    return []


def _first_unread(jobs: PartitionState, span: Range) -> Range | None:
    """The first part of a range that the queue has not read, if any."""
    for unread in [*jobs.gaps, Range(jobs.cursor, NEVER)]:
        part = Range(max(unread.start, span.start), min(unread.end, span.end))
        if part.start < part.end:
            return part
    return None


async def _search_chunk(queue: Queue, index: int, span: Range) -> Chunk:
    """Search the first messages of a range, also those of open transactions. Raises: Unavailable, UnknownTopic."""
    stretch = await read_stretch(queue.context.reader, queue.topic(), index, span)
    if stretch.window is None:
        return Chunk(stretch.span, Counter(), damage=str(stretch.damage or ""))
    return Chunk(stretch.span, await members_in(stretch.window, stretch.span))
