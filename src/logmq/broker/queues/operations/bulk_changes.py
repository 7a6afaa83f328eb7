"""Retries or cancels the jobs that match a search.

A dry run counts the jobs, and returns a *preview*: that count, the time, and the cursor of the first page.
A change with this preview leaves out the jobs that have been enqueued or have failed since.

Here, a *cursor* is that of a search (search_cursors.py), and a *change* is a retry or a cancellation of many jobs.
"""

import re
from collections import Counter
from collections.abc import AsyncIterator, Collection, Sequence
from dataclasses import dataclass
from itertools import product
from typing import NamedTuple

from msgspec.structs import replace

from logmq.broker.queues.coordination.coordinator import QueueCoordinator
from logmq.broker.queues.core.context import QueueContext
from logmq.broker.queues.core.steps import JOBS_PER_STEP
from logmq.broker.queues.operations.changes import ChangeCounts
from logmq.broker.queues.operations.local_queues import existing_queues
from logmq.broker.queues.operations.matches import LastMatches, Matches
from logmq.broker.queues.operations.search import JobSearch
from logmq.broker.queues.operations.search_cursors import parts_of
from logmq.broker.queues.serving.served import ServedQueue
from logmq.broker.queues.state.changes import Buried, Failed, Requeued
from logmq.broker.queues.state.job_list import NEVER
from logmq.broker.queues.tools.cancelled_members import CancelledMembers
from logmq.broker.queues.tools.changing import JobChoice
from logmq.broker.queues.tools.chosen_jobs import changeable_states
from logmq.broker.queues.tools.selection import JobSelection
from logmq.broker.tables.coordinators import Coordinators
from logmq.broker.tables.routing import routed
from logmq.errors import InvalidJobRequest, JobOvertaken
from logmq.wire.http.tasks import ChangedJobs, FoundJob
from logmq.wire.job_state import (
    states_from_wire,
)
from logmq.wire.jobs import JobId, JobState

_PREVIEW = re.compile(r"([0-9]{1,15})\.([0-9]{1,15})\.([A-Za-z0-9_-]*)")


class _Dependencies(NamedTuple):
    """What makes the jobs of a page wait for other jobs: parents, exclusive keys, or key order."""

    exist: bool
    children: list[str]
    """The ids of those that may wait for parents."""


class _Preview(NamedTuple):
    """What a dry run has seen."""

    job_count: int
    time_ms: int
    cursor: str

    def __str__(self) -> str:
        return f"{self.job_count}.{self.time_ms}.{self.cursor}"

    @classmethod
    def parse(cls, text: str) -> _Preview:
        """Parse the `preview` that a dry run has returned. Raises: InvalidJobRequest."""
        match = _PREVIEW.fullmatch(text)
        if match is None:
            raise InvalidJobRequest("the preview is not valid; pass the `preview` that a dry run has returned")
        return cls(int(match[1]), int(match[2]), match[3])


@dataclass(slots=True)
class ChangeProgress:
    """How far a dry run or a change has come."""

    found_count: int = 0
    changed_count: int = 0
    skipped_count: int = 0
    """The members of cancelled trees, which a retry leaves as they are."""
    is_finding: bool = True
    """Whether the search is still going on, so that no job has been changed yet."""
    step_count: int = 0
    """Rises for as long as the work advances, even if no job matches."""


class BulkChanges:
    """Works for every group of a cluster, on any broker. Not thread-safe. Callers check the client's rights.

    The methods raise InvalidJobRequest, Damaged, NotCoordinator, CoordinatorLoading and Unavailable.
    """

    def __init__(self, coordinators: Coordinators[QueueCoordinator], search: JobSearch, context: QueueContext) -> None:
        self.coordinators = coordinators
        self._search = search
        self._context = context
        self._last_matches = LastMatches()

    async def preview(
        self,
        group: str,
        topics: Sequence[str],
        wanted: JobSelection,
        other_states: Collection[str] = (),
        *,
        is_retry: bool = False,
        progress: ChangeProgress | None = None,
    ) -> ChangedJobs:
        """Count the jobs that `change` would retry or cancel, and return the preview for it.

        With `other_states`, the matches in those and in the wanted states are also counted by state, in the same pass.
        """
        progress = progress or ChangeProgress()
        time_ms = await self._time_ms(group)
        states = sorted({*wanted.states, *other_states})
        # `skips_records` leaves out the finished jobs, which cannot be changed.
        counted = replace(wanted, states=states, skips_records=True, failed_by_ms=time_ms)
        cursor = await self._first_cursor(group, topics, counted, progress)

        by_state = Counter[str]()
        matches = Matches()
        # A cancellation can reuse the matches of its dry run, as long as the queues have the same fingerprint.
        fingerprint = None if is_retry else await self._fingerprint(group, topics, wanted)
        for topic, cursor_part in product(topics, parts_of(cursor)):
            matches.begin_search(topic)
            async for jobs in self._pages(group, topic, counted, cursor_part):
                by_state.update([job.state for job in jobs])
                chosen = [job for job in jobs if wanted.has_state(job.state)]
                progress.found_count += len(chosen)
                progress.step_count += 1
                if fingerprint is not None:
                    await self._add_to_cancel(matches, group, topic, chosen)

        dry_run = _Preview(progress.found_count, time_ms, cursor)
        if fingerprint is not None:
            self._last_matches.keep((fingerprint, dry_run), matches)
        return ChangedJobs(dry_run.job_count, str(dry_run), dict(by_state) if other_states else None)

    async def change(
        self,
        group: str,
        topics: Sequence[str],
        wanted: JobSelection,
        preview: str | None = None,
        *,
        is_retry: bool,
        is_fresh: bool = False,
        is_out_of_order: bool = False,
        progress: ChangeProgress | None = None,
    ) -> int:
        """Make the jobs that match ready, or drop them. Returns their number. Durability: when it returns.

        All jobs are found first, since changing some of them changes the states of others.
        """
        progress = progress or ChangeProgress()
        dry_run = None if preview is None else _Preview.parse(preview)
        if dry_run is not None and not dry_run.job_count:  # the dry run has found nothing
            return 0

        matches = None
        if dry_run is not None and not is_retry:
            fingerprint = await self._fingerprint(group, topics, wanted)
            matches = self._last_matches.pop((fingerprint, dry_run))
        if matches is None:
            matches = await self._find(group, topics, wanted, dry_run, progress, is_retry=is_retry)
        progress.found_count = len(matches)
        progress.is_finding = False

        states = wanted.job_states()
        # Cancelling a job can make a match that waited for it ready. Such matches are cancelled in their new state too.
        # The matches of a retry never have dependencies.
        if matches.have_dependencies:
            states = changeable_states(states, is_retry=False)
        try:
            for topic, ids in matches.steps(JOBS_PER_STEP):
                step = await self._change(
                    group,
                    topic,
                    ids,
                    sorted(states),
                    is_retry=is_retry,
                    is_fresh=is_fresh,
                    is_out_of_order=is_out_of_order,
                )
                progress.changed_count += step.changed
                progress.skipped_count += step.skipped
                progress.step_count += 1
        except JobOvertaken as error:
            if not progress.changed_count:
                raise
            counts = f"{progress.changed_count:,} of {progress.found_count:,}"
            raise JobOvertaken(f"stopped after {counts} jobs had been retried: {error}") from None
        return progress.changed_count

    @routed("queues.time")
    async def _time_ms(self, group: str) -> int:
        """The time on the group's coordinator, whose clock gives failures their times."""
        return self._context.clock.now_ms()

    async def _first_cursor(
        self, group: str, topics: Sequence[str], wanted: JobSelection, progress: ChangeProgress
    ) -> str:
        """A cursor that points to where the logs of these queues end now, however many logs there are."""
        cursor = ""
        for topic in topics:
            # A page of no jobs examines nothing, so its `next` has the end of each log. Cursors can be concatenated.
            page = await self._search.select(group, [topic], wanted, cursor="", count_max=0, with_reasons=False)
            cursor += page.next or ""
            progress.step_count += 1
        return cursor

    async def _pages(self, group: str, topic: str, wanted: JobSelection, start: str) -> AsyncIterator[list[FoundJob]]:
        """Yield the matches in one queue from the cursor `start` on, a page at a time."""
        cursor: str | None = start
        while cursor is not None:
            page = await self._search.select(group, [topic], wanted, cursor, JOBS_PER_STEP, with_reasons=False)
            yield page.jobs
            cursor = page.next

    async def _fingerprint(self, group: str, topics: Sequence[str], wanted: JobSelection) -> str | None:
        """A text that stays the same for as long as a second search could find only jobs that the first has found.

        Returns None if the search is for running jobs, or a queue has gated jobs. Jobs can then begin to match without
        changing the fingerprint of their queue.
        """
        if wanted.has_state("running"):
            return None
        of_queues = await self._fingerprint_queues(group, list(topics))
        if of_queues is None:
            return None
        return f"{group} {wanted} {of_queues}"

    @routed("queues.mark")
    async def _fingerprint_queues(self, group: str, topics: list[str]) -> str | None:
        """On the group's coordinator, join the fingerprints of its queues. Returns None if any queue has none."""
        queues = existing_queues(self.coordinators.of(group), group, topics)
        fingerprints = [_fingerprint_of(served) for served in queues]
        return None if None in fingerprints else str(fingerprints)

    async def _find(
        self,
        group: str,
        topics: Sequence[str],
        wanted: JobSelection,
        dry_run: _Preview | None,
        progress: ChangeProgress,
        *,
        is_retry: bool,
    ) -> Matches:
        """Find the jobs to change. `dry_run` is the preview of a dry run, whose cursor and time then limit the search.

        Raises: InvalidJobRequest if more jobs match than the dry run has counted.
        """
        if dry_run is None:
            wanted = replace(wanted, skips_records=True, failed_by_ms=None)
            cursor = await self._first_cursor(group, topics, wanted, progress)
        else:
            wanted = replace(wanted, skips_records=True, failed_by_ms=dry_run.time_ms)
            cursor = dry_run.cursor

        matches = Matches()
        for topic, cursor_part in product(topics, parts_of(cursor)):
            matches.begin_search(topic)
            async for jobs in self._pages(group, topic, wanted, cursor_part):
                progress.found_count += len(jobs)
                progress.step_count += 1
                if is_retry:
                    # A job that may have failed because its parent has is retried last, after that parent.
                    matches.add(jobs, child_ids=_failed_unstarted(jobs))
                else:
                    await self._add_to_cancel(matches, group, topic, jobs)

        if dry_run is not None and len(matches) > dry_run.job_count:  # older jobs have come into the wanted states
            counts = f"{len(matches):,} jobs match now, but only {dry_run.job_count:,} were counted"
            raise InvalidJobRequest(f"{counts}, so none was changed; count them again")
        return matches

    async def _add_to_cancel(self, matches: Matches, group: str, topic: str, jobs: list[FoundJob]) -> None:
        """Add a page of jobs that are to be cancelled, and note whether they may wait for each other."""
        if jobs:
            waiting = [job.id for job in jobs if job.waits_for]
            dependencies = await self._dependencies(group, topic, waiting)
            matches.have_dependencies |= dependencies.exist
            matches.add(jobs, set(dependencies.children))

    @routed("queues.ties")
    async def _dependencies(self, group: str, topic: str, waiting: list[str]) -> _Dependencies:
        """On the group's coordinator, find out what the jobs with the ids in `waiting` wait for."""
        queue = self.coordinators.of(group).find(group, topic).queue
        children = []
        for id in map(JobId.parse, waiting):
            is_past_its_parents = queue.state.partitions[id.partition].cleared.get(id.offset) is not None
            if not is_past_its_parents:
                children.append(str(id))
        return _Dependencies(exist=bool(waiting) or queue.settings.is_ordered, children=children)

    @routed("queues.change_found", once=True)
    async def _change(
        self,
        group: str,
        topic: str,
        ids: list[JobId],
        states: list[JobState],
        is_retry: bool,
        is_fresh: bool = False,
        is_out_of_order: bool = False,
    ) -> ChangeCounts:
        """On the group's coordinator, change those of these jobs that are still in `states`, and count them."""
        coordinator = self.coordinators.of(group)
        coordinator.find(group, topic)  # cancelling would create a queue again that was deleted meanwhile
        choice = JobChoice(ids, states_from_wire(states), skips_others=True)
        if not is_retry:
            return ChangeCounts(await coordinator.jobs.cancel(group, topic, choice))

        members = CancelledMembers(coordinator.trees_of(group).ledger.is_cancelled)
        choice = choice._replace(cancelled_members=members)
        count = await coordinator.jobs.retry(group, topic, choice, is_fresh=is_fresh, is_out_of_order=is_out_of_order)
        return ChangeCounts(count, members.skipped_count)


def _failed_unstarted(jobs: list[FoundJob]) -> set[str]:
    """The ids of the jobs that have failed without an attempt, and so perhaps with a parent."""
    return {job.id for job in jobs if job.state == "failed" and not job.attempts}


def _fingerprint_of(served: ServedQueue) -> str | None:
    """A text that changes when a job that the queue has read becomes ready, delayed or failed.

    None if the queue has gated jobs, which move between states without a change.
    """
    queue = served.queue
    partitions = queue.state.partitions.values()
    if any(jobs.gated.count for jobs in partitions):
        return None
    # How many changes of each kind were applied since the load. `loaded_ms` tells one load from another.
    counts = [queue.owner.counts[kind] for kind in (Requeued, Failed, Buried)]
    # A delayed job becomes ready without a change, but the next due time is then another.
    due_ms = min([jobs.delayed.wake_ms() for jobs in partitions], default=NEVER)
    return f"{queue.state.topic} {queue.state.version} {served.loaded_ms} {counts} {due_ms}"
