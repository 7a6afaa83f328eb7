"""Runs a task's job again, by enqueueing a copy of its stored message. The arguments never leave the broker."""

from contextlib import suppress

import msgspec
from msgspec import Raw
from starlette.requests import Request
from starlette.responses import Response

from logmq.broker.producing.contents import Content
from logmq.broker.schedules.messages import TIME_HEADER
from logmq.config.groups import is_task_queue
from logmq.errors import InvalidJobRequest, UnknownJob, WrongJobState
from logmq.protocols.http.access.sessions import session_of
from logmq.protocols.http.calls.auditing import about
from logmq.protocols.http.context import context_of
from logmq.protocols.http.handlers.queues import queue_of, resolved_id
from logmq.protocols.http.records.producing import produce_contents
from logmq.protocols.http.requests.bodies import answer_json
from logmq.records import job_headers
from logmq.records.records import BatchRecord
from logmq.wire.http.queues import NewJob
from logmq.wire.http.schedules import NAME_HEADER
from logmq.wire.job_records import identity_of, is_own_call, new_uuid
from logmq.wire.jobs import JobId, JobReport
from logmq.wire.trees import member_in

_RESERVED_PREFIX = "logmq-"
_KEPT_RESERVED = {NAME_HEADER, TIME_HEADER} | {name for name, rule in job_headers.RULES.items() if rule.is_copied}
"""These describe the work. LogMQ's other headers belong to one job: its times, parents, ids and outbox."""
_TRACE_HEADERS = frozenset({"traceparent", "tracestate"})
"""With these, the copy would become part of the request that has enqueued the original."""

_decode_fields = msgspec.json.Decoder(dict[str, Raw]).decode


async def rerun_job(request: Request) -> Response:
    """Enqueue a copy of a task's job that has ended, with a new uuid. Each request makes another job."""
    context, session = context_of(request), session_of(request)
    group, topic = queue_of(request)
    id = await resolved_id(request, request.path_params["job"], "job")
    job = await context.broker.queues.job(group, topic, id)
    message = _message_to_copy(group, topic, job)

    uuid = new_uuid(context.clock.now_ms())
    copy = _copy_of(message, uuid)
    if (bucket := session.rates.produce) is not None:  # the request has no body that would be charged
        bucket.spend(copy.size)
    (placed,) = await produce_contents(context, session, topic, [copy])

    task, original = job.identity()
    assert task is not None
    about(request, f"{group}/{topic} {original or id} as {uuid}")
    return answer_json(NewJob(str(JobId(placed.partition, placed.offset)), uuid, task))


def _message_to_copy(group: str, topic: str, job: JobReport) -> BatchRecord:
    """The message of a job that may run again. Raises: WrongJobState, UnknownJob, InvalidJobRequest."""
    if not job.has_ended:
        raise WrongJobState(f"job {job.id}", "still running" if job.is_cancelled else f"still {job.word}", "run again")

    message = job.record
    if message is None or message.value is None:  # a dead letter may have been stored without the message
        raise UnknownJob(f"job {job.id} cannot be run again, since its message is no longer stored")
    if not (is_task_queue(group, topic) and is_own_call(message)):
        raise InvalidJobRequest(f"job {job.id} is not a call of an @mq.task, so it cannot be run again")
    return message


def _copy_of(message: BatchRecord, uuid: str) -> Content:
    """A copy of a job's message with another uuid. Its arguments and the marks of its secrets keep their exact JSON.

    The copy of a root is the root of a new tree. The copy of another member is in no tree.
    """
    fields = _decode_fields(message.value or b"")
    fields["id"] = Raw(msgspec.json.encode(uuid))
    with suppress(KeyError):
        fields["names"] = fields.pop("names")  # searches expect this field at the end

    headers = [(name, value) for name, value in message.headers if _is_copied(name)]
    if "names" not in fields and job_headers.EXCLUSIVE not in dict(headers):  # a worker will compute its keys
        without = job_headers.read_conditions(headers, 0).without | {"merging"}
        headers = [header for header in headers if header[0] != job_headers.WITHOUT]
        headers.append((job_headers.WITHOUT, ",".join(sorted(without)).encode()))
    if (member := member_in(message.headers)) is not None and member.root == identity_of(message).uuid:
        headers.append(job_headers.TreeMember(uuid).header())
    return Content(msgspec.json.encode(fields), message.key, tuple(headers))


def _is_copied(header: str) -> bool:
    """Whether the copy of a job gets this header of the original."""
    if header.startswith(_RESERVED_PREFIX):
        return header in _KEPT_RESERVED
    return header not in _TRACE_HEADERS
