"""AppendIf (10005), a request of LogMQ's own. `wire/conditions.py` describes it."""

import asyncio

import msgspec

from logmq.errors import LogMQError
from logmq.protocols.ingest import append_if
from logmq.protocols.kafka.context import KafkaContext
from logmq.protocols.kafka.framing import BadFrame, Frame, respond
from logmq.runtime.background import Tasks
from logmq.wire.conditions import AppendIfRequest, AppendIfResponse, AppendOutcome, ConditionalAppend
from logmq.wire.failures import failure_of

_DECODER = msgspec.msgpack.Decoder(AppendIfRequest)
_ENCODER = msgspec.msgpack.Encoder()

_answering = Tasks()
"""A request is finished even if its connection ends."""


def append_if_frame(frame: Frame, context: KafkaContext) -> asyncio.Task[bytes]:
    """Carry out the appends side by side, so that they share a commit. A task lets the next request begin meanwhile."""
    if (bucket := context.session.rates.produce) is not None:
        bucket.spend(len(frame.data))
    try:
        request = _DECODER.decode(memoryview(frame.data)[frame.position :])
    except (ValueError, RecursionError) as error:
        raise BadFrame(f"malformed AppendIf request: {error}") from None
    return _answering.start(_answer(frame, request, context))


async def _answer(frame: Frame, request: AppendIfRequest, context: KafkaContext) -> bytes:
    outcomes = await asyncio.gather(*[_outcome(append, context) for append in request.appends])
    return respond(frame, _ENCODER.encode(AppendIfResponse(outcomes)))


async def _outcome(append: ConditionalAppend, context: KafkaContext) -> AppendOutcome:
    try:
        return AppendOutcome(await append_if(context, append))
    except LogMQError as error:
        return AppendOutcome(error=failure_of(error))
