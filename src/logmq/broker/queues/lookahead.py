"""Searches the unread backlog of a queue for jobs with priorities.

A queue reads only so far ahead, but an urgent job must not wait behind the rest. So the rest is searched for the name
of the priority header, as bytes and without keeping anything. If the name is found, the queue reads on to there.
"""

from __future__ import annotations

import asyncio

from logmq.broker.queues.queue import Queue
from logmq.broker.queues.reading import damaged_range
from logmq.broker.queues.scanning import has_priorities
from logmq.broker.queues.state import Scanned
from logmq.errors import Damaged, OffsetOutOfRange
from logmq.limits import READ_SIZE


class Lookahead:
    """The search in the backlog of one queue. Not thread-safe."""

    def __init__(self, queue: Queue) -> None:
        self._queue = queue
        self._partitions = queue.state.partitions
        self._found_ends: dict[int, int] = {}
        """For each partition, the end of the last chunk in which a priority was found."""
        self._lock = asyncio.Lock()

    def forget(self) -> None:
        """Start again, after the cursors were moved."""
        self._found_ends.clear()

    def must_read(self, index: int) -> bool:
        """Whether a partition has priorities, so that it has to be read however many jobs are ready."""
        jobs = self._partitions[index]
        return jobs.priorities.count > 0 or jobs.cursor < self._found_ends.get(index, 0)

    def position(self, index: int) -> int:
        """The offset before which the queue knows all priorities."""
        jobs = self._partitions[index]
        if self.must_read(index):
            return jobs.cursor
        return max(jobs.cursor, jobs.searched)

    async def search(self, index: int, end: int) -> None:
        """Search the next chunk, unless another call has reached `end`. Raises: UnknownTopic, Unavailable."""
        async with self._lock:
            start = self.position(index)
            if start >= end or self.must_read(index):
                return
            is_found, next_offset = await self._search_chunk(index, start)
            self._queue.topic()  # it may have been replaced while it was read
            if is_found:
                self._found_ends[index] = next_offset
            else:
                cursor = self._partitions[index].cursor
                self._queue.log.change(Scanned(self._queue.state.number, index, cursor, searched=next_offset))

    async def _search_chunk(self, index: int, start: int) -> tuple[bool, int]:
        """Whether a chunk has priorities, and its end. What cannot be read is reported when the queue gets there."""
        queue = self._queue
        try:
            window = await queue.context.reader.read(
                queue.topic(), index, start, READ_SIZE, uncommitted=queue.settings.reads_uncommitted
            )
        except Damaged as error:
            return False, damaged_range(error, start).end
        except OffsetOutOfRange as error:
            return False, error.log_start_offset
        return await has_priorities(window), window.chunk.next_offset
