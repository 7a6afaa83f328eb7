"""What can be concluded from a history: when a job may have ended, and whether faults were near.

Clients see the broker only from outside, and a fault can hide whether a request took effect. So the rules in model.py
do not ask what state a job is in, but from when on it may be in that state.
"""

from collections.abc import Iterator
from dataclasses import replace
from functools import cache
from itertools import zip_longest
from math import inf
from operator import attrgetter
from typing import NamedTuple

from tests.simulation.product.jobs.application import topic_of
from tests.simulation.product.jobs.history import Handout, History, Job, Period, Run
from tests.simulation.product.jobs.program import GRACE_S, NEW_TASK
from tests.simulation.product.jobs.tiny_limits import PARENT_WAIT_S

ENDS = ("done", "failed", "cancelled", "expired")
MOMENT_S = 1.5
"""Within this time a broker has acted on a change, and a job that it has handed out has reached its worker."""
TURNS_S = 0.25
"""Within this time a worker has acted on what it knows."""
PUT_OFF_S = 60
_RECOVERY_S = 12
"""For so long after a fault, besides the lock time, clients may still be reconnecting and jobs be backing off."""
_RECONNECTION_S = 6
_LOCK_STORED_S = 2
"""A single broker hands a job out first, and then stores its lock. That may wait for a snapshot on slow storage."""
_TICK_S = 0.001
"""A broker rounds a time of arrival down to whole milliseconds."""
_NOT_CLIENTS = ("broker", "the object store", "everyone")


class Prefetch(NamedTuple):
    """One time that `auto` has prefetched a job, and what came of it."""

    job: Job
    handout: Handout
    run: Run | None
    next_handout: Handout | None


class Facts:
    def __init__(self, history: History) -> None:
        self.history = history
        self.settings = history.settings
        self.jobs = history.jobs
        self.runs = sorted((run for job in self.jobs for run in job.runs), key=lambda run: run.started_s)
        self._faults_of_brokers = [fault for fault in history.faults if fault.subject.startswith(_NOT_CLIENTS)]
        self._faults_of_workers = [fault for fault in history.faults if fault.subject in history.lacks]
        self._busy = [Period("run", run.worker, run.started_s, run.ended_s) for run in self.runs] + history.other_work
        self.prefetches = [one for job in self.jobs for one in self._prefetches_of(job)]
        self._prefetched_s = {one.run: one.handout.time_s for one in self.prefetches}
        self.arrived_s = cache(self._arrived_s)
        self.stand_ins = cache(self._stand_ins)
        self.parent_lost_s = cache(self._parent_lost_s)

    # -- faults --------------------------------------------------------------------------------------------------------

    def is_calm(self, start_s: float, end_s: float, *clients: str) -> bool:
        """Whether no fault of a broker, a worker or these clients, nor the recovery from one, falls into this time."""
        return not self.has_fault(start_s - self.settings.lock_s - _RECOVERY_S, end_s, *clients)

    def is_calm_but_for_a_kill(self, start_s: float, end_s: float) -> bool:
        """As `is_calm`, but one worker may have been killed."""
        start_s -= self.settings.lock_s + _RECOVERY_S
        kinds = [fault.kind for fault in self._faults_of_workers if fault.overlaps(start_s, end_s)]
        return kinds in ([], ["kill"]) and not any(one.overlaps(start_s, end_s) for one in self._faults_of_brokers)

    def has_fault(self, start_s: float, end_s: float, *clients: str) -> bool:
        faults = self._faults_of_brokers + self._faults_of_workers
        faults += [fault for fault in self.history.faults if fault.subject in clients]
        return any(fault.overlaps(start_s, end_s) for fault in faults)

    def was_suspended(self, worker: str, start_s: float, end_s: float) -> bool:
        faults = [fault for fault in self.history.faults if fault.overlaps(start_s, end_s)]
        return any(fault.subject == "everyone" or (fault.kind, fault.subject) == ("freeze", worker) for fault in faults)

    def are_brokers_calm(self, start_s: float, end_s: float) -> bool:
        """The same for the faults of brokers and their storage. In a cluster, lanes move for a while after one."""
        start_s -= _RECOVERY_S if self.settings.broker_count > 1 else 0
        return not any(fault.overlaps(start_s, end_s) for fault in self._faults_of_brokers)

    def may_have_lost_lock(self, run: Run, by_s: float) -> bool:
        """A lock is lost only if a running broker cannot hear its worker, or a crash comes before it is stored."""
        if self._may_have_left_unheard(run, by_s):
            return True
        taken_s = self._earliest_taken_s(run)
        near = [fault for fault in self._faults_for(run) if fault.overlaps(taken_s - _RECONNECTION_S, by_s)]
        if len(near) == 1 and self._is_harmless_alone(near[0], run):
            return False
        return any(self._may_cost_lock(fault, run) for fault in near if fault.overlaps(taken_s, by_s))

    def _may_have_left_unheard(self, run: Run, by_s: float) -> bool:
        """Whether faults may have kept the outcome from the broker until the grace period of a stop was over."""
        stop = self.history.stops.get(run.worker)
        if stop is None or by_s < stop.began_s + GRACE_S:
            return False
        times = [(run.ended_s, run.ended_s + _LOCK_STORED_S), (stop.began_s, stop.ended_s)]
        faults = self._faults_for(run)
        return all(any(one.overlaps(start_s - _RECONNECTION_S, end_s) for one in faults) for start_s, end_s in times)

    def _is_harmless_alone(self, fault: Period, run: Run) -> bool:
        """A lock outlasts a short silence, and a suspension within the time limit. (reference/workers.md#long-jobs)"""
        if fault.subject != run.worker or fault.kind == "kill":
            return False
        if fault.ended_s - fault.began_s < self.settings.lock_s / 4:
            return True
        limit_s = self.arrived_s(run) + self.settings.time_limit_s - MOMENT_S
        return fault.kind == "freeze" and run.started_s < fault.began_s and fault.ended_s < limit_s

    def _may_cost_lock(self, fault: Period, run: Run) -> bool:
        if fault.subject in {run.worker, "everyone"}:
            return fault.kind not in {"dropped connections", "slow link"}
        if fault.kind in {"kill", "power cut"} and self.settings.broker_count == 1:
            # Without syncs, the broker may have lost data, and so refuses the run's next save. (reference/jobs.md)
            may_refuse_save = bool(self.settings.sync_interval_s) and run.job.call.saves
            return may_refuse_save or fault.began_s <= self._lock_stored_s(run)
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
        """Whether a fault may have made a worker hold a job in this time that it never started."""
        is_recovering = any(fault.overlaps(start_s - _RECOVERY_S, end_s) for fault in self._faults_of_workers)
        return is_recovering or self.has_fault(start_s, end_s)

    # -- workers -------------------------------------------------------------------------------------------------------

    def busy_workers(self, start_s: float, end_s: float) -> set[str]:
        return {period.subject for period in self._busy if period.overlaps(start_s, end_s)}

    def has_free_slot(self, worker: str, start_s: float, end_s: float) -> bool:
        """Whether a worker has had a slot for any job throughout this time."""
        work = [period for period in self._busy if period.subject == worker and period.overlaps(start_s, end_s)]
        may_run_one_alone = any(self._may_be_suspect(job, start_s - MOMENT_S, end_s) for job in self.jobs)
        return len(work) < self.settings.concurrency and not may_run_one_alone

    def _may_be_suspect(self, job: Job, start_s: float, end_s: float) -> bool:
        """Only lost workers make a job run alone, until a run of it ends by itself. (reference/jobs.md)"""
        if all(run.ended_s < start_s for run in job.runs):
            return False
        ended = [run for run in job.runs if run.outcome in {"raise", "snooze"} and run.ended_s < start_s]
        confirmed = [run for run in ended if not self.may_have_lost_lock(run, run.ended_s + MOMENT_S)]
        since_s = confirmed[-1].ended_s if confirmed else job.sent_s - _RECOVERY_S
        return self.has_fault(since_s, end_s)

    def _workers_with_other_work(self, start_s: float, end_s: float) -> set[str]:
        """Those in which a handler has taken a free slot in this time, or the child in such a slot may have died."""
        return {period.subject for period in self.history.other_work if start_s <= period.began_s <= end_s}

    def _arrived_s(self, run: Run) -> float:
        """From when on its job may have been at the worker, unless it `was_held_up`.

        A job waits there only while the worker is busy: if it is prefetched (jobs/workers.md), has to run alone after
        an attempt that has lost its worker (reference/jobs.md), or has lost its slot to a handler (decision 38).
        """
        if run in self._prefetched_s:
            return self._prefetched_s[run]
        was_tried = run.attempt > 1 or run.job.operations_of("retry")
        may_run_alone = was_tried and self.has_fault(run.job.sent_s - _RECOVERY_S, run.started_s)
        if not (self.settings.prefetch or may_run_alone):
            since_s = run.started_s - MOMENT_S
            return since_s if run.worker in self._workers_with_other_work(since_s, run.started_s) else run.started_s
        periods = [period for period in self._busy if period.subject == run.worker]
        periods += [replace(fault, ended_s=fault.ended_s + _RECONNECTION_S) for fault in self._faults_for(run)]
        since_s = run.started_s
        for period in sorted(periods, key=lambda period: -period.ended_s):
            if period.ended_s + MOMENT_S >= since_s:
                since_s = min(since_s, period.began_s)
        return max(since_s, run.job.sent_s)

    def may_be_held_unstarted(self, job: Job, start_s: float, end_s: float) -> bool:
        """Whether a healthy worker may have had a job in this time, without running it.

        A busy one may have prefetched it. One that begins to stop, or has lost the slot for it, releases it. One with
        older code puts it off.
        """
        start_s -= MOMENT_S
        if self.settings.prefetch and self.busy_workers(start_s, end_s):
            return True
        if any(start_s - self.wait_max_s <= one.time_s <= end_s for one in self.handouts(job)):
            return True
        if self._workers_with_other_work(start_s, end_s):
            return True
        is_stopping = any(start_s <= stop.began_s <= end_s for stop in self.history.stops.values())
        return is_stopping or self.may_be_put_off(job, start_s, end_s)

    def may_be_put_off(self, job: Job, start_s: float, end_s: float) -> bool:
        """Such a job is offered again within a minute. (reference/jobs.md#deployments)"""
        start_s = max(job.sent_s, start_s - PUT_OFF_S - MOMENT_S)
        return job.call.has_new_argument and self.has_worker_without("new argument", start_s, end_s)

    def has_worker_without(self, change: str, start_s: float, end_s: float) -> bool:
        workers = [worker for worker in self.history.workers if change in self.history.lacks[worker.subject]]
        periods = workers + [self.history.stops[one.subject] for one in workers if one.subject in self.history.stops]
        return any(period.overlaps(start_s, end_s) for period in periods)

    def can_run(self, worker: str, job: Job) -> bool:
        needs = {"new task": job.call.task == NEW_TASK, "new argument": job.call.has_new_argument}
        return not any(needs.get(change) for change in self.history.lacks[worker])

    def grace_end_s(self, worker: str) -> float:
        stop = self.history.stops.get(worker)
        return inf if stop is None else stop.began_s + GRACE_S

    def may_be_released(self, run: Run) -> bool:
        return run.outcome == "interrupted" and run.cleaned_up_s > self.grace_end_s(run.worker) - TURNS_S

    def kept_start_s(self, run: Run) -> float:
        """From when on the broker knows that a job has started, even if this run uses no attempt."""
        if self.may_be_released(run) and self.is_calm(run.started_s, run.cleaned_up_s + MOMENT_S):
            return run.started_s
        return run.saved_s

    def forgiven(self, run: Run) -> int:
        """How many of the attempts before it did not count at its end. A rule checks what the job has said."""
        return run.max_attempts - self.settings.max_attempts if self.settings.is_resumable else 0

    def time_limit_s(self, run: Run) -> float:
        """When it reaches its time limit. A save that comes just then may be too late."""
        limit_s = self.settings.time_limit_s
        has_advanced = self.settings.is_resumable and run.saved_s < run.ended_s - TURNS_S
        return (run.saved_s if has_advanced else run.started_s) + limit_s

    def may_have_timed_out(self, run: Run) -> bool:
        """A worker may be suspended after it has started the time, and before it calls the task."""
        is_late = run.ended_s > self.time_limit_s(run) - TURNS_S
        has_begun_late = self.was_suspended(run.worker, run.started_s - TURNS_S, run.started_s)
        return run.outcome == "interrupted" and (is_late or has_begun_late)

    # -- prefetch="auto" -----------------------------------------------------------------------------------------------

    def handouts(self, job: Job) -> list[Handout]:
        return self.history.handouts.get((topic_of(job.call.queue), *job.place), [])

    def _prefetches_of(self, job: Job) -> Iterator[Prefetch]:
        handouts = self.handouts(job)
        for handout, following in zip_longest(handouts, handouts[1:]):
            if handout.is_prefetched:
                end_s = inf if following is None else following.time_s
                runs = (run for run in job.runs if run.worker == handout.worker)
                run = next((run for run in runs if handout.time_s <= run.started_s < end_s), None)
                yield Prefetch(job, handout, run, following)

    @property
    def round_trip_s(self) -> float:
        """While it is calm, the broker confirms an outcome within this time."""
        commit_s = 0.02 if self.settings.broker_count == 1 else 0.2
        return 2 * (self.settings.latency_s + 0.01) + commit_s

    @property
    def wait_max_s(self) -> float:
        """Twice the prefetch window, and the way to the worker. (reference/workers.md#with-auto)"""
        return 7 * self.round_trip_s

    # -- who does a job's work -----------------------------------------------------------------------------------------

    def share_unique_key(self, one: Job, other: Job) -> bool:
        return one.call.unique is not None and (one.call.task, one.call.unique) == (other.call.task, other.call.unique)

    def repeats(self, job: Job, earlier: Job) -> bool:
        """Whether a job may be skipped, because an earlier job of its task and queue has its deduplication id."""
        if job is earlier or job.call.dedup_id is None:
            return False
        scope_of = attrgetter("queue", "task", "dedup_id")
        has_same_id = scope_of(job.call) == scope_of(earlier.call)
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
            has_started = any(self.is_calm(run.started_s, run.ended_s + 1) for run in attempts)
            has_started |= any(self.kept_start_s(run) < inf for run in job.runs)
            if has_started and not job.operations_of("retry", "hurry"):
                return []  # it has started in time, and so keeps all its retries
            deadline_s = job.sent_s + job.call.delay_s + (job.call.expires_s or inf) - _TICK_S
            return [deadline_s - self.settings.skew_s]
        failed = [run for run in job.runs if self.is_final_failure(run) or self.may_fail_by_a_stop(run)]
        times_s = [run.ended_s for run in failed if self.last_moment_s(run) >= since_s]
        return times_s + [time_s for time_s in self.spent_s(job) if time_s >= since_s - self.settings.lock_s]

    def spent_s(self, job: Job) -> list[float]:
        """When a job was handed out only to fail, because its last attempt had lost its worker."""
        return self.history.spent_s.get((topic_of(job.call.queue), *job.place), [])

    def may_fail_by_a_stop(self, run: Run) -> bool:
        return self.settings.max_attempts == 1 and self.may_be_released(run)

    def last_moment_s(self, run: Run) -> float:
        """Until when a run keeps its lock. (reference/workers.md#time-limits)

        A job in a child does so while it cleans up, and killing it takes a few turns. A stuck thread with a key does so
        until it ends or its worker stops.
        """
        end_s = run.cleaned_up_s
        if run.job.call.has_key and self.may_have_timed_out(run):
            end_s = max(end_s, min(run.thread_ended_s, self.grace_end_s(run.worker)))
        return max(run.ended_s, end_s - TURNS_S)

    def is_final_failure(self, run: Run) -> bool:
        is_last = run.attempt >= self.settings.max_attempts + self.forgiven(run)
        return run.outcome == "reject" or (is_last and (run.outcome == "raise" or self.may_have_timed_out(run)))

    def _parent_lost_s(self, job: Job) -> float:
        """From when on a job may fail because nothing says how one of its parents has ended."""
        times_s = [inf]
        for parent in job.parents:
            times_s += [purge.began_s for one in self.stand_ins(parent) for purge in one.operations_of("purge")]
            if self.forgotten_s(parent) <= job.confirmed_s:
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
        return min(ends_s, default=inf) + self.settings.retention_s - self.settings.skew_s
