"""The names of the tasks that a queue has jobs of.

A queue does not know what its jobs call, so it reads their messages when somebody asks, and each message only once.
A name stays for as long as the queue is loaded, as the counts of the task's jobs do once they have ended.
"""

from __future__ import annotations

import asyncio
from heapq import nsmallest
from itertools import chain

from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.letters.dead_letters import DeadLetters
from logmq.broker.queues.state.values import Range
from logmq.limits import QUEUE_TASK_NAMES_MAX, READ_SIZE, TASK_LIST_EXAMINED_MAX
from logmq.model import TopicPartition
from logmq.wire.job_records import identity_of, task_in

_JOBS_PER_TURN = 256
"""So many messages are decoded in about 3 ms."""


class TaskNames:
    """The tasks of one queue's unfinished and failed jobs. Not thread-safe."""

    def __init__(self, queue: Queue, dead_letters: DeadLetters) -> None:
        self.names: set[str] = set()
        self._queue = queue
        self._dead_letters = dead_letters
        self._version = queue.state.version
        self._cursors: dict[int, int] = {}
        """For each partition, the offset before which all jobs have been examined."""
        self._ends: dict[int, int] = {}
        """Where the current round ends in the partitions that it has yet to finish. Producers cannot prolong it."""
        self._left_count = 0
        """How many more jobs the current round may examine."""
        self._lock = asyncio.Lock()

    async def read_until(self, deadline_s: float) -> bool:
        """Add the tasks of new jobs to `names` until a monotonic time. Returns whether the round is complete.

        A round covers the jobs that existed when it began, up to `TASK_LIST_EXAMINED_MAX` of them.
        Raises: UnknownTopic, Unavailable.
        """
        clock = self._queue.context.clock
        async with self._lock:
            if not self._ends:
                await self._begin_round()
            for index, end in list(self._ends.items()):
                while await self._read_some(index, end):
                    if clock.monotonic() >= deadline_s:
                        return False
                del self._ends[index]
        return True

    async def _begin_round(self) -> None:
        """Note where the partitions end now. After a seek or a loss of data, all jobs are examined again."""
        queue = self._queue
        logs = queue.context.logs
        partitions = list(queue.topic().partitions())
        await logs.refresh_bounds(partitions)
        self._ends = {one.index: logs.records.bounds(one).last_stable_offset for one in partitions}
        self._left_count = TASK_LIST_EXAMINED_MAX
        if self._version != queue.state.version:
            self._version = queue.state.version
            self._cursors.clear()

    async def _read_some(self, index: int, end: int) -> bool:
        """Examine the next jobs of a partition before the offset `end`. Returns whether there may be more."""
        offsets = self._next_offsets(index, Range(self._cursors.get(index, 0), end))
        if not offsets or self._left_count <= 0 or len(self.names) >= QUEUE_TASK_NAMES_MAX:
            return False

        tasks = await self._tasks_at(index, offsets)
        for task in dict.fromkeys(tasks.values()):
            if task is not None and len(self.names) < QUEUE_TASK_NAMES_MAX:
                self.names.add(task)
        self._cursors[index] = max(tasks, default=offsets[-1]) + 1
        self._left_count -= len(tasks)
        await asyncio.sleep(0)
        return len(tasks) < len(offsets) or len(offsets) == _JOBS_PER_TURN

    async def _tasks_at(self, index: int, offsets: list[int]) -> dict[int, str | None]:
        """The tasks of as many of these jobs as one read covers, by offset."""
        queue = self._queue
        selection = await queue.context.reader.select(queue.topic(), index, offsets, READ_SIZE)
        tasks = dict(zip(selection.found, map(task_in, selection.values()), strict=True))

        # Whole records take longer to decode. Celery has its task in a header, and a failed job may have only a letter.
        others = sorted([*selection.missing, *[offset for offset, task in tasks.items() if task is None]])
        async for offset, message in self._dead_letters.each_message(index, others):
            tasks[offset] = identity_of(message).task
        return tasks

    def _next_offsets(self, index: int, within: Range) -> list[int]:
        """The first offsets in a range that have an unfinished or failed job, or that the queue has not read."""
        queue = self._queue
        jobs = queue.state.partitions[index]
        start, end = within
        lists = [*jobs.due, jobs.delayed, jobs.gated, *jobs.dead.values()]
        known = [one.offsets_in(start, end, _JOBS_PER_TURN) for one in lists]
        known.append([offset for offset in chain(jobs.running, jobs.failed) if start <= offset < end])

        bounds = queue.context.logs.records.bounds(TopicPartition(queue.topic().name, index))
        first_readable = max(start, bounds.log_start_offset)
        gaps = [*jobs.gaps, Range(jobs.cursor, end)]
        unread = [range(max(gap.start, first_readable), min(gap.end, end))[:_JOBS_PER_TURN] for gap in gaps]
        return nsmallest(_JOBS_PER_TURN, set(chain(*known, *unread)))
