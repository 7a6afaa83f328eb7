"""The broker's end of tunnels (`wire/tunnel.py`), and their forwarding to other members of the cluster.

    client -- router -- this broker: _ServedTunnel -> a protocol, as for any connection
    client -- router -- this broker: _Relay, _Relay -- that member: _ServedTunnel -> a protocol

The address that a client names only selects among the members. A single broker answers to every address.
"""

import asyncio
from collections.abc import Callable
from typing import Any, cast

from websockets.protocol import Protocol, Side

from logmq.broker.cluster import ClusterAccess
from logmq.config import Config
from logmq.errors import RetriableError
from logmq.limits import (
    HTTP_FEED_SIZE,
    TUNNEL_FRAMES_PER_TURN,
    TUNNEL_HEARTBEAT_S,
    TUNNEL_MESSAGE_SIZE_MAX,
)
from logmq.peers.wire import TunnelClient
from logmq.protocols.http.access.tunnels import Accept
from logmq.security.proxies import TrustedProxies
from logmq.server.refusal import Addresses
from logmq.storage.engine import Node
from logmq.wire.tunnel import NO_LOG, Framing, Tunnel


class Tunnels:
    """Opens the tunnels of one broker. Its length is the number of those that it forwards."""

    def __init__(
        self,
        cluster: ClusterAccess,
        config: Config,
        addresses: Addresses,
        new_inner: Callable[[str], asyncio.Protocol],
        proxies: TrustedProxies,
    ) -> None:
        """`new_inner` creates and counts the protocol inside a tunnel, for a client's address."""
        self._cluster = cluster
        self._addresses = addresses
        self._new_inner = new_inner
        self._proxies = proxies
        self._per_address_max = config.connections_per_address_max
        self._silence_max_s = config.idle_timeout_ms and max(config.idle_timeout_ms / 1000, 2 * TUNNEL_HEARTBEAT_S)
        """0 for no limit."""
        self._forwarded: dict[asyncio.Transport, asyncio.StreamWriter] = {}
        """For each client, the connection to its member."""

    def __len__(self) -> int:
        return len(self._forwarded)

    async def open(
        self, wanted: str, headers: list[tuple[bytes, bytes]], transport: asyncio.Transport, accept: Accept
    ) -> None:
        """Serve a client's tunnel here, or relay it to the member at the address `wanted`. Empty means any broker.

        Raises: RetriableError, Unavailable.
        """
        if (peer := transport.get_extra_info("peername")) is None:  # it has gone
            return
        certificate = transport.get_extra_info("peercert") or {}
        client = TunnelClient(peer[0], peer[1], certificate.get("subject"), self._proxies.client_of(peer[0], headers))
        if client.address != client.host and self._addresses.is_full(client.address):
            limit = f"connections_per_address_max={self._per_address_max}"
            raise RetriableError(f"connection limit for your address reached ({limit}); close some connections")

        if (member := self._other_member(wanted)) is None:
            if accept():
                self._serve(client, transport)
            return

        assert self._cluster.peering is not None
        onward = await self._cluster.peering.peer_client.forward(member, client)
        if accept():
            self._relay(client, transport, onward)
        else:
            onward.close()

    def serve_forwarded(self, client: TunnelClient, writer: asyncio.StreamWriter) -> None:
        """Serve a client whose frames another member passes on."""
        tunnel = self._serve(client, writer.transport)
        tunnel.writer = writer

    def abort(self) -> None:
        """Close the forwarded tunnels. The others end with their inner connections."""
        for transport, onward in list(self._forwarded.items()):
            transport.abort()
            onward.transport.abort()

    def _other_member(self, wanted: str) -> Node | None:
        """The member to forward to; None if the client is this broker's. Raises: RetriableError."""
        cluster = self._cluster
        if not wanted or cluster.peering is None or wanted == _address_of(cluster.node):
            return None
        for node in cluster.membership.nodes():
            if wanted == _address_of(node):
                return node
        # Nobody may stand in, since the client would keep that connection after the member has come back.
        raise RetriableError("no member of the cluster has this address at the moment")

    def _serve(self, client: TunnelClient, transport: asyncio.BaseTransport) -> _ServedTunnel:
        tunnel = _ServedTunnel(self._new_inner(client.address), client, self._silence_max_s)
        transport.set_protocol(tunnel)
        tunnel.connection_made(transport)
        return tunnel

    def _relay(self, client: TunnelClient, transport: asyncio.Transport, onward: asyncio.StreamWriter) -> None:
        member = cast(asyncio.Transport, onward.transport)

        def on_client_lost() -> None:
            member.abort()
            del self._forwarded[transport]
            self._addresses.leave(client.address)

        self._forwarded[transport] = onward
        self._addresses.enter(client.address)
        transport.set_protocol(_Relay(transport, member, self._silence_max_s, on_client_lost))
        member.set_protocol(_Relay(member, transport, self._silence_max_s, transport.close))
        transport.set_write_buffer_limits(high=1)  # so that whatever it does not read has a deadline


def _address_of(node: Node) -> str:
    return f"{node.host}:{node.port}"


class _ServedTunnel(Tunnel):
    """A tunnel that ends in this broker. It is dropped if not even a heartbeat arrives for `silence_max_s`.

    The socket shows only that the router is alive. Without that limit, a lost machine could keep its locks for ever.
    """

    _timer: asyncio.TimerHandle

    def __init__(self, inner: asyncio.Protocol, client: TunnelClient, silence_max_s: float) -> None:
        super().__init__(Framing(Protocol(Side.SERVER, max_size=TUNNEL_MESSAGE_SIZE_MAX, logger=NO_LOG)), inner)
        self._loop = asyncio.get_running_loop()
        self._facts = {
            "peername": (client.host, client.port),
            "peercert": None if client.subject is None else {"subject": client.subject},
            "client_address": client.address,
            "may_be_cut": True,
        }
        """What differs from the outer connection, which may be that of a forwarding broker."""
        self._silence_max_s = silence_max_s
        self._silence_s = 0.0
        """Counted in steps, so that a stall of the broker does not count."""
        self._is_paused = False
        self._unfed = b""
        """What has arrived, but has to wait for another turn of the loop or for `resume_reading`."""
        self.writer: asyncio.StreamWriter | None = None
        """The earlier owner of the outer transport, which would close that if it were dropped."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._timer = self._loop.call_later(TUNNEL_HEARTBEAT_S, self._check_silence)
        super().connection_made(transport)

    def connection_lost(self, exc: Exception | None) -> None:
        self._timer.cancel()
        super().connection_lost(exc)

    def data_received(self, data: bytes) -> None:
        self._silence_s = 0
        self._unfed += data
        self._feed()

    def _feed(self) -> None:
        """Decode what has arrived, but let other clients have a turn during a flood of tiny frames."""
        data = self._unfed
        position = 0
        last_frame = self._framing.frame_count + TUNNEL_FRAMES_PER_TURN
        while position < len(data) and not (self._is_paused or self.is_closing()):
            if self._framing.frame_count >= last_frame:
                self._outer.pause_reading()
                self._loop.call_soon(self._continue)
                break
            super().data_received(data[position : position + HTTP_FEED_SIZE])
            position += HTTP_FEED_SIZE
        self._unfed = data[position:]

    def _continue(self) -> None:
        self._feed()
        if not (self._unfed or self._is_paused or self.is_closing()):
            self._outer.resume_reading()

    def pause_reading(self) -> None:
        self._is_paused = True
        self._outer.pause_reading()

    def resume_reading(self) -> None:
        self._is_paused = False
        self._loop.call_soon(self._continue)

    def write_eof(self) -> None:
        """End the tunnel's output, and close our side of TCP.

        A router then closes at once, even if its client is not reading.
        """
        super().write_eof()
        if self._outer.can_write_eof():
            self._outer.write_eof()

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        if name in self._facts:
            return self._facts[name]
        return super().get_extra_info(name, default)

    def _check_silence(self) -> None:
        if 0 < self._silence_max_s <= self._silence_s:
            self.abort()
            return
        if not self._is_paused or self.get_write_buffer_size():  # otherwise the client waits for the broker
            self._silence_s += TUNNEL_HEARTBEAT_S
        self._timer = self._loop.call_later(TUNNEL_HEARTBEAT_S, self._check_silence)


class _Relay(asyncio.Protocol):
    """Writes what its own transport receives to the other one. Its own is dropped if it is stuck for too long."""

    def __init__(
        self, own: asyncio.Transport, other: asyncio.Transport, stuck_max_s: float, on_lost: Callable[[], None]
    ) -> None:
        self._own = own
        self._other = other
        self._stuck_max_s = stuck_max_s
        self._on_lost = on_lost
        self._timer: asyncio.TimerHandle | None = None

    def data_received(self, data: bytes) -> None:
        if not self._other.is_closing():
            self._other.write(data)

    def pause_writing(self) -> None:
        if self._stuck_max_s:
            self._timer = asyncio.get_running_loop().call_later(self._stuck_max_s, self._own.abort)
        if not self._other.is_closing():
            self._other.pause_reading()

    def resume_writing(self) -> None:
        self._stop_timer()
        if not self._other.is_closing():
            self._other.resume_reading()

    def connection_lost(self, exc: Exception | None) -> None:
        self._stop_timer()
        self._on_lost()

    def _stop_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
