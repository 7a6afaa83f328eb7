"""Groups the failed jobs and attempts of several queues by their causes.

records/failed_jobs.py explains causes, chains, kinds and fates. A *release* is a version of the workers' code.
"""

from collections import Counter, defaultdict
from collections.abc import Sequence
from heapq import nlargest
from operator import attrgetter
from typing import NamedTuple

from logmq.broker.queues.lookup.by_id import find_job
from logmq.broker.queues.records.activity import HOUR_MS
from logmq.broker.queues.serving.served import ServedQueue
from logmq.broker.queues.state.summary import Cell, Fate, Kind
from logmq.broker.queues.tools.arguments import arguments_of, shown
from logmq.errors import Damaged, UnknownJob
from logmq.limits import FAILURE_GROUPS_LISTED_MAX, RELEASES_LISTED_MAX
from logmq.runtime.turns import in_turns
from logmq.wire.failure_causes import cause_of, chain_of
from logmq.wire.http.tasks import (
    FailureGroup,
    FailureList,
    FailuresQuery,
    FoundJob,
    ReleaseCount,
    queue_name,
)
from logmq.wire.job_records import JobRecord
from logmq.wire.jobs import JobId, JobReport

_EXAMPLES_PER_TURN = 5


class _Latest(NamedTuple):
    """The last failure of a group."""

    has_job: bool
    """Whether its job is still retrying or failed. Such a one makes the better example."""
    time_ms: int
    id: JobId
    kind: Kind
    served: ServedQueue


class _Group:
    """The failures with one cause, or with one chain of causes."""

    def __init__(self, id: str, latest: _Latest) -> None:
        self.id = id
        self.jobs = Counter[Fate]()
        """How many jobs are still retrying, failed or finished with this failure."""
        self.attempt_count = 0
        self.lost_prefetch_count = 0
        """The prefetched jobs whose locks have expired."""
        self.failed_batch_count = 0
        """The calls with several jobs that have failed. Neither these nor lost prefetches count as attempts."""
        self.first_ms = self.last_ms = latest.time_ms
        self.releases = Counter[str | None]()
        """The number of `jobs` by release, with 0 for a release that has only had failed attempts."""
        self.queues: set[str] = set()
        self.latest = latest

    @property
    def rank(self) -> tuple[int, int]:
        """The key by which groups are listed, the highest first: the number of jobs, and then when the group began."""
        return self.jobs.total(), self.first_ms

    def add(self, latest: _Latest, first_ms: int) -> None:
        """Widen the group's times, releases and queues by some failures. The caller adds their counts.

        `latest` is the last of those failures, and `first_ms` the time of the first.
        """
        self.first_ms = min(self.first_ms, first_ms)
        self.last_ms = max(self.last_ms, latest.time_ms)
        self.releases.setdefault(latest.kind.release, 0)
        self.queues.add(_name_of(latest.served))
        if (latest.has_job, latest.time_ms) >= (self.latest.has_job, self.latest.time_ms):
            self.latest = latest


class _Origins:
    """Tells in which release a cause or a chain has first appeared."""

    def __init__(self) -> None:
        self._first_ms: dict[str, int] = {}
        """By release, when it was first seen."""
        self._releases_by_id = defaultdict[str, set[str | None]](set)
        """By the id of a cause or a chain, the releases in which it was seen."""

    def add_release(self, release: str | None, time_ms: int) -> None:
        """Note that a release was running at this time."""
        if release is not None:
            self._first_ms[release] = min(time_ms, self._first_ms.get(release, time_ms))

    def add_kind(self, kind: Kind) -> None:
        """Note the release in which a cause and its chain were seen. None stands for an unknown or forgotten one."""
        self.add_release(kind.release, kind.first_ms)
        for id in kind.cause.id, kind.chain.id:
            # With `has_older`, it was seen before, in a release that has been forgotten.
            self._releases_by_id[id].add(None if kind.has_older else kind.release)

    def new_in(self, id: str) -> str | None:
        """The release in which a cause or a chain has first appeared; None if it may be as old as all releases."""
        releases = self._releases_by_id[id]
        if None in releases or not releases:
            return None
        first_ms, release = min([(self._first_ms[one], one) for one in releases if one is not None])
        # A failure of the oldest known release may have occurred before that release too.
        return release if first_ms > min(self._first_ms.values()) else None


class _Grouping:
    """Collects the groups that a query asks for."""

    def __init__(self, query: FailuresQuery) -> None:
        self.groups: dict[str, _Group] = {}
        """By the id of their cause, or of their chain if the query is for attempts."""
        self.failed_by_release = Counter[str | None]()
        """How many of the matching jobs have failed for good in each release."""
        self.origins = _Origins()
        self._query = query

    async def add_jobs(self, served: ServedQueue) -> None:
        """Add the failed jobs of a queue, and also its retrying jobs if the query is for attempts."""
        summaries = served.results.summaries
        # A tally counts (`size`) the jobs that have one kind of failure and one fate.
        async for tally in summaries.failed.tallies(self._query.since_ms, summaries.expired_ms()):
            is_failed = tally.fate != "retrying"
            if self._matches(served, tally.kind) and (is_failed or self._query.attempts):
                latest = _Latest(has_job=True, time_ms=tally.last_ms, id=tally.last, kind=tally.kind, served=served)
                group = self._add(latest, tally.first_ms)
                group.jobs[tally.fate] += tally.size
                group.releases[tally.kind.release] += tally.size
                if is_failed:
                    self.failed_by_release[tally.kind.release] += tally.size

    async def add_attempts(self, served: ServedQueue) -> None:
        """Note the releases of a queue in `origins`. If the query is for attempts, also add the failed attempts.

        Those count whatever has become of their jobs.
        """
        since_ms = self._query.since_ms
        failed_cells = defaultdict[tuple[str, str | None], list[Cell]](list)  # by chain and release
        async for _, cells in served.results.summaries.activity.intervals():
            for counted, cell in cells.items():  # only a cell of failed attempts has a `chain_id`
                self.origins.add_release(counted.release, cell.first_ms)
                if counted.chain_id is not None and cell.last_ms >= since_ms:
                    failed_cells[counted.chain_id, counted.release].append(cell)

        async for kind in in_turns(list(served.queue.state.summary.kinds.values())):
            self.origins.add_kind(kind)
            its_cells = failed_cells[kind.chain.id, kind.release]
            if its_cells and self._query.attempts and self._matches(served, kind):
                first_ms = max(since_ms, min([cell.first_ms for cell in its_cells]))
                latest = _Latest(has_job=False, time_ms=kind.last_ms, id=kind.last, kind=kind, served=served)
                group = self._add(latest, first_ms)
                group.attempt_count += sum([cell.failure_count for cell in its_cells])
                group.lost_prefetch_count += sum([cell.lost_prefetch_count for cell in its_cells])
                group.failed_batch_count += sum([cell.failed_batch_count for cell in its_cells])

    def _matches(self, served: ServedQueue, kind: Kind) -> bool:
        """Whether a kind of failure has the task and the release that the query asks for. None asks for any."""
        # The jobs of an event handler go by the name of that handler.
        has_task = self._query.task in {None, kind.cause.task, served.queue.state.summary.handler}
        return has_task and self._query.release in {None, kind.release}

    def _add(self, latest: _Latest, first_ms: int) -> _Group:
        """Add a failure to the group of its cause, or of its chain if the query is for attempts. Returns that group."""
        id = latest.kind.chain.id if self._query.attempts else latest.kind.cause.id
        if id not in self.groups:
            self.groups[id] = _Group(id, latest)
        self.groups[id].add(latest, first_ms)
        return self.groups[id]

    async def described(self, group: _Group) -> FailureGroup:
        """A group as clients get it."""
        latest = group.latest
        cause = latest.kind.cause
        handler = latest.served.queue.state.summary.handler if self._query.attempts else None
        return FailureGroup(
            id=group.id,
            task=handler or cause.task,
            exception=cause.exception,
            place=cause.place,
            count=group.jobs["dead"] + group.jobs["finished"],
            retryable=group.jobs["dead"],
            first_ms=group.first_ms,
            last_ms=group.last_ms,
            releases=_most_common(group.releases),
            queues=sorted(group.queues),
            example=await _example(latest),
            new_in=self.origins.new_in(group.id),
            retrying=group.jobs["retrying"],
            attempts=group.attempt_count,
            causes=list(latest.kind.chain.links) if self._query.attempts else [],
            prefetched=group.lost_prefetch_count,
            batches=group.failed_batch_count,
        )


async def list_failures(queues: Sequence[ServedQueue], query: FailuresQuery, now_ms: int) -> FailureList:
    """The largest groups of failures. Call `Results.update_failures` first. Raises: Unavailable."""
    # While a queue is still counting older records, the numbers of attempts are too low.
    is_counting = query.attempts and any(served.results.summaries.is_counting for served in queues)
    grouping = _Grouping(query)
    for served in queues:
        await grouping.add_jobs(served)
        await grouping.add_attempts(served)

    # A group none of whose jobs is still failed or retrying is listed only if its last failure is recent.
    recent_ms = query.since_ms or now_ms - HOUR_MS
    groups = [group for group in grouping.groups.values() if group.jobs or group.last_ms >= recent_ms]
    largest = nlargest(FAILURE_GROUPS_LISTED_MAX, groups, key=attrgetter("rank"))
    return FailureList(
        groups=[await grouping.described(group) async for group in in_turns(largest, _EXAMPLES_PER_TURN)],
        total=len(groups),
        job_count=grouping.failed_by_release.total(),
        releases=_most_common(grouping.failed_by_release),
        unreadable_queues=[],
        retrying_count=sum([group.jobs["retrying"] for group in groups]),
        is_counting=is_counting,
    )


def _most_common(releases: Counter[str | None]) -> list[ReleaseCount]:
    """The releases with the highest counts, the highest first."""
    return [ReleaseCount(*pair) for pair in releases.most_common(RELEASES_LISTED_MAX)]


async def _example(latest: _Latest) -> FoundJob | None:
    """The job that failed last, with the error of that attempt, if it can be read."""
    served = latest.served
    try:
        job = await find_job(served, latest.id)
        record = await _failed_attempt(latest, job)
    except UnknownJob, Damaged:
        return None
    if record is None:
        return None

    task, uuid = job.identity()
    return FoundJob(
        id=str(job.id),
        uuid=uuid,
        task=task,
        queue=_name_of(served),
        topic=served.queue.state.topic,
        state=job.word,
        time_ms=latest.time_ms,
        arguments=None if job.record is None else shown(arguments_of(job.record, served.secret_parameters)),
        attempts=record.attempts,
        worker=record.worker,
        error=record.error,
        ended=job.ended,
    )


async def _failed_attempt(latest: _Latest, job: JobReport) -> JobRecord | None:
    """The record of the attempt in which a job had this failure. The job may have gone on since. Raises: Damaged."""
    # If there is no record of the job's end, one is made up from its last error.
    current = job.ended or JobRecord(str(job.id), "failed", latest.time_ms, attempts=job.attempts, error=job.error)
    if latest.has_job and current.error:
        return current

    history = [*await latest.served.results.history(latest.id, job.record), current]
    alike = [record for record in history if _has_kind(record, latest.kind)]
    if alike:
        return alike[-1]
    return current if latest.has_job else None


def _has_kind(record: JobRecord, kind: Kind) -> bool:
    """Whether the error in a record has the same chain of causes as this kind of failure."""
    error = record.error or ""
    return chain_of(cause_of(kind.cause.task, error), error).id == kind.chain.id


def _name_of(served: ServedQueue) -> str:
    return queue_name(served.queue.state.group, served.queue.state.topic)
