"""Applies `read_committed` to the jobs that a queue has read ahead while its group had `read_uncommitted`.

The state does not say how a job was read, so those that it had when it was loaded are in doubt, too. Only jobs from
transactional batches are checked again, when they are handed out.

A job is *in doubt* if it may be from an open or an aborted transaction. *Hidden* ranges are those that a read of
committed messages leaves out.
"""

import asyncio

from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.core.steps import JOBS_PER_STEP
from logmq.broker.queues.core.unreadable_jobs import set_some_aside, take_back
from logmq.broker.queues.intake.backlog import Backlog
from logmq.broker.queues.messages.selection import Selection
from logmq.broker.queues.messages.window import Window
from logmq.broker.queues.state.job_list import NEVER
from logmq.broker.queues.state.values import Lock, Range
from logmq.errors import Damaged, OffsetOutOfRange
from logmq.limits import READ_SIZE
from logmq.records.batches import TRANSACTIONAL


class Isolation:
    """Keeps the messages of open and aborted transactions from the workers of one queue. Not thread-safe."""

    def __init__(self, queue: Queue, backlog: Backlog) -> None:
        self._queue = queue
        self._backlog = backlog
        self._partitions = queue.state.partitions

        self._doubtful_ends = {index: jobs.cursor for index, jobs in self._partitions.items()}
        """For each partition, the offset before which jobs may have been read uncommitted."""
        self._unswept: dict[int, int] = {}
        """For each partition, the offset from which `sweep` has to check jobs that were read with transactions."""
        self._held: dict[int, int] = {}
        """For each partition, from where jobs were set aside because of an open transaction."""
        self._committed: dict[int, Range] = {}
        """For each partition, the batch that was last found to be committed."""

    def note_uncommitted(self, index: int, window: Window) -> None:
        """Note that the queue is about to get the jobs of a chunk that was read uncommitted."""
        self._doubtful_ends[index] = max(self._doubtful_ends.get(index, 0), window.chunk.next_offset)
        if index not in self._unswept and any(header.attributes & TRANSACTIONAL for _, header in window.headers):
            self._unswept[index] = window.chunk.first_offset

    def is_in_doubt(self, index: int, selection: Selection) -> bool:
        """Whether the group now reads only committed messages, and some of these may have been read uncommitted."""
        if not selection.found or selection.found[0] >= self._doubtful_ends.get(index, 0):
            return False
        return not self._queue.settings.reads_uncommitted

    async def check(self, lock: Lock, selection: Selection) -> None:
        """Remove the jobs of open and aborted transactions from a new lock. Call this if `is_in_doubt`.

        Aborted jobs are finished. Jobs at or after the start of an open transaction are given back, and set aside until
        `release`. `selection` has the lock's messages. Raises: Unavailable.
        """
        index = lock.partition
        end = self._doubtful_ends[index]
        bounds = self._backlog.bounds(index)
        stable = NEVER if bounds is None else bounds.last_stable_offset  # where the oldest open transaction begins

        for batch in selection.transactional:  # the offsets of each batch that was written in a transaction
            is_decided = batch.start < min(stable, end)  # it is in doubt, and its transaction has ended
            if is_decided and batch != self._committed.get(index):
                await self._drop_if_aborted(lock, batch)
        if self._partitions[index].bundles:  # last, since a message may be copied and deleted during the reads above
            aborted = await self._queue.context.queue_reader.aborted_copies(index, selection.found)
            if aborted := [offset for offset in aborted if offset in lock.attempts]:
                self._queue.outcomes.finish(index, aborted)

        may_have_open_transaction = stable < end and selection.found[-1] >= stable
        if may_have_open_transaction:
            self._queue.outcomes.give_back(lock, [offset for offset in lock.attempts if stable <= offset < end])
            while set_some_aside(self._queue, index, Range(stable, end)):
                self._held[index] = min(self._held.get(index, NEVER), stable)
                await asyncio.sleep(0)

    async def _drop_if_aborted(self, lock: Lock, batch: Range) -> None:
        """Find out whether a batch was aborted, and finish the locked and waiting jobs in the hidden ranges found.

        A committed batch is remembered, so that its next jobs need no check.
        """
        index = lock.partition
        hidden, _ = await self._hidden(index, batch.start, size_max=1)  # as little as can be read
        if not hidden or hidden[0].start > batch.start:  # the batch itself is not hidden
            self._committed[index] = batch

        bundled_end = self._partitions[index].bundled_end
        for one in hidden:
            # Compaction may have removed the messages of copied jobs, so for those a gap in the log proves nothing.
            in_range = [offset for offset in lock.attempts if one.start <= offset < one.end]
            aborted = [offset for offset in in_range if offset >= bundled_end or batch.start <= offset < batch.end]
            if aborted:
                self._queue.outcomes.finish(index, aborted)
            await self._drop_waiting(index, one)

    def release(self) -> None:
        """Make the jobs ready again that `check` has set aside, as far as their transactions have ended since."""
        for index, start in list(self._held.items()):
            bounds = self._backlog.bounds(index)
            if bounds is None:  # its leader has not been asked yet
                continue
            end = self._backlog.end_of(bounds)
            if end > start:
                take_back(self._queue, index, Range(start, end))
                self._held[index] = end
                if end >= self._doubtful_ends[index]:
                    del self._held[index]

    async def sweep(self) -> None:
        """Drop the waiting jobs of aborted transactions now, so that they are not counted. Raises: Unavailable."""
        for index in list(self._unswept):
            while not self._queue.settings.reads_uncommitted and index in self._unswept:
                start = self._first_unswept_job(index)
                if start >= self._doubtful_ends[index]:  # all jobs in doubt have been checked
                    del self._unswept[index]
                    break
                hidden, end = await self._hidden(index, start, READ_SIZE)
                if end <= start:  # nothing more can be read yet
                    break
                for one in hidden:
                    await self._drop_waiting(index, one)
                self._unswept[index] = end
                await asyncio.sleep(0)

    def _first_unswept_job(self, index: int) -> int:
        """The offset of the first waiting job that `sweep` has yet to check; NEVER if there is none."""
        bounds = self._backlog.bounds(index)
        log_start = bounds.log_start_offset if bounds else 0
        start = max(self._unswept[index], log_start)
        return min([jobs.first_offset(start) for jobs in self._partitions[index].waiting])

    async def _hidden(self, index: int, offset: int, size_max: int) -> tuple[list[Range], int]:
        """Read committed messages from `offset` on, and return the ranges that the read has left out, and its end.

        If the messages are damaged or deleted, there are no ranges, and the end is the offset after those messages.
        """
        queue = self._queue
        try:
            window = await queue.context.reader.read(queue.topic(), index, offset, size_max, uncommitted=False)
        except Damaged as error:
            return [], error.next_offset
        except OffsetOutOfRange as error:
            return [], error.log_start_offset
        queue.topic()  # it may have been replaced while it was read

        # The chunk has only committed batches, so the hidden ranges are those before, between and after them.
        starts = [offset, *[header.next_offset for _, header in window.headers]]
        ends = [*window.offsets, window.chunk.next_offset]
        ranges = map(Range, starts, ends, strict=False)
        return [one for one in ranges if one.start < one.end], window.chunk.next_offset

    async def _drop_waiting(self, index: int, aborted: Range) -> None:
        """Finish the waiting jobs in an aborted range, in steps. Those that may have copies are left to `check`."""
        jobs = self._partitions[index]
        for waiting in jobs.waiting:
            while (start := max(aborted.start, jobs.bundled_end)) < aborted.end:
                offsets = waiting.offsets_in(start, aborted.end, JOBS_PER_STEP)
                if not offsets:
                    break
                self._queue.outcomes.finish(index, offsets)
                await asyncio.sleep(0)
