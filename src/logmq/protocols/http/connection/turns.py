"""A connection's transport as its parts see it: reading can be paused, and answers write in turn.

    application --> uvicorn's cycle --> Turn --> transport

A turn only reports that a response ends the connection; the connection decides how.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Any, cast

from uvicorn.protocols.http.flow_control import FlowControl
from uvicorn.protocols.http.httptools_impl import RequestResponseCycle

from logmq.errors import Unavailable
from logmq.protocols.connection import ClientConnection
from logmq.protocols.http.problems import answer_error

_CLOSE = (b"connection", b"close")


class Flow(FlowControl):
    """Lets uvicorn pause the connection, with a hold on reading that overrides its requests to resume."""

    def __init__(self, connection: ClientConnection) -> None:
        super().__init__(connection.transport)
        self._connection = connection
        self._held = False

    def hold(self) -> None:
        """Read nothing until `release`."""
        self._held = True
        self.pause_reading()

    def release(self) -> None:
        """Read again."""
        self._held = False
        self.resume_reading()

    def pause_reading(self) -> None:
        """Stop reading from the client, as uvicorn requests."""
        self._connection.pause_reading()

    def resume_reading(self) -> None:
        """Read from the client again, as uvicorn requests, unless reading is on hold."""
        if not self._held:
            self._connection.resume_reading()


class Turn:
    """The transport as a response sees it.

    Head and body are sent by one system call if the whole body follows at once: that saves a tenth of the cost of a
    small request, and wakes the client only once.
    """

    __slots__ = ("_end", "_expects_body", "_head", "_transport", "_write_pieces")

    def __init__(
        self, transport: asyncio.Transport, write_pieces: Callable[[list[bytes]], None], end: Callable[[], None]
    ) -> None:
        self._transport = transport
        self._write_pieces = write_pieces
        self._end = end
        self._expects_body = False
        self._head = b""

    def expect_body(self, start: Any) -> None:
        """Look at the message that starts the response: if it has a length, the body follows at once."""
        self._expects_body = any(name == b"content-length" for name, _ in start["headers"])

    def write(self, data: bytes) -> None:
        """Write a part of the response, or keep it until the next one."""
        if self._expects_body:
            self._expects_body = False
            self._head = data
            return
        pieces = [self._head, data]
        self._head = b""
        if self._transport.is_closing():
            return
        # If the task that accepts a client is cancelled, uvloop closes the transport without calling
        # `connection_lost` or changing `is_closing`, and raises for a write.
        with suppress(RuntimeError):
            self._write_pieces(pieces)

    def is_closing(self) -> bool:
        """Whether nothing more can be written."""
        return self._transport.is_closing()

    def close(self) -> None:
        """Close the connection at the end of the response."""
        self._end()


def use_http_1_0(cycle: RequestResponseCycle) -> None:
    """Answer a client of HTTP/1.0: without the status 100, and without chunks, so that an answer of unknown length ends
    with the connection (RFC 9112, 6.3)."""
    send, is_endless = cycle.send, False

    async def send_plainly(message: Any) -> None:
        nonlocal is_endless
        if message["type"] == "http.response.start":
            is_endless = all(name != b"content-length" for name, _ in message["headers"])
            if is_endless:
                cycle.chunked_encoding = False
        elif is_endless:
            cycle.expected_content_length = len(message.get("body", b""))
        await send(message)

    cycle.waiting_for_100_continue = False
    cast(Any, cycle).send = send_plainly


async def answer(app: Any, cycle: RequestResponseCycle, scope: Any, receive: Any, send: Callable[[Any], Any]) -> None:
    """Run the application on a request whose cycle has a `Turn`.

    An answer that comes before the end of its request ends the connection: if it makes the client stop sending, the two
    sides would disagree about where the next request begins. Requests are only cancelled when the broker stops.
    """
    turn = cast(Turn, cycle.transport)

    async def send_announcing(message: Any) -> None:
        if cycle.more_body and not cycle.response_started:
            cycle.keep_alive = False
        if message["type"] == "http.response.start":
            if not cycle.keep_alive and _CLOSE not in message["headers"]:  # older releases of uvicorn omit it
                message = {**message, "headers": [*message["headers"], _CLOSE]}
            if scope["method"] != "HEAD":
                turn.expect_body(message)
        await send(message)

    try:
        if cycle.flow.write_paused and scope["method"] == "GET":
            await cycle.flow.drain()  # or its response would wait in memory, uncounted, behind the unread one
        await app(scope, receive, send_announcing)
    except asyncio.CancelledError:
        if not cycle.response_started:
            await answer_error(_STOPPED)(scope, receive, send_announcing)
        elif not cycle.response_complete:
            turn.close()


_STOPPED = Unavailable("the broker has stopped; whether anything was stored or changed is unknown")
