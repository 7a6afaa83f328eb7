"""Sums up the failed jobs and the activity of several queues: groups of failures, releases, and charts."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Sequence
from contextlib import suppress
from heapq import nlargest
from operator import attrgetter

from logmq.broker.queues.lookup.by_id import find_job
from logmq.broker.queues.records.activity import DAY_MS, HALF_HOUR_MS, HOUR_MS, MINUTE_MS, Cell
from logmq.broker.queues.records.failed_jobs import Tally
from logmq.broker.queues.serving.served import ServedQueue
from logmq.broker.queues.tools.arguments import arguments_of, shown
from logmq.errors import Damaged, UnknownJob
from logmq.limits import FAILURE_GROUPS_LISTED_MAX, RELEASES_LISTED_MAX
from logmq.runtime.turns import in_turns
from logmq.wire.http.tasks import (
    FailureGroup,
    FailureList,
    FoundJob,
    ReleaseCount,
    ReleaseLine,
    TaskHistory,
    TaskSeries,
    found_state,
    queue_name,
)
from logmq.wire.job_records import JobRecord

_EXAMPLES_PER_TURN = 5


class _Group:
    """The failed jobs with one cause."""

    def __init__(self, served: ServedQueue, tally: Tally) -> None:
        self.count = 0
        self.retryable = 0
        self.first_ms = tally.first_ms
        self.releases = Counter[str | None]()
        self.queues: set[str] = set()
        self.latest = served, tally

    def add(self, served: ServedQueue, tally: Tally) -> None:
        self.count += tally.size
        self.retryable += tally.size if tally.are_dead else 0
        self.first_ms = min(self.first_ms, tally.first_ms)
        self.releases[tally.kind.release] += tally.size
        self.queues.add(_name_of(served))
        if tally.last_ms >= self.latest[1].last_ms:
            self.latest = served, tally


class _Origins:
    """Tells in which release a cause of failures has first appeared."""

    def __init__(self) -> None:
        self._first_ms: dict[str, int] = {}
        self._releases_by_cause = defaultdict[str, set[str | None]](set)

    def add_release(self, release: str | None, time_ms: int) -> None:
        if release is not None:
            self._first_ms[release] = min(time_ms, self._first_ms.get(release, time_ms))

    def add_failures(self, tally: Tally) -> None:
        self.add_release(tally.kind.release, tally.first_ms)
        self._releases_by_cause[tally.kind.cause.id].add(tally.kind.release)

    def new_in(self, cause_id: str) -> str | None:
        """None if the cause may be as old as the oldest release."""
        releases = self._releases_by_cause[cause_id]
        if None in releases:
            return None
        first_ms, release = min([(self._first_ms[one], one) for one in releases if one is not None])
        return release if first_ms > min(self._first_ms.values()) else None


async def list_failures(
    queues: Sequence[ServedQueue], task: str | None, release: str | None, since_ms: int
) -> FailureList:
    """The largest groups of failed jobs. Call `Results.update_failures` first. Raises: Unavailable."""
    groups: dict[str, _Group] = {}
    releases = Counter[str | None]()
    origins = await _origins(queues, since_ms)
    for served in queues:
        summaries = served.results.summaries
        async for tally in summaries.failed.tallies(since_ms, summaries.expired_ms()):
            cause = tally.kind.cause
            origins.add_failures(tally)
            if task in {None, cause.task} and release in {None, tally.kind.release}:
                if cause.id not in groups:
                    groups[cause.id] = _Group(served, tally)
                groups[cause.id].add(served, tally)
                releases[tally.kind.release] += tally.size

    largest = nlargest(FAILURE_GROUPS_LISTED_MAX, groups.values(), key=attrgetter("count", "first_ms"))
    described = [await _described(group, origins) async for group in in_turns(largest, _EXAMPLES_PER_TURN)]
    return FailureList(described, len(groups), releases.total(), _most_common(releases), [])


async def _origins(queues: Sequence[ServedQueue], since_ms: int) -> _Origins:
    """With the releases of all attempts, and the failures that a list from `since_ms` on would lack."""
    origins = _Origins()
    for served in queues:
        summaries = served.results.summaries
        async for slot, cell in summaries.activity.cells():
            origins.add_release(slot.release, cell.first_ms)
        if since_ms:
            async for tally in summaries.failed.tallies(0, summaries.expired_ms()):
                origins.add_failures(tally)
    return origins


async def _described(group: _Group, origins: _Origins) -> FailureGroup:
    served, latest = group.latest
    cause = latest.kind.cause
    return FailureGroup(
        id=cause.id,
        task=cause.task,
        exception=cause.exception,
        place=cause.place,
        count=group.count,
        retryable=group.retryable,
        first_ms=group.first_ms,
        last_ms=latest.last_ms,
        releases=_most_common(group.releases),
        queues=sorted(group.queues),
        example=await _example(served, latest),
        new_in=origins.new_in(cause.id),
    )


def _most_common(releases: Counter[str | None]) -> list[ReleaseCount]:
    return [ReleaseCount(*pair) for pair in releases.most_common(RELEASES_LISTED_MAX)]


async def _example(served: ServedQueue, tally: Tally) -> FoundJob | None:
    """The job that failed last, if it can be read."""
    with suppress(UnknownJob, Damaged):
        job = await find_job(served, tally.last)
        task, uuid = job.identity()
        record = job.ended or JobRecord(str(job.id), "failed", tally.last_ms, attempts=job.attempts, error=job.error)
        return FoundJob(
            id=str(job.id),
            uuid=uuid,
            task=task,
            queue=_name_of(served),
            topic=served.queue.state.topic,
            state=found_state(served.queue.state.group, job),
            time_ms=tally.last_ms,
            arguments=None if job.record is None else shown(arguments_of(job.record)),
            attempts=record.attempts,
            worker=record.worker,
            error=record.error,
            ended=job.ended,
        )
    return None


def _name_of(served: ServedQueue) -> str:
    return queue_name(served.queue.state.group, served.queue.state.topic)


# -- activity ----------------------------------------------------------------------------------------------------------


class _Series:
    """The cells of the intervals that end with the current one."""

    def __init__(self, now_ms: int, span_ms: int, interval_ms: int) -> None:
        self._start_ms = now_ms - now_ms % interval_ms + interval_ms - span_ms
        self._interval_ms = interval_ms
        self._cells = [Cell() for _ in range(span_ms // interval_ms)]

    def add(self, start_ms: int, cell: Cell) -> None:
        if 0 <= (number := (start_ms - self._start_ms) // self._interval_ms) < len(self._cells):
            self._cells[number].add(cell)

    def report(self) -> TaskSeries:
        cells = self._cells
        return TaskSeries(
            start_ms=self._start_ms,
            interval_ms=self._interval_ms,
            done=[cell.outcomes.get("done", 0) for cell in cells],
            retried=[cell.retry_count for cell in cells],
            failed=[cell.outcomes.get("failed", 0) for cell in cells],
            mean_ms=list(map(_mean_ms, cells)),
            max_ms=[cell.running_max_ms if any(cell.running_counts) else None for cell in cells],
        )


async def task_history(queues: Sequence[ServedQueue], task: str | None, now_ms: int) -> TaskHistory:
    """The attempts of one task, or of all, by time and by release."""
    hour = _Series(now_ms, HOUR_MS, MINUTE_MS)
    day = _Series(now_ms, DAY_MS, HALF_HOUR_MS)
    by_release = defaultdict[str, Cell](Cell)
    is_counting = any(served.results.summaries.is_counting for served in queues)
    for served in queues:
        async for slot, cell in served.results.summaries.activity.cells(task):
            hour.add(slot.start_ms, cell)
            day.add(slot.start_ms, cell)
            if slot.release is not None:
                by_release[slot.release].add(cell)

    newest = nlargest(RELEASES_LISTED_MAX, by_release, key=lambda release: by_release[release].first_ms)
    releases = [_release_line(release, by_release[release]) for release in newest]
    return TaskHistory(hour.report(), day.report(), releases, is_counting)


def _release_line(release: str, cell: Cell) -> ReleaseLine:
    done, failed = cell.outcomes.get("done", 0), cell.outcomes.get("failed", 0)
    return ReleaseLine(release, cell.first_ms, cell.last_ms, done, cell.retry_count, failed, _mean_ms(cell))


def _mean_ms(cell: Cell) -> float | None:
    count = sum(cell.running_counts)
    return round(cell.running_ms / count, 1) if count else None
