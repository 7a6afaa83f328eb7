"""The locks of one queue: making, renewing and expiring them.

Locks expire by a clock of their own, so neither setting the date nor a stall of the broker affects them.

Each lock has a unique *token*. A lock is *undelivered* until its jobs are sent to the worker, and cannot expire
meanwhile. The keys of `lock.attempts` are the offsets of the jobs that the lock still holds.
"""

from __future__ import annotations

from collections.abc import Sequence
from math import inf
from typing import TYPE_CHECKING

from msgspec.structs import replace

from logmq.broker.queues.core.steps import JOBS_PER_STEP, LOCK_WEIGHT
from logmq.broker.queues.state.changes import Locked
from logmq.broker.queues.state.job_list import NEVER
from logmq.broker.queues.state.summary import SummaryUpdate
from logmq.broker.queues.state.values import Lock
from logmq.config.groups import is_task_queue
from logmq.runtime.sources import RANDOM
from logmq.wire.jobs import TakeRequest
from logmq.wire.trees import ALL_OUTBOXES

if TYPE_CHECKING:
    from logmq.broker.queues.core.queue import Queue

TOKEN_MIN = 1 << 36
"""Each time a queue is loaded, its tokens continue at a random number above this, whatever state was restored."""

_SWEEP_PAUSE_S = 0.05
"""The shortest time between two searches for expired locks, which look at all running jobs."""
_DELIVERY_GRACE_MS = 1_000
"""A job that was locked in time may be sent so long after its deadline. In a backlog of expiring jobs, the next job is
always about to expire, so without this grace every job would be dropped during the commit of its lock."""


class Locks:
    """Gives the jobs of one queue to workers for a limited time. Not thread-safe."""

    __slots__ = ("_clock", "_lock_clock", "_queue", "_token", "_undelivered", "last_suspect", "next_expiry_s")

    def __init__(self, queue: Queue) -> None:
        self.next_expiry_s = inf
        """No lock expires before this time."""
        self.last_suspect: tuple[int, int, int] | None = None
        """If the latest lock of a take was for a job that has to run alone: its partition, offset and attempt."""
        self._queue = queue
        self._clock = queue.context.clock
        self._lock_clock = queue.context.lock_clock
        self._token = RANDOM.randrange(TOKEN_MIN, 1 << 39)
        """The token of the latest lock."""
        self._undelivered: dict[Lock, dict[int, int]] = {}
        """The locks whose jobs are being read or stored, each with its `_deadlines_of`. Their time has yet to begin."""

    def resume(self) -> None:
        """Let the locks in a loaded state run for their full time again.

        The jobs that Kafka clients had locked go back to the queue instead, since those clients' sessions have ended.
        """
        queue = self._queue
        for lock in queue.state.locks():
            if lock.is_kafka:
                queue.outcomes.give_back(lock, list(lock.attempts))
            else:
                queue.followers.add(lock)  # notes which of its jobs wait behind others
                self._start(lock)

    # -- making locks --------------------------------------------------------------------------------------------------

    def new(self, index: int, attempts: dict[int, int], request: TakeRequest, *, request_id: int, credit: int) -> Lock:
        """Create a lock with a new token for these jobs, and count the jobs against the rate limits.

        `attempts` has the number of each job's attempt, by offset. `request_id` is the request's present id, and
        `credit` is how many jobs the request still lacks. The caller applies the change `Locked`.
        """
        queue = self._queue
        if queue.capacity.rate is not None:
            queue.capacity.rate.spend(len(attempts))
        jobs = queue.state.partitions[index]
        if jobs.limit_keys.count and queue.gate.numbers.may_have_rates(jobs):
            queue.gate.rates.spend(jobs, attempts)
            # A limit that has only a rate now admits its next jobs.
            queue.gate.note_started(queue, index, list(attempts))

        self._token += 1
        lock = Lock(
            partition=index,
            token=self._token,
            worker=request.worker,
            is_kafka=request.is_kafka,
            started_ms=self._clock.now_ms(),
            duration_ms=request.lock_ms or queue.settings.lock_ms,
            attempts=attempts,
        )
        lock.request_id = request_id
        lock.user = request.user
        lock.release = request.profile.release
        # With key order, a handler may ask that its events with keys are retried for ever instead of being skipped.
        lock.keeps_keyed = queue.settings.is_ordered and queue.state.topic in request.profile.unskipping
        # A request may stand for several workers, which get one job each. Skip those that earlier locks have served.
        if request.workers:
            taken_count = request.count_max - credit
            lock.workers = dict(zip(attempts, request.workers[taken_count:], strict=False))

        # The summary counts the attempts of an event handler under its name, so a new name is stored.
        for topic, handler in request.profile.handlers:
            is_new = topic == queue.state.topic and handler != queue.state.summary.handler
            if is_new and not is_task_queue(queue.state.group, topic):
                queue.update_summary(SummaryUpdate(handler=handler))
        self._start(lock)
        return lock

    def add_undelivered(self, lock: Lock) -> None:
        """Apply a new lock whose jobs have to wait for a read or a commit. It cannot expire before `deliver`."""
        self._undelivered[lock] = self._deadlines_of(lock)
        self._queue.apply(Locked(self._queue.state.number, lock))

    def _deadlines_of(self, lock: Lock) -> dict[int, int]:
        """By offset, the deadlines of the jobs in a new lock that can still expire. Call it before applying the lock.

        The queue's state cannot be asked later, since the timer moves the deadlines of running jobs.
        """
        jobs = self._queue.state.partitions[lock.partition]
        if not jobs.deadlines.count:
            return {}
        deadlines = jobs.deadlines.get_many(sorted(lock.attempts)).entries()
        return {offset: deadline_ms for offset, deadline_ms, _ in deadlines if jobs.is_unstarted(offset)}

    # -- delivering them -----------------------------------------------------------------------------------------------

    def is_too_late(self, lock: Lock) -> bool:
        """Whether a job of an undelivered lock has expired while the lock was being stored, or its messages read."""
        deadlines = self._undelivered.get(lock)
        if not deadlines:
            return False
        cutoff_ms = self._clock.now_ms() - _DELIVERY_GRACE_MS
        return any(deadline_ms < cutoff_ms and offset in lock.attempts for offset, deadline_ms in deadlines.items())

    def withdraw(self, lock: Lock) -> None:
        """Take back the jobs of an undelivered lock, and drop those that have expired. Call `deliver` afterwards."""
        if not lock.attempts:  # all its jobs have left it meanwhile
            return
        queue = self._queue
        now_ms = self._clock.now_ms()
        deadlines = self._undelivered[lock]
        expired = [offset for offset in lock.attempts if deadlines.get(offset, NEVER) <= now_ms]

        queue.gate.rates.refund(queue.state.partitions[lock.partition], lock.attempts)  # the jobs have not started
        queue.outcomes.give_back(lock, list(lock.attempts))
        queue.timer.expire_jobs(lock.partition, expired)

    def deliver(self, lock: Lock) -> None:
        """Let a lock's time count from now, as its jobs are being sent to the worker.

        The time for reading the messages and storing the lock does not count, so a slow disk cannot use a lock up.
        """
        self._undelivered.pop(lock, None)
        self._start(lock)

    def return_unanswered(self, request_ids: Sequence[range]) -> None:
        """Give back the jobs of these requests, whose answers never reached the worker."""
        for lock in self._queue.state.locks():
            if lock.request_id and any(lock.request_id in some for some in request_ids):  # 0 stands for no id
                self._queue.outcomes.give_back(lock, list(lock.attempts))

    # -- their time ----------------------------------------------------------------------------------------------------

    def _start(self, lock: Lock) -> None:
        """Set the time at which a lock expires, and move the queue's timer if no other lock expires earlier."""
        lock.expires_s = self._lock_clock.monotonic() + lock.duration_ms / 1000
        if lock.expires_s < self.next_expiry_s:
            self.next_expiry_s = lock.expires_s
            self._queue.timer.run_within(lock.duration_ms / 1000)

    def extend(self, lock: Lock, offsets: list[int], duration_ms: int) -> None:
        """Renew the lock of these jobs, so that it expires `duration_ms` from now.

        The lock's other jobs keep their time. A change is stored only if the lock is split or gets another duration.
        """
        if len(offsets) < len(lock.attempts) or duration_ms != lock.duration_ms:
            attempts = {offset: lock.attempts[offset] for offset in offsets}
            workers = {offset: lock.workers[offset] for offset in offsets if offset in lock.workers}
            # For each follower, `after` has the job before it.
            after = {offset: lock.after[offset] for offset in offsets if offset in lock.after}
            # The new lock has the same token, and takes these jobs out of the old one.
            lock = replace(lock, duration_ms=duration_ms, attempts=attempts, workers=workers, after=after)
            self._queue.apply(Locked(self._queue.state.number, lock))
        self._start(lock)

    def end_expired(self) -> None:
        """End the locks whose time is up, for about `JOBS_PER_STEP` jobs at most, and note when to look again."""
        now_s = self._lock_clock.monotonic()
        now_ms = self._clock.now_ms()
        locks = [lock for lock in self._queue.state.locks() if lock not in self._undelivered]
        expired = [lock for lock in locks if lock.expires_s <= now_s]
        earliest_remaining_s = min([lock.expires_s for lock in locks if lock.expires_s > now_s], default=inf)
        self.next_expiry_s = max(earliest_remaining_s, now_s + _SWEEP_PAUSE_S)

        work_left = JOBS_PER_STEP
        for lock in expired:
            if work_left <= 0:  # the next search ends the other expired locks
                self.next_expiry_s = now_s + _SWEEP_PAUSE_S
                break
            work_left -= LOCK_WEIGHT + len(lock.attempts)  # the weight is the lock's own cost, counted in jobs
            if lock.attempts:  # otherwise its jobs were recalled as the followers of another expired lock
                overdue_ms = round((now_s - lock.expires_s) * 1000)
                expired_ms = now_ms - overdue_ms
                self._expire(lock, expired_ms)
        self._queue.wake()

    def _expire(self, lock: Lock, expired_ms: int) -> None:
        """Take the jobs of an expired lock away from their worker, and retry them as after a crash.

        Prefetched jobs and the jobs of a batch (`lock.keeps_attempts`) go back without using an attempt: prefetched
        jobs may not have started, and most jobs of a batch are probably harmless. The same goes for *followers*, the
        later jobs with the same keys that the worker holds.
        """
        queue = self._queue
        outcomes = queue.outcomes
        outcomes.note_outboxes(lock.partition, lock.attempts, [ALL_OUTBOXES])  # the runs may have written to any

        # The *spared* jobs use no attempt, so the loss lowers their batch limits instead.
        spared = set(queue.followers.behind(lock.partition, lock.attempts))
        if lock.keeps_attempts:
            spared.update(lock.attempts)
            queue.records.note_lost(lock)  # the loss gets a record, although it is no attempt
        queue.batches.failures.note_lost(lock, spared)
        queue.followers.recall(lock.partition, list(lock.attempts))  # a listener would miss those of cancelled jobs

        if not lock.keeps_attempts:
            queue.runs.count_crash(lock, lock.attempts)
        for worker, offsets in lock.by_worker().items():
            queue.counters.expired += len(offsets)
            if lock.keeps_attempts:
                outcomes.give_back(lock, offsets)
            else:
                reason = f"the lock of worker {worker} expired after {lock.duration_ms} ms"
                outcomes.retry(lock, offsets, reason, None, expired_ms, is_crash=True)  # None: after the usual back-off
            outcomes.note_ending(lock, offsets, None)  # None: the worker has lost the lock
