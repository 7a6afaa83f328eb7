"""Finds the members of trees among the messages that the queues of a group have stored, but not read.

A backlog is searched as bytes, and only once. For each chunk that has members, their numbers by tree stay in memory
until the queue has read the chunk. So a long backlog holds open only the trees that are in it. Nothing is stored.

A *stretch* is what one read has found. Its `window` has the messages, or is None if they are deleted or damaged. A
*chunk* is what the search has made of one stretch.
"""

import asyncio
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import NamedTuple

from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.messages.scanning import members_in
from logmq.broker.queues.messages.stretches import Stretch, read_stretches, reveal_acknowledged
from logmq.broker.queues.state.job_list import NEVER
from logmq.broker.queues.state.partition_state import PartitionState
from logmq.broker.queues.state.values import PartitionEnd, Range
from logmq.broker.queues.trees.member_counts import MemberCounts, pack_counts, unpack_counts
from logmq.errors import UnknownTopic
from logmq.model import Format, TopicPartition


class Chunk(NamedTuple):
    """Messages that were unread when they were searched."""

    span: Range
    members: bytes
    """Their numbers by root, from `pack_counts`."""
    damage: str = ""
    """If they cannot be read, the reason. They may then have members of any tree."""


class _Progress(NamedTuple):
    """How far a queue has read a partition."""

    version: int
    cursor: int
    gaps: tuple[Range, ...]


class _Search:
    """The search in one partition."""

    def __init__(self) -> None:
        self.progress: _Progress | None = None
        """How far the queue had read when outdated chunks were last dropped."""
        self.end = 0
        """The messages from here on are neither searched nor pending."""
        self.pending = deque[Range]()
        """The ranges that have yet to be searched."""
        self.chunks: dict[Range, Chunk] = {}
        """By span, the searched chunks that have members."""
        self.damaged: list[Chunk] = []
        """The chunks that could not be read. Each search tries them again."""


class _Backlog:
    """The searches in the partitions of one queue, and the sum of the members in their chunks."""

    def __init__(self) -> None:
        self.searches = defaultdict[int, _Search](_Search)
        self.counts = MemberCounts()


class UnreadMembers:
    """The members in the backlogs of one group, as of the last search. Not thread-safe."""

    def __init__(self, on_gone: Callable[[list[str]], None]) -> None:
        """`on_gone` gets the roots of trees whose members a queue's backlog has had, and may no longer have."""
        self.damage = ""
        """Describes unread messages that cannot be searched, if there are any."""
        self._on_gone = on_gone
        self._backlogs = defaultdict[Queue, _Backlog](_Backlog)
        self._lock = asyncio.Lock()
        """Held during a search, so that no two searches count the same range."""

    def count_of(self, root: str) -> int:
        """How many unread members a tree has. Members that were read since the last search still count."""
        return sum([backlog.counts.of(root) for backlog in self._backlogs.values()])

    def queues_with(self, root: str) -> list[Queue]:
        """The queues that have unread members of a tree."""
        return [queue for queue, backlog in self._backlogs.items() if backlog.counts.of(root)]

    def packed_roots_in(self, queue: Queue) -> Iterator[list[bytes]]:
        """Yield the packed roots of the trees that have unread members in a queue, in steps and in no order."""
        if queue in self._backlogs:
            yield from self._backlogs[queue].counts.packed_roots()

    async def search(self, queues: Sequence[Queue]) -> None:
        """Update the counts and `damage` from the unread messages of these queues. Raises: LogMQError.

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
            searches = [search for backlog in self._backlogs.values() for search in backlog.searches.values()]
            # Any one of the reasons will do.
            self.damage = max([chunk.damage for search in searches for chunk in search.damaged], default="")

    async def count_before(self, queue: Queue, ends: Mapping[int, int]) -> Counter[str]:
        """The unread members of a queue before these offsets, by root. Call `search` first. Raises: LogMQError."""
        counts = Counter[str]()
        searches = self._searches_in(queue)
        chunks = [(index, chunk) for index in ends.keys() & searches for chunk in searches[index].chunks.values()]
        for index, chunk in chunks:
            if chunk.span.end <= ends[index]:
                counts.update(unpack_counts(chunk.members))
            else:  # at most a part of the chunk counts, so that part is searched again
                before_end = Range(chunk.span.start, ends[index])
                async for stretch in read_stretches(queue.context.reader, queue.topic, index, before_end):
                    counted = await _chunk_of(stretch)
                    counts.update(unpack_counts(counted.members))
        return counts

    def ends_of(self, queue: Queue) -> list[PartitionEnd]:
        """For each partition of an open queue, the offset before which all members have been read, or found unread."""
        ends = []
        for index, jobs in queue.state.partitions.items():
            search = self._searches_in(queue).get(index)
            searched = 0
            if search is not None:
                # The search is complete only up to its first pending range.
                searched = min([search.end, *[span.start for span in search.pending]])
            ends.append(PartitionEnd(queue.state.topic_id, index, max(jobs.cursor, searched)))
        return ends

    def forget(self, queue: Queue) -> Counter[str]:
        """Stop counting the members in a queue that is being deleted, and return their numbers by root."""
        counts = Counter[str]()
        for search in self._searches_in(queue).values():
            for chunk in search.chunks.values():
                counts.update(unpack_counts(chunk.members))
        self._backlogs.pop(queue, None)
        self._on_gone(list(counts))
        return counts

    def _searches_in(self, queue: Queue) -> Mapping[int, _Search]:
        """By partition, the searches that have begun in a queue."""
        return self._backlogs[queue].searches if queue in self._backlogs else {}

    async def _search_partition(self, queue: Queue, index: int, end: int) -> None:
        """Search the new messages of a partition, and again the damaged ones and the rest of partly read chunks."""
        queue.topic()  # raises if the queue is closed, and so has forgotten its cursors
        jobs = queue.state.partitions[index]
        if index not in self._searches_in(queue) and jobs.cursor >= end and not jobs.gaps:  # nothing is unread
            return
        backlog = self._backlogs[queue]
        search = backlog.searches[index]

        search.pending += [chunk.span for chunk in search.damaged]
        search.damaged = []
        progress = _Progress(queue.state.version, jobs.cursor, tuple(jobs.gaps))
        if progress != search.progress:
            await self._drop_outdated(backlog, search, progress)
        if search.end < end:
            search.pending.append(Range(search.end, end))
            search.end = end

        reader = queue.context.reader
        first_unread = partial(_first_unread, jobs)
        while search.pending:
            span = search.pending[0]
            async for stretch in read_stretches(reader, queue.topic, index, span, first_wanted=first_unread):
                chunk = await _chunk_of(stretch)
                queue.topic()  # it may have been replaced while it was read
                search.pending[0] = Range(chunk.span.end, span.end)  # after an error, the next search goes on from here
                if chunk.damage:
                    search.damaged.append(chunk)
                elif chunk.members:
                    search.chunks[chunk.span] = chunk
                    backlog.counts.add(chunk.members)
            search.pending.popleft()

    async def _drop_outdated(self, backlog: _Backlog, search: _Search, progress: _Progress) -> None:
        """Stop counting the chunks of which the queue has read any message, and have their rest searched again.

        If the queue has a new version, its cursor may have been moved back. Then the whole search starts over.
        """
        starts_over = search.progress is None or search.progress.version != progress.version
        if starts_over:
            search.end = 0
            search.pending.clear()

        outdated = [span for span in search.chunks if starts_over or not _is_unread(progress, span)]
        for span in outdated:
            if not starts_over:
                search.pending.append(span)
            chunk = search.chunks.pop(span)
            self._on_gone(backlog.counts.subtract(chunk.members))
            await asyncio.sleep(0)
        search.progress = progress


def _partitions_of(queue: Queue) -> list[TopicPartition]:
    """The partitions in which a queue may have members. A plain topic has no headers."""
    with suppress(UnknownTopic):  # the queue is about to be deleted, or its files are missing
        topic = queue.topic()
        if topic.format is not Format.PLAIN:
            return list(topic.partitions())
    return []


def _is_unread(progress: _Progress, span: Range) -> bool:
    """Whether the queue has read no message in a range."""
    if span.start >= progress.cursor:
        return True
    return any(gap.start <= span.start and span.end <= gap.end for gap in progress.gaps)


def _first_unread(jobs: PartitionState, span: Range) -> Range | None:
    """The first part of a range that the queue has not read, if any."""
    for unread in [*jobs.gaps, Range(jobs.cursor, NEVER)]:
        part = Range(max(unread.start, span.start), min(unread.end, span.end))
        if part.start < part.end:
            return part
    return None


async def _chunk_of(stretch: Stretch) -> Chunk:
    """Search the messages that a read has found for members."""
    if stretch.window is None:
        return Chunk(stretch.span, members=b"", damage=str(stretch.damage or ""))
    return Chunk(stretch.span, pack_counts(await members_in(stretch.window, stretch.span)))
