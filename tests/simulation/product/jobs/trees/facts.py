"""Works out from what the tasks have recorded how early a job or a tree can have ended.

Where a fault leaves something open, the facts assume what is best for the product. So each violation is a real one.
"""

from collections.abc import Iterator
from math import inf
from operator import attrgetter

from tests.simulation.product.jobs.history import Run
from tests.simulation.product.jobs.tiny_limits import PARENT_WAIT_S
from tests.simulation.product.jobs.trees.history import Job, Request, Tree, TreeHistory

ENDS = ("done", "failed", "cancelled", "expired")
_AFTERMATH_S = 15
"""For how long after a fault a worker may still lose its locks."""
_HARMLESS_TO_LOCKS = ("stalled database",)


class Facts:
    """The history as it is at one time. After a restore, what the backup lacks has never happened."""

    def __init__(self, history: TreeHistory, now_s: float) -> None:
        self._history = history
        is_restored = history.restore is not None and now_s >= history.restore.restore.began_s
        self._restore = history.restore if is_restored else None

    # -- restores and faults -------------------------------------------------------------------------------------------

    def is_kept(self, began_s: float, ended_s: float) -> bool:
        """Whether something that has succeeded between these times is certainly not undone."""
        if self._restore is None:
            return True
        return ended_s < self._restore.backup.began_s or began_s > self._restore.restore.ended_s

    def may_be_kept(self, began_s: float, ended_s: float) -> bool:
        if self._restore is None:
            return True
        return began_s <= self._restore.backup.ended_s or ended_s >= self._restore.restore.began_s

    def is_calm(self, start_s: float, end_s: float) -> bool:
        return not any(fault.overlaps(start_s - _AFTERMATH_S, end_s) for fault in self._history.faults)

    def holds_lock(self, run: Run, time_s: float) -> bool:
        """Whether the broker certainly counts a run as running at a time. A killed worker does nothing any more."""
        for fault in self._history.faults:
            is_harmless = fault.kind in _HARMLESS_TO_LOCKS or (fault.kind == "kill" and "worker" in fault.subject)
            is_of_other_worker = "worker" in fault.subject and fault.subject != run.worker
            if not (is_harmless or is_of_other_worker) and fault.overlaps(run.started_s - _AFTERMATH_S, time_s):
                return False
        return run.worker not in self._history.stops or time_s < self._history.stops[run.worker].began_s

    # -- what exists ---------------------------------------------------------------------------------------------------

    def is_stored(self, job: Job) -> bool:
        """Whether a job is certainly in its topic or its outbox, from `confirmed_s` on."""
        if job.confirmed_s == inf:
            return False
        if job.call.outbox:
            return self.is_kept(job.relayed_s, job.relayed_s)  # the next relay sends again what a restore has lost
        return self.is_kept(job.sent_s, job.confirmed_s)

    def known_s(self, job: Job) -> float:
        """From when a member holds its tree open.

        A row does so at once if the tree has to look for it. A run that has lost its lock may commit its row after
        that look. Its job is then a late member, which counts once it has left the outbox.
        """
        if not self.is_stored(job):
            return inf
        run = job.enqueued_by
        if not job.call.outbox or run is None:
            return job.confirmed_s

        was_retried = any(retry.began_s < job.relayed_s for retry in job.tree.retries)
        later = [other for other in run.job.runs if other.started_s > job.confirmed_s and not was_retried]
        is_in_time = self.holds_lock(run, job.confirmed_s) or any(self.holds_lock(one, one.started_s) for one in later)
        if not self.is_kept(run.started_s, job.confirmed_s):  # the backup then needs the job of that run, unfinished
            is_in_time &= not was_retried and self._is_in_backup(run.job)
        return job.confirmed_s if is_in_time else job.relayed_s

    def _is_in_backup(self, job: Job) -> bool:
        stored_s = job.relayed_s if job.call.outbox else job.confirmed_s
        return stored_s < self._restore.backup.began_s

    def is_row_of_undone_run(self, job: Job) -> bool:
        """Whether a member came through an outbox, from a run that has ended after the backup, which has its job."""
        run = job.enqueued_by
        if self._restore is None or not job.call.outbox:
            return False
        is_undone = run.ended_s > self._restore.backup.ended_s and self.holds_lock(run, run.ended_s)
        return is_undone and self._is_in_backup(run.job)

    def may_lack_members(self, tree: Tree) -> bool:
        """Whether the broker has to assume a loss of data after a run may have added a member to an outbox.

        With a sync interval, the broker cannot tell a kill from a power cut.
        """
        losses_s = [] if self._restore is None else [self._restore.backup.ended_s]
        if self._history.settings.sync_interval_s:
            kills = [fault for fault in self._history.faults if (fault.kind, fault.subject) == ("kill", "broker")]
            losses_s += [kill.ended_s for kill in kills]
        return self._history.has_outboxes and any(tree.root.sent_s <= loss_s for loss_s in losses_s)

    def cancelled_s(self, tree: Tree) -> float:
        """From when a tree is certainly cancelled."""
        certain = [one for one in tree.cancellations if one.result in {"cancelling", "cancelled"}]
        return min((one.ended_s for one in certain if self.is_kept(one.began_s, one.ended_s)), default=inf)

    def earliest_cancelled_s(self, tree: Tree) -> float:
        possible = [one for one in tree.cancellations if one.result != "done"]
        return min((one.began_s for one in possible if self.may_be_kept(one.began_s, one.ended_s)), default=inf)

    def twins_of(self, job: Job) -> list[Job]:
        """The other jobs of which a job may be a duplicate."""
        call = job.call
        others = [other for other in self._history.jobs if other.tree is job.tree and other is not job]
        if call.dedup_id:
            scope_of = attrgetter("dedup_id", "queue", "has_one_attempt")  # the last of these chooses the task
            return [other for other in others if scope_of(other.call) == scope_of(call)]
        return [other for other in others if call.unique and other.call.unique == call.unique]

    # -- how early a job can have ended --------------------------------------------------------------------------------

    def earliest_s(self, job: Job, states: tuple[str, ...], now_s: float = 0) -> float:
        """How early a job or its original can be in one of these states. Retries that ended by `now_s` count."""
        candidates = [job, *self.twins_of(job)]
        times_s = [time_s for one in candidates for state in states for time_s in self.ends_s(one, state, now_s)]
        if job.call.unique:  # it merges only into a job that has yet to run
            times_s = [time_s for time_s in times_s if time_s >= job.sent_s or states != ("done",)]
        return max(job.sent_s, min(times_s, default=inf))

    def ends_s(self, job: Job, state: str, now_s: float = 0) -> Iterator[float]:
        """Yield the times from which a job itself may be in a state."""
        runs = [run for run in job.runs if self.may_be_kept(run.ended_s, run.ended_s)]
        if state == "done":
            yield from (run.ended_s for run in runs if run.outcome == "return")
        elif state == "failed":
            retried_s = self._retried_s(job, now_s)
            yield from (run.ended_s for run in runs if run.outcome == "reject" and run.ended_s > retried_s)
            if job.call.key and any(other.parents for other in self._in_line_with(job)):
                yield job.sent_s  # a job ahead of it may wait for it, or for its tree
            if job.call.has_one_attempt:
                yield from (run.ended_s for run in runs if run.outcome not in {"return", "reject"})
                yield self._disturbed_s(job.sent_s)
        elif state == "cancelled":
            yield from (one.began_s for one in job.cancellations if self.may_be_kept(one.began_s, one.ended_s))
            yield inf if job.tree is None else self.earliest_cancelled_s(job.tree)
        elif job.call.expires_s is not None:
            yield job.sent_s + job.call.expires_s - self._history.settings.skew_s - 0.002

        for parent in job.parents if state != "done" else ():
            yield self._ended_by_parent_s(job, parent, state)

    def _in_line_with(self, job: Job) -> list[Job]:
        place = job.call.queue, job.call.key
        return [other for other in self._history.jobs if (other.call.queue, other.call.key) == place]

    def _ended_by_parent_s(self, job: Job, parent: Job, state: str) -> float:
        """A job ends as its parent does. It also fails if it waits for its own tree, or if its parent is missing."""
        if job.call.after == "last step" or job.tree is None:  # a last step has rules of its own
            return job.sent_s
        is_late = parent.call.outbox and parent.relayed_s > job.sent_s + PARENT_WAIT_S - 5
        if state == "failed" and (is_late or not self.is_stored(parent)):
            return job.sent_s
        return inf if job.call.even_if_failed else self.earliest_s(parent, ENDS[1:])

    def _disturbed_s(self, since_s: float) -> float:
        """The first moment from then on at which a worker may lose a job that it has not even started."""
        periods = [*self._history.faults, *self._history.stops.values()]
        return min((one.began_s for one in periods if one.ended_s + _AFTERMATH_S > since_s), default=inf)

    def _retried_s(self, job: Job, now_s: float) -> float:
        """The time of the last rejection that a retry of the tree has certainly undone by `now_s`."""
        retries = [] if job.tree is None else [one for one in job.tree.retries if self._has_retried(one, now_s)]
        began_s = max((retry.began_s for retry in retries), default=-inf)
        return max((one.began_s for one in job.rejections if one.ended_s < began_s), default=-inf)

    def _has_retried(self, retry: Request, now_s: float) -> bool:
        return retry.result is not None and retry.ended_s <= now_s and self.is_kept(retry.began_s, retry.ended_s)

    # -- how early a tree can have ended -------------------------------------------------------------------------------

    def earliest_end(self, tree: Tree, since_s: float, states: tuple[str, ...] = ENDS) -> tuple[float, Job | None]:
        """The first time from `since_s` on at which all members can be in these states, and the last of them.

        While one member holds the tree open, further members arrive, and those hold it open in turn.
        """
        time_s, last = since_s, None
        while time_s < inf:
            members = [job for job in tree.members if self.known_s(job) <= time_s]
            ends_s = {job: max(self.earliest_s(job, states, time_s), self._in_outbox_until_s(job)) for job in members}
            if max(ends_s.values(), default=0) <= time_s:
                break
            last = max(ends_s, key=ends_s.get)
            time_s = ends_s[last]
        return time_s, last

    def forgotten_s(self, tree: Tree) -> float:
        """How early a tree can have lost its counts and ids: one retention of results after its first end."""
        history = self._history
        return self.earliest_end(tree, tree.root.confirmed_s)[0] + history.result_retention_s - history.settings.skew_s

    def _in_outbox_until_s(self, job: Job) -> float:
        """Even a duplicate, or a member of a cancelled tree, holds its tree open until a relay has taken its row."""
        return job.claimed_s if job.call.outbox else 0
