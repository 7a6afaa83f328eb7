"""The names of the tasks that a queue has jobs of.

A queue does not know what its jobs call, so it reads their messages when somebody asks, and each message only once.
A name stays for as long as the queue is loaded, as the counts of the task's jobs do once they have ended.
task_counts.py counts the queued jobs of each task, up to a limit for the whole queue. The ids of each task's newest
jobs are kept here, since they tell whether the task has a ready job, and give a count for a task beyond that limit.

The messages are read in *rounds*. A round goes up to where the partitions ended when it began, and may take many calls.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from heapq import nsmallest
from itertools import chain
from typing import NamedTuple

from logmq.broker.queues.core.job_states import job_state
from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.letters.dead_letters import DeadLetters
from logmq.broker.queues.records.task_counts import TaskCounts
from logmq.broker.queues.state.values import Range
from logmq.errors import LogMQError
from logmq.limits import QUEUE_TASK_NAMES_MAX, READ_SIZE, TASK_LIST_EXAMINED_MAX, TASK_NEWEST_JOBS_MAX
from logmq.model import TopicPartition
from logmq.runtime.turns import in_turns
from logmq.wire.job_records import identity_of, task_in
from logmq.wire.jobs import JobId, JobState

_JOBS_PER_TURN = 256
"""So many messages are decoded in about 3 ms."""
_TASKS_PER_TURN = 10
_BACKGROUND_TIME_S = 0.05
_BACKGROUND_PAUSE_FACTOR = 19
"""A pause is this many times as long as the reading before it, so all queues together take 5 % of the broker's time."""


class QueuedJobs(NamedTuple):
    """How many jobs of a task are ready or delayed. Unless `is_exact`, there may be more."""

    number: int
    is_exact: bool


class TaskNames:
    """The tasks of one queue's unfinished and failed jobs. Not thread-safe."""

    def __init__(self, queue: Queue, dead_letters: DeadLetters) -> None:
        self.is_cut_short = False
        """Whether the latest round has left jobs unexamined, because of `TASK_LIST_EXAMINED_MAX`."""
        self._jobs: dict[str, deque[JobId]] = {}
        """For each task, its newest unfinished or failed jobs."""
        self._overflowed: set[str] = set()
        """The tasks that have had more such jobs than are remembered."""
        self._counts = TaskCounts(queue)

        self._queue = queue
        self._dead_letters = dead_letters
        self._version = queue.state.version
        """The version of the queue for which the remembered offsets hold."""

        self._cursors: dict[int, int] = {}
        """For each partition, the offset before which all jobs have been examined."""
        self._ends: dict[int, int] = {}
        """Where the current round ends in the partitions that it has yet to finish. Producers cannot prolong it."""
        self._left_count = 0
        """How many more jobs the current round may examine."""
        self._lock = asyncio.Lock()
        """Held by whoever works on the round."""
        self._last_ends: dict[int, int] = {}
        """Where the partitions ended when the latest round began."""
        self._reading = queue.background_work("reading the tasks of jobs", self._read_for_a_moment)

    async def queued_jobs(self) -> dict[str, QueuedJobs]:
        """All tasks that were found, each with the count of its jobs that are ready or delayed."""
        async with self._lock:
            has_read_all = not (self._ends or self.is_cut_short)  # the latest round has ended, and has skipped nothing
            counted = await self._counts.queued()
            found = {}
            async for task, ids in in_turns(list(self._jobs.items()), _TASKS_PER_TURN):
                number = counted.get(task, 0)
                is_exact = has_read_all
                if task in self._counts.uncounted_tasks:
                    newest_count = sum([self._state_of(id) in {JobState.READY, JobState.DELAYED} for id in ids])
                    number = max(number, newest_count)
                    is_exact = has_read_all and task not in self._overflowed
                found[task] = QueuedJobs(number, is_exact)
            return found

    def ready_tasks(self, is_wanted: Callable[[str], bool]) -> list[str]:
        """The wanted tasks that are known to have a ready job now."""
        ready = []
        for task, ids in self._jobs.items():
            if is_wanted(task) and JobState.READY in map(self._state_of, ids):
                ready.append(task)
        return ready

    def read_in_background(self) -> None:
        """Start to examine further jobs for a moment, unless the queue has none that are new."""
        queue = self._queue
        records = queue.context.logs.records
        for partition in queue.topic().partitions():
            end = records.bounds(partition).last_stable_offset
            jobs = queue.state.partitions[partition.index]
            is_new = partition.index in self._ends or end > self._last_ends.get(partition.index, 0)
            # Only ready jobs and unread messages are worth reading in the background.
            if is_new and (jobs.ready.count or jobs.cursor < end):
                self._reading.start()

    async def _read_for_a_moment(self) -> None:
        """Examine the next jobs. The queues of a broker take turns and pause, so that other clients do not suffer."""
        context = self._queue.context
        async with context.background_reading:  # one lock for all queues, which is also held during the pause
            start_s = context.clock.monotonic()
            with suppress(LogMQError):  # takes report a partition that cannot be read
                await self.read_until(start_s + _BACKGROUND_TIME_S)
            reading_s = min(context.clock.monotonic() - start_s, _BACKGROUND_TIME_S)
            await asyncio.sleep(reading_s * _BACKGROUND_PAUSE_FACTOR)

    async def read_until(self, deadline_s: float) -> bool:
        """Find the tasks of new jobs until a monotonic time. Returns whether the round is complete.

        A round covers the jobs that existed when it began, up to `TASK_LIST_EXAMINED_MAX` of them.
        Raises: UnknownTopic, Unavailable.
        """
        clock = self._queue.context.clock
        async with self._lock:
            await self._forget_finished()
            if not self._ends:  # no round is under way
                await self._begin_round()
            for index, end in list(self._ends.items()):
                while await self._read_some(index, end):
                    if clock.monotonic() >= deadline_s:
                        return False
                del self._ends[index]
        return True

    async def _forget_finished(self) -> None:
        """Drop the remembered jobs that are finished. A running or failed job stays, since it may be retried."""
        async for task, ids in in_turns(list(self._jobs.items()), _TASKS_PER_TURN):
            self._jobs[task] = deque([id for id in ids if self._state_of(id) is not None], TASK_NEWEST_JOBS_MAX)
        await self._counts.tidy()

    async def _begin_round(self) -> None:
        """Note where the partitions end now.

        If a task had more jobs than are remembered, and most of the remembered jobs have finished, older jobs may still
        wait. The counts have those. If the counts have left some out, all jobs are examined again. That also happens
        after a seek or a loss of data, and if there is room now for the jobs that could not be counted.
        """
        queue = self._queue
        logs = queue.context.logs
        partitions = list(queue.topic().partitions())
        await logs.refresh_bounds(partitions)
        self._ends = {one.index: logs.records.bounds(one).last_stable_offset for one in partitions}
        self._last_ends = dict(self._ends)
        self._left_count = TASK_LIST_EXAMINED_MAX
        self.is_cut_short = False

        depleted = {task for task in self._overflowed if len(self._jobs[task]) < TASK_NEWEST_JOBS_MAX // 2}
        may_miss_jobs = not depleted.isdisjoint(self._counts.uncounted_tasks)
        if may_miss_jobs or self._counts.has_room_again or self._version != queue.state.version:
            self._version = queue.state.version
            self._cursors.clear()
            self._overflowed.clear()
            self._counts = TaskCounts(queue)
            for ids in self._jobs.values():
                ids.clear()
        elif depleted:
            self._jobs |= await self._counts.newest_jobs(depleted, TASK_NEWEST_JOBS_MAX)
            self._overflowed -= {task for task in depleted if len(self._jobs[task]) < TASK_NEWEST_JOBS_MAX}

    async def _read_some(self, index: int, end: int) -> bool:
        """Examine the next jobs of a partition before the offset `end`. Returns whether there may be more."""
        offsets = self._next_offsets(index, Range(self._cursors.get(index, 0), end))
        if not offsets:
            return False
        if self._left_count <= 0:
            self.is_cut_short = True
            return False

        tasks = await self._tasks_at(index, offsets)
        for offset, task in tasks.items():
            if task is not None:
                self._note(task, JobId(index, offset))
        self._counts.add(
            index, {offset: task for offset, task in tasks.items() if task is not None and task in self._jobs}
        )
        self._cursors[index] = max(tasks, default=offsets[-1]) + 1
        self._left_count -= len(tasks)
        await asyncio.sleep(0)
        # There may be more if the read has not covered all offsets, or if the offsets were cut off at one step.
        return len(tasks) < len(offsets) or len(offsets) == _JOBS_PER_TURN

    def _note(self, task: str, id: JobId) -> None:
        """Remember that a task has a job, as far as the limits allow."""
        if task not in self._jobs:
            if len(self._jobs) >= QUEUE_TASK_NAMES_MAX:
                return
            self._jobs[task] = deque(maxlen=TASK_NEWEST_JOBS_MAX)

        ids = self._jobs[task]
        if self._state_of(id) is not None:
            if len(ids) == ids.maxlen:
                self._overflowed.add(task)
            ids.append(id)

    def _state_of(self, id: JobId) -> JobState | None:
        """The state of a job, or None if it is finished."""
        return job_state(self._queue, id)

    async def _tasks_at(self, index: int, offsets: list[int]) -> dict[int, str | None]:
        """The tasks of as many of these jobs as one read covers, by offset."""
        queue = self._queue
        selection = await queue.context.reader.select(queue.topic(), index, offsets, READ_SIZE)
        tasks = dict(zip(selection.found, map(task_in, selection.values()), strict=True))

        # Whole records take longer to decode. Celery has its task in a header, and a failed job may have only a letter.
        without_task = [offset for offset, task in tasks.items() if task is None]
        others = sorted([*selection.missing, *without_task])
        async for offset, message in self._dead_letters.each_message(index, others):
            tasks[offset] = identity_of(message).task
        return tasks

    def _next_offsets(self, index: int, within: Range) -> list[int]:
        """The first offsets in a range that have an unfinished or failed job, or that the queue has not read."""
        queue = self._queue
        jobs = queue.state.partitions[index]
        start, end = within
        lists = [*jobs.due, jobs.delayed, jobs.gated, *jobs.buried.values()]
        known = [one.offsets_in(start, end, _JOBS_PER_TURN) for one in lists]
        known.append([offset for offset in chain(jobs.running, jobs.failed) if start <= offset < end])

        bounds = queue.context.logs.records.bounds(TopicPartition(queue.topic().name, index))
        first_readable = max(start, bounds.log_start_offset)
        unread_spans = [*jobs.gaps, Range(jobs.cursor, end)]
        unread = [range(max(gap.start, first_readable), min(gap.end, end)) for gap in unread_spans]
        first_unread = [offsets[:_JOBS_PER_TURN] for offsets in unread]
        return nsmallest(_JOBS_PER_TURN, set(chain(*known, *first_unread)))
