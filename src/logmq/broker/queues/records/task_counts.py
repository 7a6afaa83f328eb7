"""Counts the queued jobs of each task in a queue, from the tasks that task_names.py has read in their messages.

The queue's own lists know the state of a job but not its task. So the task of each unfinished job is kept here, in 18
bytes, and is matched with those lists in steps whenever somebody asks.
"""

import asyncio
from collections import Counter, defaultdict, deque
from collections.abc import AsyncIterator, Iterable, Mapping, Sequence
from itertools import compress

from logmq.broker.queues.core.job_states import job_state
from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.state.job_list import NEVER, Columns, JobList
from logmq.broker.queues.state.partition_state import Jobs
from logmq.limits import TASK_QUEUED_COUNTED_MAX
from logmq.wire.jobs import JobId, JobState

_JOBS_PER_STEP = 2_000


class TaskCounts:
    """The tasks of one queue's oldest unfinished and failed jobs. Not thread-safe."""

    def __init__(self, queue: Queue) -> None:
        self.uncounted_tasks: set[str] = set()
        """The tasks with jobs that were left out, because of `TASK_QUEUED_COUNTED_MAX`."""
        self._queue = queue
        self._numbers: dict[str, int] = {}
        """A number for each task."""
        self._jobs = defaultdict[int, JobList](JobList)
        """By partition, the jobs with the numbers of their tasks as values."""
        self._kept_count = 0
        """How many jobs were left when the finished ones were last dropped."""

    @property
    def _job_count(self) -> int:
        return sum([jobs.count for jobs in self._jobs.values()])

    @property
    def has_room_again(self) -> bool:
        """Whether jobs were left out, and so many others have finished that it is worth starting over."""
        return bool(self.uncounted_tasks) and self._job_count < TASK_QUEUED_COUNTED_MAX // 2

    def add(self, index: int, tasks: Mapping[int, str]) -> None:
        """Note the tasks of further jobs of a partition, by offset. Once any job is left out, so are all later ones."""
        if self.uncounted_tasks or self._job_count >= TASK_QUEUED_COUNTED_MAX:
            self.uncounted_tasks.update(tasks.values())
            return
        numbers = self._numbers
        entries = [(offset, numbers.setdefault(tasks[offset], len(numbers)), 0) for offset in sorted(tasks)]
        self._jobs[index].add(Columns.of(entries))

    async def tidy(self) -> None:
        """Drop the finished jobs if the jobs have doubled, so that a queue which nobody asks keeps few of them."""
        if self._job_count > 2 * self._kept_count:
            await self.queued()

    async def queued(self) -> dict[str, int]:
        """Count the ready, delayed and waiting jobs by task, and drop the finished jobs."""
        counts = Counter[int]()
        async for index, offsets, numbers in self._steps():
            if self._is_backlog(index, offsets):
                counts.update(numbers)
                continue
            queued, finished = self._queued_and_finished(index, offsets)
            counts.update(compress(numbers, map(queued.__contains__, offsets)))
            self._jobs[index].remove(finished)
        self._kept_count = self._job_count
        return {task: counts[number] for task, number in self._numbers.items()}

    async def newest_jobs(self, tasks: Iterable[str], count: int) -> dict[str, deque[JobId]]:
        """The last `count` unfinished or failed jobs of each of these tasks, whose jobs must all have been counted."""
        await self.queued()
        newest = {task: deque[JobId](maxlen=count) for task in tasks}
        by_number = {self._numbers[task]: ids for task, ids in newest.items()}
        async for index, offsets, numbers in self._steps():
            for offset, number in zip(offsets, numbers, strict=True):
                if number in by_number:
                    by_number[number].append(JobId(index, offset))
        return newest

    async def _steps(self) -> AsyncIterator[tuple[int, list[int], Sequence[int]]]:
        """Yield a partition, some of its ascending offsets, and the numbers of their tasks, once in each turn."""
        for index, jobs in list(self._jobs.items()):
            start = 0
            while offsets := jobs.offsets_in(start, NEVER, _JOBS_PER_STEP):
                start = offsets[-1] + 1
                yield index, offsets, jobs.between(offsets[0], start).values
                await asyncio.sleep(0)

    def _is_backlog(self, index: int, offsets: list[int]) -> bool:
        """Whether the queue has yet to read the jobs at these ascending offsets, and none is cancelled or deleted."""
        jobs = self._queue.state.partitions[index]
        start, end = offsets[0], offsets[-1] + 1
        if start < jobs.cursor or jobs.cancelled.count_in(start, end):
            return False
        return job_state(self._queue, JobId(index, start)) is not None

    def _queued_and_finished(self, index: int, offsets: list[int]) -> tuple[set[int], list[int]]:
        """Which of the jobs at these ascending offsets have yet to start, and which are finished."""
        jobs = self._queue.state.partitions[index]
        start, end = offsets[0], offsets[-1] + 1
        queued = _offsets_in(jobs.waiting, start, end)
        buried = _offsets_in(jobs.buried.values(), start, end)
        finished = []
        # Only the few jobs that are in none of those lists are looked up one by one.
        for offset in sorted(set(offsets) - queued - buried):
            state = job_state(self._queue, JobId(index, offset))
            if state is None:
                finished.append(offset)
            elif state is JobState.READY:
                queued.add(offset)
        return queued, finished


def _offsets_in(lists: Iterable[Jobs], start: int, end: int) -> set[int]:
    """The offsets in `[start, end)` that any of these lists has."""
    return set[int]().union(*[jobs.offsets_in(start, end) for jobs in lists])
