"""One WebSocket: uvicorn's protocol, with an output, and closed by its handler when the broker stops."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from typing import Any, cast

from uvicorn.protocols.websockets.websockets_sansio_impl import WebSocketsSansIOProtocol

from logmq.limits import HTTP_SOCKET_CLOSE_TIME_MAX_S
from logmq.log_relay import logger
from logmq.protocols.client_identity import principal_of
from logmq.protocols.http.access.sessions import PEER
from logmq.protocols.http.connection.output import EXTENSION, HttpOutput

UVICORN_LOG = logger("logmq.protocols.http.uvicorn")
"""Used instead of uvicorn's own loggers, which belong to the program that the broker may run in."""
UVICORN_LOG.setLevel(logging.WARNING)  # else a line or two for each WebSocket


class SocketConnection(WebSocketsSansIOProtocol):
    """Parses messages and runs the application for the connection."""

    on_lost: Callable[[asyncio.BaseProtocol], None] | None = None
    """Called when the connection is gone."""

    def __init__(self, *arguments: Any, **keywords: Any) -> None:
        super().__init__(*arguments, **keywords)
        self.logger = self.conn.logger = UVICORN_LOG
        self.conn.debug = False

    def connection_lost(self, exc: Exception | None) -> None:
        """See uvicorn."""
        super().connection_lost(exc)
        if self.on_lost is not None:
            self.on_lost(self)

    def handle_connect(self, event: Any) -> None:
        """See uvicorn. The application starts in the next turn of the loop."""
        super().handle_connect(event)
        if not self.close_sent:
            cast(Any, self.scope)["extensions"] |= {EXTENSION: SocketOutput(self), PEER: principal_of(self.transport)}

    async def send(self, message: Any) -> None:
        """See uvicorn, which would treat a refused handshake as an unanswered one."""
        await super().send(message)
        if self.initial_response is not None and self.close_sent:
            self.handshake_complete = True

    def shutdown(self) -> None:
        """The broker is stopping: handlers notice it and close with the appropriate code."""
        if not self.handshake_complete:
            super().shutdown()

    def close(self, code: int, reason: str) -> None:
        """Close after all pending data. A client that does not read or answer it is dropped after a while."""
        if self.close_sent or self.transport.is_closing():
            return
        self.stop_keepalive()
        self.conn.send_close(code, reason)
        self.transport.write(b"".join(self.conn.data_to_send()))
        self.close_sent = True
        if self.read_paused:
            self.read_paused = False
            self.transport.resume_reading()
        self.close_timer = self.loop.call_later(HTTP_SOCKET_CLOSE_TIME_MAX_S, self.transport.abort)


class SocketOutput(HttpOutput):
    """The output of a WebSocket."""

    __slots__ = ("_connection",)

    def __init__(self, connection: SocketConnection) -> None:
        super().__init__(connection.transport, connection.writable.wait)
        self._connection = connection

    def close(self, code: int, reason: str) -> None:
        """See `SocketConnection.close`."""
        self._connection.close(code, reason)
