"""All connections of the broker: creating, counting and draining them."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import cached_property, partial
from importlib import import_module
from itertools import chain
from typing import TYPE_CHECKING, Any, cast

from logmq.broker.broker import BrokerCore
from logmq.config import Config
from logmq.diagnostics.log_relay import logger
from logmq.errors import RetriableError
from logmq.protocols.client_identity import own_address, session_of
from logmq.protocols.connection import ClientConnection
from logmq.protocols.detect import Detector, WireProtocol
from logmq.protocols.text.connection import TextConnection
from logmq.protocols.text.gathering import Gatherer
from logmq.runtime.clock import Clock
from logmq.runtime.loading import import_unfrozen, import_without_hypothesis, loading
from logmq.security.security import Security
from logmq.server.refusal import Addresses, Refusals, RefusingProtocol

if TYPE_CHECKING:
    from logmq.peers.service import PeerService
    from logmq.peers.wire import TunnelClient
    from logmq.protocols.http.service import HttpService
    from logmq.protocols.kafka.connection import KafkaConnection
    from logmq.protocols.kafka.context import KafkaContext
    from logmq.protocols.kafka.framing import BufferPool
    from logmq.protocols.kafka.shared_state import SharedState
    from logmq.server.tunnels import Tunnels

_log = logger(__name__)

_LAST_ANSWERS_S = 0.2
"""Time to write the error responses to requests that timed out while draining."""
_DISMISSAL_STEP_S = 2.0
_IN_TUNNELS = (WireProtocol.TEXT, WireProtocol.KAFKA, WireProtocol.HTTP)
_FULL = b"ERR TOO_MANY_CONNECTIONS connection limit reached (connections_max=%d); retry later or raise the limit\n"
_ADDRESS_FULL = (
    b"ERR TOO_MANY_CONNECTIONS connection limit for your address reached (connections_per_address_max=%d);"
    b" close some connections or raise the limit\n"
)


class Connections:
    """Creates a protocol for each accepted connection and keeps track of the open ones."""

    def __init__(
        self,
        broker: BrokerCore,
        security: Security,
        config: Config,
        clock: Clock,
        *,
        requires_tls: bool = False,
        peers: PeerService | None = None,
    ) -> None:
        """`peers` answers other brokers of a cluster."""
        self._broker = broker
        self._security = security
        self._clock = clock
        self._config = config
        self._connections_max = config.connections_max
        self._addresses = Addresses(config.connections_per_address_max)
        self._requires_tls = requires_tls
        self._detect_timeout_s = config.detect_timeout_ms / 1000
        self._loop = asyncio.get_running_loop()
        self._gatherer = Gatherer(broker, self._loop, clock)
        self._peers = peers
        self._factories: dict[WireProtocol, Callable[[str], asyncio.Protocol]] = {
            WireProtocol.TEXT: self._new_text,
            WireProtocol.KAFKA: self._new_kafka,
            WireProtocol.HTTP: self._new_http,
        }
        if peers is not None:
            self._factories[WireProtocol.BROKER] = lambda _address: peers.new()
        self._refused = Refusals(self._loop)
        """Clients that are being refused, which do not count as connections."""
        self._undecided: set[Detector] = set()
        self._text: set[TextConnection] = set()
        self._kafka: set[KafkaConnection] = set()
        self._http: HttpService | None = None
        self._tunnels: Tunnels | None = None
        self._has_kafka = False
        """Whether Kafka's modules are loaded."""
        self._loading: dict[WireProtocol, asyncio.Task[None]] = {}
        self._waiting: dict[WireProtocol, set[Waiting]] = {WireProtocol.KAFKA: set(), WireProtocol.HTTP: set()}
        """Clients that connected before their protocol was loaded."""
        self._metrics = broker.metrics.connections
        self._metrics.open |= {"undecided": self._undecided, "text": self._text}
        self._metrics.open |= {"kafka": self._waiting[WireProtocol.KAFKA], "http": self._waiting[WireProtocol.HTTP]}
        if peers is not None:  # everything is loaded, and they may forward HTTP requests before the first client comes
            self._enable_kafka()
            self._enable_http(_import_http())

    def __len__(self) -> int:
        http = 0 if self._http is None else len(self._http)
        peers = 0 if self._peers is None else len(self._peers)
        early = len(self._undecided) + sum(map(len, self._waiting.values()))
        forwarded = 0 if self._tunnels is None else len(self._tunnels)
        return early + len(self._text) + len(self._kafka) + http + peers + forwarded

    def refuse(self, address: str) -> RefusingProtocol | None:
        """The protocol that refuses this client if a limit is reached, otherwise None. Counts refusals."""
        line = self._refusal(address)
        return None if line is None else self._refused.new(line)

    def _refusal(self, address: str) -> bytes | None:
        if len(self) >= self._connections_max:
            self._metrics.refused += 1
            return _FULL % self._connections_max
        if self._addresses.is_full(address) and address not in self._security.proxies:
            self._metrics.refused_by_address += 1
            return _ADDRESS_FULL % self._config.connections_per_address_max
        return None

    def new(self, only: WireProtocol | None, address: str) -> asyncio.Protocol:
        """A protocol for a newly accepted client, on a listener for all protocols or for `only` one."""
        return self._new_detector(self._factories if only is None else [only], address)

    def _new_detector(self, wires: Iterable[WireProtocol], address: str) -> Detector:
        detector = Detector(
            {wire: partial(self._factories[wire], address) for wire in wires},
            loop=self._loop,
            timeout_s=self._detect_timeout_s,
            silence_s=self._config.idle_timeout_ms / 1000,
            on_end=self._track(self._undecided, address),
            requires_tls=self._requires_tls,
            address=address,
        )
        self._undecided.add(detector)
        return detector

    def _track(self, kept: set[Any], address: str) -> Callable[[Any], None]:
        """Count a new connection of this address; returns a callback that removes it from `kept` and the count."""
        self._addresses.enter(address)

        def leave(connection: Any) -> None:
            kept.discard(connection)
            self._addresses.leave(address)

        return leave

    def _new_text(self, address: str) -> TextConnection:
        connection = TextConnection(
            self._broker,
            self._config,
            self._security,
            loop=self._loop,
            clock=self._clock,
            on_lost=self._track(self._text, address),
            gatherer=self._gatherer,
        )
        self._text.add(connection)
        self._metrics.accept("text")
        return connection

    def _new_kafka(self, address: str) -> asyncio.Protocol:
        self._metrics.accept("kafka")
        if self._has_kafka:
            return self._serve_kafka(address)
        return self._wait_for(WireProtocol.KAFKA, address)

    def _serve_kafka(self, address: str) -> asyncio.Protocol:
        from logmq.protocols.kafka.connection import KafkaConnection  # noqa: PLC0415 - kio is loaded when first needed

        connection = KafkaConnection(
            self._kafka_context,
            self._config,
            loop=self._loop,
            clock=self._clock,
            transit=self._broker.transit,
            buffers=self._kafka_buffers,
            on_lost=self._track(self._kafka, address),
        )
        self._kafka.add(connection)
        return cast(asyncio.Protocol, connection)  # it implements both data_received and the buffered protocol

    @cached_property
    def _kafka_buffers(self) -> BufferPool:
        from logmq.protocols.kafka.framing import BufferPool  # noqa: PLC0415 - it is loaded with the protocol

        return BufferPool()

    @cached_property
    def _kafka_state(self) -> SharedState:
        from logmq.protocols.kafka.shared_state import SharedState  # noqa: PLC0415

        return SharedState()

    def _kafka_context(self, transport: asyncio.Transport) -> KafkaContext:
        from logmq.protocols.kafka.context import KafkaContext  # noqa: PLC0415

        host, port = self._config.advertise or own_address(transport.get_extra_info("sockname"))
        session = session_of(transport, self._security, "kafka")
        broker = self._broker
        connected = transport.get_extra_info("socket")
        return KafkaContext(
            broker,
            self._config,
            self._clock,
            host,
            port,
            broker.cluster_id,
            self._security,
            session,
            self._kafka_state,
            socket=connected,
            may_be_cut=transport.get_extra_info("may_be_cut", False),
        )

    def _new_http(self, address: str) -> asyncio.Protocol:
        self._metrics.accept("http")
        if self._http is not None:
            return self._serve_http(address)
        return self._wait_for(WireProtocol.HTTP, address)

    def _serve_http(self, address: str) -> asyncio.Protocol:
        assert self._http is not None
        return self._http.new(self._track(set(), address))

    def _enable_kafka(self) -> None:
        self._has_kafka = True
        self._metrics.open["kafka"] = self._kafka

    def _enable_http(self, service: type[HttpService]) -> None:
        open_tunnel = self._enable_tunnels().open if self._config.websocket_tunnel else None
        self._http = service(self._broker, self._security, self._config, self._clock, open_tunnel)
        self._metrics.open["http"] = self._http

    def _enable_tunnels(self) -> Tunnels:
        from logmq.server.tunnels import Tunnels  # noqa: PLC0415 - it needs HTTP's modules

        new_inner = partial(self._new_detector, _IN_TUNNELS)
        self._tunnels = Tunnels(self._broker.cluster, self._config, self._addresses, new_inner, self._security.proxies)
        if self._peers is not None:
            self._peers.serve_tunnel = self._serve_forwarded
        return self._tunnels

    def _serve_forwarded(self, client: TunnelClient, writer: asyncio.StreamWriter) -> None:
        assert self._tunnels is not None
        if (line := self._refusal(client.address)) is not None:
            raise RetriableError(line.decode().removeprefix("ERR ").strip())
        self._tunnels.serve_forwarded(client, writer)

    def _wait_for(self, wire: WireProtocol, address: str) -> Waiting:
        """Let a client wait until its protocol is loaded."""
        waiting = Waiting(address, self._track(self._waiting[wire], address))
        self._waiting[wire].add(waiting)
        if wire not in self._loading:
            self._loading[wire] = self._loop.create_task(self._load(wire))
        return waiting

    async def _load(self, wire: WireProtocol) -> None:
        try:
            if wire is WireProtocol.HTTP:
                self._enable_http(await asyncio.to_thread(_import_http))
            else:
                await asyncio.to_thread(import_kafka)
                self._enable_kafka()
        except Exception:
            _log.exception(f"{wire} could not be loaded")
            for waiting in list(self._waiting[wire]):
                waiting.close()
        else:
            serve = self._serve_http if wire is WireProtocol.HTTP else self._serve_kafka
            for waiting in list(self._waiting[wire]):
                waiting.hand_over(serve)
        finally:
            del self._loading[wire]

    def _all(self) -> list[ClientConnection | HttpService | PeerService]:
        services = [service for service in (self._http, self._peers) if service is not None]
        return [*self._text, *self._kafka, *services]

    async def dismiss_while(self, is_replaced: Callable[[], bool]) -> None:
        """Make clients connect again and again, since their address may lead to the replacement at any time.

        A connection is served for one step, and has another to finish its requests. Runs until it is cancelled.
        """
        served: set[ClientConnection] = set()
        closing: set[ClientConnection] = set()
        while True:
            await asyncio.sleep(_DISMISSAL_STEP_S)
            for connection in closing:
                connection.abort()
            current = self._clients() if is_replaced() else set()
            closing = (served & current) - closing
            for connection in closing:
                connection.shutdown()
            served = current

    def _clients(self) -> set[ClientConnection]:
        return {*self._text, *self._kafka, *(() if self._http is None else self._http.connections())}

    async def drain(self, timeout_s: float, give_up: Callable[[], None]) -> None:
        """Let every connection finish its current requests.

        After `timeout_s`, `give_up` must let appends that still wait fail. Remaining connections are dropped.
        """
        self._broker.health.drain()
        self._broker.serving_clock.stop()  # no client can renew a lock or a session from now on
        early: list[Detector | Waiting | RefusingProtocol] = [
            *self._undecided,
            *chain(*self._waiting.values()),
            *self._refused,
        ]
        for each in early:
            each.close()
        draining = [asyncio.ensure_future(connection.drain()) for connection in self._all()]
        if draining:
            _, late = await asyncio.wait(draining, timeout=timeout_s)
            if late:
                give_up()
                _, late = await asyncio.wait(late, timeout=_LAST_ANSWERS_S)
            if late and self._http is not None:
                self._http.give_up()
                await asyncio.wait(late, timeout=_LAST_ANSWERS_S)
        self.abort()
        for task in draining:
            task.cancel()

    def abort(self) -> None:
        """Close all connections at once, whatever is under way."""
        for connection in self._all():
            connection.abort()
        if self._tunnels is not None:
            self._tunnels.abort()


def load_protocols() -> None:
    """Import all protocols now. In a cluster, a pause for a later import could cost the broker its lease."""
    _import_http()
    import_kafka()


def import_kafka() -> None:
    """Import Kafka's protocol, which takes about 200 ms of processor time the first time."""
    with loading():
        # Hypothesis would take seconds to make tables of Unicode, and leave them in the working directory.
        import_without_hypothesis("kio.static._phantom")
        import_unfrozen("kio.static.primitive")
        import_module("logmq.protocols.kafka.connection")
        import_module("logmq.protocols.kafka.shared_state")
        import_module("logmq.protocols.kafka.dispatch").load_handlers()


def _import_http() -> type[HttpService]:
    """Takes about 130 ms of processor time the first time."""
    with loading():
        import_unfrozen("logmq.protocols.http.rest_proxy.v3")  # msgspec decodes only the real datetime
        from logmq.protocols.http.service import HttpService  # noqa: PLC0415

        # anyio would load this private module with the first stream. If it is renamed, only that stream is slower.
        with suppress(ImportError):
            import_module("anyio._backends._asyncio")
    return HttpService


class Waiting(asyncio.Protocol):
    """A connection whose protocol is still being imported. Buffers what has arrived and pauses reading.

    Importing HTTP takes about 130 ms and Kafka 200 ms, which would block the event loop. So a thread does it when the
    first client of the protocol connects; other clients see pauses of a few milliseconds. `on_end` is called once, when
    the connection is handed over or lost.
    """

    def __init__(self, address: str, on_end: Callable[[Waiting], None]) -> None:
        self._address = address
        self._on_end = on_end
        self._transport: asyncio.Transport | None = None
        self._received = b""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Start waiting."""
        self._transport = cast(asyncio.Transport, transport)
        self._transport.pause_reading()

    def data_received(self, data: bytes) -> None:
        """Keep what was read before the wait began."""
        self._received += data

    def connection_lost(self, exc: Exception | None) -> None:
        """The client has gone."""
        self._transport = None
        self._on_end(self)

    def hand_over(self, make_protocol: Callable[[str], asyncio.Protocol]) -> None:
        """Pass the connection to the loaded protocol, created for the client's address, unless the client has gone."""
        transport = self._transport
        self._transport = None
        self._on_end(self)
        if transport is None or transport.is_closing():
            return
        protocol = make_protocol(self._address)
        transport.set_protocol(protocol)
        protocol.connection_made(transport)
        transport.resume_reading()
        protocol.data_received(self._received)

    def close(self) -> None:
        """Drop the client, whose protocol could not be loaded."""
        if self._transport is not None:
            self._transport.close()
