"""A connection to another broker, from the caller's side: many calls at a time, each with an id.

Requests are written in the order of the calls of `post`; answers come in any order. When a call is cancelled or times
out, the other side is notified and stops, unless it is changing something.

Since answers overtake each other, a ping tells a dead connection from a slow call. Only the pings are watched.
"""

import asyncio
import itertools
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass
from functools import cache
from math import inf
from typing import Any, NamedTuple, cast

import msgspec

from logmq.errors import LogMQError, PeerUnreachable, Unavailable
from logmq.limits import PEER_CALL_TIME_MAX_S
from logmq.model import Octets
from logmq.peers.wire import CANCEL, ERROR, GOODBYE, PING, BadPeer, PeerFrame, frame_of, read_frame
from logmq.runtime.clock import monotonic
from logmq.runtime.liveness import LOOK_S, SILENCE_S, Wait, Watchdog
from logmq.storage.engine import Node
from logmq.wire.failures import EncodedError, error_of

_PING_PAUSE_S = 1.0


@dataclass(frozen=True, slots=True)
class Procedure[Q, A]:
    """An RPC that another broker can serve: its name, and the types of its request and its response."""

    name: str
    request: type[Q]
    response: type[A]


@dataclass(frozen=True, slots=True)
class PeerResponse[A]:
    """A response: its decoded fields and its raw body."""

    fields: A
    body: bytes


@cache
def decoder(kind: Any) -> msgspec.msgpack.Decoder[Any]:
    """The decoder for the fields of a request or a response."""
    return msgspec.msgpack.Decoder(kind)


class _Ping(NamedTuple):
    id: int
    sent_s: float
    wait: Wait


class PeerLink:
    """A connection after its handshake. Belongs to the event loop's thread."""

    def __init__(
        self, node: Node, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, watchdog: Watchdog
    ) -> None:
        self._node = node
        self._watchdog = watchdog
        self._loop = asyncio.get_running_loop()
        self._said_goodbye = False
        self._reader = reader
        self._writer = writer
        self._ids = itertools.count(1)
        self._waiting: dict[int, asyncio.Future[PeerFrame]] = {}
        self._request_sizes: dict[int, int] = {}
        self._sending = asyncio.Lock()
        self._closed = False
        self._reading = asyncio.ensure_future(self._read())

        self._ping: _Ping | None = None
        self._next_ping = self._loop.call_later(_PING_PAUSE_S, self._send_ping)
        self._congested_s = -inf

    def congested_s(self) -> float:
        """When bytes last moved while a ping was stuck behind them, as on a slow link."""
        ping = self._ping
        if ping is not None and ping.wait.since_s > ping.sent_s + SILENCE_S:
            return ping.wait.since_s
        return self._congested_s

    @property
    def closed(self) -> bool:
        """Whether the connection has ended, even if `_read` has not noticed it yet."""
        return self._closed or self._writer.is_closing()

    async def post[Q, A](self, call: Procedure[Q, A], request: Q, body: Iterable[Octets] = ()) -> Posted[A]:
        """Send a request, waiting under backpressure. Raises: ConnectionError: the connection ended first."""
        id = next(self._ids)
        async with self._sending:  # keeps the order under backpressure
            if not self.closed:
                with suppress(OSError):
                    await self._writer.drain()
            if self.closed:
                raise ConnectionError(f"the connection to broker {self._node.node_id} has ended")
            answer = self._waiting[id] = self._loop.create_future()
            frame = frame_of(id, call.name, request, body)
            self._request_sizes[id] = sum(map(len, frame))
            self._writer.writelines(frame)
        return Posted(self, call, id, answer)

    def forget(self, id: int) -> None:
        """Drop the answer to a request, and cancel the call if it is not answered yet."""
        self._request_sizes.pop(id, None)
        if self._waiting.pop(id, None) is not None and not self.closed:
            self._writer.writelines(frame_of(id, CANCEL, None))

    async def wait_closed(self) -> None:
        """Wait until the connection has ended."""
        await asyncio.wait([self._reading])

    def close(self) -> None:
        """End the connection without sending what is buffered. Calls that wait for an answer raise Unavailable."""
        if not self._closed:
            self._closed = True
            self._reading.cancel()
            self._next_ping.cancel()
            if self._ping is not None:
                self._watchdog.forget(self._ping.wait)
            self._writer.transport.abort()
            for answer in self._waiting.values():
                if not answer.done():
                    answer.set_exception(self._gone())
            self._waiting.clear()

    def _gone(self) -> LogMQError:
        if self._said_goodbye:
            return PeerUnreachable(self._node.node_id, "it is shutting down")
        ended = f"the connection to broker {self._node.node_id} has ended"
        return Unavailable(f"{ended}, so the outcome of the request is unknown")

    async def _read(self) -> None:
        try:
            while not self._said_goodbye:
                frame = await read_frame(self._reader)
                if self._ping is not None:
                    self._note_frame(self._ping, frame)
                self._said_goodbye = frame.kind == GOODBYE
                answer = self._waiting.pop(frame.id, None)
                if answer is not None and not answer.done():
                    answer.set_result(frame)
        except EOFError, OSError, BadPeer:
            pass
        finally:
            self.close()

    def _send_ping(self) -> None:
        """Unanswered requests count towards its size, since a broker that has too many of them stops reading."""
        if self.closed:
            return
        socket = self._writer.get_extra_info("socket")
        size = sum(self._request_sizes.values())
        wait = Wait(self._node, monotonic(), PEER_CALL_TIME_MAX_S, lambda _: self.close(), socket, size)
        self._ping = _Ping(next(self._ids), wait.since_s, wait)
        self._watchdog.watch(wait)
        self._writer.writelines(frame_of(self._ping.id, PING, None))

    def _note_frame(self, ping: _Ping, frame: PeerFrame) -> None:
        if frame.id != ping.id:
            ping.wait.since_s = monotonic()
            return
        self._congested_s = self.congested_s()
        self._ping = None
        self._watchdog.forget(ping.wait)
        self._next_ping = self._loop.call_later(_PING_PAUSE_S, self._send_ping)


class Posted[A]:
    """A request that has been sent, and its future answer."""

    __slots__ = ("_answer", "_call", "_id", "_link", "_timer")

    def __init__(self, link: PeerLink, call: Procedure[Any, A], id: int, answer: asyncio.Future[PeerFrame]) -> None:
        self._link = link
        self._call = call
        self._id = id
        self._answer = answer

    async def answer(self, timeout_s: float = PEER_CALL_TIME_MAX_S) -> PeerResponse[A]:
        """Wait for the answer. The timeout begins anew while the link is congested.

        Raises: Unavailable: none came, the outcome is unknown; what the other broker raised.
        """
        self._timer = self._answer.get_loop().call_later(timeout_s, self._time_out, timeout_s)
        try:
            frame = await self._answer
        finally:
            self._timer.cancel()
            self._link.forget(self._id)
        try:
            if frame.kind == ERROR:
                raise error_of(decoder(EncodedError).decode(frame.fields))
            return PeerResponse(decoder(cast(Any, self._call.response)).decode(frame.fields), frame.body)
        except msgspec.MsgspecError as error:
            raise Unavailable(f"cannot decode another broker's response: {error}") from error

    def _time_out(self, timeout_s: float) -> None:
        left_s = self._link.congested_s() + timeout_s - monotonic()
        if left_s > LOOK_S:
            self._timer = self._answer.get_loop().call_later(left_s, self._time_out, timeout_s)
        elif not self._answer.done():
            self._answer.set_exception(Unavailable(f"another broker did not answer within {timeout_s:g} s"))
