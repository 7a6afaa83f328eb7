"""The timer of a queue. It makes due jobs ready, drops jobs at their deadlines, and has expired locks ended."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from math import inf
from typing import TYPE_CHECKING

from logmq.broker.queues.core.steps import JOBS_PER_STEP, LOCK_WEIGHT
from logmq.broker.queues.state.job_list import NEVER
from logmq.broker.queues.state.partition_state import PartitionState
from logmq.broker.queues.state.values import JobEnd

if TYPE_CHECKING:
    from logmq.broker.queues.core.queue import Queue

TIMER_MIN_S = 0.005
_TIMER_MAX_S = 1.0
"""A queue with delayed jobs reads the date at least this often, since the date may be set."""
_BLOCK_WEIGHT = 16
"""Searching a block of delayed jobs takes as long as making this many jobs ready."""
_DEADLINE_RECHECK_MS = 1_000
"""A job that is running at its deadline may still be given back."""


class Timer:
    """Moves the jobs of one queue on as time passes. Due times and deadlines are dates. Not thread-safe."""

    __slots__ = ("_clock", "_handle", "_queue", "_time_s", "due_ms", "is_behind")

    def __init__(self, queue: Queue) -> None:
        self.due_ms = 0
        """No job is due, and no deadline passes, before this date."""
        self.is_behind = False
        """Whether more jobs are due than one turn of the loop has made ready."""
        self._queue = queue
        self._clock = queue.context.clock
        self._handle: asyncio.TimerHandle | None = None
        self._time_s = inf
        """When `_handle` will run the timer, on the monotonic clock; infinite while it is not set."""

    def stop(self) -> None:
        """Cancel the timer, because the queue is closed."""
        if self._handle is not None:
            self._handle.cancel()

    @property
    def has_due_jobs(self) -> bool:
        """Whether a due time or a deadline may have passed that the queue has yet to act on."""
        return self.due_ms <= self._clock.now_ms()

    def has_expired_jobs(self, jobs: PartitionState) -> bool:
        """Whether a partition may have expired jobs that have yet to be dropped.

        This matters only while `is_behind`, since `Queue.advance` has otherwise dropped them all.
        """
        return jobs.deadlines.wake_ms() <= self._clock.now_ms()

    def note_due(self, due_ms: int) -> None:
        """Make sure that the queue checks its delayed jobs and deadlines by the date `due_ms`."""
        if due_ms < self.due_ms:
            self.due_ms = due_ms
            self.run_within(min(_TIMER_MAX_S, (due_ms - self._clock.now_ms()) / 1000))

    def run_within(self, delay_s: float) -> None:
        """Make the timer run in `delay_s` seconds, unless it is already set to run earlier."""
        time_s = self._clock.monotonic() + delay_s
        if time_s >= self._time_s or self._queue.closed is not None:
            return

        if self._handle is not None:
            self._handle.cancel()
        self._time_s = time_s
        self._handle = asyncio.get_running_loop().call_later(max(0.0, delay_s), self._run)

    def _run(self) -> None:
        """Expire locks and make due jobs ready, and set the timer again."""
        queue = self._queue
        self._handle = None
        self._time_s = inf
        queue.advance()

        # The next run is at the next expiry of a lock, or at the next due time or deadline if that comes first.
        delay_s = queue.locks.next_expiry_s - queue.context.lock_clock.monotonic()
        if self.due_ms != NEVER:
            delay_s = min(delay_s, _TIMER_MAX_S, (self.due_ms - self._clock.now_ms()) / 1000)
        self.run_within(max(TIMER_MIN_S, delay_s))

        batches = queue.batches
        waiting_batches = batches.filling.since_s  # the partitions whose batches wait to get fuller
        may_hold_jobs_back = queue.capacity.rate is not None or waiting_batches or batches.failures.is_pacing
        if may_hold_jobs_back:  # a rate or a batch's wait may have ended, which changes no state
            queue.wake()

    def move_due_jobs(self) -> None:
        """Drop the jobs that have passed their deadlines, make due jobs ready, and wake workers for them.

        After about `JOBS_PER_STEP` jobs, the work continues in the next turn of the event loop.
        """
        queue = self._queue
        queue.owner.note_activity()
        now_ms = self._clock.now_ms()
        budget = JOBS_PER_STEP
        for index in list(queue.state.partitions):
            budget = self._move_in_partition(index, now_ms, budget)

        self.is_behind = budget <= 0 and queue.closed is None  # the budget is used up, so more may be due
        if self.is_behind:
            asyncio.get_running_loop().call_soon(self.move_due_jobs)
        else:
            self.due_ms = NEVER  # so that `note_due` accepts any time
            times_ms = [next_time_ms(jobs) for jobs in queue.state.partitions.values()]
            self.note_due(min(times_ms, default=NEVER))
        queue.wake()

    def _move_in_partition(self, index: int, now_ms: int, budget: int) -> int:
        """In one partition, drop expired jobs and make due jobs ready. Returns what is left of `budget`.

        If the queue no longer runs keys in order, blocked jobs become ready too. The budget limits the work, and is
        counted in jobs that are made ready.
        """
        jobs = self._queue.state.partitions[index]
        while budget > 0 and jobs.deadlines.wake_ms() <= now_ms:
            expired = jobs.deadlines.pop_due(now_ms).offsets
            self.expire_jobs(index, expired)
            budget -= _BLOCK_WEIGHT + LOCK_WEIGHT * len(expired)

        if jobs.blocked.count and budget > 0 and not self._queue.settings.is_ordered:
            offsets = jobs.blocked.offsets_in(0, NEVER, budget)
            jobs.unblock(offsets)
            budget -= len(offsets)

        while budget > 0 and jobs.delayed.wake_ms() <= now_ms:
            budget -= _BLOCK_WEIGHT + jobs.make_due_ready(now_ms)
        return budget

    def expire_jobs(self, index: int, offsets: Iterable[int]) -> None:
        """End jobs whose deadlines have passed as expired, unless they have started.

        A job in its first attempt is checked again later, since its worker may still give it back.
        """
        jobs = self._queue.state.partitions[index]
        for offset in offsets:
            if jobs.is_unstarted(offset):
                end = JobEnd(index, [offset], "expired", error="it has not started in time")
                self._queue.outcomes.end_unstarted(end)
                continue

            lock = jobs.running.get(offset)
            if lock is not None and lock.attempts[offset] == 1:
                jobs.deadlines.put(offset, self._clock.now_ms() + _DEADLINE_RECHECK_MS, attempts=0)


def next_time_ms(jobs: PartitionState) -> int:
    """The earliest due time or deadline in a partition; NEVER if there is none."""
    return min(jobs.delayed.wake_ms(), jobs.deadlines.wake_ms())
