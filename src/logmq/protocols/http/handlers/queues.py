"""Queues: their counts and workers, the jobs in each state, and retrying and cancelling jobs."""

import json
import re
from collections.abc import Sequence
from hashlib import sha256
from itertools import groupby
from typing import Any

import msgspec
from msgspec.structs import replace
from starlette.requests import Request
from starlette.responses import Response

from logmq.errors import GroupHasMembers, InvalidJobId, UnknownGroup, UnknownJob, UnknownQueue, WrongJobState
from logmq.limits import JOBS_LISTED_MAX, JOBS_SEARCHED_MAX, QUEUE_HISTORY_INTERVAL_MS
from logmq.protocols.http.access.sessions import access_of, session_of
from logmq.protocols.http.calls.auditing import about
from logmq.protocols.http.context import HttpContext, context_of
from logmq.protocols.http.problems import Fault, InvalidInput
from logmq.protocols.http.records.stored_records import RecordView, answers_of, view_of
from logmq.protocols.http.requests.bodies import answer_json, json_of, query_of
from logmq.protocols.http.requests.long_poll import cancel_on_disconnect
from logmq.protocols.jobs import opened, opening
from logmq.runtime.turns import in_turns
from logmq.security.access import Operation, ResourceType
from logmq.wire.changed_results import split_result
from logmq.wire.http.queues import (
    CountersAnswer,
    FindJobQuery,
    HistoryAnswer,
    JobAnswer,
    JobCount,
    JobPage,
    JobQuery,
    JobsQuery,
    JobsToCancel,
    JobsToRetry,
    KeysQuery,
    ParentAnswer,
    ParentPage,
    ParentsQuery,
    PriorityCount,
    QueueAnswer,
    QueueLine,
    QueuePage,
    QueuePartition,
    QueuesAnswer,
    QueuesQuery,
    WorkerAnswer,
)
from logmq.wire.http.records import RecordAnswer
from logmq.wire.job_records import as_uuid
from logmq.wire.job_state import (
    COUNTED_STATES,
    DROPPED_STATES,
    RETRIED_STATES,
    CountedState,
)
from logmq.wire.jobs import JobId, JobReport, ParentReport, QueueReport
from logmq.wire.masking import SecretParameters, masked
from logmq.wire.protocol import HTTP_PARAMETER, PREVIOUS_PROTOCOL
from logmq.wire.protocol_4 import with_marked_result
from logmq.wire.searched_messages import without_notes

_AUDITED_IDS_MAX = 10
_KEY_SIZE_MAX = 100
_MASKED_PER_TURN = 20
"""Comparing a long call of Celery with its description takes about a millisecond."""
_ESCAPES = re.compile(r"(?:\\u[0-9a-fA-F]{4})+")


def queue_of(request: Request) -> tuple[str, str]:
    """The group and the topic in the request's path."""
    return request.path_params["group"], request.path_params["topic"]


# -- queues ------------------------------------------------------------------------------------------------------------


async def list_queues(request: Request) -> Response:
    """List one page of the queues of all groups."""
    query, broker, access = query_of(request, QueuesQuery), context_of(request).broker, access_of(request)
    reports = [] if broker.alone and not len(broker.queue_registry) else await broker.queues.all_reports()
    visible = access.visible_of(access.visible_groups(reports, lambda one: one.group), lambda one: one.topic)
    needle = query.search.lower()
    found = [one for one in visible if needle in one.group.lower() and query.topic in {None, one.topic}]
    group, _, topic = query.after.rpartition("/")
    rest = [one for one in found if (one.group, one.topic) > (group, topic)]
    page = rest[: query.limit]
    following = f"{page[-1].group}/{page[-1].topic}" if len(page) < len(rest) else None
    return answer_json(QueuePage([QueueLine(**_line_fields(one)) for one in page], len(found), following))


async def list_queues_of_group(request: Request) -> Response:
    """Describe the queues of a group, which has one for each topic that it works on."""
    broker, group = context_of(request).broker, request.path_params["group"]
    reports = await broker.queues.reports(group)
    if not reports:
        await broker.group_admin.report(group)  # raises UnknownGroup, unless it is a group of another type
    return answer_json(QueuesAnswer(list(map(_answer, access_of(request).visible_of(reports, lambda one: one.topic)))))


async def describe_queue(request: Request) -> Response:
    """Describe a queue with its counts, partitions and workers."""
    broker, (group, topic) = context_of(request).broker, queue_of(request)
    if reports := await broker.queues.reports(group, topic):
        return answer_json(_answer(reports[0]))
    broker.topics.get(topic)
    raise UnknownQueue(group, topic)


async def open_queue(request: Request) -> Response:
    """Create a queue ahead of its first worker, unless it exists. From then on, retention keeps its jobs."""
    context, (group, topic) = context_of(request), queue_of(request)
    await context.broker.queues.open(group, topic)
    await context.broker.groups.refresh_queues()
    await opened(context.broker, context.security, session_of(request), group, topic, is_new=False)  # the route audits
    return await describe_queue(request)


async def delete_queue(request: Request) -> Response:
    """Delete a queue that has no running jobs or waiting workers. Its topic and its dead letters stay."""
    await delete_idle_queue(context_of(request), *queue_of(request))
    return Response(status_code=204)


async def delete_idle_queue(context: HttpContext, group: str, topic: str) -> None:
    """Delete a queue, unless a Kafka member of its group works on it. Raises: GroupHasMembers, UnknownQueue."""
    members = (await context.broker.group_admin.report(group)).readers
    if any(partition.topic == topic for member in members for partition in member.partitions):
        raise GroupHasMembers(group)
    await context.broker.queues.delete(group, topic)


async def pause_queue(request: Request) -> Response:
    """Stop handing out a queue's jobs, also after a restart. Running jobs go on."""
    await context_of(request).broker.queues.set_paused(*queue_of(request), is_paused=True)
    return Response(status_code=204)


async def resume_queue(request: Request) -> Response:
    """Hand out the jobs of a paused queue again."""
    await context_of(request).broker.queues.set_paused(*queue_of(request), is_paused=False)
    return Response(status_code=204)


async def describe_history(request: Request) -> Response:
    """Count the attempts that were done and that failed in each minute."""
    history = await context_of(request).broker.queues.history(*queue_of(request))
    return answer_json(HistoryAnswer(history.start_ms, QUEUE_HISTORY_INTERVAL_MS, history.done, history.failed))


def _line_fields(report: QueueReport) -> dict[str, Any]:
    fields = {**report.counts(), "worker_count": len(report.workers)}
    return fields | {name: getattr(report, name) for name in QueueLine.__struct_fields__ if name not in fields}


def _answer(report: QueueReport) -> QueueAnswer:
    counters = {name: getattr(report.counters, name) for name in CountersAnswer.__struct_fields__}
    return QueueAnswer(
        **_line_fields(report),
        partitions=[QueuePartition(one.partition, one.start_offset, one.unfinished) for one in report.partitions],
        workers=[WorkerAnswer(one.name, one.running, one.since_ms) for one in report.workers],
        counters=CountersAnswer(**counters),
        version=report.version,
        priorities=[PriorityCount(priority, count) for priority, count in report.priorities.items()],
    )


# -- jobs --------------------------------------------------------------------------------------------------------------


async def list_jobs(request: Request) -> Response:
    """List one page of the jobs in a state, with their messages."""
    query, queues, queue = query_of(request, JobsQuery), context_of(request).broker.queues, queue_of(request)
    view = view_of(query, query.values)
    after = _job_id(query.after, "after") if query.after else None
    if query.search:
        jobs, last = await _search(request, query, after)
    else:
        jobs = await queues.jobs(*queue, query.state, after, query.limit)
        last = jobs[-1].id if jobs else None
    has_more = last is not None and await queues.jobs(*queue, query.state, last, 1)
    answers = await _job_answers(context_of(request), queue[1], jobs, view, with_secrets=query.secrets)
    return answer_json(JobPage(answers, str(last) if has_more else None))


async def _search(request: Request, query: JobsQuery, after: JobId | None) -> tuple[list[JobReport], JobId | None]:
    """The next jobs that match, and the last job that was examined; None if there are no more."""
    queues, needle, found = context_of(request).broker.queues, query.search.casefold(), list[JobReport]()
    _, topic = queue_of(request)
    for _ in range(JOBS_SEARCHED_MAX // JOBS_LISTED_MAX):
        jobs = await queues.jobs(*queue_of(request), query.state, after, JOBS_LISTED_MAX)
        announced = context_of(request).broker.queue_registry.secret_parameters(topic)
        async for job in in_turns(jobs, _MASKED_PER_TURN):
            if any(needle in text.casefold() for text in _texts_of(job, needle, announced)):
                found.append(job)
                if len(found) == query.limit:
                    return found, job.id
        after = jobs[-1].id if jobs else None
        if found or after is None:
            break
    return found, after


def _texts_of(job: JobReport, sought: str, announced: SecretParameters) -> list[str]:
    texts = [str(job.id), job.error]
    if job.record is not None:
        record = without_notes(masked(job.record, announced), sought)
        texts += [name for name, _ in record.headers]
        parts = [record.key, record.value, *[value for _, value in record.headers]]
        texts += [_unescaped(part.decode(errors="replace")) for part in parts if part]
    return texts


def _unescaped(text: str) -> str:
    """A text in which the characters that JSON has escaped by their numbers are spelled out."""
    return _ESCAPES.sub(lambda match: json.loads(f'"{match[0]}"'), text)


async def list_keys(request: Request) -> Response:
    """List the exclusive keys and limits' keys for which the most jobs of a queue wait, each with its first job."""
    query = query_of(request, KeysQuery)
    return answer_json(await context_of(request).broker.queues.busiest_keys(*queue_of(request), query.limit))


async def describe_job(request: Request) -> Response:
    """Describe one job by its id, its uuid or a receipt. With a timeout, wait until the job has ended."""
    query = query_of(request, JobQuery)
    id = await resolved_id(request, request.path_params["job"], "job")
    return answer_json(await _described(request, query, request.path_params["topic"], id))


async def find_job(request: Request) -> Response:
    """Describe the job with a uuid, in whichever queue of the group it is. A timeout waits as for one by its id."""
    query, broker, group = query_of(request, FindJobQuery), context_of(request).broker, request.path_params["group"]
    if (uuid := as_uuid(text := request.path_params["job"])) is None:
        raise Fault(InvalidJobId(text, "the uuid of a job; an id such as 0-17 needs the path of its queue"), "job")

    try:
        topic, id = await broker.queues.locate(group, await _readable_topics(request, group, query.topic), uuid)
    except (UnknownGroup, UnknownJob) as error:
        if query.check_elsewhere and await broker.queues.has_unfinished_task(uuid):
            raise WrongJobState(f"job {uuid}", "in another group or a hidden queue", "described") from None
        if isinstance(error, UnknownJob) and (topic_names := await _unreadable_topics(request, group)):
            missing = f"you lack the right to read {', '.join(f'topic:{name}' for name in topic_names)}"
            raise UnknownJob(f"group {group} has no job {uuid} in the queues that you may read; {missing}") from None
        raise
    return answer_json(replace(await _described(request, query, topic, id), topic=topic))


async def _unreadable_topics(request: Request, group: str) -> list[str]:
    """The topics of a group's queues that the client may know of, but may not read."""
    access = access_of(request)
    if not access.limited:
        return []
    topics = await context_of(request).broker.queues.topics_of(group, None)
    visible = [topic for topic in topics if access.may(Operation.DESCRIBE, ResourceType.TOPIC, topic)]
    return [topic for topic in visible if not access.may(Operation.READ, ResourceType.TOPIC, topic)]


async def _readable_topics(request: Request, group: str, first: str | None) -> list[str]:
    topics = await context_of(request).broker.queues.topics_of(group, first)
    access = access_of(request)
    return [topic for topic in topics if access.may(Operation.READ, ResourceType.TOPIC, topic)]


async def _described(request: Request, query: JobQuery, topic: str, id: JobId) -> JobAnswer:
    context, group = context_of(request), request.path_params["group"]
    async with cancel_on_disconnect(context, request.receive):
        job = await context.broker.queues.job(group, topic, id, query.timeout_ms, with_history=query.history)
    access = access_of(request)  # rights may have been revoked during the wait
    access.require(Operation.DESCRIBE, ResourceType.GROUP, group)
    access.require(Operation.READ, ResourceType.TOPIC, topic)
    await _charge_results(request, [job])
    (answer,) = await _job_answers(context, topic, [job], view_of(query, query.values), with_secrets=query.secrets)
    if request.scope.get(HTTP_PARAMETER) == PREVIOUS_PROTOCOL:
        answer = with_marked_result(answer)
    return replace(answer, history=job.history) if query.history else answer


async def _charge_results(request: Request, jobs: Sequence[JobReport]) -> None:
    size = sum([len(job.result or b"") for job in jobs])
    if size and (bucket := session_of(request).rates.fetch) is not None:
        await bucket.paid()
        bucket.spend(size)


async def list_parents(request: Request) -> Response:
    """List one page of the jobs that a job runs after. Their results do not expire while the job needs them."""
    query, queues, access = query_of(request, ParentsQuery), context_of(request).broker.queues, access_of(request)
    id = await resolved_id(request, request.path_params["job"], "job")
    page = await queues.parents(*queue_of(request), id, query.after, with_results=query.results)

    readable = {
        one.topic for one in page.parents if one.job and access.may(Operation.READ, ResourceType.TOPIC, one.topic)
    }
    parents = [one if one.topic in readable else ParentReport(one.uuid) for one in page.parents]
    await _charge_results(request, [one.job for one in parents if one.job is not None])
    end = query.after + len(parents)
    return answer_json(ParentPage(list(map(_parent_answer, parents)), page.total, end if end < page.total else None))


def _parent_answer(parent: ParentReport) -> ParentAnswer:
    if parent.job is None:
        return ParentAnswer(parent.uuid, None)
    return ParentAnswer(parent.uuid, replace(_job_answer(parent.job, None), task=parent.task, topic=parent.topic))


async def _job_answers(
    context: HttpContext, topic: str, jobs: Sequence[JobReport], view: RecordView, *, with_secrets: bool
) -> list[JobAnswer]:
    """Jobs with their messages, if they still have them."""
    stored = {job.id: job.record for job in jobs if job.record is not None}
    shown = stored
    if not with_secrets:
        announced = context.broker.queue_registry.secret_parameters(topic)
        shown = {id: masked(stored[id], announced) async for id in in_turns(list(stored), _MASKED_PER_TURN)}

    records: dict[JobId, RecordAnswer] = {}
    for partition, of_partition in groupby(shown, lambda id: id.partition):
        ids = list(of_partition)
        messages = [shown[id] for id in ids]
        answers = await answers_of(context, context.broker.topics.get(topic), partition, messages, view)
        records.update(zip(ids, answers, strict=True))
    return [replace(_job_answer(job, records.get(job.id)), masked=shown.get(job.id) is not job.record) for job in jobs]


def _job_answer(job: JobReport, record: RecordAnswer | None) -> JobAnswer:
    task, uuid = job.identity()
    tree, enqueued_by = job.place_in_tree()
    result, result_problem = split_result(job.result)
    return JobAnswer(
        str(job.id),
        job.word,
        job.state is not None,
        job.attempts,
        job.time_ms,
        job.error or None,
        job.worker or None,
        job.lock_expires_ms,
        record,
        outcome=job.outcome,
        result=None if result is None else msgspec.Raw(result),
        progress=None if job.progress is None else msgspec.Raw(job.progress),
        snooze_reason=job.snooze_reason or None,
        uuid=uuid,
        task=task,
        ended=job.ended,
        waits_for=job.waits_for or None,
        wait_reason=job.wait_reason or None,
        bookmark=None if job.bookmark is None else msgspec.Raw(job.bookmark),
        snoozes=job.snoozes,
        interruptions=job.interruptions,
        tree=tree,
        enqueued_by=enqueued_by,
        result_problem=result_problem,
    )


async def retry_jobs(request: Request) -> Response:
    """Make failed or delayed jobs ready now, for this group only. A failed job starts again with its first attempt."""
    ids, states = await _chosen(request, body := await json_of(request, _JOBS_TO_RETRY))
    queues, queue = context_of(request).broker.queues, queue_of(request)
    request_id = request_id_of(request, body)
    topics = await _readable_topics(request, *queue)
    skipped_counts: list[int] = []
    count = await queues.retry(
        *queue,
        ids or None,
        states or RETRIED_STATES,
        request_id,
        topics,
        is_fresh=body.fresh,
        is_out_of_order=body.out_of_order,
        on_skipped=skipped_counts.append,
    )
    return answer_json(JobCount(count, sum(skipped_counts)))


async def cancel_jobs(request: Request) -> Response:
    """Drop jobs, for this group only. A running job is told, and is dropped when its attempt ends."""
    ids, states = await _chosen(request, body := await json_of(request, _JOBS_TO_CANCEL))
    if body.running and not ids:
        raise InvalidInput(
            'running jobs are cancelled by their ids, as in {"ids": ["0-17"], "running": true}', "running"
        )
    if body.running and body.if_state is None:
        states = list(COUNTED_STATES)
    context, queue = context_of(request), queue_of(request)
    async with opening(context.broker, context.security, session_of(request), *queue):
        count = await context.broker.queues.cancel(
            *queue, ids or None, states or DROPPED_STATES, request_id_of(request, body)
        )
    return answer_json(JobCount(count))


def request_id_of(request: Request, body: object) -> str:
    """An id by which a repeated request is recognized: a hash of its user, key and body. Raises: InvalidInput."""
    key = request.headers.get("idempotency-key", "")
    if len(key) > _KEY_SIZE_MAX:
        raise InvalidInput(f"an Idempotency-Key can have at most {_KEY_SIZE_MAX} characters")
    return key and sha256(repr((session_of(request).principal, key, body)).encode()).hexdigest()[:32]


async def _chosen(request: Request, body: JobsToRetry | JobsToCancel) -> tuple[list[JobId], list[CountedState]]:
    """The ids and the states that the body names, which also go into the audit log. Raises: InvalidInput, Fault."""
    if (body.ids is None) == (body.states is None):
        raise InvalidInput('name either some jobs, as in {"ids": ["0-17"]}, or all, as in {"states": ["failed"]}')
    if body.if_state is not None and body.ids is None:
        raise InvalidInput("if_state is a condition on the jobs in ids; to choose all jobs, use states", "if_state")

    ids = await _resolved_ids(request, body.ids or [])
    states: list[CountedState] = [body.if_state] if body.if_state else sorted(set(body.states or ()))
    about(request, f"{'/'.join(queue_of(request))} {_shown(ids) if ids else 'all ' + ','.join(states)}")
    return ids, states


def _shown(ids: Sequence[JobId]) -> str:
    rest = f" and {len(ids) - _AUDITED_IDS_MAX} more" if len(ids) > _AUDITED_IDS_MAX else ""
    return ",".join(map(str, ids[:_AUDITED_IDS_MAX])) + rest


async def resolved_id(request: Request, text: str, field: str) -> JobId:
    """The id of a job in the request's queue, given its id, a receipt or its uuid. Raises: Fault, UnknownJob."""
    if (uuid := as_uuid(text)) is None:
        return _job_id(text, field)
    group, topic = queue_of(request)
    _, id = await context_of(request).broker.queues.locate(group, [topic], uuid)
    return id


async def _resolved_ids(request: Request, texts: Sequence[str]) -> list[JobId]:
    """The ids of the jobs that the field `ids` names. All uuids are looked up together. Raises: as `resolved_id`."""
    named = [as_uuid(text) or _job_id(text, f"ids[{index}]") for index, text in enumerate(texts)]
    uuids = [one for one in named if isinstance(one, str)]
    located = iter(await context_of(request).broker.queues.locate_all(*queue_of(request), uuids) if uuids else ())
    return [next(located) if isinstance(one, str) else one for one in named]


def _job_id(text: str, field: str) -> JobId:
    try:
        return JobId.parse(text)
    except InvalidJobId as error:
        raise Fault(error, field) from None


_JOBS_TO_RETRY = msgspec.json.Decoder(JobsToRetry)
_JOBS_TO_CANCEL = msgspec.json.Decoder(JobsToCancel)
