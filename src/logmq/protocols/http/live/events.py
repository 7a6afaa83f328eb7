"""Encodes records and other events as the bytes sent to subscribers.

    Server-Sent Events (WHATWG HTML, 9.2), in chunks if the client speaks HTTP/1.1:
        id: 41
        data: {"partition": 0, "offset": 41, ...}

        id: 41@31064400-1799    after the events that are sent together; EventSource reconnects with this id

    WebSocket (RFC 6455), each a text frame:   {"type": "record", "position": "41", "record": {"partition": 0, ...}}

Everything is framed once, here, so that the same bytes can be written to every subscriber.
"""

import struct
from collections.abc import Callable, Sequence
from typing import Protocol

import msgspec

from logmq.protocols.http.live.positions import Origin
from logmq.protocols.http.requests.bodies import event_of
from logmq.wire.http.problems import Problem
from logmq.wire.http.records import RecordAnswer

_RETRY_MS = 2000
"""Time after which EventSource reconnects. A restart of the broker takes a fraction of a second."""
RETRY_LATER = f"retry: {_RETRY_MS}\n\n".encode()
"""A stream without events. Unlike an error status, it lets EventSource try again."""


class EventFormat(Protocol):
    """The encoding for one kind of subscriber."""

    name: str
    keep_alive: bytes
    """Sent after a while of silence; empty if the connection handles that itself."""

    def begin(self, position: str, origin: Origin | None) -> bytes:
        """The start of the stream, from which a client continues if it loses the connection before the first record."""
        ...

    def reached(self, position: str, origin: Origin | None) -> bytes:
        """An event that lets the client resume here, even if the broker loses some of the records sent so far."""
        ...

    def records(self, records: Sequence[RecordAnswer], around: tuple[str, str]) -> bytes:
        """Records of one partition; `around` is the text before and after their offsets in positions."""
        ...

    def skipped(self, count: int, position: str) -> bytes:
        """Report how many records were skipped; `position` follows the last one that was sent or skipped."""
        ...

    def problem(self, problem: Problem) -> bytes:
        """A problem to report to the subscriber, usually before the end."""
        ...


class ServerSentEvents:
    """The encoding for an EventSource: Server-Sent Events."""

    def __init__(self, name: str, frame: Callable[[bytes], bytes]) -> None:
        """`frame` makes a part of the response's body out of an event."""
        self.name = name
        self._frame = frame
        self.keep_alive = frame(b":\n\n")

    def begin(self, position: str, origin: Origin | None) -> bytes:
        """An event without data only sets the id."""
        return self._frame(f"retry: {_RETRY_MS}\nid: {position}\n\n".encode()) + self.reached(position, origin)

    def reached(self, position: str, origin: Origin | None) -> bytes:
        """An id with its origin, in an event of its own, since programs read the ids of records as offsets."""
        return b"" if origin is None else self._frame(f"id: {position}@{origin}\n\n".encode())

    def records(self, records: Sequence[RecordAnswer], around: tuple[str, str]) -> bytes:
        """One event for each record."""
        before, after = f"id: {around[0]}".encode(), f"{around[1]}\ndata: ".encode()
        pieces: list[bytes] = []
        for record in records:
            pieces += (before, b"%d" % record.offset, after, _encode(record), b"\n\n")
        return self._frame(b"".join(pieces))

    def skipped(self, count: int, position: str) -> bytes:
        """A named event."""
        return self._frame(f'event: skipped\nid: {position}\ndata: {{"count":{count}}}\n\n'.encode())

    def problem(self, problem: Problem) -> bytes:
        """A named event."""
        return self._frame(event_of("problem", problem))


class SocketMessages:
    """The encoding for WebSockets."""

    name = "socket"
    keep_alive = b""  # pings do that

    def begin(self, position: str, origin: Origin | None) -> bytes:
        """A message with the start of the stream."""
        origin = origin or Origin(0)
        return _frame(_encode({"type": "begin", "position": position, "epoch": origin.epoch, "origin": str(origin)}))

    def reached(self, position: str, origin: Origin | None) -> bytes:
        """Nothing: the client adds the origin from `begin` itself."""
        return b""

    def records(self, records: Sequence[RecordAnswer], around: tuple[str, str]) -> bytes:
        """One message for each record."""
        before = f'{{"type":"record","position":"{around[0]}'.encode()
        after = f'{around[1]}","record":'.encode()
        return b"".join([_frame(b"%b%d%b%b}" % (before, record.offset, after, _encode(record))) for record in records])

    def skipped(self, count: int, position: str) -> bytes:
        """A message of its own type."""
        return _frame(_encode({"type": "skipped", "count": count, "position": position}))

    def problem(self, problem: Problem) -> bytes:
        """A message of its own type."""
        return _frame(problem_message(problem))


def problem_message(problem: Problem, id: msgspec.Raw | None = None) -> bytes:
    """A problem as a message; `id` is that of the message that it answers."""
    about = {} if id is None else {"id": id}
    return _encode({**msgspec.to_builtins(problem), **about, "type": "problem"})


_encode = msgspec.json.Encoder().encode


def _chunk(data: bytes) -> bytes:
    return b"%x\r\n%b\r\n" % (len(data), data)


_TEXT_FRAME = 0x81
_MEDIUM, _LARGE = struct.Struct(">BBH"), struct.Struct(">BBQ")


def _frame(data: bytes) -> bytes:
    """A server's text message in a single frame, neither masked nor compressed."""
    size = len(data)
    if size < 126:
        return bytes((_TEXT_FRAME, size)) + data
    if size < 1 << 16:
        return _MEDIUM.pack(_TEXT_FRAME, 126, size) + data
    return _LARGE.pack(_TEXT_FRAME, 127, size) + data


SERVER_SENT_EVENTS = ServerSentEvents("sse", _chunk)
UNCHUNKED_EVENTS = ServerSentEvents("unchunked sse", bytes)
"""For clients of HTTP/1.0, such as proxies: the events end with the connection."""
SOCKET_MESSAGES = SocketMessages()
