"""LookUpJob (10008), a request of LogMQ's own. `wire/job_lookups.py` describes it."""

import asyncio

import msgspec

from logmq.errors import LogMQError
from logmq.protocols.kafka.context import KafkaContext
from logmq.protocols.kafka.framing import BadFrame, Frame, respond
from logmq.security.access import Operation, ResourceType
from logmq.wire.job_lookups import LOOKUP_TIME_MAX_S, JobLookup, JobLookupResponse
from logmq.wire.job_records import as_uuid
from logmq.wire.jobs import JobId

_DECODER = msgspec.msgpack.Decoder(JobLookup)
_ENCODER = msgspec.msgpack.Encoder()
_DECLINED = JobLookupResponse(None)


async def look_up_job_frame(frame: Frame, context: KafkaContext) -> bytes:
    """Answer with the state of a job, or decline."""
    try:
        request = _DECODER.decode(memoryview(frame.data)[frame.position :])
    except (ValueError, RecursionError) as error:
        raise BadFrame(f"malformed LookUpJob request: {error}") from None
    return respond(frame, _ENCODER.encode(await _look_up(request, context)))


async def _look_up(request: JobLookup, context: KafkaContext) -> JobLookupResponse:
    group, topic = request.group, request.topic
    if not _may_read(group, topic, context) or context.session.rates.fetch is not None:  # HTTP enforces the quota
        return _DECLINED

    queues = context.broker.queues
    try:
        async with asyncio.timeout(LOOKUP_TIME_MAX_S):
            if (uuid := as_uuid(request.job)) is None:
                id = JobId.parse(request.job)
            else:
                topic, id = await queues.locate(group, await _searched_topics(request, context), uuid)
            job = await queues.job(group, topic, id)
    except LogMQError, TimeoutError:
        return _DECLINED

    if not _may_read(group, topic, context):  # a right may have been revoked meanwhile
        return _DECLINED
    return JobLookupResponse(job, topic if request.in_any_queue else None)


async def _searched_topics(request: JobLookup, context: KafkaContext) -> list[str]:
    """The topics of the queues in which to look for a uuid, beginning with the request's own."""
    if not request.in_any_queue:
        return [request.topic]
    topics = await context.broker.queues.topics_of(request.group, request.topic)
    return [topic for topic in topics if _may_read(request.group, topic, context)]


def _may_read(group: str, topic: str, context: KafkaContext) -> bool:
    access = context.access
    may_describe = access.may(Operation.DESCRIBE, ResourceType.GROUP, group)
    return may_describe and access.may(Operation.READ, ResourceType.TOPIC, topic)
