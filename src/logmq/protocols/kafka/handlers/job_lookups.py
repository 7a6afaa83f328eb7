"""LookUpJob (10008), a request of LogMQ's own. `wire/job_lookups.py` describes it."""

import asyncio

import msgspec

from logmq.errors import LogMQError
from logmq.protocols.kafka.context import KafkaContext
from logmq.protocols.kafka.framing import BadFrame, Frame, respond
from logmq.security.access import Operation, ResourceType
from logmq.wire.job_lookups import LOOKUP_TIME_MAX_S, JobLookup, JobLookupResponse
from logmq.wire.job_records import as_uuid
from logmq.wire.jobs import JobId, JobReport

_DECODER = msgspec.msgpack.Decoder(JobLookup)
_ENCODER = msgspec.msgpack.Encoder()


async def look_up_job_frame(frame: Frame, context: KafkaContext) -> bytes:
    """Answer with the state of a job, or decline."""
    try:
        request = _DECODER.decode(memoryview(frame.data)[frame.position :])
    except (ValueError, RecursionError) as error:
        raise BadFrame(f"malformed LookUpJob request: {error}") from None
    return respond(frame, _ENCODER.encode(JobLookupResponse(await _look_up(request, context))))


async def _look_up(request: JobLookup, context: KafkaContext) -> JobReport | None:
    if not _may_read(request, context) or context.session.rates.fetch is not None:  # HTTP enforces the quota
        return None

    queues = context.broker.queues
    try:
        async with asyncio.timeout(LOOKUP_TIME_MAX_S):
            if (uuid := as_uuid(request.job)) is None:
                id = JobId.parse(request.job)
            else:
                _, id = await queues.locate(request.group, [request.topic], uuid)
            job = await queues.job(request.group, request.topic, id)
    except LogMQError, TimeoutError:
        return None
    return job if _may_read(request, context) else None  # a right may have been revoked meanwhile


def _may_read(request: JobLookup, context: KafkaContext) -> bool:
    access = context.access
    may_describe = access.may(Operation.DESCRIBE, ResourceType.GROUP, request.group)
    return may_describe and access.may(Operation.READ, ResourceType.TOPIC, request.topic)
