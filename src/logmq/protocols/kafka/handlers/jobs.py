"""TakeJobs (10000), AcknowledgeJobs (10001) and StreamJobs (10003), which `job_messages.py` describes."""

import asyncio
from contextlib import suppress
from functools import partial

import msgspec
from msgspec.structs import replace

from logmq.errors import InvalidJobRequest, LogMQError, NotAuthorized, RetriableError
from logmq.limits import JOBS_TAKEN_MAX, KIB, TRANSIT_SMALL_SIZE
from logmq.protocols.jobs import require_work, sync_for_take, take_for
from logmq.protocols.kafka.api import OWN_APIS
from logmq.protocols.kafka.context import KafkaContext
from logmq.protocols.kafka.counting import requests_of
from logmq.protocols.kafka.dispatch import Answer
from logmq.protocols.kafka.errors import group_code
from logmq.protocols.kafka.framing import BadFrame, Frame, respond
from logmq.protocols.kafka.job_stream import JobStream
from logmq.wire.failures import failure_of
from logmq.wire.job_messages import CancellationQuery, JobsRequest, JobsResponse
from logmq.wire.jobs import Cancellations, RunReport, Taken, TakeRequest, check_take, check_worker


class _Parts(msgspec.Struct, array_like=True):
    """A `JobsRequest` whose parts have not been decoded."""

    group: msgspec.Raw
    acks: msgspec.Raw
    take: msgspec.Raw


_WORKERS_NOTED_MAX = 100
_TAKE_SIZE_MAX = 512 * KIB
_LONG_ARRAY = 0xDD
"""In MessagePack, the first byte of an array whose length follows in 32 bits."""
_PARTS = msgspec.msgpack.Decoder(_Parts)
_DECODER = msgspec.msgpack.Decoder(JobsRequest)
_ENCODER = msgspec.msgpack.Encoder()
_NOT_SERVED = failure_of(RetriableError("the broker is stopping, or the request was ended early; send it again"))
"""After a success, the worker would believe that the jobs of its unanswered takes have been given back."""


async def take_jobs_frame(frame: Frame, context: KafkaContext) -> bytes:
    """Handle TakeJobs: wait for jobs or for cancellations, or store a worker's report of its runs.

    The connection cancels this coroutine to end the wait, and the worker then gets no jobs.
    """
    response = JobsResponse()
    names_unanswered = False
    try:
        request = _request(frame, 0)
        names_unanswered = request.take is not None and request.take.names_unanswered
        if request.time_limits:
            context.shared.kept_locks.limit(request.group, request.time_limits, context)
        if (bucket := context.session.rates.fetch) is not None:
            await bucket.paid()
        if request.take is not None:
            response.coordinator = _coordinator(request.group, context)
            take = _take_acknowledged if response.coordinator is None else _take_elsewhere
            response.taken = await take(request.group, request.take, context)
            if not response.taken and request.take.profile.tasks is not None:
                response.unknown_tasks = context.broker.queues.workers.unknown_tasks(request.group, request.take)
            if request.keeps_locks:
                context.shared.kept_locks.taken(request.group, response.taken, request.keep_ms, context)
        elif request.cancellations is not None:
            response.coordinator = _coordinator(request.group, context)
            if response.coordinator is None:
                response.cancellations = await _cancellations(request.group, request.cancellations, context)
        elif request.report is not None:
            await _report_runs(request.group, request.report, len(frame.data), context)
            response.coordinator = _coordinator(request.group, context)
    except asyncio.CancelledError:
        if names_unanswered:
            response = JobsResponse(error=_NOT_SERVED)
    except BadFrame:
        raise
    except LogMQError as error:
        response = _failure(frame.key, context, error)
    return respond(frame, _ENCODER.encode(response))


async def acknowledge_jobs_frame(frame: Frame, context: KafkaContext) -> bytes:
    """Handle AcknowledgeJobs: apply the outcomes, and answer when they are durable.

    If the request also asks for jobs, the response has those that are ready.
    """
    response = JobsResponse()
    try:
        request = _request(frame, JOBS_TAKEN_MAX)
        if (access := context.session.access).limited:
            require_work(access, request.group, {ack.topic for ack in request.acks})
        if request.time_limits:
            context.shared.kept_locks.limit(request.group, request.time_limits, context)
        errors = await context.broker.queues.workers.acknowledge(request.group, "", request.acks)
    except BadFrame:
        raise
    except LogMQError as error:
        response = _failure(frame.key, context, error)
    else:
        response.refusals = [None if refusal is None else failure_of(refusal) for refusal in errors]
        bucket = context.session.rates.fetch
        would_wait = context.broker.transit.answers.is_full or (bucket is not None and bucket.delay())
        if request.take is not None and not would_wait:
            with suppress(LogMQError):  # the worker's next TakeJobs gets the error
                response.taken = await _take(request.group, replace(request.take, wait_ms=0), context)
        response.coordinator = _coordinator(request.group, context)
        if request.keeps_locks:
            context.shared.kept_locks.acknowledged(request.group, request.acks, errors, context)
            context.shared.kept_locks.taken(request.group, response.taken, request.keep_ms, context)
    return respond(frame, _ENCODER.encode(response))


def stream_jobs_frame(frame: Frame, context: KafkaContext) -> Answer:
    """Handle StreamJobs: start a stream of jobs, or pass the request to the stream that its connection has."""
    try:
        request = _request(frame, JOBS_TAKEN_MAX)
        if request.take is not None:
            if request.acks:
                raise InvalidJobRequest("the request that starts a stream of jobs cannot have acknowledgements")
            return _start_stream(frame, request, context)
        stream = context.shared.job_streams.get(context)
        if stream is None or stream.group != request.group:
            raise InvalidJobRequest("this connection has no stream of jobs for the group")
    except BadFrame:
        raise
    except LogMQError as error:
        return respond(frame, _ENCODER.encode(_failure(frame.key, context, error)))
    if len(frame.data) > TRANSIT_SMALL_SIZE:
        frame = replace(frame, data=b"")  # or its results would be in memory once more until they are stored
    return stream.update(frame, request)


async def _start_stream(frame: Frame, request: JobsRequest, context: KafkaContext) -> bytes:
    """Replace the connection's stream of jobs by a new one, and return the response with the first jobs.

    If another broker has the group's queues, no stream starts, and the response has that broker's address.
    """
    _end_stream(context)
    response = JobsResponse(coordinator=_coordinator(request.group, context))
    if not context.outlet.is_open():
        response = JobsResponse(error=_NOT_SERVED)
    elif response.coordinator is None:
        take = partial(_take, request.group, context=context)
        stream = JobStream(request, context, context.shared.kept_locks, take, partial(_failure, frame.key, context))
        context.shared.job_streams[context] = stream
        context.on_close[JobStream] = lambda _: _end_stream(context)
        try:
            response.taken = await stream.start()
            response.wants_outcomes_early = not context.broker.alone
        except LogMQError as error:
            response = _failure(frame.key, context, error)
    return respond(frame, _ENCODER.encode(response))


def _end_stream(context: KafkaContext) -> None:
    """End the connection's stream of jobs, if it has one."""
    if (stream := context.shared.job_streams.pop(context, None)) is not None:
        stream.end()


def _request(frame: Frame, ack_count_max: int) -> JobsRequest:
    """Decode and check a worker's request. Raises: BadFrame, InvalidJobRequest.

    The result leaves out what only brokers may set, and what a long poll would keep in vain.
    """
    body = memoryview(frame.data)[frame.position :]
    try:
        if len(body) > TRANSIT_SMALL_SIZE:
            _check_parts(_PARTS.decode(body))
        request = _DECODER.decode(body)
    except (ValueError, RecursionError) as error:
        raise BadFrame(f"malformed {OWN_APIS[frame.key].title} request: {error}") from None
    if len(request.acks) > ack_count_max:
        raise InvalidJobRequest(f"this request can have {ack_count_max} acknowledgements, not {len(request.acks)}")
    if request.report is not None and (request.take is not None or request.cancellations is not None):
        raise InvalidJobRequest("a request with a report cannot also wait for jobs or cancellations")
    if (take := request.take) is None:
        return request
    take = replace(take, topics=dict.fromkeys(take.topics), is_kafka=False, workers=[], wants_values=False, user="")
    return replace(request, take=check_take(replace(take, is_streamed=False)))


def _check_parts(parts: _Parts) -> None:
    """Refuse a request with too many acknowledgements or too large a take. Raises: InvalidJobRequest.

    This runs before the request is decoded, since decoding needs twenty times the request's size in memory.
    """
    head = bytes(memoryview(parts.acks)[:5])
    if head[0] == _LONG_ARRAY and (count := int.from_bytes(head[1:])) > JOBS_TAKEN_MAX:
        raise InvalidJobRequest(f"a request can have {JOBS_TAKEN_MAX} acknowledgements, not {count}")
    if len(parts.take) > _TAKE_SIZE_MAX:
        raise InvalidJobRequest(f"the names of a worker's topics can have {_TAKE_SIZE_MAX} bytes together")


async def _take(group: str, request: TakeRequest, context: KafkaContext) -> list[Taken]:
    """Take jobs with the client's rights, and charge their messages to its fetch quota."""
    require_work(context.session.access, group, request.topics)
    bucket = context.session.rates.fetch
    if len(context.job_workers) < _WORKERS_NOTED_MAX:
        context.job_workers.add(request.worker)
    if bucket is not None:  # at most the quota of one second
        request = replace(request, size_max=min(request.size_max, max(1, int(bucket.rate))))
    taken = await take_for(context.broker, context.security, context.session, group, request)
    if bucket is not None:
        bucket.spend(sum([len(one.data) for one in taken]))
    return taken


async def _take_acknowledged(group: str, request: TakeRequest, context: KafkaContext) -> list[Taken]:
    """Take jobs. A request that does not wait also gets those that wait for the sync interval."""
    taken = await _take(group, request, context)
    if not taken and not request.wait_ms and await sync_for_take(context.broker, request.topics):
        return await _take(group, request, context)
    return taken


async def _take_elsewhere(group: str, request: TakeRequest, context: KafkaContext) -> list[Taken]:
    """Take the jobs that are ready at another broker, which has the group's queues, without waiting for more.

    The worker then does its waiting at that broker. This ignores cancellation, because jobs that are on their way here
    would stay locked.
    """
    taking = asyncio.ensure_future(_take(group, replace(request, wait_ms=0), context))
    while not taking.done():
        with suppress(asyncio.CancelledError):
            await asyncio.wait([taking])
    return taking.result()


async def _cancellations(group: str, query: CancellationQuery, context: KafkaContext) -> Cancellations:
    """Wait for cancellations of a worker's jobs. Raises: NotAuthorized, and as `WorkerOperations.cancellations`."""
    check_worker(query.worker)
    require_work(context.session.access, group, ())
    found = await context.broker.queues.workers.cancellations(group, query.worker, query.version, query.wait_ms)
    require_work(context.session.access, group, {job.topic for job in found.jobs})
    return found


async def _report_runs(group: str, report: RunReport, size: int, context: KafkaContext) -> None:
    """Store a worker's report of its runs, and charge its `size` in bytes to the produce quota.

    Raises: NotAuthorized, and as `WorkerOperations.report_runs`.
    """
    require_work(context.session.access, group, {run.topic for run in report.runs})
    if (bucket := context.session.rates.produce) is not None:
        await bucket.paid()
        bucket.spend(size)
    await context.broker.queues.workers.report_runs(group, report)


def _coordinator(group: str, context: KafkaContext) -> tuple[str, int] | None:
    """The address of the broker that has the group's queues, unless it is this one."""
    if context.broker.alone:
        return None
    leader_id = context.leader_id(context.broker.queues.coordinators.partition_of(group))
    others = [node for node in context.nodes if node.node_id == leader_id != context.node.node_id]
    return (others[0].host, others[0].port) if others else None


def _failure(key: int, context: KafkaContext, error: LogMQError) -> JobsResponse:
    """Count and audit the failure of a request, and return its response."""
    code = group_code(error).name.upper()
    requests_of(key, context).failed(code)
    if isinstance(error, NotAuthorized):
        context.security.audit.refused(context.session, OWN_APIS[key].name, code)
    return JobsResponse(error=failure_of(error))
