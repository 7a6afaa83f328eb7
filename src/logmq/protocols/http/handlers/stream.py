"""Live records of a topic, as Server-Sent Events or over a WebSocket, which can also produce."""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any, NamedTuple

from starlette.requests import HTTPConnection, Request
from starlette.responses import Response
from starlette.types import Receive, Scope, Send
from starlette.websockets import WebSocket

from logmq.broker.consuming.newest import check_keyed
from logmq.errors import LogMQError, UnknownPartition, UnknownTopic
from logmq.protocols.http.access.sessions import access_of, session_of
from logmq.protocols.http.connection.output import HttpOutput, output_of
from logmq.protocols.http.connection.websocket import SocketOutput
from logmq.protocols.http.context import context_of
from logmq.protocols.http.live.events import (
    RETRY_LATER,
    SERVER_SENT_EVENTS,
    SOCKET_MESSAGES,
    UNCHUNKED_EVENTS,
    EventFormat,
)
from logmq.protocols.http.live.hub import Hub, Selection, hub_of
from logmq.protocols.http.live.key_subscription import KeySubscription
from logmq.protocols.http.live.positions import Start, after_event, at_offset, followed, split_origin
from logmq.protocols.http.live.socket_producer import SocketProducer
from logmq.protocols.http.live.subscription import LiveSubscription, Subscriber, SubscriptionEnd
from logmq.protocols.http.problems import InvalidInput, answer_error
from logmq.protocols.http.records.key_follower import KeyFollower, key_of
from logmq.protocols.http.records.offsets import LATEST
from logmq.protocols.http.records.stored_records import view_of
from logmq.protocols.http.requests.bodies import query_of
from logmq.protocols.http.requests.long_poll import wait_for_disconnect
from logmq.security.access import Operation, ResourceType
from logmq.wire.http.records import StreamQuery

_GOING_AWAY, _POLICY, _FAILED = 1001, 1008, 1011
_LAST_TIME_MAX_S = 1.0
"""How long the end of a stream may wait for the client to read what precedes it."""


class Opening(NamedTuple):
    """A checked request to subscribe."""

    hub: Hub
    subscribe: Callable[[HttpOutput], Subscriber]


def _last_id(connection: HTTPConnection, query: StreamQuery) -> str | None:
    return connection.headers.get("last-event-id") or query.after


async def _open(connection: HTTPConnection, query: StreamQuery, format: EventFormat) -> Opening:
    """Check the request and find its start. Raises: LogMQError."""
    context, hub = context_of(connection), hub_of(connection)
    access_of(connection).require(Operation.READ, ResourceType.TOPIC, connection.path_params["topic"])
    if query.key is not None:
        follower = await _follower(connection, query, key_of(query.key, is_base64=query.base64))
        view = view_of(query, query.values)
        return Opening(hub, partial(KeySubscription, context, session_of(connection), follower, view, format))

    topic = await context.broker.topics.find(connection.path_params["topic"])
    selection = Selection(topic, query.partition, view_of(query, query.values), query.rate_max, format)
    await context.broker.refresh_bounds(followed(topic, query.partition))
    if (last_id := _last_id(connection, query)) is not None:
        start = after_event(context, topic, query.partition, last_id)
    elif query.offset == LATEST:
        start = Start(hub.tail(selection), [])
    else:
        start = await at_offset(context, topic, query.partition, query.offset)
    return Opening(hub, partial(LiveSubscription, context, session_of(connection), hub, selection, start))


async def _follower(connection: HTTPConnection, query: StreamQuery, key: bytes) -> KeyFollower:
    """A follower at the start of a key's stream. Raises: LogMQError."""
    if query.partition is not None or query.rate_max is not None:
        raise InvalidInput("key cannot be used with partition or rate_max", "key")

    broker = context_of(connection).broker
    follower = KeyFollower(broker, connection.path_params["topic"], key)
    with suppress(UnknownTopic):  # the stream waits for it
        await check_keyed(broker, await broker.topics.find(follower.topic))

    if (last_id := _last_id(connection, query)) is not None:
        position, _ = split_origin(last_id)
        await follower.seek(position, "Last-Event-ID")
    elif "offset" in connection.query_params:
        with suppress(UnknownTopic):  # all its records will be new
            await follower.seek(query.offset, "offset")
    return follower


# -- Server-Sent Events ----------------------------------------------------------------------------------------------


async def stream(request: Request) -> Response:
    """Stream new records as Server-Sent Events until the client disconnects."""
    format = UNCHUNKED_EVENTS if request.scope["http_version"] == "1.0" else SERVER_SENT_EVENTS
    query = query_of(request, StreamQuery)
    try:
        return EventStream(await _open(request, query, format))
    except UnknownTopic, UnknownPartition:
        _, origin = split_origin(_last_id(request, query) or "")
        if origin is None or not context_of(request).broker.epochs.is_before_loss(origin.epoch):
            raise
    # The topic was lost rather than deleted, so its producers will create it again.
    return Response(RETRY_LATER, media_type=EventStream.media_type, headers={"Cache-Control": "no-store"})


class EventStream(Response):
    """Sends head and end of the response by ASGI, and everything in between by the connection's output."""

    media_type = "text/event-stream"

    def __init__(self, opening: Opening) -> None:
        self._opening = opening
        self.status_code = 200
        self.background = None
        self.init_headers({"Cache-Control": "no-store", "X-Accel-Buffering": "no"})
        del self.headers["content-length"]

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Stream until the client leaves, the broker stops, or the stream cannot continue."""
        await send({"type": "http.response.start", "status": 200, "headers": self.raw_headers})
        if scope["method"] != "HEAD":
            await self._stream(output_of(scope), receive)
        await send({"type": "http.response.body", "body": b"", "more_body": False})

    async def _stream(self, output: HttpOutput, receive: Receive) -> None:
        async with self._opening.subscribe(output) as subscription:
            gone = asyncio.ensure_future(wait_for_disconnect(receive))
            try:
                await _first_of(gone, subscription.ended, self._opening.hub.stopping)
            finally:
                gone.cancel()
        too_slow = subscription.ended.done() and subscription.ended.result() is SubscriptionEnd.TOO_SLOW
        if too_slow or not await output.drained(_LAST_TIME_MAX_S):
            output.abort()


async def _first_of(*futures: asyncio.Future[Any]) -> None:
    await asyncio.wait(futures, return_when=asyncio.FIRST_COMPLETED)


# -- WebSocket -------------------------------------------------------------------------------------------------------


async def stream_socket(socket: WebSocket) -> None:
    """Send records as they arrive, and answers to what the client produces."""
    try:
        query = query_of(socket, StreamQuery)
        opening = await _open(socket, query, SOCKET_MESSAGES)
    except LogMQError as error:
        await socket.send_denial_response(answer_error(error))
        return
    await socket.accept()
    output = output_of(socket.scope)
    assert isinstance(output, SocketOutput)
    async with opening.subscribe(output) as subscription:
        producer = SocketProducer(
            socket, context_of(socket), session_of(socket), socket.path_params["topic"], query.partition
        )
        listening = asyncio.ensure_future(producer.listen())
        await _first_of(listening, subscription.ended, opening.hub.stopping)
    if subscription.ended.done() and subscription.ended.result() is SubscriptionEnd.TOO_SLOW:
        output.close(_POLICY, "too slow")
    listening.cancel()
    await asyncio.wait({listening}, timeout=_LAST_TIME_MAX_S)
    if subscription.ended.done():
        output.close(_FAILED, "the stream cannot continue")
    else:
        output.close(_GOING_AWAY, "the broker is stopping")
