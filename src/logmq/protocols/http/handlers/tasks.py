"""All queues of an application together: its tasks, failures and workers, and searching and changing jobs."""

from collections import Counter, defaultdict
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import NamedTuple
from uuid import UUID

import msgspec
from msgspec.structs import replace
from starlette.requests import Request
from starlette.responses import Response

from logmq.broker.groups.offsets import check_group_name
from logmq.broker.queues.operations.bulk_changes import BulkChanges, ChangeProgress
from logmq.broker.queues.operations.failures import TasksWithJobs
from logmq.broker.queues.records.task_names import QueuedJobs
from logmq.broker.queues.tools.selection import JobSelection
from logmq.broker.queues.tools.task_history import task_history
from logmq.config.groups import is_task_queue
from logmq.errors import InvalidJobRequest, UnknownGroup, UnknownQueue
from logmq.protocols.http.access.sessions import access_of
from logmq.protocols.http.calls.auditing import about, audit_change
from logmq.protocols.http.context import context_of
from logmq.protocols.http.handlers.job_changes import answer_change
from logmq.protocols.http.requests.bodies import answer_json, json_of, query_of
from logmq.runtime.turns import in_turns
from logmq.security.access import Operation, ResourceType
from logmq.wire.http.schedules import TASK_SCHEDULE_PREFIX
from logmq.wire.http.tasks import (
    PENDING_STATES,
    ApplicationQuery,
    ChangedJobs,
    FailureList,
    FailuresQuery,
    FoundJobs,
    JobSearchQuery,
    TaskLine,
    TaskList,
    TaskQuery,
    TaskSchedule,
    TaskTimes,
    TaskToCancel,
    TaskToRetry,
    WorkerLine,
    WorkerList,
    queue_name,
)
from logmq.wire.jobs import JOB_BUCKETS_S, QueueReport, TaskCounters, WorkerReport

_TASK_TO_RETRY = msgspec.json.Decoder(TaskToRetry)
_TASK_TO_CANCEL = msgspec.json.Decoder(TaskToCancel)
_QUANTILE = 0.95
_NO_TIMES = [0] * (len(JOB_BUCKETS_S) + 1)
_NO_ATTEMPTS = TaskCounters({}, _NO_TIMES, 0.0, _NO_TIMES, 0.0)
_UNENDED_STATES = {"ready", "delayed", "waiting", "running"}
_NO_JOBS = QueuedJobs(0, is_exact=True)


class _TaskInQueue(NamedTuple):
    """What one queue knows of a task."""

    counters: TaskCounters
    queued: QueuedJobs
    lacks_worker: bool


async def list_tasks(request: Request) -> Response:
    """List the tasks of an application with their outcomes, recent rates, durations and waiting times."""
    query, broker = query_of(request, ApplicationQuery), context_of(request).broker
    topics = await _topics(request, query.group, query.queue, Operation.DESCRIBE, Operation.DESCRIBE)
    if not topics:
        return answer_json(TaskList([]))

    is_counted = True
    with_jobs = TasksWithJobs({}, is_complete=True)
    with suppress(UnknownGroup):  # its last queue has just been deleted
        is_counted = await broker.queues.failures.count_stored(query.group, topics)
        with_jobs = await broker.queues.failures.task_names(query.group, topics)
    task_queues = [one for one in topics if is_task_queue(query.group, one)]
    scheduled = await broker.schedules.tasks_in(task_queues) if task_queues else []

    by_task: defaultdict[str, dict[str, _TaskInQueue]] = defaultdict(dict)
    announced: defaultdict[str, dict[str, _TaskInQueue]] = defaultdict(dict)
    for report in await _reports(request, counts_latest=True, lists_tasks=True):
        queue = queue_name(report.group, report.topic)
        for worker in report.workers:
            for task in worker.profile.tasks or ():
                announced[task][queue] = _TaskInQueue(_NO_ATTEMPTS, _NO_JOBS, lacks_worker=False)
        with_schedule = {one.task for one in scheduled if one.topic == report.topic}
        for task, found in _tasks_in(report, with_jobs.by_topic.get(report.topic, {}), with_schedule).items():
            by_task[task][queue] = found

    # A worker names all its tasks to each of its queues, so these queues count only if nothing better is known.
    by_task = announced | by_task

    declared = {
        task: TaskSchedule(topic, TASK_SCHEDULE_PREFIX + task) for topic, task, is_declared in scheduled if is_declared
    }
    lines = [_task_line(task, by_task[task], declared.get(task)) async for task in in_turns(sorted(by_task))]
    is_counting = not (is_counted and with_jobs.is_complete)
    return answer_json(TaskList(lines, is_counting, has_unread_jobs=with_jobs.is_cut_short))


def _tasks_in(report: QueueReport, queued: dict[str, QueuedJobs], with_schedule: set[str]) -> dict[str, _TaskInQueue]:
    """The tasks that have jobs or a schedule in one queue, or whose jobs have ended there."""
    stalled = {one.task for one in report.stalled_tasks if one.task != report.topic}
    found = {}
    for task in {*report.tasks, *queued, *with_schedule, *stalled}:
        jobs = queued.get(task, _NO_JOBS)
        needs_worker = jobs.number > 0 or task in with_schedule
        lacks_worker = needs_worker and not any(worker.profile.can_run(task) for worker in report.workers)
        found[task] = _TaskInQueue(report.tasks.get(task, _NO_ATTEMPTS), jobs, lacks_worker)
    return found


def _task_line(task: str, by_queue: dict[str, _TaskInQueue], schedule: TaskSchedule | None) -> TaskLine:
    """Sum up what the queues of a task have counted."""
    counters = [one.counters for one in by_queue.values()]
    outcomes = Counter[str]()
    for one in counters:
        outcomes.update(one.outcomes)
    return TaskLine(
        task=task,
        queues=list(by_queue),
        done=outcomes["done"],
        retried=outcomes["retried"],
        failed=outcomes["failed"],
        cancelled=outcomes["cancelled"],
        expired=outcomes["expired"],
        duplicates=outcomes["duplicate"],
        acknowledged=outcomes["acknowledged"],
        per_minute=round(sum([one.per_minute for one in counters]), 2),
        failures_per_minute=round(sum([one.failures_per_minute for one in counters]), 2),
        running=_times([(one.running_counts, one.running_s, one.running_max_s) for one in counters]),
        waiting=_times([(one.waiting_counts, one.waiting_s, one.waiting_max_s) for one in counters]),
        schedule=schedule,
        queued=sum([one.queued.number for one in by_queue.values()]),
        queued_exact=all(one.queued.is_exact for one in by_queue.values()),
        lacks_worker=any(one.lacks_worker for one in by_queue.values()),
    )


def _times(of_queues: Sequence[tuple[list[int], float, float]]) -> TaskTimes | None:
    """From the histogram, the sum and the maximum of each queue. The maximum narrows the last of the wide buckets."""
    histograms, sums_s, maxima_s = zip(*of_queues, strict=True)
    counts = [sum(bucket) for bucket in zip(*histograms, strict=True)]
    if not (total := sum(counts)):
        return None
    mean_s = sum(sums_s) / total
    quantile_s = min(_quantile_s(counts), max(maxima_s))
    return TaskTimes(round(mean_s * 1000, 1), round(quantile_s * 1000, 1))


def _quantile_s(counts: list[int]) -> float:
    """Interpolated within its bucket, as Prometheus does."""
    rank = _QUANTILE * sum(counts)
    lower_s = 0.0
    for upper_s, count in zip(JOB_BUCKETS_S, counts, strict=False):
        if rank <= count:
            return lower_s + (upper_s - lower_s) * rank / count
        rank -= count
        lower_s = upper_s
    return lower_s


async def describe_history(request: Request) -> Response:
    """Get the outcomes and durations of one task, or of all, by minute, by half hour and by release."""
    query = query_of(request, TaskQuery)
    context = context_of(request)
    topics = await _topics(request, query.group, query.queue, Operation.DESCRIBE, Operation.DESCRIBE)
    if not topics:
        return answer_json(await task_history([], query.task, context.clock.now_ms()))
    return answer_json(await context.broker.queues.failures.history(query.group, topics, query.task))


async def list_failures(request: Request) -> Response:
    """List the failed jobs or attempts of an application, by task, type of exception and place in the code."""
    query = query_of(request, FailuresQuery)
    topics = await _topics(request, query.group, query.queue, Operation.DESCRIBE, Operation.READ)
    described = await _topics(request, query.group, query.queue, Operation.DESCRIBE, Operation.DESCRIBE)
    unreadable = sorted({*described} - {*topics})
    if not topics:
        # An empty list would look like health. The refusal must not depend on queues that the client may not describe.
        topic = unreadable[0] if unreadable else f"{query.group}.queue.default"
        access_of(request).require(Operation.READ, ResourceType.TOPIC, topic)
        return answer_json(FailureList([], 0, 0, [], []))

    reports = context_of(request).broker.queues.failures
    found = await reports.failures(query.group, topics, query.task, query.release, query.since_ms, query.attempts)
    return answer_json(replace(found, unreadable_queues=[queue_name(query.group, topic) for topic in unreadable]))


async def list_workers(request: Request) -> Response:
    """List the workers of an application with their queues, tasks, slots and releases."""
    by_name: defaultdict[str, dict[str, WorkerReport]] = defaultdict(dict)
    for report in await _reports(request, lists_tasks=True):
        for worker in report.workers:
            by_name[worker.name][queue_name(report.group, report.topic)] = worker
    return answer_json(WorkerList([_worker_line(name, by_name[name]) async for name in in_turns(sorted(by_name))]))


def _worker_line(name: str, by_queue: dict[str, WorkerReport]) -> WorkerLine:
    reports = by_queue.values()
    since_ms = min([one.since_ms for one in reports if one.since_ms is not None], default=None)
    profile = next(iter(reports)).profile
    schedules: dict[str, list[str]] = {}
    for topic, schedule in profile.schedules or ():
        schedules.setdefault(topic, []).append(schedule)
    task_queues = {}
    if profile.tasks is not None and profile.task_queues is not None:
        task_queues = dict.fromkeys(sorted(profile.tasks), "default") | dict(profile.task_queues)
    return WorkerLine(
        name=name,
        queues=list(by_queue),
        running=sum([one.running for one in reports]),
        since_ms=since_ms,
        slots=profile.slots,
        tasks=None if profile.tasks is None else sorted(profile.tasks),
        release=profile.release or None,
        problem=profile.problem or None,
        schedules=None if profile.schedules is None and profile.instance else schedules,
        task_queues=task_queues,
        task_limits=dict(profile.task_limits or ()),
    )


async def search_jobs(request: Request) -> Response:
    """Search the jobs of an application in all states, including ended ones, the newest first."""
    query = query_of(request, JobSearchQuery)
    if query.state == "finished":
        raise InvalidJobRequest("a finished job has no record, so no search finds it; search for done jobs instead")

    topics = await _topics(request, query.group, query.queue, Operation.DESCRIBE, Operation.READ)
    if not topics:
        return answer_json(FoundJobs([], None))

    states: list[str] = [query.state] if query.state else []
    wanted = _selection(query, list(PENDING_STATES) if query.state == "pending" else states)
    search = context_of(request).broker.queues.search
    return answer_json(await search.page(query.group, topics, wanted, query.after, query.limit))


def _selection(given: JobSearchQuery | TaskToRetry | TaskToCancel, states: list[str]) -> JobSelection:
    """The selection of jobs that a request's filters describe. Raises: InvalidJobRequest."""
    needs_end = (given.release or given.failure) and not given.retrying
    if needs_end and (unended := [state for state in states if state in _UNENDED_STATES]):
        raise InvalidJobRequest(
            f"a {unended[0]} job has a release and a failure group only if it is retrying; add the filter retrying, or"
            f" search for a word of its last error, as in: logmq task retry --state delayed --search KeyError"
        )
    return JobSelection(
        given.task,
        states,
        given.search.casefold().split(),
        given.since_ms,
        given.until_ms,
        release=given.release,
        failures=None if given.failure is None else frozenset(given.failure.split(",")),
        schedule=given.schedule,
        retrying=given.retrying,
        argument=given.argument,
        key=None if given.key is None else int(given.key, 16),
        tree=None if given.tree is None else str(UUID(given.tree)),
    )


async def retry_task(request: Request) -> Response:
    """Make the jobs that match ready now, or count them. A failed job starts again with its first attempt."""
    return await _change(request, await json_of(request, _TASK_TO_RETRY), "jobs.retry")


async def cancel_task(request: Request) -> Response:
    """Drop the jobs that match, or count them. A running job is told, and is dropped when its attempt ends."""
    return await _change(request, await json_of(request, _TASK_TO_CANCEL), "jobs.cancel")


async def _change(request: Request, body: TaskToRetry | TaskToCancel, action: str) -> Response:
    about(request, _audited(body))
    topics = await _topics(request, body.group, body.queue, Operation.READ, Operation.READ)
    if body.topic is not None:
        access_of(request).require(Operation.READ, ResourceType.TOPIC, body.topic)
        if body.topic not in topics:
            raise UnknownQueue(body.group, body.topic)
        topics = [body.topic]
    if not (body.filters() or body.dry_run or body.preview):
        raise InvalidJobRequest("name a task or another filter, or pass the `preview` of a dry run")
    progress = ChangeProgress()

    async def run() -> ChangedJobs:
        changed = await _changed(context_of(request).broker.queues.bulk_changes, body, topics, progress)
        audit_change(request, action)
        return changed

    return await answer_change(request, run(), progress)


async def _changed(
    changes: BulkChanges, body: TaskToRetry | TaskToCancel, topics: list[str], progress: ChangeProgress
) -> ChangedJobs:
    """Change or count the jobs that match in the queues for `topics`."""
    if not topics:
        return ChangedJobs(0)
    wanted = _selection(body, body.chosen_states())
    if body.dry_run:
        is_retry = isinstance(body, TaskToRetry)
        return await changes.preview(body.group, topics, wanted, body.also_count, is_retry=is_retry, progress=progress)

    change = partial(changes.change, body.group, topics, wanted, body.preview, progress=progress)
    if isinstance(body, TaskToRetry):
        count = await change(is_retry=True, is_fresh=body.fresh, is_out_of_order=body.out_of_order)
        return ChangedJobs(count, skipped=progress.skipped_count)
    return ChangedJobs(await change(is_retry=False))


def _audited(body: TaskToRetry | TaskToCancel) -> str:
    """The target of a change in the audit log. Words and arguments are left out, since they may be personal data."""
    parts = [f"{check_group_name(body.group)}/{body.topic or body.queue or '*'}"]
    parts += [name if name in {"search", "argument"} else f"{name} {value}" for name, value in body.filters().items()]
    parts.append(",".join(body.chosen_states()))
    return " ".join([*parts, "(dry run)"] if body.dry_run else parts)


async def _reports(request: Request, *, counts_latest: bool = False, lists_tasks: bool = False) -> list[QueueReport]:
    query = query_of(request, ApplicationQuery)
    topics = set(await _topics(request, query.group, query.queue, Operation.DESCRIBE, Operation.DESCRIBE))
    if not topics:
        return []
    only = None if len(topics) > 1 else next(iter(topics))
    queues = context_of(request).broker.queues
    reports = await queues.reports(query.group, only, counts_latest=counts_latest, lists_tasks=lists_tasks)
    return [one for one in reports if one.topic in topics]


async def _topics(
    request: Request, group: str, queue: str | None, on_group: Operation, on_topic: Operation
) -> list[str]:
    """The topic of a queue, or those of all queues for which the client has the right. A new application has none.

    Raises: NotAuthorized, UnknownQueue, InvalidGroupName.
    """
    access = access_of(request)
    access.require(on_group, ResourceType.GROUP, check_group_name(group))
    named = None if queue is None else f"{group}.queue.{queue}"
    try:
        topics = await context_of(request).broker.queues.topics_of(group, named)
    except UnknownGroup:
        topics = []
    allowed = [topic for topic in topics if access.may(on_topic, ResourceType.TOPIC, topic)]
    if named is None:
        return allowed

    if queue in allowed and named not in allowed:
        return [queue]
    access.require(on_topic, ResourceType.TOPIC, named)
    if named not in topics:
        raise UnknownQueue(group, named)
    return [named]
