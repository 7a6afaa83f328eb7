"""Answers the handshakes of tunnels (`wire/tunnel.py`), and passes their connections on to the server.

A handshake needs no login and grants nothing: its cookies and credentials are ignored, and the client logs in inside.
"""

import asyncio
from collections.abc import Awaitable, Callable

from starlette.requests import HTTPConnection
from starlette.types import ASGIApp, Receive, Scope, Send

from logmq.errors import LogMQError
from logmq.protocols.http.problems import CrossSite, RequestProblem, answer_error
from logmq.wire.tunnel import BROKER_PARAMETER, PATH, Tunnel

HAND_OVER = "logmq.hand_over"
"""An ASGI extension of WebSockets: their transport, and their `Accept`."""
type Accept = Callable[[], bool]
"""Completes the handshake, and leaves the transport to the caller. Returns False if the client has gone."""
type OpenTunnel = Callable[[str, list[tuple[bytes, bytes]], asyncio.Transport, Accept], Awaitable[None]]
"""Serves a client that wants the broker at this address, or any if that is empty. It gets the headers too.

Raises: LogMQError.
"""


class TunnelHandshakes:
    """ASGI middleware between the guard and the sessions."""

    def __init__(self, app: ASGIApp, open_tunnel: OpenTunnel) -> None:
        self._app = app
        self._open_tunnel = open_tunnel

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Open a tunnel if this ASGI request is the handshake of one. Pass any other request on to the application."""
        if scope["type"] != "websocket" or scope["path"] != PATH:
            await self._app(scope, receive, send)
            return

        request = HTTPConnection(scope)
        transport, accept = scope["extensions"][HAND_OVER]
        try:
            # Not even for an allowed origin: inside a tunnel, a page could send any header that it likes.
            if "origin" in request.headers:
                raise CrossSite("web pages cannot open a tunnel; use the HTTP API")
            if isinstance(transport, Tunnel):
                raise RequestProblem("a tunnel cannot be opened inside another")
            await self._open_tunnel(request.query_params.get(BROKER_PARAMETER, ""), scope["headers"], transport, accept)
        except LogMQError as error:
            await answer_error(error)(scope, receive, send)
