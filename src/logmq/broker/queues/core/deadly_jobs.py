"""The jobs that are never skipped, although they keep killing their workers.

Such a job is *deadly* once it has lost `JOB_DEADLY_CRASHES` workers in a row. Each try then costs the other jobs of a
worker an attempt, so the job is tried only after `JOB_DEADLY_DELAY_MS`, or for a new release. That try may go to
an old worker, so the job gets another once only new releases are connected. The releases are not stored, so each load
of the queue allows one early try.

A *release* is a version of the workers' code. The fact `setbacks` counts the workers that each job has lost.
"""

import shlex
from collections.abc import Callable, Collection
from typing import NamedTuple

from logmq.broker.queues.state.changes import Change, Requeued
from logmq.broker.queues.state.job_list import Columns
from logmq.broker.queues.state.runs import Setbacks
from logmq.broker.queues.state.state import QueueState
from logmq.limits import JOB_DEADLY_CRASHES, JOB_UNSKIPPED_BACKOFF_MAX_MS
from logmq.runtime.clock import Clock
from logmq.wire.jobs import JobId


class _Releases(NamedTuple):
    """The releases that a job has met since it became deadly."""

    killed: set[str]
    """The releases of the workers that the job has lost."""
    offered: set[str]
    """The releases that were connected when the job was made ready early."""

    def allow_try(self, connected: Collection[str]) -> bool:
        """Whether these connected releases are a reason to try the job now."""
        has_newcomer = not (self.killed | self.offered).issuperset(connected)
        are_all_unharmed = bool(connected) and self.killed.isdisjoint(connected)
        return has_newcomer or are_all_unharmed


class DeadlyJobs:
    """The deadly jobs of one queue. Not thread-safe."""

    __slots__ = ("_apply", "_clock", "_state", "jobs")

    def __init__(self, state: QueueState, apply: Callable[[Change], None], clock: Clock) -> None:
        self.jobs: dict[JobId, _Releases] = {}
        """A job that is no longer deadly stays until the next call of `offer_to`."""
        self._state = state
        self._apply = apply
        self._clock = clock

    def find_loaded(self) -> None:
        """Find the deadly jobs of a state that has been loaded, except for those that will soon be tried anyway."""
        soon_ms = self._clock.now_ms() + JOB_UNSKIPPED_BACKOFF_MAX_MS
        for index, jobs in self._state.occupied.items():
            entries = jobs.setbacks.entries()
            offsets = [entry[0] for entry in entries if Setbacks.of(entry).crashes_in_a_row >= JOB_DEADLY_CRASHES]
            for offset, due_ms, _ in jobs.delayed.get_many(offsets).entries():
                if due_ms > soon_ms:
                    self.jobs[JobId(index, offset)] = _Releases(killed=set(), offered=set())

    def note_failure(self, id: JobId, release: str) -> bool:
        """Note that an attempt of a job that is never skipped has failed. Returns whether the job is deadly.

        Ordering: after a lost worker has been counted among the job's setbacks.
        """
        if not self._is_deadly(id):
            return False
        releases = self.jobs.setdefault(id, _Releases(killed=set(), offered=set()))
        releases.killed.add(release)
        return True

    def _is_deadly(self, id: JobId) -> bool:
        """Whether a job has lost enough workers in a row. A job that has ended has no setbacks."""
        return self._state.partitions[id.partition].setbacks.of(id.offset).crashes_in_a_row >= JOB_DEADLY_CRASHES

    def offer_to(self, connected: Collection[str]) -> None:
        """Make the deadly jobs ready for which these connected releases are new. The caller wakes workers."""
        for id, releases in list(self.jobs.items()):
            if not self._is_deadly(id):
                del self.jobs[id]  # the job has ended, or has run without a crash since
                continue

            delayed = self._state.partitions[id.partition].delayed.get(id.offset)
            if delayed is not None and releases.allow_try(connected):
                releases.offered.update(connected)
                offset, _, attempts = delayed
                ready = Columns.of([(offset, self._clock.now_ms(), attempts)])
                self._apply(Requeued(self._state.number, id.partition, ready.pack(), is_delayed=False))

    def problems(self) -> list[str]:
        """The problem that the queue has deadly jobs, if it has any."""
        deadly = sorted(filter(self._is_deadly, self.jobs))
        if not deadly:
            return []

        others = "" if len(deadly) == 1 else f", as have {len(deadly) - 1} more"
        job = shlex.join([self._state.group, self._state.topic, str(deadly[0])])
        return [
            f"job {deadly[0]} has lost {JOB_DEADLY_CRASHES} workers in a row{others}, so it keeps its key and is tried"
            f" only once an hour; deploy a fix under a new --release, try it now with: logmq group retry {job},"
            f" or skip it with: logmq group cancel {job}"
        ]
