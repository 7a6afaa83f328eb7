"""TCP in memory and in virtual time: what is sent arrives in order and late, or the connection ends."""

import asyncio
import struct
from collections import deque
from collections.abc import Callable, Iterable
from itertools import count
from random import Random
from socket import SO_KEEPALIVE, SOL_SOCKET
from typing import Any

from tests.simulation.parties import Party, current_party

from logmq.runtime.tcp import TCP_INFO

_LATENCY_S = 0.0005
_TCP_INFO = struct.Struct("=BxBB52xI")
"""Of Linux's `tcp_info`: the state, unanswered retransmissions and probes, and the milliseconds since the last ACK."""
_ESTABLISHED = 1
_PACKET_SIZE = 4096
_ADDRESS = ("127.0.0.1", 1)


class Socket:
    """What the product asks of a socket. `silence_s` tells for how long the peer's kernel has not answered."""

    def __init__(self, silence_s: Callable[[], float] = float) -> None:
        self._silence_s = silence_s
        self._sends_keepalives = False
        self.is_closed = False
        self.written_size = self.acknowledged_size = self.received_size = 0

    def fileno(self) -> int:
        return -1

    def setsockopt(self, level: int, option: int, _value: int) -> None:
        if self.is_closed:
            raise OSError("the socket is closed")
        self._sends_keepalives |= (level, option) == (SOL_SOCKET, SO_KEEPALIVE)

    def getsockopt(self, _level: int, _option: int, size: int) -> bytes:
        silence_ms = min(round(1000 * self._silence_s()), 2**32 - 1)
        if size == _TCP_INFO.size:
            return _TCP_INFO.pack(_ESTABLISHED, 0, silence_ms > 0, silence_ms)
        queued_size = self.written_size - self.acknowledged_size
        retry_count = min(silence_ms // 1000, 255) if queued_size or self._sends_keepalives else 0
        return TCP_INFO.pack(retry_count, 0, 0, silence_ms, self.acknowledged_size, self.received_size, queued_size)

    def getpeername(self) -> tuple[str, int]:
        return _ADDRESS

    getsockname = getpeername


class End(asyncio.Transport):
    """One end of a connection."""

    peer: End

    def __init__(self, protocol: Any, socket: Socket) -> None:
        super().__init__({"socket": socket, "peername": _ADDRESS, "sockname": _ADDRESS})
        self._protocol = protocol
        self._loop = asyncio.get_running_loop()
        self._arriving: deque[bytes] = deque()
        """An empty chunk is the end of the connection."""
        self._is_reading = True
        self._is_closed = False

    def write(self, data: Any) -> None:
        if data and not self._is_closed:
            self.peer.arrive(bytes(data))

    def writelines(self, pieces: Iterable[Any]) -> None:
        self.write(b"".join(pieces))

    def arrive(self, data: bytes) -> None:
        self._loop.call_later(_LATENCY_S, self._read)
        self._arriving.append(data)

    def _read(self) -> None:
        while self._arriving and self._is_reading and not self._is_closed:
            if data := self._arriving.popleft():
                self.receive(data)
            else:
                self.close()

    def receive(self, data: bytes) -> None:
        self._protocol.data_received(data)

    def pause_reading(self) -> None:
        self._is_reading = False

    def resume_reading(self) -> None:
        self._is_reading = True
        self._loop.call_soon(self._read)

    def is_reading(self) -> bool:
        return self._is_reading

    def close(self) -> None:
        if not self._is_closed:
            self._is_closed = True
            self._loop.call_soon(self._report_loss)
            self.peer.arrive(b"")

    def abort(self) -> None:
        self.close()

    def _report_loss(self) -> None:
        self.get_extra_info("socket").is_closed = True
        self._protocol.connection_lost(None)

    def is_closing(self) -> bool:
        return self._is_closed

    def set_protocol(self, protocol: Any) -> None:
        self._protocol = protocol

    def get_protocol(self) -> Any:
        return self._protocol

    def can_write_eof(self) -> bool:
        return False

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        pass

    def get_write_buffer_size(self) -> int:
        return 0


class Network:
    """Connects parties by the names of their hosts. It takes the place of the running loop's `create_connection`."""

    def __init__(self, random: Random) -> None:
        self._random = random
        self._loop = asyncio.get_running_loop()
        self._loop.create_connection = self._connect
        self._latency_max_s = random.choice([0.0005, 0.002, 0.01])
        self._listeners: dict[str, tuple[Party, Callable[[str], asyncio.Protocol]]] = {}
        self._ends: dict[_PartyEnd, None] = {}
        self._silences: dict[str, tuple[float, float]] = {}
        """For each host, the start and the end of the last period in which it was unreachable."""
        self._losing_until_s: dict[str, float] = {}
        self._bytes_per_s: dict[str, float] = {}
        self._busy_until_s: dict[tuple[str, bool], float] = {}
        """For each slow host and direction, when its link has carried the packets so far."""
        self.aliases: dict[str, list[str]] = {}
        """Names that lead in turn to those of these hosts that listen, as a router's does."""
        self._turns = count()
        self.latency_s = 0.0
        """What each packet takes besides its random delay."""

    def listen(self, party: Party, new_protocol: Callable[[str], asyncio.Protocol]) -> None:
        self._listeners[party.name] = party, new_protocol

    def stop_listening(self, party: Party) -> None:
        self._listeners.pop(party.name, None)

    # -- faults ------------------------------------------------------------------------------------------------------

    def kill(self, party: Party, silence_s: float = 0) -> None:
        """End a process. Its peers notice at once, or after `silence_s` if its whole machine has gone."""
        party.kill()
        self.stop_listening(party)
        if silence_s:
            self.cut_off(party, silence_s)
        for end in [end for end in self._ends if end.party is party]:
            del self._ends[end]
            end.peer.arrive(b"")

    def cut_off(self, party: Party, seconds: float) -> None:
        """Let no packet reach or leave a host for a time. Its connections survive that, unless someone gives up."""
        now_s = self._loop.time()
        since_s, until_s = self._silences.get(party.name, (0, 0))
        self._silences[party.name] = since_s if until_s > now_s else now_s, max(until_s, now_s + seconds)

    def drop_connections(self, party: Party, noticed_s: float = 900, *, by_proxy: bool = False) -> None:
        """Let no packet of a host's open connections arrive any more, as when a NAT forgets them. New ones work.

        After `noticed_s`, the kernels on both sides give those connections up. A proxy goes on acknowledging.
        """
        for end in self._ends:
            if party in {end.party, end.peer.party}:
                self._drop(end, noticed_s, by_proxy=by_proxy)

    def drop_connections_among(self, parties: set[Party], noticed_s: float = 900) -> None:
        """Silently drop the connections that these hosts have to each other. Their other connections keep working."""
        for end in self._ends:
            if {end.party, end.peer.party} <= parties:
                self._drop(end, noticed_s, by_proxy=False)

    def _drop(self, end: _PartyEnd, noticed_s: float, *, by_proxy: bool) -> None:
        if end.dropped_s is None:
            end.dropped_s = self._loop.time()
            end.is_behind_proxy = by_proxy
            self._loop.call_later(noticed_s, end.close, context=end.context)

    def limit_rate(self, party: Party, bytes_per_s: float) -> None:
        """From now on, all connections of a host share this rate in each direction. With 0, there is no limit."""
        self._bytes_per_s[party.name] = bytes_per_s

    def lose_answers(self, party: Party, seconds: float) -> None:
        """For a time, about every second chunk that would reach a party breaks its connection instead."""
        self._losing_until_s[party.name] = self._loop.time() + seconds

    # -- for the ends ------------------------------------------------------------------------------------------------

    def silence_s(self, *parties: Party) -> float:
        """For how long one of these has been unreachable."""
        now_s = self._loop.time()
        periods = [self._silences.get(party.name, (0, 0)) for party in parties]
        return max([now_s - since_s for since_s, until_s in periods if now_s < until_s], default=0)

    def delay_s(self, *hosts: str) -> float:
        """The time that a packet between these hosts takes now."""
        until_s = max(self._silences.get(host, (0, 0))[1] for host in hosts)
        return max(0, until_s - self._loop.time()) + self.latency_s + self._random.uniform(0.0001, self._latency_max_s)

    def slow_host(self, *hosts: str) -> str | None:
        return next(filter(self._bytes_per_s.get, hosts), None)

    def transfer_s(self, size: int, target: str, source: str) -> float:
        """Queue a packet at the slow link between two hosts, if any. Returns the time until it is through."""
        if (host := self.slow_host(target, source)) is None:
            return 0
        now_s = self._loop.time()
        link = host, host == target
        self._busy_until_s[link] = max(now_s, self._busy_until_s.get(link, 0)) + size / self._bytes_per_s[host]
        return self._busy_until_s[link] - now_s

    def loses_answer_to(self, party: Party) -> bool:
        return self._loop.time() < self._losing_until_s.get(party.name, 0) and self._random.random() < 0.5

    def forget(self, end: _PartyEnd) -> None:
        self._ends.pop(end, None)

    async def _connect(self, new_protocol: Callable[[], Any], host: str, _port: int, **_: Any) -> tuple[End, Any]:
        client = current_party()
        if targets := [one for one in self.aliases.get(host, ()) if one in self._listeners]:
            host = targets[next(self._turns) % len(targets)]
        await asyncio.sleep(self.delay_s(client.name, host) + self.latency_s)
        if host not in self._listeners:
            raise ConnectionRefusedError(f"nothing listens on {host}")

        server, new_server_protocol = self._listeners[host]
        near = _PartyEnd(self, client, server, new_protocol())
        far = _PartyEnd(self, server, client, None)
        near.peer, far.peer = far, near
        self._ends |= {near: None, far: None}

        def accept() -> None:
            far.set_protocol(new_server_protocol(_ADDRESS[0]))
            far.get_protocol().connection_made(far)

        self._loop.call_soon(accept, context=far.context)
        near.get_protocol().connection_made(near)
        return near, near.get_protocol()


class _PartyEnd(End):
    """An end whose protocol runs in its party, and whose packets meet the faults of the network."""

    def __init__(self, network: Network, party: Party, other: Party, protocol: Any) -> None:
        self.socket = Socket(self._silence_s)
        super().__init__(protocol, self.socket)
        self.is_behind_proxy = False
        self.party = party
        self.dropped_s: float | None = None
        self.context = party.context.copy()
        self._network = network
        self._hosts = party.name, other.name
        self._under_way: deque[bytes] = deque()
        self._queued: deque[bytes] = deque()
        """The packets before a slow link."""

    def _silence_s(self) -> float:
        if self.dropped_s is not None and not self.is_behind_proxy:
            return self._loop.time() - self.dropped_s
        return self._network.silence_s(self.party, self.peer.party)

    def write(self, data: Any) -> None:
        if not self.party.is_dead:  # the power may have been cut earlier in this very callback
            super().write(data)

    def arrive(self, data: bytes) -> None:
        self.peer.socket.written_size += len(data)
        if not (self._queued or self._network.slow_host(*self._hosts)):
            self._travel(data)
            return
        was_idle = not self._queued
        self._queued += [data[start : start + _PACKET_SIZE] for start in range(0, len(data) or 1, _PACKET_SIZE)]
        if was_idle:
            self._enter_slow_link()

    def _enter_slow_link(self) -> None:
        transfer_s = self._network.transfer_s(len(self._queued[0]), *self._hosts)
        self._loop.call_later(transfer_s, self._leave_slow_link, context=self.context)

    def _leave_slow_link(self) -> None:
        self._travel(self._queued.popleft())
        if self._queued and self.dropped_s is None:
            self._enter_slow_link()

    def _travel(self, data: bytes) -> None:
        self._under_way.append(data)
        self._loop.call_later(self._network.delay_s(*self._hosts), self._land, context=self.context)

    def _land(self) -> None:
        data = self._under_way.popleft()
        if self.dropped_s is None or self.is_behind_proxy:
            self.peer.socket.acknowledged_size += len(data)
        if self.dropped_s is None:
            self.socket.received_size += len(data)
            self._arriving.append(data)
            self._read()

    def receive(self, data: bytes) -> None:
        if self._network.loses_answer_to(self.party):
            self.close()
        else:
            super().receive(data)

    def close(self) -> None:
        self._network.forget(self)
        super().close()
