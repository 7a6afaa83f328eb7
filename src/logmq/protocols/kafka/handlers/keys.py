"""LookUpKey (10002), a request of LogMQ's own. `key_messages.py` describes it."""

from __future__ import annotations

import asyncio

import msgspec

from logmq.broker.consuming.newest import find_newest
from logmq.errors import LogMQError
from logmq.model import Format
from logmq.protocols.kafka.context import KafkaContext
from logmq.protocols.kafka.framing import BadFrame, Frame, respond
from logmq.security.access import Operation, ResourceType
from logmq.wire.key_messages import KeyRequest, KeyResponse

_TIME_MAX_S = 0.25
"""Half of the shortest time that a client waits. An index that is being built keeps its progress."""
_DECLINED = KeyResponse(is_declined=True)
_DECODER = msgspec.msgpack.Decoder(KeyRequest)
_ENCODER = msgspec.msgpack.Encoder()


async def look_up_key_frame(frame: Frame, context: KafkaContext) -> bytes:
    """Answer with the newest record of a key, or decline."""
    try:
        request = _DECODER.decode(memoryview(frame.data)[frame.position :])
    except (msgspec.DecodeError, ValueError, RecursionError) as error:
        raise BadFrame(f"malformed LookUpKey request: {error}") from None

    try:
        async with asyncio.timeout(_TIME_MAX_S):
            response = await _look_up(request, context)
    except (LogMQError, TimeoutError):
        response = _DECLINED
    return respond(frame, _ENCODER.encode(response))


async def _look_up(request: KeyRequest, context: KafkaContext) -> KeyResponse:
    context.access.require(Operation.READ, ResourceType.TOPIC, request.topic)
    broker = context.broker
    topic = broker.topics.get(request.topic)
    has_index = topic.format is Format.BATCH and topic.settings.is_compacted
    if not has_index or context.session.rates.fetch is not None:  # HTTP enforces the quota
        return _DECLINED

    found = await find_newest(broker, broker.key_indexes, topic, request.key)
    if found is None:
        return KeyResponse()
    partition, record = found
    return KeyResponse(partition=partition.index, record=record)
