"""Answers connections while a broker of a cluster does not serve. What they get follows from its phase:

                        /healthz   /readyz   all other requests
    joining             200        503       wait, and are handed over when the broker serves
    standing by         200        503       TRY_AGAIN, which says that nothing was done
    evicted, waiting    200        503       UNAVAILABLE; over HTTP, a header says that nothing was done

A process that has never reached the cluster's services fails /healthz too.

Each answer ends the connection, so that a router may choose another broker for the next. Nobody is authenticated here,
so the answers are fixed texts, and the details are in the log.
"""

import asyncio
import re
from collections.abc import Callable
from typing import cast

from logmq.config import Config
from logmq.limits import REFUSED_TIME_MAX_S
from logmq.peers.introduction import QUESTION
from logmq.protocols import refusals
from logmq.protocols.detect import PREFIX_SIZE_MAX, WireProtocol, detect
from logmq.server.refusal import RefusingProtocol
from logmq.storage.life import Life, Phase

_START_S = 2.0
"""For how long the probes of a new process wait. One with wrong settings should exit before it has passed any."""
_LAST_ANSWERS_S = 0.05
_PROBE = re.compile(rb"(?P<method>GET|HEAD) /(?P<path>healthz|readyz)[ ?]")
_HOST = re.compile(rb"\r\nhost:([^\r]*)\r\n", re.IGNORECASE)
_PROBE_SIZE = len(b"HEAD /healthz ")

_NOT_READY = "ERR UNAVAILABLE this broker is not ready\n"
_CHANGING = "ERR TRY_AGAIN this broker is starting or stopping; use another broker, or retry later\n"
_STANDING_BY = (
    "ERR TRY_AGAIN this broker stands by, since the other brokers have not reached it (its log says why);"
    " try again on a new connection\n"
)
_WAITING = (
    "ERR UNAVAILABLE this broker cannot reach {services}, and rejoins the cluster when it can;"
    " use another broker, or retry later\n"
)
_WAITING_FOR_DATABASE = (
    "ERR UNAVAILABLE this broker cannot use its cluster in {services} (its log says why), and rejoins when it can;"
    " use another broker, or retry later\n"
)
"""A database may well be reached, and yet lack its standby or the schema."""

type Admit = Callable[[WireProtocol | None, str], asyncio.Protocol]
"""Creates the protocol for a new connection, as `Connections.new` does."""


def service_names(config: Config) -> list[str]:
    """What messages call the services of this cluster."""
    kv_store = "PostgreSQL" if config.is_on_postgresql else "etcd"
    return [kv_store] if config.objects is None else [kv_store, "the object store"]


class Fallback:
    """The connections of one event loop that no broker has taken."""

    def __init__(self, life: Life, config: Config, name: str) -> None:
        """`name` is that of `Introduction`."""
        self.admit: Admit | None = None
        """Where connections go while the broker serves."""
        self._life = life
        self._config = config
        self._name = name
        self._loop = asyncio.get_running_loop()
        self._visitors: dict[_Visitor, None] = {}
        self._refused: set[RefusingProtocol] = set()
        self._is_starting = life.phase is Phase.JOINING
        self._loop.call_later(_START_S, self._review_all)
        life.on_change = self._review_all

    def new(self, only: WireProtocol | None, address: str) -> asyncio.Protocol:
        """Create the protocol for a new connection."""
        visitor = _Visitor(only, address, self._review, lambda gone: self._visitors.pop(gone, None))
        self._visitors[visitor] = None
        return visitor

    def refuse(self, _address: str) -> RefusingProtocol | None:
        """A protocol that refuses a new connection if there are too many; otherwise None."""
        is_full = len(self._visitors) + len(self._refused) >= self._config.connections_max
        return self._closing(at_once=True) if is_full else None

    async def close(self) -> None:
        """End all connections. One that has just been accepted may be a probe, and gets a moment."""
        self._life.on_change = lambda: None
        if self._visitors:
            await asyncio.sleep(_LAST_ANSWERS_S)
        for visitor in list(self._visitors):
            visitor.close()
        for refusal in list(self._refused):
            refusal.close()

    def _review_all(self) -> None:
        self._is_starting = False
        for visitor in list(self._visitors):
            if visitor.is_connected:
                self._review(visitor)

    def _review(self, visitor: _Visitor) -> None:
        """Answer a visitor, hand it over, or let it wait."""
        phase = self._life.phase
        is_probed = visitor.only in {None, WireProtocol.HTTP} and not self._is_starting
        probe = _PROBE.match(visitor.received) if is_probed else None

        if phase is Phase.SERVING:
            assert self.admit is not None
            visitor.hand_over(self.admit(visitor.only, visitor.address))
        elif visitor.only is None and visitor.received == QUESTION:
            visitor.hand_over(self._closing(self._name.encode()))
        elif probe:
            visitor.hand_over(self._closing(self._answer_probe(probe)))
        elif phase is not Phase.JOINING and visitor.has_said_enough:
            visitor.hand_over(self._closing())
        elif visitor.has_said_enough:
            visitor.pause()

    def _answer_probe(self, probe: re.Match[bytes]) -> bytes:
        """The HTTP response to a health probe. As on a broker that serves, only a known host name gets the reason."""
        from logmq.protocols.http.access.guard import KnownHosts  # noqa: PLC0415 - see `load_protocols`

        host = _HOST.search(probe.string)
        tells_reason = host is not None and host[1].decode("latin-1").strip() in KnownHosts(self._config)
        with_body = probe["method"] == b"GET"
        if probe["path"] == b"readyz" or not self._life.has_reached_services:
            line = self._line() if tells_reason else _NOT_READY
            return refusals.http_full(line.encode(), with_body=with_body)
        _, _, reason = self._line().strip().split(" ", 2)
        return refusals.http_alive(self._life.phase.status, reason if tells_reason else "", with_body=with_body)

    def _closing(self, answer: bytes | None = None, *, at_once: bool = False) -> RefusingProtocol:
        """The protocol that ends a connection with this answer, or else with the refusal of the current phase."""
        # Kafka clients reconnect in crowds now, and some would take a line of text for a fatal error.
        refusal = RefusingProtocol(
            self._line().encode(),
            loop=self._loop,
            at_once=at_once,
            on_end=self._refused.discard,
            assumes_text=False,
            is_serving=False,
            answer=answer,
        )
        self._refused.add(refusal)
        return refusal

    def _line(self) -> str:
        if self._life.phase is Phase.STANDING_BY:
            return _STANDING_BY
        if not self._life.will_rejoin:
            return _CHANGING
        template = _WAITING_FOR_DATABASE if self._config.is_on_postgresql else _WAITING
        return template.format(services=" or ".join(service_names(self._config)))


class _Visitor(asyncio.Protocol):
    """Keeps the first bytes of a connection until the fallback has decided on it."""

    def __init__(
        self,
        only: WireProtocol | None,
        address: str,
        review: Callable[[_Visitor], None],
        on_end: Callable[[_Visitor], None],
    ) -> None:
        self.only = only
        self.address = address
        self.received = b""
        self._review = review
        self._on_end = on_end
        self._transport: asyncio.Transport | None = None
        self._is_overdue = False
        self._has_eof = False

    @property
    def is_connected(self) -> bool:
        return self._transport is not None and not self._transport.is_closing()

    @property
    def has_said_enough(self) -> bool:
        """Whether further bytes could no longer make it a probe or a member's question."""
        if self._is_overdue or self._has_eof:
            return True
        wire = detect(self.received[:PREFIX_SIZE_MAX])
        if wire is WireProtocol.HTTP:
            return len(self.received) >= _PROBE_SIZE
        return wire is not None and not QUESTION.startswith(self.received)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        # No review yet: the event loop must finish setting up the transport before that changes hands.
        self._transport = cast(asyncio.Transport, transport)
        asyncio.get_running_loop().call_later(REFUSED_TIME_MAX_S, self._time_out)

    def data_received(self, data: bytes) -> None:
        self.received += data
        self._review_if_connected()

    def eof_received(self) -> bool:
        assert self._transport is not None
        stays_open = bool(self.received) and self._transport.can_write_eof()
        if stays_open:
            self._has_eof = True
            self._review_if_connected()
        return stays_open

    def connection_lost(self, exc: Exception | None) -> None:
        self._transport = None
        self._on_end(self)

    def _time_out(self) -> None:
        self._is_overdue = True
        self._review_if_connected()

    def _review_if_connected(self) -> None:
        if self.is_connected:
            self._review(self)

    def pause(self) -> None:
        assert self._transport is not None
        self._transport.pause_reading()

    def hand_over(self, protocol: asyncio.Protocol) -> None:
        """Let another protocol see the connection from its beginning."""
        transport, self._transport = self._transport, None
        received, self.received = self.received, b""
        assert transport is not None
        self._on_end(self)

        transport.set_protocol(protocol)
        protocol.connection_made(transport)
        transport.resume_reading()
        if received:
            protocol.data_received(received)
        if self._has_eof and not cast(asyncio.Protocol, transport.get_protocol()).eof_received():
            transport.close()

    def close(self) -> None:
        if self._transport is not None:
            self._transport.close()
