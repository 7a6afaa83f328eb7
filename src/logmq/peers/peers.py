"""The connections from this broker to others: one to each, opened when needed and reopened when it has ended."""

import asyncio
import ssl
from collections.abc import Awaitable, Callable, Iterable
from typing import Protocol

from logmq.diagnostics.log_relay import logger
from logmq.diagnostics.problems import ProblemKind, Problems
from logmq.errors import PeerUnreachable
from logmq.limits import PEER_CALL_TIME_MAX_S, PEER_CONNECT_TIME_MAX_S, PEER_RETRY_PAUSE_S
from logmq.model import Octets
from logmq.peers.handshake import PeerIdentity, certificate_hash, client_handshake
from logmq.peers.link import PeerLink, PeerResponse, Posted, Procedure, decoder
from logmq.peers.wire import ERROR, OK, TUNNEL, BadPeer, TunnelClient, frame_of, read_frame
from logmq.runtime.background import shielded
from logmq.runtime.liveness import Watchdog
from logmq.storage.engine import Node
from logmq.wire.failures import EncodedError, error_of

_log = logger(__name__)

_FAILED_CONNECTS_TOLERATED = 10
"""A broker that has crashed is usually evicted before so many attempts."""


class PeerClient(Protocol):
    """The interface for calls to other brokers; tests implement it with brokers in the same process."""

    async def post[Q, A](self, node: Node, call: Procedure[Q, A], request: Q, body: Iterable[Octets] = ()) -> Posted[A]:
        """Send a request to a broker without waiting for its answer.

        Ordering: a broker begins requests in the order of these calls. Raises: PeerUnreachable: nothing was sent.
        """
        ...

    async def ask[Q, A](
        self,
        node: Node,
        call: Procedure[Q, A],
        request: Q,
        body: Iterable[Octets] = (),
        timeout_s: float = PEER_CALL_TIME_MAX_S,
    ) -> PeerResponse[A]:
        """Send a request to a broker, and wait for its answer.

        Raises: PeerUnreachable: nothing was sent. Unavailable: no answer came. What the other broker raised.
        """
        ...

    async def forward(self, node: Node, client: TunnelClient) -> asyncio.StreamWriter:
        """Open a connection on which another broker serves this client's tunnel.

        Raises: PeerUnreachable, Unavailable.
        """
        ...


class Peers:
    """The connections, by broker. Belongs to the event loop's thread."""

    def __init__(
        self,
        identity: Callable[[], Awaitable[PeerIdentity]],
        tls: Callable[[], ssl.SSLContext | None] = lambda: None,
        problems: Problems | None = None,
    ) -> None:
        """`tls` returns the context to connect with, or None for connections without TLS."""
        self._identity = identity
        self._tls = tls
        self._problems = problems or Problems()
        self._links: dict[Node, PeerLink] = {}
        self._connecting: dict[Node, asyncio.Task[PeerLink]] = {}
        self._refused: dict[Node, tuple[float, PeerUnreachable]] = {}
        """When a broker was last unreachable, and the error. It is not tried again for a moment."""
        self._reported: set[Node] = set()
        """Unreachable brokers about which a warning has been logged."""
        self._deadlines: dict[Node, asyncio.Timeout] = {}
        """Of the attempts to connect."""
        self._loop = asyncio.get_running_loop()
        self._watchdog = Watchdog(self._probe)
        self._closed = False

    async def post[Q, A](self, node: Node, call: Procedure[Q, A], request: Q, body: Iterable[Octets] = ()) -> Posted[A]:
        """Send a request. Ordering: a broker begins requests in the order of these calls.

        Raises: PeerUnreachable: nothing was sent.
        """
        try:
            return await (await self._link(node)).post(call, request, body)
        except PeerUnreachable as error:
            if node not in self._reported:
                self._reported.add(node)
                _log.warning("another broker cannot be reached", extra={"broker": node.node_id, "reason": str(error)})
            raise
        except ConnectionError as error:
            raise PeerUnreachable(node.node_id, str(error)) from error

    async def ask[Q, A](
        self,
        node: Node,
        call: Procedure[Q, A],
        request: Q,
        body: Iterable[Octets] = (),
        timeout_s: float = PEER_CALL_TIME_MAX_S,
    ) -> PeerResponse[A]:
        """Send a request and wait for its answer.

        Raises: PeerUnreachable: nothing was sent. Unavailable: no answer came. What the other broker raised.
        """
        return await (await self.post(node, call, request, body)).answer(timeout_s)

    async def forward(self, node: Node, client: TunnelClient) -> asyncio.StreamWriter:
        """Open a connection on which a broker serves this client's tunnel. The caller takes its transport over.

        Raises: PeerUnreachable, also if that broker refuses. Unavailable: the cluster's secret is unknown.
        """
        try:
            async with asyncio.timeout(PEER_CONNECT_TIME_MAX_S):
                reader, writer = await self._authenticated(node)
                try:
                    await _ask_for_tunnel(reader, writer, client)
                except BaseException:
                    writer.close()
                    raise
        except (OSError, EOFError, BadPeer) as error:
            raise PeerUnreachable(node.node_id, str(error) or "it does not answer") from error
        return writer

    async def wait_for_disconnect(self, node: Node) -> None:
        """Connect to a broker if necessary, and return when the connection has ended.

        Raises: PeerUnreachable, from the error of the attempt to connect. Unavailable: the cluster's secret is unknown.
        """
        await (await self._link(node)).wait_closed()

    def disconnect(self, node: Node) -> None:
        """End all calls to a broker that has left the cluster, and forget it."""
        if (link := self._links.pop(node, None)) is not None:
            link.close()
        if (deadline := self._deadlines.get(node)) is not None and not deadline.expired():
            deadline.reschedule(self._loop.time())
        self._refused.pop(node, None)
        self._reported.discard(node)

    async def close(self) -> None:
        """End all connections."""
        self._closed = True
        for task in self._connecting.values():
            task.cancel()
        for link in self._links.values():
            link.close()
        await self._watchdog.close()

    async def _link(self, node: Node) -> PeerLink:
        link = self._links.get(node)
        if link is not None and not link.closed:
            return link
        if self._closed:
            raise PeerUnreachable(node.node_id, "this broker is shutting down")
        refused_s, error = self._refused.get(node, (0.0, None))
        if error is not None and self._loop.time() - refused_s < PEER_RETRY_PAUSE_S:
            raise error.again() from error.__cause__
        if node not in self._connecting:
            self._connecting[node] = task = self._loop.create_task(self._connect(node))
            task.add_done_callback(lambda _: task.cancelled() or task.exception())  # its callers may have gone by then
        return await shielded(self._connecting[node])

    async def _connect(self, node: Node) -> PeerLink:
        try:
            async with asyncio.timeout(PEER_CONNECT_TIME_MAX_S) as self._deadlines[node]:
                link = self._links[node] = await self._open(node)
        except (OSError, EOFError, BadPeer, TimeoutError) as error:
            unreachable = PeerUnreachable(node.node_id, str(error) or "it does not answer")
            self._refused[node] = self._loop.time(), unreachable
            self._problems.report(
                ProblemKind.PEER,
                f"{unreachable}; check the network to {node.host}:{node.port}",
                str(node),
                tolerated=_FAILED_CONNECTS_TOLERATED,
                lasts=lambda: node in self._refused,
            )
            raise unreachable from error
        else:
            self._refused.pop(node, None)
            self._reported.discard(node)
            self._problems.clear(ProblemKind.PEER, str(node))
            return link
        finally:
            del self._connecting[node], self._deadlines[node]

    async def _open(self, node: Node) -> PeerLink:
        reader, writer = await self._authenticated(node)
        return PeerLink(node, reader, writer, self._watchdog)

    async def _authenticated(self, node: Node) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        identity, context = await self._identity(), self._tls()
        reader, writer = await asyncio.open_connection(node.host, node.port, ssl=context)
        try:
            shown = writer.get_extra_info("ssl_object")
            certificate = None if shown is None else shown.getpeercert(binary_form=True)
            await client_handshake(reader, writer, identity, node.node_id, certificate_hash(certificate))
        except BaseException:
            writer.close()
            raise
        return reader, writer

    async def _probe(self, node: Node) -> None:
        link = await self._open(node)
        link.close()


async def _ask_for_tunnel(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, client: TunnelClient) -> None:
    """Ask the broker on this connection to serve a client's tunnel, and wait until it has agreed.

    Raises: BadPeer, EOFError, OSError.
    """
    if not writer.is_closing():
        writer.writelines(frame_of(1, TUNNEL, client))
    answer = await read_frame(reader)
    if answer.kind == ERROR:
        raise BadPeer(str(error_of(decoder(EncodedError).decode(answer.fields))))
    if answer.kind != OK or reader.at_eof() or writer.is_closing():
        raise ConnectionError("it has closed the connection")
