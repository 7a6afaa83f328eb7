"""How many more jobs a queue's limits allow to start, and which limit holds a job back.

A result is *unmoved* while it is in the queue's memory, and not yet in the results topic. The queue's timer is
*behind* while more jobs are due than it has handled in one turn, so that expired jobs may still be among the ready.
"""

from __future__ import annotations

from collections.abc import Collection
from itertools import islice
from typing import TYPE_CHECKING

from logmq.broker.queues.core.rate import StartRate
from logmq.broker.queues.core.recorder import UNMOVED_SIZE_MAX
from logmq.broker.queues.state.job_list import NEVER
from logmq.broker.queues.state.partition_state import PartitionState
from logmq.errors import Throttled
from logmq.limits import JOB_RESULTS_UNMOVED_SIZE, JOBS_FAILED_MAX, TRANSIT_SMALL_SIZE

if TYPE_CHECKING:
    from logmq.broker.queues.core.queue import Queue

_RESULTS_SAMPLED = 8
"""How many of the newest results predict the size of the next. The last one alone may be the record of a small job."""
_RESULT_RETRY_MS = 1_000


class Capacity:
    """The limits of one queue: a pause, the rate, the numbers of running jobs, and the memory for unmoved results."""

    __slots__ = ("_clock", "_queue", "_state", "rate")

    def __init__(self, queue: Queue) -> None:
        self.rate: StartRate | None = None
        """None unless the setting `rate_max` limits the starts of jobs."""
        self._queue = queue
        self._state = queue.state
        self._clock = queue.context.clock

    def adopt_rate(self) -> None:
        """Create, replace or remove the limiter for starts of jobs, so that it matches the setting `rate_max`."""
        limit = self._queue.settings.rate_max
        if limit is None:
            self.rate = None
        elif self.rate is None or self.rate.per_second != limit:
            idle_s = (self._clock.now_ms() - self._state.last_start_ms) / 1000
            self.rate = StartRate(limit, self._clock.monotonic(), idle_s)

    def refund_starts(self, count: int) -> None:
        """Let `count` jobs that were handed out, but have not started, not count towards the queue's rate limit."""
        if self.rate is not None:
            self.rate.refund(count)

    # -- how many jobs may start ---------------------------------------------------------------------------------------

    def of_queue(self, *, is_batch: bool = False) -> int:
        """How many more jobs may start now in the whole queue: singly, or with `is_batch` as one batch.

        Returns NEVER if nothing limits them. The number is negative if more jobs run than a limit now allows.
        """
        state = self._state
        settings = self._queue.settings
        if state.is_paused or state.unmoved_size > JOB_RESULTS_UNMOVED_SIZE:
            return 0
        if (settings.never_skips or settings.is_ordered) and self._stops_for_unreadable_jobs:
            return 0  # an unreadable job may have any key, so no job can safely go ahead of it

        count = NEVER
        if self.rate is not None:
            now_s = self._clock.monotonic()
            count = self.rate.allowed_in_batch(now_s) if is_batch else self.rate.allowed(now_s)
        if state.unmoved_size > TRANSIT_SMALL_SIZE:  # only then can any of the unmoved results be large
            count = min(count, self._room_for_results())
        if settings.running_max is not None:
            count = min(count, settings.running_max - self.running_count())
        return count

    def of_partition(self, jobs: PartitionState) -> int:
        """How many more jobs the limits on one partition allow to run."""
        if len(jobs.failed) >= JOBS_FAILED_MAX:  # too many failed jobs wait for their dead letters
            return 0
        return max(0, self._queue.settings.partition_locks_max - len(jobs.running))

    def eligible_count(self, jobs: PartitionState, *, is_batch: bool = False) -> int:
        """How many of a partition's next jobs all limits allow to start now. Call `Queue.advance` first."""
        timer = self._queue.timer
        if timer.is_behind and timer.has_expired_jobs(jobs):  # the timer has to drop those first
            return 0
        return min(self.of_queue(is_batch=is_batch), self.of_partition(jobs))

    def available_count(self, partitions: Collection[int] | None) -> int:
        """How many ready jobs the limits on each partition allow to run, in these partitions or in all."""
        timer = self._queue.timer
        count = 0
        for index, jobs in self._state.occupied.items():
            if timer.is_behind and timer.has_expired_jobs(jobs):
                continue  # a woken worker would find nothing, and try again before the timer gets its turn
            if jobs.ready.count and (partitions is None or index in partitions):
                count += min(jobs.ready.count, self.of_partition(jobs))
        return count

    def running_count(self) -> int:
        """How many jobs are locked by workers, in all partitions."""
        return sum([len(jobs.running) for jobs in self._state.occupied.values()])

    @property
    def _stops_for_unreadable_jobs(self) -> bool:
        """Whether the queue has to stop, because some messages cannot be read and their jobs may not be skipped."""
        queue = self._queue
        is_damaged = "damage" in queue.problems
        has_unreadable_jobs = is_damaged or any(jobs.unreadable.count for jobs in self._state.occupied.values())
        # `keep_keyed`: a worker's handler never gives up on an event that has a key.
        return has_unreadable_jobs and (queue.settings.never_skips or queue.workers.keep_keyed)

    # -- the memory for results ----------------------------------------------------------------------------------------

    def _room_for_results(self) -> int:
        """How many more jobs may start before their results would exceed the memory for unmoved results.

        This expects results as large as the largest of the newest ones, and returns NEVER if that is small. Outcomes
        never wait for memory, so the start of a job is the last point at which results can be limited.
        """
        newest = islice(reversed(self._state.unmoved_results.values()), _RESULTS_SAMPLED)
        expected_size = max([len(result.value) for result in newest if result.value], default=0)
        if expected_size <= TRANSIT_SMALL_SIZE:
            return NEVER
        free_size = self._queue.context.logs.transit.results_size_max - self._state.unmoved_size
        return max(1, free_size // expected_size) - self.running_count()  # the running jobs will have results too

    def check_room_for(self, results: Collection[bytes]) -> None:
        """Check that the queue has memory for these results until they are moved. Raises: Throttled.

        A single result may take the queue past its limit, but several may not.
        """
        size = sum(map(len, results)) if len(results) > 1 else 0
        if self._state.unmoved_size + size > UNMOVED_SIZE_MAX:
            problem = self._queue.problems.get("results", "results arrive faster than a quota or the disk allows")
            raise Throttled(f"the queue cannot accept another result yet: {problem}", _RESULT_RETRY_MS)

    # -- in words ------------------------------------------------------------------------------------------------------

    def limit_reached(self, index: int) -> str:
        """In words, which limit keeps a job of a partition from starting now, if any. The queue must not be paused."""
        settings = self._queue.settings
        if self.rate is not None and self.rate.allowed(self._clock.monotonic()) <= 0:
            return f"its queue is at its rate limit ({settings.rate_max:g} per second)"
        problems = self.backpressure_problems()
        if problems:
            return problems[0]
        if self._queue.batches.failures.pause_left_s():
            return "the calls of its handler keep failing, so the queue pauses between them"
        if self._stops_for_unreadable_jobs:
            return "its queue never skips a job, and some of its messages cannot be read"
        if self._room_for_results() <= 0:
            return "the broker has no memory for more large results until earlier ones are stored (memory_bytes)"
        if self.of_queue() <= 0:  # the other causes of that have been ruled out above
            return f"its queue is at its limit of running jobs ({settings.running_max})"
        if not self.of_partition(self._state.partitions[index]):
            return "its partition has too many running jobs, or failed ones that have yet to be stored"
        return ""

    def backpressure_problems(self) -> list[str]:
        """A list with the message for reports if unmoved results keep the queue from handing out jobs; else empty."""
        if self._state.unmoved_size <= JOB_RESULTS_UNMOVED_SIZE:
            return []
        return [f"no jobs are handed out while {self._state.unmoved_size} bytes of results wait to be stored"]
