"""A tunnel: the bytes of one connection to a broker, inside a WebSocket, so that they pass an HTTP router.

    GET /tunnel                     the handshake of RFC 6455, for whichever broker the router chooses
    GET /tunnel?broker=HOST:PORT    for the member of its cluster that advertises this address
    binary messages                 the bytes, in both directions. Where a message ends means nothing
    pongs                           the client's heartbeat, which gets no answer (RFC 6455, 5.5.3)

docs/adr/0040-connections.md has the reasons.
"""

import asyncio
import logging
from collections.abc import Iterable
from typing import Any, cast

from websockets.exceptions import WebSocketException
from websockets.frames import CloseCode, Frame, Opcode
from websockets.protocol import Protocol, State

from logmq.limits import TUNNEL_MESSAGE_SIZE_MAX
from logmq.model import Octets

PATH = "/tunnel"
BROKER_PARAMETER = "broker"

NO_LOG = logging.Logger("logmq.tunnel", logging.CRITICAL)
"""For the library, whose debug lines would show the frames, and with them passwords."""

_DATA = (Opcode.BINARY, Opcode.CONT)
_OPEN = State.OPEN


def raise_foreign(error: BaseException | None) -> None:
    """Raise an error that the library's parser has caught, unless bad input explains it.

    It catches everything, even what a signal handler raises to enforce the program's own deadline.
    """
    if error is not None and not isinstance(error, WebSocketException | ValueError | EOFError | NotImplementedError):
        raise error


class Framing:
    """Turns bytes into frames and back, for either end of an open WebSocket. It does no I/O."""

    def __init__(self, websocket: Protocol) -> None:
        self._websocket = websocket
        self.has_ended = False
        """Whether the other end has closed the WebSocket, or has violated its protocol."""
        self.frame_count = 0
        """The frames received so far."""

    def decode(self, data: bytes) -> bytes:
        """The payload of the frames that this data completes. Afterwards there may be `replies`."""
        websocket = self._websocket
        websocket.receive_data(data)
        frames = cast("list[Frame]", websocket.events_received())
        self.frame_count += len(frames)

        pieces = []
        for frame in frames:
            if frame.opcode in _DATA:
                pieces.append(frame.data)
            elif frame.opcode is Opcode.TEXT:
                self.has_ended = True
                break
        if websocket.state is not _OPEN:
            raise_foreign(websocket.parser_exc)
            self.has_ended |= websocket.close_rcvd is not None or websocket.parser_exc is not None
        return b"".join(pieces)

    def replies(self) -> bytes:
        """The answers to pings and to a close frame. The next frames begin with them unless they are taken here."""
        return b"".join(self._websocket.data_to_send())

    def encode(self, data: Octets) -> bytes:
        """The frames for this data. It is dropped once the WebSocket is closing."""
        websocket = self._websocket
        if websocket.state is _OPEN:
            for start in range(0, len(data), TUNNEL_MESSAGE_SIZE_MAX):
                websocket.send_binary(data[start : start + TUNNEL_MESSAGE_SIZE_MAX])
        return self.replies()

    def heartbeat(self) -> bytes:
        """A frame without any effect."""
        if self._websocket.state is _OPEN:
            self._websocket.send_pong(b"")
        return self.replies()

    def goodbye(self) -> bytes:
        """The close frame, unless it has been sent."""
        if self._websocket.state is _OPEN:
            self._websocket.send_close(CloseCode.NORMAL_CLOSURE)
        return self.replies()


class Tunnel(asyncio.Transport, asyncio.Protocol):
    """One end of a tunnel: the protocol of the outer connection, and the transport of the inner one.

    It buffers at most one frame, so flow control and the state of the socket are those of the outer connection.
    """

    _outer: asyncio.Transport
    """Set by `connection_made`."""

    def __init__(self, framing: Framing, inner: asyncio.Protocol) -> None:
        super().__init__()
        self._framing = framing
        self._inner = inner
        self._has_written_eof = False

    # -- called by the outer transport -------------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Take over a connection whose handshake is done."""
        self._outer = cast(asyncio.Transport, transport)
        self._inner.connection_made(self)

    def data_received(self, data: bytes) -> None:
        """Pass the payload on, and answer control frames."""
        framing = self._framing
        payload = framing.decode(data)
        replies = framing.replies()
        # Pongs must not pile up for a peer that does not read.
        if replies and not self._has_written_eof and self.get_write_buffer_size() < TUNNEL_MESSAGE_SIZE_MAX:
            self._send(replies)
        if payload:
            self._inner.data_received(payload)
        if framing.has_ended:
            self.close()

    def pause_writing(self) -> None:
        """Pass the backpressure on."""
        self._inner.pause_writing()

    def resume_writing(self) -> None:
        """End the backpressure."""
        self._inner.resume_writing()

    def connection_lost(self, exc: Exception | None) -> None:
        """End the inner connection. It is never half closed, so a request that was cut short cannot count as whole."""
        inner = self._inner
        self._inner = asyncio.Protocol()  # the cycle would keep its buffers until a garbage collection
        inner.connection_lost(exc)

    # -- called by the inner protocol --------------------------------------------------------------------------------

    def write(self, data: Octets) -> None:
        """Send bytes."""
        self._send(self._framing.encode(data))

    def writelines(self, list_of_data: Iterable[Octets]) -> None:
        """Send several pieces, in as few frames as possible."""
        self.write(b"".join(list_of_data))

    def _send(self, frames: bytes) -> None:
        if frames and not self._outer.is_closing():
            self._outer.write(frames)

    def can_write_eof(self) -> bool:
        """A close frame says it, also over TLS."""
        return True

    def write_eof(self) -> None:
        """Ask the other end to close, once it has read everything."""
        self._has_written_eof = True
        self._send(self._framing.goodbye())

    def close(self) -> None:
        """Close the connection after all pending data."""
        if not self._outer.is_closing():
            self._send(self._framing.goodbye())
            self._outer.close()

    def abort(self) -> None:
        """Close the connection at once."""
        self._outer.abort()

    def is_closing(self) -> bool:
        """Whether the connection is closing or closed."""
        return self._outer.is_closing()

    def pause_reading(self) -> None:
        """Receive nothing until `resume_reading`."""
        self._outer.pause_reading()

    def resume_reading(self) -> None:
        """Receive again."""
        self._outer.resume_reading()

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        """Set when the backpressure begins and ends."""
        self._outer.set_write_buffer_limits(high, low)

    def get_write_buffer_size(self) -> int:
        """The bytes of the frames that wait to be sent."""
        return self._outer.get_write_buffer_size()

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        """A fact about the outer connection."""
        return self._outer.get_extra_info(name, default)

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        """Replace the inner protocol, which must have `data_received`."""
        self._inner = cast(asyncio.Protocol, protocol)
