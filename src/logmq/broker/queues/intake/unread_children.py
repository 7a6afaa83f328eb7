"""Finds the jobs with parents among the messages that a queue has not read.

Until a backlog has been searched, any of its messages may have parents whose results have to be kept. The search goes
by bytes, and decodes only the chunks that name parents. Nothing is stored, so it starts again when the queue is loaded.

A *stretch* is what one read covers: its `span` of offsets, and a `window` with their messages or else their `damage`.
"""

from collections.abc import AsyncIterator
from contextlib import suppress
from typing import NamedTuple

from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.messages.scanning import Message, header_names_in, scan
from logmq.broker.queues.messages.stretches import Stretch, read_stretches
from logmq.broker.queues.messages.window import Window
from logmq.broker.queues.state.values import Range
from logmq.errors import LogMQError
from logmq.model import Format
from logmq.records.job_headers import AFTER, DEDUP_ID


class _Mark(NamedTuple):
    """Where the partitions ended at some time."""

    time_ms: int
    ends: dict[int, int]


class UnreadChildren:
    """The unread messages of one version of a queue. Not thread-safe."""

    def __init__(self, queue: Queue) -> None:
        self.may_have_duplicates = False
        """Whether any message that was unread at the last search may have a deduplication id."""
        self._queue = queue
        self._logs = queue.context.logs
        self._partitions = queue.state.partitions
        self._mark = _Mark(0, {})
        """The latest mark, up to which the queue may not have read yet."""
        self._read_ms = 0
        """All messages that arrived before this time have been read."""
        self._childless_ends: dict[int, int] = {}
        """By partition, an offset before which no unread message has parents."""
        self._dedup_ends: dict[int, int] = {}
        """By partition, an offset from which no message that was searched has a deduplication id."""

    def oldest_ms(self) -> int:
        """The earliest time at which any unread message may have arrived; 0 if unknown. Call it every second or so.

        A mark notes where the partitions end at some time. Once the queue has read that far, all unread messages are
        younger than the mark, and the next mark is set.
        """
        with suppress(LogMQError):  # if the end of a partition is unknown, the last answer still holds
            if self._has_read(self._mark):
                reached = self._mark
                self._mark = _Mark(self._queue.context.clock.now_ms(), self._ends())
                has_read_all = self._mark.ends == reached.ends or self._has_read(self._mark)
                self._read_ms = self._mark.time_ms if has_read_all else reached.time_ms
        return self._read_ms

    async def parents(self) -> AsyncIterator[list[str]]:
        """Yield the parents of each unread message, even in open transactions. Raises: Damaged, Unavailable.

        This also updates `may_have_duplicates`. The next call skips the chunks before a partition's first job with
        parents.
        """
        await self._logs.refresh_bounds(self._queue.topic().partitions())
        self.may_have_duplicates = any(self._first_unread(index) < end for index, end in self._dedup_ends.items())
        for index, end in self._ends().items():
            has_children = False
            async for stretch in self._unsearched(index, end):
                if stretch.damage is not None:
                    raise stretch.damage
                if stretch.window is None:  # retention has deleted these messages
                    continue

                names = await header_names_in(stretch.window, [AFTER, DEDUP_ID])
                if AFTER in names:
                    has_children = True
                    async for parents in _parents_in(stretch.window, stretch.span):
                        yield parents
                if DEDUP_ID in names:
                    self.may_have_duplicates = True
                    self._dedup_ends[index] = stretch.span.end
                if not has_children:
                    self._childless_ends[index] = stretch.span.end

    async def _unsearched(self, index: int, end: int) -> AsyncIterator[Stretch]:
        """Read the unread messages of a partition before `end`, except those that are known to have no parents."""
        queue = self._queue
        jobs = self._partitions[index]
        for unread in [*jobs.gaps, Range(jobs.cursor, end)]:
            span = Range(max(unread.start, self._childless_ends.get(index, 0)), unread.end)
            async for stretch in read_stretches(queue.context.reader, queue.topic, index, span):
                yield stretch

    def _ends(self) -> dict[int, int]:
        """The ends of the partitions, unless the topic is plain and so has no headers. Raises: LogMQError."""
        topic = self._queue.topic()
        if topic.format is Format.PLAIN:
            return {}
        return {one.index: self._logs.records.bounds(one).high_watermark for one in topic.partitions()}

    def _has_read(self, mark: _Mark) -> bool:
        """Whether the queue has read every partition up to where it ended at this mark."""
        return all(self._first_unread(index) >= end for index, end in mark.ends.items())

    def _first_unread(self, index: int) -> int:
        """The first offset of a partition that the queue has not read."""
        jobs = self._partitions[index]
        return jobs.gaps[0].start if jobs.gaps else jobs.cursor


async def _parents_in(window: Window, span: Range) -> AsyncIterator[list[str]]:
    """Yield the parents of a window's messages in `span`, as one list for each message, which may be empty."""
    async for found, _ in scan(window, span, needs_keys=False):
        for message in found:
            if isinstance(message, Message):  # the other items are runs of plain messages, without parents
                yield message.conditions.parents()
