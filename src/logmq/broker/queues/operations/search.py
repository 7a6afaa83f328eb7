"""Searches the jobs of several queues in all states, and retries or cancels those that match.

A page merges the logs of search_logs.py and search_records.py by time. It ends when it is full or has used up its share
of work, and its cursor has the place that each log has reached, so the broker keeps nothing between pages.

A dry run of a change counts the jobs, and returns a *preview*: that count, the time, and the cursor of the first page.
A change with this preview leaves out the jobs that have been enqueued or have failed since.
"""

import asyncio
import re
import struct
from base64 import urlsafe_b64decode, urlsafe_b64encode
from collections import Counter
from collections.abc import AsyncIterator, Collection, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from itertools import groupby, product
from operator import attrgetter, itemgetter
from typing import NamedTuple
from zlib import crc32

from msgspec.structs import replace

from logmq.broker.queues.coordination.coordinator import QueueCoordinator
from logmq.broker.queues.core.context import QueueContext
from logmq.broker.queues.core.queue import JOBS_PER_STEP
from logmq.broker.queues.lookup.by_id import with_message
from logmq.broker.queues.lookup.states import report_of
from logmq.broker.queues.operations.matches import LastMatches, Matches
from logmq.broker.queues.serving.served import ServedQueue
from logmq.broker.queues.state.changes import Buried, Failed, Requeued
from logmq.broker.queues.state.job_list import NEVER
from logmq.broker.queues.tools.admin import bring_up_to_date
from logmq.broker.queues.tools.chosen_jobs import changeable_states
from logmq.broker.queues.tools.prefilter import Needle, Prefilter
from logmq.broker.queues.tools.search_logs import Place, SearchedLog, Unfinished
from logmq.broker.queues.tools.search_records import Ended
from logmq.broker.queues.tools.selection import JobSelection
from logmq.broker.tables.coordinators import Coordinators
from logmq.broker.tables.routing import routed
from logmq.errors import InvalidJobRequest, JobOvertaken, UnknownQueue, UnknownTopic
from logmq.limits import JOB_SEARCH_EXAMINED_MAX, JOB_SEARCH_LOGS_MAX, JOB_SEARCH_TIME_S, JOB_SEARCHES_MAX
from logmq.runtime.turns import in_turns
from logmq.wire.http.tasks import ChangedJobs, FoundJob, FoundJobs
from logmq.wire.jobs import JobId, JobState
from logmq.wire.protocol import CLIENT_TOO_OLD

_PLACE = struct.Struct(">Iq")
"""A number of a log's `Place` in a cursor, after a hash of the log's topic and number."""
_PART_LENGTH = JOB_SEARCH_LOGS_MAX * _PLACE.size * 4 // 3
"""The characters of a cursor that one page of a change covers. There, the place of each log is a single number."""
_PREVIEW = re.compile(r"([0-9]{1,15})\.([0-9]{1,15})\.([A-Za-z0-9_-]*)")
_DESCRIBED_PER_TURN = 10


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
        if (match := _PREVIEW.fullmatch(text)) is None:
            raise InvalidJobRequest("the preview is not valid; pass the `preview` that a dry run has returned")
        return cls(int(match[1]), int(match[2]), match[3])


@dataclass(slots=True)
class ChangeProgress:
    """How far a dry run or a change has come."""

    found_count: int = 0
    changed_count: int = 0
    is_finding: bool = True
    step_count: int = 0
    """Rises for as long as the work advances, even if no job matches."""


class JobSearch:
    """Works for every group of a cluster, on any broker. Not thread-safe. Callers check the client's rights.

    The methods raise InvalidJobRequest, Damaged, NotCoordinator, CoordinatorLoading and Unavailable.
    """

    def __init__(self, coordinators: Coordinators[QueueCoordinator], context: QueueContext) -> None:
        self.coordinators = coordinators
        self._context = context
        self._last_matches = LastMatches()
        self._searching = asyncio.Semaphore(JOB_SEARCHES_MAX)

    async def page(self, group: str, topics: list[str], wanted: JobSelection, cursor: str, count_max: int) -> FoundJobs:
        """The next jobs of a group's queues for `topics`, the newest first. `cursor` is empty, or an earlier `next`."""
        return await self._page(group, topics, wanted, cursor, count_max, True)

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
        """Count the jobs that `change` would change, and return the preview for it.

        With `other_states`, the matches in those and in the wanted states are also counted by state, in the same pass.
        """
        progress = progress or ChangeProgress()
        time_ms = await self._time_ms(group)
        states = sorted({*wanted.states, *other_states})
        counted = replace(wanted, states=states, skips_records=True, failed_by_ms=time_ms)
        cursor = await self._first_cursor(group, topics, counted, progress)

        by_state = Counter[str]()
        matches = Matches()
        mark = None if is_retry else await self._mark(group, topics, wanted)
        for topic, part in product(topics, _parts_of(cursor)):
            matches.begin_search(topic)
            async for jobs in self._pages(group, topic, counted, part):
                by_state.update([job.state for job in jobs])
                chosen = [job for job in jobs if wanted.has_state(job.state)]
                progress.found_count += len(chosen)
                progress.step_count += 1
                if mark is not None:
                    await self._add_cancelled(matches, group, topic, chosen)

        seen = _Preview(progress.found_count, time_ms, cursor)
        if mark is not None:
            self._last_matches.keep((mark, seen), matches)
        return ChangedJobs(seen.job_count, str(seen), dict(by_state) if other_states else None)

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
        seen = None if preview is None else _Preview.parse(preview)
        if seen is not None and not seen.job_count:
            return 0

        matches = None
        if seen is not None and not is_retry:
            matches = self._last_matches.pop((await self._mark(group, topics, wanted), seen))
        if matches is None:
            matches = await self._find(group, topics, wanted, seen, progress, is_retry=is_retry)
        progress.found_count = len(matches)
        progress.is_finding = False

        states = wanted.job_states()
        held_as = sorted(changeable_states(states, is_retry=False) if matches.have_dependencies else states)
        try:
            for topic, ids in matches.steps(JOBS_PER_STEP):
                count = await self._change(group, topic, ids, held_as, is_retry, is_fresh, is_out_of_order)
                progress.changed_count += count
                progress.step_count += 1
        except JobOvertaken as error:
            if not progress.changed_count:
                raise
            counts = f"{progress.changed_count:,} of {progress.found_count:,}"
            raise JobOvertaken(f"stopped after {counts} jobs had been retried: {error}") from None
        return progress.changed_count

    # -- searching -----------------------------------------------------------------------------------------------------

    @routed("queues.select_2")
    async def _page(
        self, group: str, topics: list[str], wanted: JobSelection, cursor: str, count_max: int, with_reasons: bool
    ) -> FoundJobs:
        if wanted.is_for_protocol_3:
            raise InvalidJobRequest(CLIENT_TOO_OLD)
        queues = existing_queues(self.coordinators.of(group), group, topics)
        for served in queues if wanted.needs_failures else ():
            if not cursor or not served.results.summaries.failed.has_matched_queue:
                await served.results.update_failures()
        if wanted.skips_records and JobState.READY in wanted.job_states():  # it chooses jobs to be cancelled
            for served in queues:
                served.prefetch_rules.pause()  # first all, so that their waits overlap
            for served in queues:
                await served.prefetch_rules.settle()

        deadline_s = self._context.clock.monotonic() + JOB_SEARCH_TIME_S
        is_limited = count_max > 0 or not wanted.skips_records  # a change divides its first cursor into parts
        logs = await _open_logs(queues, wanted, _places_in(cursor) if cursor else None, is_limited=is_limited)
        async with self._searching:
            found = await self._merge(logs, count_max, deadline_s)
        jobs = [job for _, job in found]
        if with_reasons:
            jobs = [await _with_reason(*pair) async for pair in in_turns(found, _DESCRIBED_PER_TURN)]
        for served in queues:
            served.queue.topic()  # a queue that was closed meanwhile has forgotten its jobs

        rest = [log for log in logs if not log.is_exhausted]
        if not rest:
            return FoundJobs(jobs, None)
        reached_ms = max([log.time_ms for log in rest])
        return FoundJobs(jobs, _cursor_of(rest), reached_ms if 0 < reached_ms < NEVER else None)

    async def _merge(
        self, logs: list[SearchedLog], count_max: int, deadline_s: float
    ) -> list[tuple[ServedQueue, FoundJob]]:
        """Always continues in the log that is least far back. Each searches one block, however late it is."""
        found: list[tuple[ServedQueue, FoundJob]] = []
        examined_count = 0
        while len(found) < count_max and (logs := [log for log in logs if not log.is_exhausted]):
            log = max(logs, key=attrgetter("time_ms"))
            if log.found:
                for _ in range(min(len(log.found), count_max - len(found)) if len(logs) == 1 else 1):
                    found.append((log.served, log.found.popleft()[1]))
                continue
            is_spent = examined_count >= JOB_SEARCH_EXAMINED_MAX or self._context.clock.monotonic() >= deadline_s
            if is_spent and log.is_started:
                break
            examined_count += await log.search_block()
            await asyncio.sleep(0)
        return found

    # -- changing ------------------------------------------------------------------------------------------------------

    @routed("queues.time")
    async def _time_ms(self, group: str) -> int:
        """By the clock that gives failures their times."""
        return self._context.clock.now_ms()

    async def _first_cursor(
        self, group: str, topics: Sequence[str], wanted: JobSelection, progress: ChangeProgress
    ) -> str:
        """Where the logs of these queues end now, however many there are."""
        first_pages = []
        for topic in topics:
            first_pages.append(await self._page(group, [topic], wanted, "", 0, False))
            progress.step_count += 1
        return "".join([page.next or "" for page in first_pages])

    async def _pages(self, group: str, topic: str, wanted: JobSelection, start: str) -> AsyncIterator[list[FoundJob]]:
        cursor: str | None = start
        while cursor is not None:
            page = await self._page(group, [topic], wanted, cursor, JOBS_PER_STEP, False)
            yield page.jobs
            cursor = page.next

    async def _mark(self, group: str, topics: Sequence[str], wanted: JobSelection) -> str | None:
        """A text that stays the same for as long as a second search could find only jobs that the first has found.

        None if there is no such text.
        """
        if wanted.has_state("running"):
            return None
        mark = await self._mark_queues(group, list(topics))
        return mark and f"{group} {wanted} {mark}"

    @routed("queues.mark")
    async def _mark_queues(self, group: str, topics: list[str]) -> str | None:
        marks = list(map(_mark_of, existing_queues(self.coordinators.of(group), group, topics)))
        return None if None in marks else str(marks)

    async def _find(
        self,
        group: str,
        topics: Sequence[str],
        wanted: JobSelection,
        seen: _Preview | None,
        progress: ChangeProgress,
        *,
        is_retry: bool,
    ) -> Matches:
        """Find the jobs to change. Raises: InvalidJobRequest if they are more than a dry run has seen."""
        wanted = replace(wanted, skips_records=True, failed_by_ms=None if seen is None else seen.time_ms)
        cursor = await self._first_cursor(group, topics, wanted, progress) if seen is None else seen.cursor
        matches = Matches()
        for topic, part in product(topics, _parts_of(cursor)):
            matches.begin_search(topic)
            async for jobs in self._pages(group, topic, wanted, part):
                progress.found_count += len(jobs)
                progress.step_count += 1
                if is_retry:
                    matches.add(jobs, _failed_unstarted(jobs))
                else:
                    await self._add_cancelled(matches, group, topic, jobs)

        if seen is not None and len(matches) > seen.job_count:  # older jobs have come into the wanted states
            counts = f"{len(matches):,} jobs match now, but only {seen.job_count:,} were counted"
            raise InvalidJobRequest(f"{counts}, so none was changed; count them again")
        return matches

    async def _add_cancelled(self, matches: Matches, group: str, topic: str, jobs: list[FoundJob]) -> None:
        """Add a page of jobs that are to be cancelled, and note whether they may wait for each other."""
        if jobs:
            dependencies = await self._dependencies(group, topic, [job.id for job in jobs if job.waits_for])
            matches.have_dependencies |= dependencies.exist
            matches.add(jobs, set(dependencies.children))

    @routed("queues.ties")
    async def _dependencies(self, group: str, topic: str, waiting: list[str]) -> _Dependencies:
        queue = self.coordinators.of(group).find(group, topic).queue
        partitions = queue.state.partitions
        children = [str(id) for id in map(JobId.parse, waiting) if not partitions[id.partition].cleared.get(id.offset)]
        return _Dependencies(bool(waiting) or queue.settings.is_ordered, children)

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
    ) -> int:
        coordinator = self.coordinators.of(group)
        coordinator.find(group, topic)  # cancelling would create a queue again that was deleted meanwhile
        retry = partial(coordinator.retry, is_fresh=is_fresh, is_out_of_order=is_out_of_order)
        change = retry if is_retry else coordinator.cancel
        return await change(group, topic, ids, set(states), "", skips_others=True)


def existing_queues(coordinator: QueueCoordinator, group: str, topics: list[str]) -> list[ServedQueue]:
    """The queues for these topics, without those that were deleted a moment ago."""
    queues = []
    for topic in topics:
        with suppress(UnknownQueue, UnknownTopic):
            queues.append(coordinator.find(group, topic))
    return queues


async def _open_logs(
    queues: list[ServedQueue], wanted: JobSelection, places: dict[int, Place] | None, *, is_limited: bool
) -> list[SearchedLog]:
    """The logs to search: those in the `places` of a cursor, or all."""
    if places is None:
        await asyncio.gather(*map(bring_up_to_date, queues))
    logs = [log for served in queues for log in _logs_of(served, wanted) if places is None or _key_of(log) in places]
    if is_limited and len(logs) > JOB_SEARCH_LOGS_MAX:
        counted = f"{len(logs)} partitions of jobs and results, and a search covers at most {JOB_SEARCH_LOGS_MAX}"
        raise InvalidJobRequest(f"these queues have {counted}; name a queue")
    await asyncio.gather(*[log.open(None if places is None else places[_key_of(log)]) for log in logs])
    return logs


def _logs_of(served: ServedQueue, wanted: JobSelection) -> list[SearchedLog]:
    if wanted.task == served.queue.state.summary.handler:  # all jobs of its queue are the handler's
        wanted = replace(wanted, task=None)

    needle = Needle.of(wanted.words, wanted.argument, wanted.tree)
    prefilter = None if needle is None else Prefilter(served.queue, needle)
    logs: list[SearchedLog] = []
    if wanted.job_states():
        logs += [Unfinished(served, index, wanted, prefilter) for index in range(served.queue.topic().partition_count)]
    if wanted.outcomes() and (served.queue.state.unmoved_results or served.results.index() is not None):
        logs.append(Ended(served, wanted, prefilter))
    return logs


async def _with_reason(served: ServedQueue, job: FoundJob) -> FoundJob:
    """A dead job with the reason from its dead letter, or a waiting one with the uuid of the job that has its key."""
    if job.waits_for:
        return replace(
            job, waits_for=await served.queue.gate.explain(served.queue, JobId.parse(job.id)) or job.waits_for
        )
    if job.state != "failed" or job.ended is not None:
        return job
    report = report_of(served, JobId.parse(job.id))
    if report.state is not JobState.DEAD:  # it has moved on since it was found
        return job
    return replace(job, error=(await with_message(served, report)).error or None)


def _failed_unstarted(jobs: list[FoundJob]) -> set[str]:
    """The ids of those that may have failed with a parent."""
    return {job.id for job in jobs if job.state == "failed" and not job.attempts}


def _mark_of(served: ServedQueue) -> str | None:
    """A text that changes when a job that the queue has read becomes ready, delayed or dead.

    None if the queue has gated jobs, which move between states without a change.
    """
    queue = served.queue
    partitions = queue.state.partitions.values()
    if any(jobs.gated.count for jobs in partitions):
        return None
    counts = [queue.owner.counts[kind] for kind in (Requeued, Failed, Buried)]
    due_ms = min([jobs.delayed.wake_ms() for jobs in partitions], default=NEVER)
    return f"{queue.state.topic} {queue.state.version} {served.loaded_ms} {counts} {due_ms}"


# -- cursors -----------------------------------------------------------------------------------------------------------


def _key_of(log: SearchedLog) -> int:
    return crc32(f"{log.served.queue.state.topic} {log.number}".encode())


def _cursor_of(logs: Collection[SearchedLog]) -> str:
    numbers = [_PLACE.pack(_key_of(log), number) for log in logs for number in log.place]
    return urlsafe_b64encode(b"".join(numbers)).decode()


def _parts_of(cursor: str) -> list[str]:
    """Divide the cursor of a change into cursors that each have no more logs than a search covers."""
    return [cursor[start : start + _PART_LENGTH] for start in range(0, len(cursor), _PART_LENGTH)]


def _places_in(cursor: str) -> dict[int, Place]:
    """Decode a search's cursor into the place at which each of its logs continues. Raises: InvalidJobRequest."""
    with suppress(ValueError, struct.error):
        numbers = groupby(_PLACE.iter_unpack(urlsafe_b64decode(cursor)), itemgetter(0))
        if places := {key: tuple(map(itemgetter(1), pairs)) for key, pairs in numbers}:
            return places
    raise InvalidJobRequest("the cursor is not valid; pass the `next` of the previous page as `after`")
