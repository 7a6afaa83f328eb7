"""GetFencingTokens (10006), a request of LogMQ's own. `wire/fencing.py` describes it."""

import msgspec

from logmq.errors import LogMQError, NotAuthorized
from logmq.protocols.kafka.api import OWN_APIS
from logmq.protocols.kafka.context import KafkaContext
from logmq.protocols.kafka.errors import code_of
from logmq.protocols.kafka.framing import BadFrame, Frame, respond
from logmq.security.access import Operation, ResourceType
from logmq.wire.failures import failure_of
from logmq.wire.fencing import TokensRequest, TokensResponse


async def get_fencing_tokens_frame(frame: Frame, context: KafkaContext) -> bytes:
    """Answer with the tokens of the topic's partitions that this broker leads."""
    try:
        request = msgspec.msgpack.decode(memoryview(frame.data)[frame.position :], type=TokensRequest)
    except (ValueError, RecursionError) as error:
        raise BadFrame(f"malformed GetFencingTokens request: {error}") from None

    try:
        context.access.require(Operation.WRITE, ResourceType.TOPIC, request.topic)
        response = await context.broker.fences.tokens(request)
    except LogMQError as error:
        if isinstance(error, NotAuthorized):
            context.security.audit.refused(context.session, OWN_APIS[frame.key].name, code_of(error).name.upper())
        response = TokensResponse(error=failure_of(error))
    return respond(frame, msgspec.msgpack.encode(response))
