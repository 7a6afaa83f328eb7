"""What can be concluded from a history: when a job may have ended, and whether faults were near.

Clients see the broker only from outside, and a fault can hide whether a request took effect. So the rules in model.py
do not ask what state a job is in, but from when on it may be in that state.
"""

from __future__ import annotations

from functools import cache
from math import inf

from tests.simulation.product.jobs.history import History, Job, Period, Run
from tests.simulation.product.jobs.program import DAY_S
from tests.simulation.product.jobs.tiny_limits import PARENT_WAIT_S

ENDS = ("done", "failed", "cancelled", "expired")
_RECOVERY_S = 12
"""For so long after a fault, besides the lock time, clients may still be reconnecting and jobs be backing off."""
_RECONNECTION_S = 6
_LOCK_STORED_S = 2
"""A single broker hands a job out first, and then stores its lock. That may wait for a snapshot on slow storage."""
_TICK_S = 0.001
"""A broker rounds a time of arrival down to whole milliseconds."""
_NOT_CLIENTS = ("broker", "the object store", "everyone")
_DEAD_JOB_KEEPS_PARENTS_S = 14 * DAY_S


class Facts:
    def __init__(self, history: History) -> None:
        self.history = history
        self.settings = history.settings
        self.jobs = history.jobs
        self.runs = sorted((run for job in self.jobs for run in job.runs), key=lambda run: run.started_s)
        self._faults_of_brokers = [fault for fault in history.faults if fault.subject.startswith(_NOT_CLIENTS)]
        self.stand_ins = cache(self._stand_ins)
        self.parent_lost_s = cache(self._parent_lost_s)

    # -- faults --------------------------------------------------------------------------------------------------------

    def is_calm(self, start_s: float, end_s: float) -> bool:
        """Whether no fault, nor the recovery from one, falls into this time."""
        start_s -= self.settings.lock_s + _RECOVERY_S
        return not any(fault.overlaps(start_s, end_s) for fault in self.history.faults)

    def are_brokers_calm(self, start_s: float, end_s: float) -> bool:
        """The same for the faults of brokers and their storage. In a cluster, lanes move for a while after one."""
        start_s -= _RECOVERY_S if self.settings.broker_count > 1 else 0
        return not any(fault.overlaps(start_s, end_s) for fault in self._faults_of_brokers)

    def may_have_lost_lock(self, run: Run, by_s: float) -> bool:
        """A lock is lost only if a running broker cannot hear its worker, or a crash comes before it is stored."""
        taken_s = self._earliest_taken_s(run)
        return any(self._may_cost_lock(fault, run) for fault in self._faults_for(run) if fault.overlaps(taken_s, by_s))

    def _may_cost_lock(self, fault: Period, run: Run) -> bool:
        if fault.subject in {run.worker, "everyone"}:
            return fault.kind != "dropped connections"
        if fault.kind in {"kill", "power cut"} and self.settings.broker_count == 1:
            return fault.began_s <= self._lock_stored_s(run)
        return fault.kind == "cut off"

    def _lock_stored_s(self, run: Run) -> float:
        stored_s = run.started_s + _LOCK_STORED_S
        for fault in self._faults_of_brokers:
            if fault.kind in {"freeze", "stalled storage", "busy"} and fault.overlaps(run.started_s, stored_s):
                stored_s = fault.ended_s + _LOCK_STORED_S
        return stored_s

    def _earliest_taken_s(self, run: Run) -> float:
        return run.started_s - self.settings.lock_s - (_RECONNECTION_S if self.settings.prefetch else 0)

    def was_held_up(self, run: Run) -> bool:
        """Whether a fault may have kept the job, or news about it, from its worker until just before the run."""
        start_s = self._earliest_taken_s(run)
        faults = [fault for fault in self._faults_for(run) if fault.overlaps(start_s, run.started_s)]
        return any(self.settings.prefetch or fault.subject == run.worker or fault.kind == "cut off" for fault in faults)

    def _faults_for(self, run: Run) -> list[Period]:
        return self._faults_of_brokers + [fault for fault in self.history.faults if fault.subject == run.worker]

    def was_worker_disturbed(self, start_s: float, end_s: float) -> bool:
        """Whether a worker may have held a job in this time that it never started."""
        workers = {worker.subject for worker in self.history.workers if worker.began_s <= end_s}
        faults = [fault for fault in self.history.faults if fault.overlaps(start_s - _RECOVERY_S, end_s)]
        return any(fault.subject in workers or fault.overlaps(start_s, end_s) for fault in faults)

    # -- who does a job's work -----------------------------------------------------------------------------------------

    def share_unique_key(self, one: Job, other: Job) -> bool:
        return one.call.unique is not None and (one.call.task, one.call.unique) == (other.call.task, other.call.unique)

    def repeats(self, job: Job, earlier: Job) -> bool:
        """Whether a job may be skipped, because an earlier job of its queue has its deduplication id."""
        if job is earlier or job.call.dedup_id is None:
            return False
        has_same_id = (job.call.queue, job.call.dedup_id) == (earlier.call.queue, earlier.call.dedup_id)
        distance_s = max(job.sent_s - earlier.confirmed_s, earlier.sent_s - job.confirmed_s)
        return has_same_id and distance_s <= self.settings.dedup_window_s + self.settings.skew_s

    def _stand_ins(self, job: Job) -> list[Job]:
        """The job itself, and those that may do its work."""
        found = [job]
        for one in found:
            found += [
                other
                for other in self.jobs
                if other not in found and (self.share_unique_key(one, other) or self.repeats(one, other))
            ]
        return found

    # -- ends ----------------------------------------------------------------------------------------------------------

    def earliest_end_s(self, job: Job, as_of_s: float = 0) -> float:
        return min(self.earliest_s(job, state, as_of_s) for state in ENDS)

    def earliest_own_end_s(self, job: Job) -> float:
        """The same, but a job that is merged or skipped has ended, even though its work is not done."""
        return job.sent_s if len(self.stand_ins(job)) > 1 else self.earliest_end_s(job)

    def earliest_s(self, job: Job, state: str, as_of_s: float = 0) -> float:
        """From when on a job may have ended in this way; infinite if it never may.

        A retry undoes a failure, so failures before the last retry that was confirmed by `as_of_s` do not count.
        """
        causes_s = [inf]
        seen_s: dict[Job, float] = {}
        candidates = [(one, as_of_s) for one in self.stand_ins(job)]
        for one, moment_s in candidates:
            if seen_s.get(one, inf) <= moment_s:
                continue
            seen_s[one] = moment_s

            retries = [retry for retry in one.operations_of("retry") if retry.is_certain and retry.ended_s <= moment_s]
            since_s = max([one.sent_s, *(retry.began_s for retry in retries)])
            own_causes_s = self._own_causes_s(one, state, since_s)
            if state == "failed":
                own_causes_s.append(self.parent_lost_s(one))
            causes_s += own_causes_s

            if state != "done" and not one.call.even_if_failed:  # it may end as a parent has ended
                candidates += [(other, since_s) for parent in one.parents for other in self.stand_ins(parent)]
        return max(job.sent_s, min(causes_s))

    def _own_causes_s(self, job: Job, state: str, since_s: float) -> list[float]:
        if state == "done":
            return [run.ended_s for run in job.runs if run.outcome == "return"]
        if state == "cancelled":
            return [operation.began_s for operation in job.operations_of("cancel", "purge")]
        if state == "expired":
            attempts = [run for run in job.runs if run.outcome in {"return", "raise"}]
            if not job.operations and any(self.is_calm(run.started_s, run.ended_s + 1) for run in attempts):
                return []  # it has started in time, and so keeps all its retries
            deadline_s = job.sent_s + job.call.delay_s + (job.call.expires_s or inf) - _TICK_S
            return [deadline_s - self.settings.skew_s]
        return [run.ended_s for run in job.runs if run.ended_s >= since_s and self.is_final_failure(run)]

    def is_final_failure(self, run: Run) -> bool:
        """An attempt that is interrupted may have exceeded its time limit."""
        is_last = run.attempt >= self.settings.max_attempts
        return run.outcome == "reject" or (is_last and run.outcome in {"raise", "interrupted"})

    def _parent_lost_s(self, job: Job) -> float:
        """From when on a job may fail because nothing says how one of its parents has ended."""
        arrivals_s = [job.confirmed_s]
        retries = job.operations_of("retry", "hurry")
        arrivals_s += [one.ended_s for one in retries if one.ended_s > job.sent_s + _DEAD_JOB_KEEPS_PARENTS_S]

        times_s = [inf]
        for parent in job.parents:
            times_s += [purge.began_s for one in self.stand_ins(parent) for purge in one.operations_of("purge")]
            if self.forgotten_s(parent) <= max(arrivals_s):
                times_s.append(job.sent_s)
        if self._may_wait_for_itself(job):
            times_s.append(job.sent_s + PARENT_WAIT_S - self.settings.skew_s)
        return min(times_s)

    def _may_wait_for_itself(self, job: Job) -> bool:
        """Whether an ancestor in another partition may be skipped in its favour. (reference/jobs.md#conditions)"""
        ancestors = list(job.parents)
        for one in ancestors:
            ancestors += [
                parent for other in self.stand_ins(one) for parent in other.parents if parent not in ancestors
            ]
        return any(self.repeats(one, job) and one.place[0] != job.place[0] for one in ancestors)

    def forgotten_s(self, job: Job) -> float:
        """From when on the record of a job, or of one that does its work, may have expired."""
        if len(self.stand_ins(job)) > 1 or (job.parents and (job.operations or not job.runs)):
            ends_s = [one.sent_s for one in self.stand_ins(job)]
        else:
            ends_s = [cause_s for state in ENDS for cause_s in self._own_causes_s(job, state, 0)]
        return min(ends_s) + self.settings.retention_s - self.settings.skew_s
