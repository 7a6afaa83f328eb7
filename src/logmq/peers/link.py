"""A connection to another broker, from the caller's side: many calls at a time, each with an id.

Requests are written in the order of the calls of `post`; answers come in any order. When a call is cancelled or times
out, the other side is notified and stops, unless it is changing something.
"""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass
from functools import cache
from typing import Any, Generic, TypeVar, cast

import msgspec

from logmq.errors import LogMQError, PeerUnreachable, Unavailable
from logmq.limits import PEER_CALL_TIME_MAX_S
from logmq.model import Octets
from logmq.peers.wire import CANCEL, ERROR, GOODBYE, BadPeer, PeerFrame, frame_of, read_frame
from logmq.wire.failures import EncodedError, error_of

Q = TypeVar("Q")
A = TypeVar("A")


@dataclass(frozen=True, slots=True)
class Procedure(Generic[Q, A]):
    """An RPC that another broker can serve: its name, and the types of its request and its response."""

    name: str
    request: type[Q]
    response: type[A]


@dataclass(frozen=True, slots=True)
class PeerResponse(Generic[A]):
    """A response: its decoded fields and its raw body."""

    fields: A
    body: bytes


@cache
def decoder(kind: Any) -> msgspec.msgpack.Decoder[Any]:
    """The decoder for the fields of a request or a response."""
    return msgspec.msgpack.Decoder(kind)


class PeerLink:
    """A connection after its handshake. Belongs to the event loop's thread."""

    def __init__(self, node_id: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._node_id = node_id
        self._loop = asyncio.get_running_loop()
        self.heard_s = self._loop.time()
        """When the last frame arrived, by the loop's clock."""
        self._said_goodbye = False
        self._reader = reader
        self._writer = writer
        self._ids = itertools.count(1)
        self._waiting: dict[int, asyncio.Future[PeerFrame]] = {}
        self._sending = asyncio.Lock()
        self._closed = False
        self._reading = asyncio.ensure_future(self._read())

    @property
    def closed(self) -> bool:
        """Whether the connection has ended, even if `_read` has not noticed it yet."""
        return self._closed or self._writer.is_closing()

    async def post(self, call: Procedure[Q, A], request: Q, body: Iterable[Octets] = ()) -> Posted[A]:
        """Send a request, waiting under backpressure. Raises: ConnectionError: the connection ended first."""
        id = next(self._ids)
        async with self._sending:  # keeps the order under backpressure
            if not self.closed:
                with suppress(OSError):
                    await self._writer.drain()
            if self.closed:
                raise ConnectionError(f"the connection to broker {self._node_id} has ended")
            answer = self._waiting[id] = self._loop.create_future()
            self._writer.writelines(frame_of(id, call.name, request, body))
        return Posted(self, call, id, answer)

    def forget(self, id: int) -> None:
        """Drop the answer to a request, and cancel the call if it is not answered yet."""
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
            self._writer.transport.abort()
            for answer in self._waiting.values():
                if not answer.done():
                    answer.set_exception(self._gone())
            self._waiting.clear()

    def _gone(self) -> LogMQError:
        if self._said_goodbye:
            return PeerUnreachable(self._node_id, "it is shutting down")
        ended = f"the connection to broker {self._node_id} has ended"
        return Unavailable(f"{ended}, so the outcome of the request is unknown")

    async def _read(self) -> None:
        try:
            while not self._said_goodbye:
                frame = await read_frame(self._reader)
                self.heard_s = self._loop.time()
                self._said_goodbye = frame.kind == GOODBYE
                answer = self._waiting.pop(frame.id, None)
                if answer is not None and not answer.done():
                    answer.set_result(frame)
        except (EOFError, OSError, BadPeer):
            pass
        finally:
            self.close()


class Posted(Generic[A]):
    """A request that has been sent, and its future answer."""

    __slots__ = ("_answer", "_call", "_id", "_link")

    def __init__(self, link: PeerLink, call: Procedure[Any, A], id: int, answer: asyncio.Future[PeerFrame]) -> None:
        self._link = link
        self._call = call
        self._id = id
        self._answer = answer

    async def answer(self, timeout_s: float = PEER_CALL_TIME_MAX_S) -> PeerResponse[A]:
        """Wait for the answer. Raises: Unavailable: none came, the outcome is unknown; what the other broker raised."""
        heard_s = self._link.heard_s
        try:
            async with asyncio.timeout(timeout_s):
                frame = await self._answer
        except TimeoutError:
            if timeout_s >= PEER_CALL_TIME_MAX_S and self._link.heard_s == heard_s:
                self._link.close()  # a proxy or a firewall may have dropped the connection without telling
            raise Unavailable(f"another broker did not answer within {timeout_s:g} s") from None
        finally:
            self._link.forget(self._id)
        try:
            if frame.kind == ERROR:
                raise error_of(decoder(EncodedError).decode(frame.fields))
            return PeerResponse(decoder(cast(Any, self._call.response)).decode(frame.fields), frame.body)
        except msgspec.MsgspecError as error:
            raise Unavailable(f"cannot decode another broker's response: {error}") from error
