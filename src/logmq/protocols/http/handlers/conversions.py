"""Converts a plain topic to format=batch under its name. Clients may follow it as Server-Sent Events:

    event: progress    data: {"done": 5000, "total": 90000}
    event: end         data: the same, once it is a batch topic
    event: problem     data: a problem document

The conversion continues if the client disconnects. The same request waits for it again.
"""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing

from starlette.requests import Request
from starlette.responses import Response

from logmq.errors import InternalTopic, LogMQError, Unavailable
from logmq.protocols.http.context import HttpContext, context_of
from logmq.protocols.http.problems import problem_of
from logmq.protocols.http.requests.bodies import EVENTS, JSON, answer_events, answer_json, event_of
from logmq.protocols.http.requests.long_poll import wait_for_client
from logmq.protocols.http.requests.negotiation import negotiate_type
from logmq.wire.http.topics import ConversionProgress

_PROGRESS_INTERVAL_S = 0.2
_STOPPING = "the broker is stopping; the conversion continues after its restart"


async def convert_topic(request: Request) -> Response:
    """Convert a plain topic to format=batch while it is in use. It is durable once `end` is reported."""
    context = context_of(request)
    topic = context.broker.topics.get(request.path_params["topic"])
    if topic.internal:
        raise InternalTopic(topic.name)
    if negotiate_type(request, (JSON, EVENTS)) == EVENTS:
        return answer_events(_events(context, topic.name))

    async def finished() -> None:
        async for _ in _reports(context, topic.name):
            pass

    if not await wait_for_client(request, finished()):
        raise Unavailable(_STOPPING)
    return answer_json(await _progress(context, topic.name))


async def _events(context: HttpContext, name: str) -> AsyncIterator[bytes]:
    try:
        async with aclosing(_reports(context, name)) as reports:
            async for report in reports:
                yield event_of("progress", report)
        yield event_of("end", await _progress(context, name))
    except LogMQError as error:
        yield event_of("problem", problem_of(error))


async def _reports(context: HttpContext, name: str) -> AsyncGenerator[ConversionProgress]:
    """Convert the topic, and yield the progress until that is done. Raises: LogMQError."""
    converting = asyncio.create_task(context.broker.topics.conversions.convert(name))
    try:
        while not (await asyncio.wait([converting], timeout=_PROGRESS_INTERVAL_S))[0]:
            if context.stopping.is_set():
                raise Unavailable(_STOPPING)
            yield await _progress(context, name)
        converting.result()
    finally:
        converting.cancel()


async def _progress(context: HttpContext, name: str) -> ConversionProgress:
    return ConversionProgress(*await context.broker.topics.conversions.progress(name))
