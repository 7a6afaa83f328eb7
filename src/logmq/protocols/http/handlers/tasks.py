"""All queues of an application together: its tasks and workers, and searching, retrying and cancelling jobs."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Sequence

import msgspec
from starlette.requests import Request
from starlette.responses import Response

from logmq.broker.groups.offsets import check_group_name
from logmq.errors import UnknownGroup, UnknownQueue
from logmq.protocols.http.access.sessions import access_of
from logmq.protocols.http.calls.auditing import about
from logmq.protocols.http.context import context_of
from logmq.protocols.http.requests.bodies import answer_json, json_of, query_of
from logmq.security.access import Operation, ResourceType
from logmq.turns import in_turns
from logmq.wire.http.queues import JobCount
from logmq.wire.http.tasks import (
    CANCELLED_BY_DEFAULT,
    RETRIED_BY_DEFAULT,
    ApplicationQuery,
    FoundJobs,
    JobSearchQuery,
    TaskLine,
    TaskList,
    TaskTimes,
    TaskToCancel,
    TaskToRetry,
    WorkerLine,
    WorkerList,
    queue_name,
)
from logmq.wire.job_state import as_task_word
from logmq.wire.jobs import JOB_BUCKETS_S, JobFilter, QueueReport, TaskCounters, WorkerReport

_TASK_TO_RETRY = msgspec.json.Decoder(TaskToRetry)
_TASK_TO_CANCEL = msgspec.json.Decoder(TaskToCancel)
_QUANTILE = 0.95


async def list_tasks(request: Request) -> Response:
    """List the tasks of an application with their outcomes, recent rates, durations and waiting times."""
    by_task: defaultdict[str, dict[str, TaskCounters]] = defaultdict(dict)
    for report in await _reports(request, counts_latest=True):
        for task, counters in report.tasks.items():
            by_task[task][queue_name(report.group, report.topic)] = counters
    return answer_json(TaskList([_task_line(task, by_task[task]) async for task in in_turns(sorted(by_task))]))


def _task_line(task: str, by_queue: dict[str, TaskCounters]) -> TaskLine:
    counters = list(by_queue.values())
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


async def list_workers(request: Request) -> Response:
    """List the workers of an application that hold jobs or wait for one, each with its queues."""
    by_name: defaultdict[str, dict[str, WorkerReport]] = defaultdict(dict)
    for report in await _reports(request):
        for worker in report.workers:
            by_name[worker.name][queue_name(report.group, report.topic)] = worker
    return answer_json(WorkerList([_worker_line(name, by_name[name]) async for name in in_turns(sorted(by_name))]))


def _worker_line(name: str, by_queue: dict[str, WorkerReport]) -> WorkerLine:
    reports = by_queue.values()
    since_ms = min([one.since_ms for one in reports if one.since_ms is not None], default=None)
    return WorkerLine(name, list(by_queue), sum([one.running for one in reports]), since_ms)


async def search_jobs(request: Request) -> Response:
    """Search the jobs of an application in all states, including finished ones, the newest first."""
    query = query_of(request, JobSearchQuery)
    topics = await _topics(request, query.group, query.queue, Operation.DESCRIBE, Operation.READ)
    if not topics:
        return answer_json(FoundJobs([], None))

    states = [] if query.state is None else [as_task_word(query.state)]
    wanted = JobFilter(query.task, states, query.search.casefold().split(), query.since_ms, query.until_ms)
    search = context_of(request).broker.queues.search
    return answer_json(await search.page(query.group, topics, wanted, query.after, query.limit))


async def retry_task(request: Request) -> Response:
    """Make the jobs of a task ready now. A failed job starts again with its first attempt."""
    body = await json_of(request, _TASK_TO_RETRY)
    topics, states = await _chosen(request, body, body.states or RETRIED_BY_DEFAULT)
    search = context_of(request).broker.queues.search
    return answer_json(JobCount(await search.retry(body.group, topics, body.task, states)))


async def cancel_task(request: Request) -> Response:
    """Drop the jobs of a task. A running job is told, and is dropped when its attempt ends."""
    body = await json_of(request, _TASK_TO_CANCEL)
    topics, states = await _chosen(request, body, body.states or CANCELLED_BY_DEFAULT)
    search = context_of(request).broker.queues.search
    return answer_json(JobCount(await search.cancel(body.group, topics, body.task, states)))


async def _chosen(
    request: Request, body: TaskToRetry | TaskToCancel, names: Sequence[str]
) -> tuple[list[str], list[str]]:
    """The topics and the states of a change, which also goes into the audit log."""
    states = sorted(set(map(as_task_word, names)))
    about(request, f"{check_group_name(body.group)}/{body.queue or '*'} task {body.task} {','.join(states)}")
    return await _topics(request, body.group, body.queue, Operation.READ, Operation.READ), states


async def _reports(request: Request, *, counts_latest: bool = False) -> list[QueueReport]:
    query = query_of(request, ApplicationQuery)
    topics = set(await _topics(request, query.group, query.queue, Operation.DESCRIBE, Operation.DESCRIBE))
    if not topics:
        return []
    only = None if len(topics) > 1 else next(iter(topics))
    reports = await context_of(request).broker.queues.reports(query.group, only, counts_latest=counts_latest)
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
