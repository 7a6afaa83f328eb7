"""One WebSocket: connects the sans-I/O protocol of `websockets` to a transport and to the ASGI application.

uvicorn's class for this is missing from its older releases, and lacks backpressure and pings in many later ones.
"""

import asyncio
import logging
from collections.abc import Callable, Iterable
from http import HTTPStatus
from typing import cast

from starlette.types import ASGIApp, Message, Scope
from websockets.datastructures import Headers
from websockets.frames import CloseCode, Frame, Opcode
from websockets.http11 import Request, Response
from websockets.protocol import State
from websockets.server import ServerProtocol

from logmq.diagnostics.log_relay import logger
from logmq.limits import HTTP_SOCKET_CLOSE_TIME_MAX_S, HTTP_SOCKET_MESSAGE_SIZE_MAX, HTTP_SOCKET_PING_INTERVAL_S
from logmq.protocols.http.access.tunnels import HAND_OVER
from logmq.protocols.http.connection.output import EXTENSION, HttpOutput
from logmq.runtime.transit import Share, Transit, Upload

LIBRARY_LOG = logger("logmq.protocols.http.uvicorn").logger
"""Replaces the loggers of uvicorn and websockets, which belong to the program that the broker may run in."""
LIBRARY_LOG.setLevel(logging.WARNING)  # else a line or two for each WebSocket

_log = logger(__name__)


class SocketConnection(asyncio.Protocol):
    """Takes over from an HTTP connection that has parsed a handshake, and runs the application for it."""

    transport: asyncio.Transport

    def __init__(
        self,
        app: ASGIApp,
        scope: Scope,
        loop: asyncio.AbstractEventLoop,
        on_lost: Callable[[asyncio.BaseProtocol], None],
        transit: Transit,
    ) -> None:
        self._app = app
        self._scope = scope
        self._loop = loop
        self._on_lost = on_lost
        self._unread = Share(transit.answers)
        self._upload = Upload(transit.uploads, self._read_on)
        self._frame_size = 0
        """About the bytes that have arrived of an unfinished frame."""
        self._protocol = ServerProtocol(state=State.OPEN, max_size=HTTP_SOCKET_MESSAGE_SIZE_MAX, logger=LIBRARY_LOG)
        self._response = self._protocol.accept(Request(scope["path"], _decode_headers(scope["headers"])))
        self._is_accepted = False
        self._is_handed_over = False
        self._is_reading = True
        self._inbox: asyncio.Queue[Message] = asyncio.Queue()
        self._fragments = bytearray()
        self._is_text = False
        self._is_ping_unanswered = False
        self._held_pong = b""
        self._timer: asyncio.TimerHandle | None = None
        """For the next ping, or for the deadline of the closing handshake."""
        self._task: asyncio.Task[None] | None = None
        self.writable = asyncio.Event()
        self.writable.set()

    # -- called by the transport and the server ----------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Start the application, unless the handshake is invalid."""
        self.transport = cast(asyncio.Transport, transport)
        if self._scope.pop("method") != "GET":
            self._response = self._protocol.reject(HTTPStatus.METHOD_NOT_ALLOWED, "A WebSocket begins with GET.\n")
            self._response.headers["Allow"] = "GET"
        if self._response.status_code != HTTPStatus.SWITCHING_PROTOCOLS:
            self._refuse(self._response)
            return

        self._set_reading(False)  # no frame may be answered before the handshake is
        self._scope["extensions"] |= {
            EXTENSION: SocketOutput(self),
            HAND_OVER: (self.transport, self._hand_over),
            "websocket.http.response": {},
        }
        self._inbox.put_nowait({"type": "websocket.connect"})
        self._task = self._loop.create_task(self._run_application())

    def connection_lost(self, exc: Exception | None) -> None:
        """Wake the application, whether it waits to receive or to send."""
        if self._timer is not None:
            self._timer.cancel()
        self._inbox.put_nowait({"type": "websocket.disconnect", "code": CloseCode.ABNORMAL_CLOSURE})
        self.writable.set()
        self._unread.release()
        self._upload.release()
        self._on_lost(self)

    def data_received(self, data: bytes) -> None:
        """Pass whole messages to the application, and answer control frames."""
        was_open = self._protocol.state is State.OPEN
        self._is_ping_unanswered = False
        self._protocol.receive_data(data)
        frames = cast(list[Frame], self._protocol.events_received())
        if was_open:
            try:
                for frame in frames:
                    self._assemble(frame)
            except UnicodeDecodeError:
                self._protocol.fail(CloseCode.INVALID_DATA, "a text message is not UTF-8")
            self._frame_size = 0 if frames else self._frame_size + len(data)
            self._read_on()

        if was_open and self._protocol.state is not State.OPEN and self._protocol.close_rcvd is None:
            self._close_after_bad_input()
        elif self.writable.is_set() or self._protocol.state is not State.OPEN:
            self._flush()
        elif pongs := self._protocol.data_to_send():
            # They would pile up for a client that does not read. The last one is enough (RFC 6455, 5.5.3).
            self._held_pong = pongs[-1]

    def pause_writing(self) -> None:
        """Apply backpressure until the client has read more."""
        self.writable.clear()
        self._unread.hold_for_client(self.transport.get_write_buffer_size())

    def resume_writing(self) -> None:
        """End the backpressure."""
        self.writable.set()
        self._unread.release()
        if self._held_pong and self.is_open():
            self._write(self._held_pong)
            self._held_pong = b""

    def shutdown(self) -> None:
        """The broker is stopping. The handler of an accepted WebSocket notices that, and closes it by itself."""
        if not self._is_accepted:
            self._refuse(self._protocol.reject(HTTPStatus.SERVICE_UNAVAILABLE, "The broker is stopping.\n"))

    def close(self, code: int, reason: str) -> None:
        """Close after all pending data. A client that does not read or answer it is dropped after a while."""
        if self.is_open():
            self._protocol.send_close(code, reason)
            self._set_reading(True)
            self._set_timer(HTTP_SOCKET_CLOSE_TIME_MAX_S, self.transport.abort)
            self._flush()

    # -- the application ---------------------------------------------------------------------------------------------

    async def _run_application(self) -> None:
        try:
            await self._app(self._scope, self._receive, self._send)
        except Exception:
            _log.exception("a WebSocket failed unexpectedly")
        if self._is_handed_over:
            return

        # Neither has an effect if the application has closed or refused the WebSocket, as it should.
        if self._is_accepted:
            self.close(CloseCode.INTERNAL_ERROR, "internal error")
        else:
            self._refuse(self._protocol.reject(HTTPStatus.INTERNAL_SERVER_ERROR, "Internal error.\n"))

    def _hand_over(self) -> bool:
        """Complete the handshake, and leave the transport to the caller. Returns False if the client has gone."""
        if not self.is_open():
            return False
        self._is_handed_over = True
        self._set_reading(True)
        self._write(self._response.serialize())
        self._on_lost(self)
        return True

    async def _receive(self) -> Message:
        message = await self._inbox.get()
        self._read_on()
        return message

    def _read_on(self) -> None:
        """Read once the application has taken all messages, unless a large one has to wait for memory."""
        if self._inbox.empty() and self._is_accepted:
            received_size = len(self._fragments) + self._frame_size if self.is_open() else 0
            self._set_reading(self._upload.admits_unannounced(received_size, HTTP_SOCKET_MESSAGE_SIZE_MAX))

    async def _send(self, message: Message) -> None:
        """Carry out one of the ASGI messages that LogMQ's handlers use. Does nothing once the WebSocket is closing."""
        await self.writable.wait()
        if not self.is_open():
            return

        match message["type"]:
            case "websocket.accept":
                self._is_accepted = True
                self._response.headers["Server"] = "logmq"
                self._set_reading(True)
                self._set_timer(HTTP_SOCKET_PING_INTERVAL_S, self._ping)
                self._write(self._response.serialize())
            case "websocket.send":
                self._protocol.send_text(message["text"].encode())
                self._flush()
            case "websocket.http.response.start":
                status = HTTPStatus(message["status"])
                headers = _decode_headers(message["headers"])
                headers.setdefault("Date", self._response.headers["Date"])
                headers.setdefault("Connection", "close")
                self._response = Response(status.value, status.phrase, headers)
            case "websocket.http.response.body":
                self._response.body = message["body"]
                self._refuse(self._response)
            case other:
                raise AssertionError(f"unsupported ASGI message {other}")

    # -- frames ------------------------------------------------------------------------------------------------------

    def _assemble(self, frame: Frame) -> None:
        """Add a frame to the current message. Raises: UnicodeDecodeError."""
        if frame.opcode in (Opcode.TEXT, Opcode.BINARY):
            self._is_text = frame.opcode is Opcode.TEXT
        elif frame.opcode is not Opcode.CONT:
            return
        self._fragments += frame.data
        if not frame.fin:
            return

        if self._is_text:
            self._inbox.put_nowait({"type": "websocket.receive", "text": self._fragments.decode()})
        else:
            self._inbox.put_nowait({"type": "websocket.receive", "bytes": bytes(self._fragments)})
        self._fragments.clear()
        self._set_reading(False)  # until the application has taken it

    def _ping(self) -> None:
        # While messages wait in the inbox or for memory, nothing is read, and so neither is a pong.
        is_application_behind = not self._inbox.empty() and self.writable.is_set()
        if self._is_ping_unanswered and not (is_application_behind or self._upload.is_paused):
            self._protocol.fail(CloseCode.INTERNAL_ERROR, "keepalive ping timeout")
        else:
            self._is_ping_unanswered = True
            self._protocol.send_ping(b"")
            self._set_timer(HTTP_SOCKET_PING_INTERVAL_S, self._ping)
        self._flush()

    def _flush(self) -> None:
        for data in self._protocol.data_to_send():
            if data:
                self._write(data)
            else:  # the protocol's signal to end the connection
                self._end()

    def _close_after_bad_input(self) -> None:
        """Send the close frame, and let the protocol discard all input until the client closes too.

        The client may still be sending. Closing now would reset the connection before it has read the reason.
        """
        self._write(b"".join(self._protocol.data_to_send()))
        if self.transport.can_write_eof() and not self.transport.is_closing():  # TLS cannot
            self.transport.write_eof()
        self._set_reading(True)
        self._set_timer(HTTP_SOCKET_CLOSE_TIME_MAX_S, self.transport.abort)

    def _refuse(self, response: Response) -> None:
        self._write(response.serialize())
        self._end()

    def _write(self, data: bytes) -> None:
        if not self.transport.is_closing():
            self.transport.write(data)

    def _end(self) -> None:
        if not self.transport.is_closing():
            self._set_timer(HTTP_SOCKET_CLOSE_TIME_MAX_S, self.transport.abort)
            self.transport.close()

    def is_open(self) -> bool:
        """Whether frames may still be sent."""
        return self._protocol.state is State.OPEN and not self.transport.is_closing()

    def _set_reading(self, is_reading: bool) -> None:
        if is_reading == self._is_reading or self.transport.is_closing():
            return
        self._is_reading = is_reading
        if is_reading:
            self.transport.resume_reading()
        else:
            self.transport.pause_reading()

    def _set_timer(self, delay_s: float, action: Callable[[], None]) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = self._loop.call_later(delay_s, action)


def _decode_headers(headers: Iterable[tuple[bytes, bytes]]) -> Headers:
    return Headers([(name.decode("latin-1"), value.decode("latin-1")) for name, value in headers])


class SocketOutput(HttpOutput):
    """The output of a WebSocket."""

    __slots__ = ("_connection",)

    def __init__(self, connection: SocketConnection) -> None:
        super().__init__(connection.transport, connection.writable.wait)
        self._connection = connection

    def write(self, data: bytes) -> None:
        """Send whole frames, unless the close frame has been sent. Never waits."""
        if self._connection.is_open():
            self._transport.write(data)

    def close(self, code: int, reason: str) -> None:
        """Close the WebSocket after all pending data."""
        self._connection.close(code, reason)
