"""The side that answers other brokers: a protocol for each of their connections, and the table of their calls.

The requests of a connection are begun in the order in which they arrive. Each runs as a separate task, so that one that
waits does not block the others. While too many requests or bytes are in progress, the connection is not read.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Any, NamedTuple

import msgspec

from logmq.diagnostics.log_relay import logger
from logmq.errors import LogMQError, PeerUnreachable, RequestError
from logmq.limits import PEER_REQUESTS_MAX, PEER_UNDER_WAY_SIZE_MAX
from logmq.model import Octets
from logmq.peers.handshake import PeerIdentity, server_handshake
from logmq.peers.link import Procedure, decoder
from logmq.peers.wire import (
    CANCEL,
    ERROR,
    GOODBYE,
    OK,
    PING,
    TUNNEL,
    BadPeer,
    PeerFrame,
    TunnelClient,
    frame_of,
    read_frame,
)
from logmq.wire.failures import failure_of

_log = logger(__name__)


class Reply(NamedTuple):
    """An answer: fields of the call's type, and raw bytes."""

    fields: Any
    pieces: Sequence[Octets] = ()


type Handler = Callable[[Any, bytes], Awaitable[Reply]]
type ServeTunnel = Callable[[TunnelClient, asyncio.StreamWriter], None]
"""Takes over the connection on which another broker forwards a client. Raises: LogMQError, to refuse it."""

_UNEXPECTED = LogMQError("internal error on another broker; see that broker's log")


class PeerService:
    """All connections from other brokers."""

    def __init__(
        self, identity: Callable[[], Awaitable[PeerIdentity]], certificate_hash: Callable[[], bytes] = bytes
    ) -> None:
        """`certificate_hash` returns the hash of this broker's certificate for proofs over TLS."""
        self._identity = identity
        self._certificate_hash = certificate_hash
        self._handlers: dict[str, tuple[Any, Handler]] = {}
        self._connections: set[_Connection] = set()
        self.serve_tunnel: ServeTunnel = _refuse_tunnel

    def __len__(self) -> int:
        return len(self._connections)

    def serve[Q, A](self, call: Procedure[Q, A], handler: Callable[[Q, bytes], Awaitable[Reply]]) -> None:
        """Let `handler` answer a call. Handlers begin in the order of the requests, and run up to their first wait."""
        self._handlers[call.name] = call.request, handler

    def new(self) -> asyncio.Protocol:
        """The protocol for a new connection from another broker."""
        reader = asyncio.StreamReader()
        return asyncio.StreamReaderProtocol(reader, self._connected)

    async def _connected(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        connection = _Connection(self._handlers, reader, writer)
        self._connections.add(connection)
        is_handed_over = False
        try:
            by_tls = writer.get_extra_info("ssl_object") is not None
            identity = await self._identity()
            caller = await server_handshake(reader, writer, identity, self._certificate_hash() if by_tls else b"")
            _log.debug("another broker is connected", extra={"broker": caller})
            request = await connection.serve(identity.node_id)
            self._connections.discard(connection)  # from now on it counts as its client's
            is_handed_over = connection.hand_over(request, self.serve_tunnel)
        except BadPeer as error:
            peer = str(writer.get_extra_info("peername"))
            _log.warning("closed a broker's connection", extra={"reason": str(error), "peer": peer})
        except EOFError, OSError, TimeoutError, LogMQError:
            pass  # it has gone, was too slow, or this broker cannot read the secret at the moment
        finally:
            self._connections.discard(connection)
            connection.end()
            if not is_handed_over:
                writer.close()

    async def drain(self) -> None:
        """Finish the requests in progress, refuse new ones, and close; returns when all connections are gone."""
        await asyncio.gather(*[connection.drain() for connection in list(self._connections)])

    def abort(self) -> None:
        """Close all connections at once."""
        for connection in list(self._connections):
            connection.abort()


def _refuse_tunnel(_client: TunnelClient, _writer: asyncio.StreamWriter) -> None:
    raise RequestError("it accepts no tunnels; start every broker with --websocket-tunnel")


class _Connection:
    """One connection from another broker."""

    def __init__(
        self, handlers: dict[str, tuple[Any, Handler]], reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        self._handlers = handlers
        self._reader = reader
        self._writer = writer
        self._in_progress: dict[int, asyncio.Task[None]] = {}
        self._size = 0
        """The size of the requests in progress in bytes."""
        self._freed = asyncio.Event()
        self._is_serving = self._draining = False

    async def serve(self, node_id: int) -> PeerFrame:
        """Process requests until one asks for a tunnel, and return that. `node_id` is this broker's.

        Raises: BadPeer, EOFError, OSError.
        """
        self._is_serving = True
        while True:
            frame = await read_frame(self._reader)
            if frame.kind == CANCEL:
                task = self._in_progress.get(frame.id)
                if task is not None:
                    task.cancel()
                continue
            if frame.kind == PING:
                self._write(frame_of(frame.id, OK, None))
            elif self._draining:  # refused before anything is done, so that the caller may ask the next leader
                stops = PeerUnreachable(node_id, "it is shutting down")
                self._write(frame_of(frame.id, ERROR, failure_of(stops)))
            elif frame.kind == TUNNEL:
                return frame
            else:
                self._begin(frame)
            await self._writer.drain()
            while len(self._in_progress) > PEER_REQUESTS_MAX or self._size > PEER_UNDER_WAY_SIZE_MAX:
                self._freed.clear()
                await self._freed.wait()

    def hand_over(self, request: PeerFrame, serve: ServeTunnel) -> bool:
        """Answer a request for a tunnel; returns whether `serve` has taken the connection over."""
        if self._reader.at_eof() or self._writer.is_closing():
            return False
        try:
            serve(decoder(TunnelClient).decode(request.fields), self._writer)
        except LogMQError as error:
            self._write(frame_of(request.id, ERROR, failure_of(error)))
            return False
        self._write(frame_of(request.id, OK, None))
        return True

    def _begin(self, frame: PeerFrame) -> None:
        if frame.id in self._in_progress:
            raise BadPeer(f"duplicate request id {frame.id}")
        self._size += len(frame.body)
        task = self._in_progress[frame.id] = asyncio.ensure_future(self._answer(frame))
        task.add_done_callback(lambda _: self._end(frame))

    def _end(self, frame: PeerFrame) -> None:
        self._in_progress.pop(frame.id, None)
        self._size -= len(frame.body)
        self._freed.set()

    async def _answer(self, frame: PeerFrame) -> None:
        try:
            if frame.kind not in self._handlers:
                raise RequestError(f"this broker does not know the call {frame.kind!r}: run one version of LogMQ")
            kind, handler = self._handlers[frame.kind]
            reply = await handler(decoder(kind).decode(frame.fields), frame.body)
            pieces = frame_of(frame.id, OK, reply.fields, reply.pieces)
        except LogMQError as error:
            pieces = frame_of(frame.id, ERROR, failure_of(error))
        except msgspec.MsgspecError as error:
            pieces = frame_of(
                frame.id, ERROR, failure_of(RequestError(f"the call {frame.kind!r} is malformed: {error}"))
            )
        except Exception:
            _log.exception("unexpected error while handling an RPC from another broker")
            pieces = frame_of(frame.id, ERROR, failure_of(_UNEXPECTED))
        self._write(pieces)

    def _write(self, pieces: list[Octets]) -> None:
        if not self._writer.is_closing():
            self._writer.writelines(pieces)

    def end(self) -> None:
        """Cancel all requests, since nobody will read the answers. Changes in progress are finished all the same."""
        for task in self._in_progress.values():
            task.cancel()

    async def drain(self) -> None:
        """Finish the requests in progress, refuse new ones, and close."""
        self._draining = True
        if self._in_progress:
            await asyncio.wait(list(self._in_progress.values()))
        if self._is_serving:  # a request may be on its way, and its caller has to know that it can be repeated
            self._write(frame_of(0, GOODBYE, None))
        with suppress(OSError):
            await self._writer.drain()
        self._writer.close()

    def abort(self) -> None:
        """Close the connection at once."""
        self._writer.transport.abort()
