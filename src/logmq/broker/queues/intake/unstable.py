"""The jobs that wait behind an open transaction: they are *unstable*, being beyond the last stable offset.

A queue that reads only committed messages stops where the oldest open transaction begins. The messages after it that
are committed, or in no transaction, are jobs all the same, so they are looked at when somebody asks: to count, list or
cancel them. None of this is stored, except that a job was cancelled.
"""

import asyncio
from collections import defaultdict, deque
from contextlib import suppress

from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.intake.backlog import Backlog
from logmq.broker.queues.messages.scanning import Found, KeyedRun, Message, RankedRun, Run, scan
from logmq.broker.queues.state.changes import Sought
from logmq.broker.queues.state.job_list import NEVER, Columns, DueList, JobList
from logmq.broker.queues.state.values import Range
from logmq.errors import Damaged, LogMQError, OffsetOutOfRange
from logmq.limits import QUEUE_READ_AHEAD_COUNT, READ_SIZE
from logmq.records.batches import CONTROL, TRANSACTIONAL
from logmq.records.markers import is_commit
from logmq.wire.jobs import JobState


class UnstableJobs:
    """What one partition has behind its last stable offset, up to `position`."""

    def __init__(self, position: int) -> None:
        self.position = position
        """The offset at which reading goes on."""
        self.ready = JobList()
        self.delayed = DueList()
        self.undecided: defaultdict[int, UnstableJobs] = defaultdict(lambda: UnstableJobs(0))
        """The messages of open transactions, by producer id. They are not jobs yet."""

    @property
    def count(self) -> int:
        """How many messages it keeps in memory."""
        return self.ready.count + self.delayed.count + sum([one.count for one in self.undecided.values()])

    def state_of(self, offset: int) -> JobState | None:
        """The state of a job; None if it has no such job."""
        if self.ready.get(offset):
            return JobState.READY
        return JobState.DELAYED if self.delayed.get(offset) else None

    def add(self, item: Found, now_ms: int) -> None:
        """Add a run or a message as ready or delayed. A malformed message counts as ready until the queue reads it.

        The 0 in each entry is the job's attempts.
        """
        if isinstance(item, Run | RankedRun | KeyedRun):
            run = Columns()
            run.append_run(item.offsets, _arrival_ms(item.time_ms, now_ms))
            self.ready.add(run)
        elif not isinstance(item, Message):  # an unreadable batch
            self.ready.put(item.first_offset, now_ms, 0)
        elif item.due_ms is not None and item.due_ms > now_ms:
            self.delayed.put(item.first_offset, item.due_ms, 0)
        else:
            self.ready.put(item.first_offset, _arrival_ms(item.time_ms, now_ms), 0)

    def drop(self, offsets: list[int]) -> None:
        """Forget jobs that were cancelled."""
        not_ready = self.ready.remove(offsets)
        self.delayed.remove(not_ready)

    def decide(self, producer_id: int, *, commit: bool) -> None:
        """End a producer's open transaction. Its messages become jobs if it commits, and are dropped otherwise."""
        messages = self.undecided.pop(producer_id, None)
        if messages is not None and commit:
            self.ready.add(messages.ready.pop_range(0))  # from offset 0 on, so all of them
            self.delayed.add(messages.delayed.pop_range(0))


def _arrival_ms(time_ms: int, now_ms: int) -> int:
    """When a message counts as having arrived: at its timestamp, unless that is missing or in the future."""
    return time_ms if 0 <= time_ms < now_ms else now_ms


class UnstableIntake:
    """The unstable jobs of one queue. Not thread-safe."""

    def __init__(self, queue: Queue, backlog: Backlog) -> None:
        """If the log has lost messages that were cancelled while unread, forget the partition's unread cancellations.

        Otherwise they would cancel the new jobs that get the same offsets. A seek to the present cursor does that.
        """
        self._queue = queue
        self._backlog = backlog
        self._partitions: dict[int, UnstableJobs] = {}
        """Only for the partitions in which an open transaction holds the queue back."""
        self._lock = asyncio.Lock()
        """Held while a chunk is read, so that no two callers add the same messages."""

        state = queue.state
        for index, jobs in state.partitions.items():
            # While the queue waits for the files of its topic, the log only seems to have lost messages.
            if jobs.cancelled.count and not queue.awaits_topic and self._has_lost_cancelled(index):
                queue.apply(Sought(state.number, index, jobs.cursor, state.version, keeps_earlier=True))

    def _has_lost_cancelled(self, index: int) -> bool:
        """Whether the log has lost messages whose jobs were cancelled, so that new jobs will get their offsets."""
        with suppress(LogMQError):  # without the partition's bounds, no loss is known
            bounds = self._backlog.bounds(index)
            if bounds:
                cancelled = self._queue.state.partitions[index].cancelled
                return bool(cancelled.count_in(bounds.high_watermark, NEVER))  # beyond the end of the log
        return False

    def forget(self) -> None:
        """Start again, after the cursors were moved."""
        self._partitions.clear()

    def tidy(self) -> None:
        """Forget the partitions in which no transaction is open any more."""
        for index in list(self._partitions):
            self.jobs(index)  # drops the partition in that case

    def _range(self, index: int) -> Range:
        """The offsets of a partition that an open transaction keeps the queue from reading. The range may be empty."""
        bounds = self._backlog.bounds(index)
        if bounds is None:
            return Range(0, 0)
        cursor = self._queue.state.partitions[index].cursor
        start = max(self._backlog.end_of(bounds), cursor, bounds.log_start_offset)
        return Range(start, bounds.high_watermark)

    def jobs(self, index: int) -> UnstableJobs | None:
        """The unstable jobs that have been read in a partition; None if no open transaction holds the queue back.

        This first drops the jobs that have become stable, and makes the due ones ready.
        """
        start, end = self._range(index)
        if start >= end:
            self._partitions.pop(index, None)
            return None

        unstable = self._partitions.get(index)
        if unstable is None or unstable.position < start:  # nothing was read, or all of that has become stable
            unstable = self._partitions[index] = UnstableJobs(start)
        unstable.ready.remove_range(0, start)
        unstable.delayed.remove_range(0, start)
        while unstable.delayed.wake_ms() <= (now_ms := self._queue.context.clock.now_ms()):
            unstable.ready.add(unstable.delayed.pop_due(now_ms))
        return unstable

    def drop(self, index: int, offsets: list[int]) -> None:
        """Forget jobs that were cancelled."""
        unstable = self._partitions.get(index)
        if unstable is not None:
            unstable.drop(offsets)

    def unread_count(self, index: int) -> int:
        """At most how many unstable jobs of a partition have not been read yet."""
        unstable = self.jobs(index)
        if unstable is None:
            return 0
        return max(0, self._range(index).end - unstable.position)

    async def read(self, index: int, *, through: int = -1, chunk_count: int = NEVER) -> None:
        """Read a partition's unstable messages, until `QUEUE_READ_AHEAD_COUNT` of them are in memory.

        Messages up to the offset `through` are read even beyond that limit. At most `chunk_count` chunks are read.
        Raises: Unavailable.
        """
        end = self._range(index).end
        with suppress(Damaged, OffsetOutOfRange):  # the queue deals with these when it gets there
            for _ in range(chunk_count):
                async with self._lock:
                    unstable = self.jobs(index)
                    if unstable is None or unstable.position >= end:
                        return
                    if unstable.position > through and unstable.count >= QUEUE_READ_AHEAD_COUNT:
                        return
                    if not await self._read_chunk(index, unstable):
                        return
                await asyncio.sleep(0)

    async def _read_chunk(self, index: int, unstable: UnstableJobs) -> bool:
        """Read a partition's next chunk beyond the last stable offset. Returns whether there was anything to read.

        Messages of transactions are kept as undecided until their markers are read. Cancelled jobs are left out.
        """
        queue = self._queue
        start = unstable.position
        window = await queue.context.reader.read(queue.topic(), index, start, READ_SIZE, uncommitted=True)
        batches = deque((position, header) for position, header in window.headers if header.next_offset > start)
        cancelled = queue.state.partitions[index].cancelled

        def pass_batches(offset: int) -> None:
            """Drop the batches that end by this offset, and end the transactions whose markers are among them."""
            while batches:
                position, header = batches[0]
                if header.next_offset > offset:
                    return
                batches.popleft()
                is_marker = header.attributes & CONTROL and header.record_count
                if is_marker:
                    unstable.decide(header.producer_id, commit=is_commit(window.chunk.data, position))

        async for found, next_offset in scan(window, Range(start, NEVER), needs_keys=False):
            for item in found:
                pass_batches(item.next_offset - 1)
                _, header = batches[0]  # the batch in which the item ends
                target = unstable.undecided[header.producer_id] if header.attributes & TRANSACTIONAL else unstable
                target.add(item, queue.context.clock.now_ms())
                if cancelled.count:
                    target.drop(cancelled.offsets_in(item.first_offset, item.next_offset))
            pass_batches(next_offset)
            unstable.position = max(start, next_offset)
        return unstable.position > start
