"""Sends a whole request to another broker, and passes the response to the client as it arrives."""

import asyncio
from collections.abc import AsyncIterator, Coroutine
from contextlib import suppress
from typing import Any

from starlette.requests import ClientDisconnect, Request
from starlette.responses import Response, StreamingResponse

from logmq.errors import LogMQError
from logmq.limits import PEER_CALL_TIME_MAX_S
from logmq.peers.peers import PeerClient
from logmq.protocols.http.access.sessions import session_of
from logmq.protocols.http.context import context_of
from logmq.protocols.http.forwarding.calls import (
    HTTP,
    HTTP_END,
    HTTP_MORE,
    ForwardedRequest,
    Headers,
    ResponseId,
    ResponseStart,
)
from logmq.protocols.http.requests.long_poll import wait_for_disconnect
from logmq.security.session import Session
from logmq.storage.engine import Node

_KEPT_HERE = frozenset({b"authorization", b"cookie", b"connection", b"content-length", b"transfer-encoding", b"expect"})
"""Headers about the client's connection, or with its credentials."""


async def forward(request: Request, body: bytes, node: Node, peer_client: PeerClient) -> Response:
    """The response of another broker, which may be a long stream.

    Raises: PeerUnreachable: nothing was sent. NotLeader: nothing was done, since it does not lead the table.
        Unavailable: the outcome is unknown. ClientDisconnect.
    """
    wait_s = context_of(request).config.stream_long_poll_ms / 1000
    call = peer_client.ask(node, HTTP, _forwarded_request(request), (body,), PEER_CALL_TIME_MAX_S + wait_s)
    answer = await (_unless_disconnected(request, call) if request.method == "GET" else call)
    fields: ResponseStart = answer.fields
    response: Response
    if fields.number is None:
        response = Response(answer.body, fields.status)
    else:
        pieces = _pieces(answer.body, fields.number, node, peer_client, session_of(request))
        response = StreamingResponse(pieces, fields.status)
    response.raw_headers = list(fields.headers)
    return response


def _forwarded_request(request: Request) -> ForwardedRequest:
    session, scope = session_of(request), request.scope
    headers: Headers = [(name, value) for name, value in scope["headers"] if name not in _KEPT_HERE]
    user = None if session.method is None else session.principal.name
    return ForwardedRequest(
        request.method, scope["path"], scope["query_string"], scope["scheme"], headers, session.address, user,
        session.method, session.client_address,
    )  # fmt: skip


async def _unless_disconnected[T](request: Request, call: Coroutine[Any, Any, T]) -> T:
    """Wait for a response as long as the client is connected. Raises: ClientDisconnect."""
    task, disconnect = asyncio.ensure_future(call), asyncio.ensure_future(wait_for_disconnect(request.receive))
    try:
        await asyncio.wait([task, disconnect], return_when=asyncio.FIRST_COMPLETED)
        if not task.done():
            raise ClientDisconnect
        return task.result()
    finally:
        task.cancel()
        disconnect.cancel()


async def _pieces(
    first: bytes, number: int, node: Node, peer_client: PeerClient, session: Session
) -> AsyncIterator[bytes]:
    """The body. It ends early if the other broker does, or the client's login, which only this broker knows; clients
    that follow a stream then reconnect."""
    ended = False
    try:
        if first:
            yield first
        while not ended:
            more = await peer_client.ask(node, HTTP_MORE, ResponseId(number))
            if not session.admitted:
                return
            ended = more.fields.ended
            if more.body:
                yield more.body
    except LogMQError:
        ended = True
    finally:
        if not ended:
            with suppress(LogMQError):
                await peer_client.post(node, HTTP_END, ResponseId(number))
