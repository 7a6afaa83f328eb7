"""Decides what becomes of jobs when their attempts end, and of those that end without one.

Each method turns an outcome into changes, with their records. `StateOwner` does the rest.

A *record* says how an attempt has ended. The keys of `lock.attempts` are the offsets of a lock's jobs, and each value
is the number of the running attempt.
"""

from bisect import bisect_left
from collections.abc import Callable, Collection, Iterable, Mapping

from msgspec.structs import replace

from logmq.broker.queues.core.cancelled_jobs import CancelledJobs
from logmq.broker.queues.core.chains import Chains
from logmq.broker.queues.core.counts import Counting
from logmq.broker.queues.core.deadly_jobs import DeadlyJobs
from logmq.broker.queues.core.limit_numbers import LimitNumbers
from logmq.broker.queues.core.owner import StateOwner
from logmq.broker.queues.core.recorder import Recorder
from logmq.broker.queues.state.changes import AttemptsEnded, FactsSet, Failed, Finished, Requeued, TreesSet
from logmq.broker.queues.state.fact_lists import KeptKeys
from logmq.broker.queues.state.job_list import Columns
from logmq.broker.queues.state.state import QueueState
from logmq.broker.queues.state.values import Ending, Failure, JobEnd, JobResult, Lock
from logmq.config.groups import QueueSettings
from logmq.limits import (
    JOB_ATTEMPTS_MAX,
    JOB_DEADLY_DELAY_MS,
    JOB_ENDINGS_KEPT_MAX,
    JOB_REASON_SIZE_MAX,
    JOB_REASON_SIZE_MIN,
    JOB_REASONS_SIZE,
    JOB_SNOOZE_REASONS_KEPT_MAX,
    JOB_UNSKIPPED_BACKOFF_MAX_MS,
)
from logmq.runtime.clock import Clock
from logmq.runtime.sources import RANDOM
from logmq.wire.jobs import JOB_BUCKETS_S, JobId, Outcome
from logmq.wire.retries import RESUMABLE_HINT, Retry, RetryPolicy, retry_after


def shortened(reason: str, job_count: int) -> str:
    """Cut the reason for a failure to the size that may be stored for each of `job_count` jobs.

    The jobs share a budget, so a `job_count` of 1 allows the longest text.
    """
    if len(reason) > JOB_REASON_SIZE_MAX:
        reason = reason[: JOB_REASON_SIZE_MAX - 3] + "..."
    data = reason.encode(errors="replace")
    size_max = max(JOB_REASON_SIZE_MIN, JOB_REASONS_SIZE // job_count)
    if len(data) > size_max:
        data = data[: size_max - 3] + b"..."
    return data.decode(errors="ignore")  # the cut may have split a character


class Outcomes:
    """Ends the attempts and the jobs of one queue. Not thread-safe."""

    def __init__(
        self,
        state: QueueState,
        owner: StateOwner,
        clock: Clock,
        settings: Callable[[], QueueSettings],
        chains: Chains,
        numbers: LimitNumbers,
    ) -> None:
        self.counters = Counting(owner).counters
        self.records = Recorder(state, owner, clock, lambda: settings().keeps_records)
        self.cancelled = CancelledJobs(state, owner, clock, lambda: settings().result_retention_ms)
        self.deadly = DeadlyJobs(state, owner.apply, clock)
        self.payers: dict[JobId, str] = {}
        """For failed jobs, the users whose quotas pay for their dead letters."""
        self._state = state
        self._apply = owner.apply
        self._clock = clock
        self._settings = settings
        self._chains = chains
        self._numbers = numbers
        """Tells how many places, and which rate, the limit of each job has."""

    # -- ending attempts -----------------------------------------------------------------------------------------------

    def done(self, lock: Lock, offsets: list[int], results: Mapping[int, bytes] | None) -> None:
        """Finish running jobs that have succeeded, and store their results and records in the same change.

        `results` has the result of every job by its offset, or is None. A job that was cancelled while it ran ends as
        cancelled instead.
        """
        self._count_running_times(lock, offsets, self._clock.now_ms())
        done = self._drop_cancelled(lock, offsets)
        records = self.records
        ends = records.with_results(lock, done, results) if results else records.of_attempts(lock, done, "done")
        self._apply(Finished.of(self._state.number, lock.partition, done, ends, "done"))

    def reject(self, lock: Lock, offsets: list[int], reason: str) -> None:
        """Fail running jobs without another attempt. In a queue that never skips a job, retry them instead."""
        if self._settings().never_skips:
            self.retry(lock, offsets, reason, delay_ms=None, failed_ms=self._clock.now_ms(), has_stopped=True)
            return
        self._count_running_times(lock, offsets, self._clock.now_ms())
        rejected = self._drop_cancelled(lock, offsets)
        if rejected:
            self._fail(lock, rejected, reason)

    def reject_unstarted(self, lock: Lock, offsets: list[int], reason: str) -> None:
        """Fail running jobs whose worker has found that they had no attempt left. This attempt does not count."""
        if self._settings().never_skips:
            self.give_back(lock, offsets)
            return
        reason = shortened(reason, len(offsets))
        for offset in self._drop_cancelled(lock, offsets):
            self._charge_letters(lock, [offset])
            used_attempts = lock.attempts[offset] - 1
            self.end_unstarted(JobEnd(lock.partition, [offset], "failed", used_attempts, error=reason))

    def give_back(
        self,
        lock: Lock,
        offsets: Iterable[int],
        delay_ms: int | None = None,
        reason: str = "",
        *,
        is_refused: bool = False,
    ) -> None:
        """Return running jobs to the queue without counting their attempts: ready at once, or after `delay_ms`.

        Jobs that the lock no longer holds are left alone. The `reason` is kept only if there is a delay. `is_refused`
        says that the worker cannot run the jobs. Jobs that hold places of a limit then spend the delay at the gate,
        which frees those places.
        """
        # Without a delay, the jobs count as ready since they were locked.
        ready_ms = self._clock.now_ms() + delay_ms if delay_ms else lock.started_ms
        returned = self._drop_cancelled(lock, sorted(lock.attempts.keys() & offsets))
        if not returned:
            return

        # Jobs with limits start in the order of their ready times. The returned ones had reached the front, so without
        # a delay they get a ready time before that of all others.
        index = lock.partition
        partition = self._state.partitions[index]
        with_limits = set[int]()
        if self._state.has_turns and not delay_ms:  # `has_turns`: the queue may have jobs with limits
            with_limits.update(partition.limit_keys.taking_turns(returned))
        first_turn_ms, _ = partition.turn_times_ms()
        front_ms = min(ready_ms, first_turn_ms - 1)
        requeued = Columns()
        for offset in returned:
            # The running attempt does not count as used.
            requeued.append(offset, front_ms if offset in with_limits else ready_ms, lock.attempts[offset] - 1)

        # The reasons of all snoozes that the state keeps share one budget.
        reason = shortened(reason, job_count=JOB_SNOOZE_REASONS_KEPT_MAX) if delay_ms else ""
        to_gate = self.leave_places(index, returned) if is_refused else []
        gated, others = requeued.split(set(to_gate))
        number = self._state.number
        if others.offsets:
            self._apply(Requeued(number, index, others.pack(), is_delayed=bool(delay_ms), snooze_reason=reason))
        if gated.offsets:
            self._apply(Requeued(number, index, gated.pack(), is_delayed=True, snooze_reason=reason, is_gated=True))

    def retry(
        self,
        lock: Lock,
        offsets: list[int],
        reason: str,
        delay_ms: int | None,
        failed_ms: int,
        *,
        is_crash: bool = False,
        has_stopped: bool = False,
        has_long_backoff: bool = False,
    ) -> None:
        """End the failed attempts of running jobs, and schedule their next attempts. Jobs with none left fail.

        The next attempt is due `delay_ms` after `failed_ms`, or with None after the group's back-off. `is_crash` says
        that the lock has expired. `has_stopped` says that the worker itself has reported the failure, so that the jobs
        no longer run. Jobs that hold places of a limit then spend their delay at the gate, which frees those places.

        A job that never fails waits for at most a minute, unless its worker says that it `has_long_backoff`.
        """
        self._count_running_times(lock, offsets, failed_ms)
        # The attempts of a resumable job do not count towards its limit if the job has made progress since.
        forgiven = self._state.partitions[lock.partition].forgiven_attempts(offsets)
        requeued = Columns()
        exhausted = []  # the jobs without attempts left
        for offset in self._drop_cancelled(lock, sorted(offsets)):
            never_fails = self._never_fails(lock, offset)
            # For a job that never fails, the count stops below the maximum, so that no attempt looks like the last.
            attempts = min(lock.attempts[offset], JOB_ATTEMPTS_MAX - 2 if never_fails else JOB_ATTEMPTS_MAX)
            retry = self._retry_after(attempts - forgiven.get(offset, 0), delay_ms, never_fails=never_fails)
            if retry is None:
                exhausted.append(offset)
            elif never_fails and self.deadly.note_failure(JobId(lock.partition, offset), lock.release):
                # The job keeps killing its workers, so it waits far longer than the back-off.
                requeued.append(offset, failed_ms + JOB_DEADLY_DELAY_MS, attempts)
            else:
                assert retry.delay_ms is not None  # a group always has a back-off
                is_shortened = never_fails and not has_long_backoff
                wait_ms = min(retry.delay_ms, JOB_UNSKIPPED_BACKOFF_MAX_MS) if is_shortened else retry.delay_ms
                requeued.append(offset, failed_ms + wait_ms, attempts)

        if exhausted:
            self._fail(lock, exhausted, self._with_resumable_hint(lock, exhausted, reason) if is_crash else reason)
        if not requeued.offsets:
            return

        records = self.records.of_attempts(lock, requeued.offsets, "retried", shortened(reason, len(requeued.offsets)))
        self.records.store(records)

        number = self._state.number
        index = lock.partition
        error = shortened(reason, job_count=1)
        backing_off = [offset for offset, due_ms, _ in requeued.entries() if due_ms > failed_ms]
        to_gate = self.leave_places(index, backing_off) if has_stopped else []
        gated, others = requeued.split(set(to_gate))
        if others.offsets:
            is_delayed = max(others.values) > failed_ms  # the values are the due times
            self._apply(Requeued(number, index, others.pack(), is_delayed=is_delayed, error=error, is_crash=is_crash))
        if gated.offsets:
            self._apply(Requeued(number, index, gated.pack(), is_delayed=True, error=error, is_gated=True))

    def leave_places(self, index: int, offsets: list[int]) -> list[int]:
        """Select the jobs that hold places of a limit, and store that they keep their exclusive keys.

        The caller sends the returned jobs to the gate, which frees their places.
        """
        leaving = self._numbers.needing_places(self._state.partitions[index], offsets)
        self.keep_keys(index, leaving)
        return leaving

    def keep_keys(self, index: int, offsets: list[int]) -> None:
        """Store that the jobs at these ascending offsets keep their exclusive keys while they are at the gate."""
        jobs = self._state.partitions[index]
        keys = jobs.cleared.exclusive_keys_or_none(offsets)  # None for a job without an exclusive key
        keeping = [offset for offset, key in keys.items() if key and not jobs.kept_keys.has_key(offset)]
        if keeping:
            self._apply(FactsSet(self._state.number, index, {"kept_keys": KeptKeys.pack(keeping, True)}))

    def _never_fails(self, lock: Lock, offset: int) -> bool:
        """Whether a running job is retried for ever, as its queue or, for a message with a key, its handler wants."""
        return self._settings().never_skips or (lock.keeps_keyed and self._chains.may_have_key(lock.partition, offset))

    def _retry_after(self, attempt: int, delay_ms: int | None, *, never_fails: bool) -> Retry | None:
        """The retry that follows a failed attempt, by the group's settings; None if the job has no attempts left."""
        settings = self._settings()
        policy = RetryPolicy(settings.attempts_max, settings.backoff_ms, settings.backoff_max_ms)
        if never_fails:
            longest_ms = JOB_UNSKIPPED_BACKOFF_MAX_MS
            policy = RetryPolicy(JOB_ATTEMPTS_MAX, settings.backoff_ms, min(settings.backoff_max_ms, longest_ms))
        return retry_after(attempt, policy, delay_ms, RANDOM.random())  # the random number spreads the retries

    def _with_resumable_hint(self, lock: Lock, offsets: list[int], reason: str) -> str:
        """Add a hint about the option `resumable` to the reason for a crash, if that option would have saved the jobs.

        A worker that is still alive adds this hint itself.
        """
        setbacks = map(self._state.partitions[lock.partition].setbacks.of, offsets)
        # `overcome` counts the failed attempts before a job's last progress, and `forgiven` those of them that
        # `resumable` has kept from counting.
        would_have_helped = all(one.overcome and not one.forgiven for one in setbacks)
        return f"{reason}\n{RESUMABLE_HINT}" if would_have_helped else reason

    def _fail(self, lock: Lock, offsets: list[int], reason: str) -> None:
        """End running jobs without another attempt."""
        records = self.records.of_attempts(lock, offsets, "failed", shortened(reason, len(offsets)))
        self._charge_letters(lock, offsets)
        self._mark_failed(lock.partition, {offset: lock.attempts[offset] for offset in offsets}, reason, records)

    def _charge_letters(self, lock: Lock, offsets: list[int]) -> None:
        """Note that the user who holds these jobs pays for their dead letters."""
        if lock.user and self._settings().dead_letter_topic:
            self.payers.update({JobId(lock.partition, offset): lock.user for offset in offsets})

    def _count_running_times(self, lock: Lock, offsets: list[int], ended_ms: int) -> None:
        """Add attempts of a lock that have ended to the statistics of running times."""
        if lock.late_starts_ms:  # the jobs have waited for slots, and so have started at different times
            for offset in offsets:
                self._count_duration(ended_ms - lock.start_ms_of(offset), 1)
        else:
            self._count_duration(ended_ms - lock.started_ms, len(offsets))

    def _count_duration(self, duration_ms: int, count: int) -> None:
        """Add `count` attempts of this duration to the histogram of running times."""
        duration_s = max(0, duration_ms) / 1000
        self.counters.running_counts[bisect_left(JOB_BUCKETS_S, duration_s)] += count
        self.counters.running_s += count * duration_s

    def note_ending(self, lock: Lock, offsets: list[int], outcome: Outcome | None) -> None:
        """Remember how these attempts have ended, so that a repeated acknowledgement can be told from a late one.

        `outcome` is None if the worker has lost the lock.
        """
        if not lock.is_kafka:  # Kafka clients send no tokens, by which endings are looked up
            now_ms = self._clock.now_ms()
            endings = [Ending(lock.token, offset, outcome, now_ms) for offset in offsets[-JOB_ENDINGS_KEPT_MAX:]]
            self._apply(AttemptsEnded(self._state.number, lock.partition, endings))

    def note_outboxes(self, index: int, offsets: Iterable[int], outboxes: Collection[str]) -> None:
        """Store that the runs of these jobs may have added members of their trees to these outboxes.

        Ordering: before the outcomes of the runs, or a crash could leave a tree that ends without those members.
        """
        members = self._state.partitions[index].members
        if not members.count:
            return

        # The value of a member is the number of its tree. A *part* is what this queue stores about one tree.
        tree_numbers = set(members.get_many(sorted(offsets)).values)
        parts = [self._state.trees.by_number[number] for number in sorted(tree_numbers)]
        lacking = [part for part in parts if not part.outboxes.issuperset(outboxes)]
        changed = [replace(part, outboxes=part.outboxes.union(outboxes)) for part in lacking]
        if changed:
            self._apply(TreesSet(self._state.number, changed))

    def _drop_cancelled(self, lock: Lock, offsets: list[int]) -> list[int]:
        """Finish the jobs among `offsets` that were cancelled while they ran, and return the offsets of the others."""
        cancellations = self._state.partitions[lock.partition].cancellations
        if not cancellations.count:
            return offsets
        cancelled = set(filter(cancellations.get, offsets))
        if not cancelled:
            return offsets

        records = self.records.of_attempts(lock, cancelled, "cancelled")
        self.finish(lock.partition, sorted(cancelled), records, "cancelled")
        return [offset for offset in offsets if offset not in cancelled]

    # -- ending jobs ---------------------------------------------------------------------------------------------------

    def finish(self, index: int, offsets: list[int], ends: list[JobResult] | None = None, outcome: str = "") -> None:
        """Remove jobs of the partition `index` from the queue, whatever their state.

        Their results and records, `ends`, are stored in the same change.
        """
        self._apply(Finished.of(self._state.number, index, offsets, ends or [], outcome))

    def cancel(self, index: int, offsets: list[int]) -> None:
        """Cancel the jobs at these ascending offsets. A running job is finished when its attempt ends."""
        running = self._state.partitions[index].running
        self.cancelled.add(index, offsets)
        self.counters.cancelled += len(offsets)
        waiting = [offset for offset in offsets if offset not in running]
        self.finish(index, waiting, self.records.of_cancelled(index, waiting), "cancelled")

    def end_unstarted(self, end: JobEnd) -> None:
        """End a job without an attempt, as failed, cancelled, expired or a duplicate. `end` describes its record."""
        records = self.records.of_unstarted(end)
        if end.outcome == "failed":
            deadlines = self._state.partitions[end.partition].deadlines.get_many(self._unstarted_among(end))
            self._mark_failed(end.partition, dict.fromkeys(end.offsets, end.attempts), end.error, records)
            if deadlines.offsets and self._settings().dead_letter_topic:  # otherwise the jobs cannot be retried
                self._apply(FactsSet(self._state.number, end.partition, {"failed_deadlines": deadlines.pack()}))
            return
        if end.outcome == "cancelled":
            self.counters.cancelled += 1
            self.cancelled.add(end.partition, end.offsets)
        self.finish(end.partition, end.offsets, records, end.outcome)

    def _unstarted_among(self, end: JobEnd) -> list[int]:
        """The offsets of those jobs in `end` that have never started, in ascending order."""
        return sorted(filter(self._state.partitions[end.partition].is_unstarted, end.offsets))

    def restore_deadlines(self, index: int, offsets: list[int]) -> None:
        """Give their deadlines back to those of these jobs that have failed without ever having started.

        Ordering: just before the jobs are retried. `offsets` must ascend.
        """
        deadlines = self._state.partitions[index].failed_deadlines.get_many(offsets)
        if deadlines.offsets:
            self._apply(FactsSet(self._state.number, index, {"deadlines": deadlines.pack()}))

    def _mark_failed(self, index: int, attempts: dict[int, int], reason: str, records: list[JobResult]) -> None:
        """Mark jobs as failed for good, so that they move to the dead-letter topic, and store their records.

        `attempts` has the number of attempts of each job, by offset. If the queue has no dead-letter topic, the jobs
        are finished instead.
        """
        offsets = list(attempts)
        if not self._settings().dead_letter_topic:
            self.finish(index, offsets, records, "failed")
            return

        self.records.store(records)
        now_ms = self._clock.now_ms()
        failed_count = sum([len(jobs.failed) for jobs in self._state.partitions.values()])
        reason = shortened(reason, failed_count + len(offsets))  # all failed jobs in memory share one budget
        failures = {offset: Failure(count, reason, now_ms) for offset, count in attempts.items()}
        self._apply(Failed(self._state.number, index, failures))
