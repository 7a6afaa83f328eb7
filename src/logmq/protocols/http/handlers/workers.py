"""The calls of a worker: take jobs, with a long poll, and say what became of them."""

from base64 import b64encode
from collections.abc import Sequence

import msgspec
from msgspec.structs import replace
from starlette.requests import Request
from starlette.responses import Response

from logmq.errors import InvalidJobId, InvalidJobRequest, MessageTooLarge
from logmq.limits import HTTP_ITEMS_MAX
from logmq.protocols.http.access.sessions import session_of
from logmq.protocols.http.context import HttpContext, context_of
from logmq.protocols.http.handlers.queues import queue_of
from logmq.protocols.http.handlers.records import BYTES
from logmq.protocols.http.problems import Fault, InvalidInput, ReceiptsRefused
from logmq.protocols.http.records.stored_records import RecordView, answers_of, view_of
from logmq.protocols.http.requests.bodies import (
    JSON,
    answer_json,
    body_of,
    decoded,
    hold_body,
    json_of,
    query_of,
    utf8_of,
)
from logmq.protocols.http.requests.body_memory import mark_as_outcome
from logmq.protocols.http.requests.long_poll import input_ended, wait_for_client
from logmq.protocols.http.requests.negotiation import negotiate_type
from logmq.protocols.jobs import ack_of, give_back, returns_of, sync_for_take, take_for
from logmq.wire.http.workers import (
    Completion,
    Extension,
    NewBookmark,
    Progress,
    Receipts,
    Rejection,
    Release,
    Retry,
    TakenJob,
    TakenJobs,
    TakeQuery,
)
from logmq.wire.jobs import JobId, JobReceipt, Outcome, Taken, TakeRequest

# -- taking ------------------------------------------------------------------------------------------------------------


async def take_jobs(request: Request) -> Response:
    """Take jobs and lock them; with a timeout, wait for the first one. The queue is created if it is missing."""
    query, context, (group, topic) = query_of(request, TakeQuery), context_of(request), queue_of(request)
    kind, view = negotiate_type(request, (JSON, BYTES)), view_of(query, query.values)
    if (await body_of(request)).strip() not in {b"", b"{}"}:
        raise InvalidInput("this call has no body; put its options into the URL, as in ?count=10&timeout_ms=30000")
    session, taken = session_of(request), list[Taken]()
    worker, count = query.worker or session.address or "http", 1 if kind == BYTES else query.count

    async def take(wait_ms: int) -> None:
        wanted = TakeRequest({topic: None}, worker, count, wait_ms, query.lock_ms, query.bytes_max)
        taken.extend(await take_for(context.broker, context.security, session, group, wanted))

    try:
        await take(0)
        if not taken and query.timeout_ms:  # a client that closes its side has probably gone, so it waits no longer
            await wait_for_client(request, take(query.timeout_ms), input_ended(request))
        elif not taken and await sync_for_take(context.broker, [topic]):
            await take(0)
        response = _answer_value(taken) if kind == BYTES else await _answer_jobs(context, taken, view)
        if not await request.is_disconnected():
            taken.clear()
        return response
    finally:
        await give_back(context.broker, group, returns_of(taken))


async def _answer_jobs(context: HttpContext, taken: Sequence[Taken], view: RecordView) -> Response:
    jobs = []
    for one in taken:
        records = await answers_of(context, context.broker.topics.get(one.topic), one.partition, one.records(), view)
        for offset, attempt, record in zip(one.offsets, one.attempts, records, strict=True):
            id, receipt = JobId(one.partition, offset), JobReceipt(one.partition, offset, one.token)
            saved = (one.bookmarks or {}).get(offset)
            bookmark = None if saved is None else msgspec.Raw(saved)
            attempts_max = one.attempts_max + (one.forgiven or {}).get(offset, 0)
            jobs.append(TakenJob(str(id), str(receipt), attempt, attempts_max, one.lock_ms, record, bookmark))
    return answer_json(TakenJobs(jobs))


def _answer_value(taken: Sequence[Taken]) -> Response:
    """Only the value of the one job, with its receipt in a header; 204 if there is none."""
    if not taken:
        return Response(status_code=204)
    one = taken[0]
    headers = {
        "LogMQ-Receipt": str(JobReceipt(one.partition, one.offsets[0], one.token)),
        "LogMQ-Attempt": str(one.attempts[0]),
    }
    if one.bookmarks:
        headers["LogMQ-Bookmark"] = b64encode(one.bookmarks[one.offsets[0]]).decode()
    if (value := one.records()[0].value) is None:
        headers["LogMQ-Value"] = "null"
    return Response(value or b"", headers=headers, media_type=BYTES)


# -- acknowledging -----------------------------------------------------------------------------------------------------


async def finish_jobs(request: Request) -> Response:
    """Finish jobs. Once this returns, they are never handed out again."""
    # A result is limited by its size, so its values do not count towards the limit for a body.
    result = decoded(utf8_of(await hold_body(_urgent(request))), _RESULT_ALONE).result
    body = await json_of(request, _COMPLETION, HTTP_ITEMS_MAX + bytes(result).count(b","))
    return await _acknowledge(request, body, Outcome.DONE, json=_json_of_one_job(body, body.result, "result"))


async def retry_jobs(request: Request) -> Response:
    """Report that jobs failed. They run again after a delay, or fail for good after their last attempt."""
    body = await json_of(_urgent(request), _RETRY)
    return await _acknowledge(request, body, Outcome.RETRY, body.delay_ms, body.reason)


async def reject_jobs(request: Request) -> Response:
    """Report that jobs can never succeed. They fail at once."""
    body = await json_of(_urgent(request), _REJECTION)
    return await _acknowledge(request, body, Outcome.REJECT, None, body.reason)


async def release_jobs(request: Request) -> Response:
    """Give jobs back. They are ready at once or after a delay, and the attempt does not count."""
    body = await json_of(_urgent(request), _RELEASE)
    return await _acknowledge(request, body, Outcome.RETURN, body.delay_ms or None)


async def extend_locks(request: Request) -> Response:
    """Start the locks of running jobs again."""
    body = await json_of(_urgent(request), _EXTENSION)
    return await _acknowledge(request, body, Outcome.EXTEND, body.lock_ms)


async def report_progress(request: Request) -> Response:
    """Say how far a job has come. For a job that was cancelled, this is refused with `WRONG_JOB_STATE`."""
    body = await json_of(_urgent(request), _PROGRESS)
    return await _acknowledge(request, body, Outcome.PROGRESS, json=_json_of_one_job(body, body.progress, "progress"))


async def save_bookmark(request: Request) -> Response:
    """Store how far a running job has come. It is durable when this returns, and comes with the job's next run."""
    body = await json_of(_urgent(request), _NEW_BOOKMARK)
    group, topic = queue_of(request)
    queues = context_of(request).broker.queues

    ack = ack_of(topic, _receipt(body.receipt, "receipt"), Outcome.SAVE)
    ack = replace(ack, json=bytes(body.bookmark), sequence=body.sequence, is_resumable=body.resumable)
    (error,) = await queues.workers.acknowledge(group, "", [ack])
    if error is not None:
        raise error
    return Response(status_code=204)


def _urgent(request: Request) -> Request:
    """Let the request's body be read even while producers wait for memory."""
    mark_as_outcome(request)
    return request


def _json_of_one_job(body: Receipts, json: msgspec.Raw, field: str) -> bytes | None:
    """A job's result or progress; None if the field is missing. Raises: InvalidInput."""
    if json and body.receipts is not None:
        raise InvalidInput(f'a "{field}" belongs to one job; send it with a "receipt", not with "receipts"', field)
    return bytes(json) or None


async def _acknowledge(
    request: Request,
    body: Receipts,
    outcome: Outcome,
    duration_ms: int | None = None,
    reason: str = "",
    json: bytes | None = None,
) -> Response:
    """Acknowledge each job by itself, so that one expired lock does not make the others run again."""
    (group, topic), fields = queue_of(request), _fields_of(body)
    acks = [ack_of(topic, _receipt(text, field), outcome, duration_ms, reason) for field, text in fields]
    if json is not None:
        acks = [replace(ack, json=json) for ack in acks]
    if isinstance(body, Release) and body.interrupted:
        acks = [replace(ack, is_interrupted=True) for ack in acks]
    errors = await context_of(request).broker.queues.workers.acknowledge(group, "", acks) if acks else []
    if json is not None and isinstance(errors[0], InvalidJobRequest | MessageTooLarge):
        raise errors[0]  # it is about the result or the progress, not about the receipt
    refused = [(field, text, error) for (field, text), error in zip(fields, errors, strict=True) if error is not None]
    if refused:
        raise ReceiptsRefused(refused[0][0], [(text, error) for _, text, error in refused])
    return Response(status_code=204)


def _fields_of(body: Receipts) -> list[tuple[str, str]]:
    """The name of each field that holds a receipt, with its text. Raises: InvalidInput."""
    if (body.receipt is None) == (body.receipts is None):
        raise InvalidInput('send either one "receipt" or a list of "receipts"', "receipt")
    if body.receipt is not None:
        return [("receipt", body.receipt)]
    return [(f"receipts[{index}]", text) for index, text in enumerate(body.receipts or ())]


def _receipt(text: str, field: str) -> JobReceipt:
    try:
        return JobReceipt.parse(text)
    except InvalidJobId as error:
        raise Fault(error, field) from None


class _ResultAlone(msgspec.Struct):
    result: msgspec.Raw = msgspec.Raw()


_RESULT_ALONE = msgspec.json.Decoder(_ResultAlone)
_COMPLETION = msgspec.json.Decoder(Completion)
_PROGRESS = msgspec.json.Decoder(Progress)
_NEW_BOOKMARK = msgspec.json.Decoder(NewBookmark)
_RELEASE = msgspec.json.Decoder(Release)
_RETRY = msgspec.json.Decoder(Retry)
_REJECTION = msgspec.json.Decoder(Rejection)
_EXTENSION = msgspec.json.Decoder(Extension)
