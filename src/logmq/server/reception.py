"""Assembles everything that serves network clients: listeners, TLS handshakes, connections and access control."""

import asyncio
import socket
from collections.abc import Iterable
from contextlib import AsyncExitStack
from functools import partial

from logmq.broker.broker import BrokerCore
from logmq.config import Config
from logmq.protocols.detect import WireProtocol
from logmq.runtime.background import Tasks
from logmq.runtime.clock import Clock
from logmq.security.security import Security
from logmq.server.connections import Connections
from logmq.server.handshakes import Handshakes
from logmq.server.listener import Listener
from logmq.server.tls import TlsContext
from logmq.storage.engine import Engine

_LIMITS_INTERVAL_S = 15.0

_WIRES = {"any": None, "text": WireProtocol.TEXT, "kafka": WireProtocol.KAFKA, "http": WireProtocol.HTTP}


def wires_of(config: Config) -> list[WireProtocol | None]:
    """The protocol that each listening socket is for; None for every protocol."""
    return [None, *(_WIRES[address.protocol] for address in config.listen)]


async def _watch_limits(broker: BrokerCore, security: Security) -> None:
    """Report the limits that clients are about to reach, until cancelled."""
    await asyncio.sleep(_LIMITS_INTERVAL_S)
    from logmq.protocols.limit_usage import LimitReports  # noqa: PLC0415 - a start does not need it

    reports = LimitReports(broker, security)
    while True:
        reports.update()
        await asyncio.sleep(_LIMITS_INTERVAL_S)


class Reception:
    """Created by `open`. Accepts connections between `start` and `close`."""

    def __init__(
        self, sockets: Iterable[socket.socket], connections: Connections, config: Config, tls: TlsContext | None
    ) -> None:
        loop = asyncio.get_running_loop()
        self.connections = connections
        self._listeners = [Listener(loop, each) for each in sockets]
        self._wires = wires_of(config)
        self._connect = None
        if tls is not None:
            self._connect = Handshakes(tls, silence_s=config.idle_timeout_ms / 1000).connect

    @classmethod
    def open(
        cls,
        sockets: Iterable[socket.socket],
        engine: Engine,
        broker: BrokerCore,
        security: Security,
        config: Config,
        clock: Clock,
        stack: AsyncExitStack,
        tls: TlsContext | None,
    ) -> Reception:
        """Prepare to serve clients; `stack` closes what is opened."""
        broker.serving_clock.start()
        if config.cluster is not None:
            following = security.follow(engine.membership.on_change, engine.store.metrics.problems)
            stack.callback(asyncio.create_task(following).cancel)
        watching = Tasks()
        watching.start(_watch_limits(broker, security))
        stack.callback(watching.cancel_nowait)
        peering = broker.cluster.peering
        connections = Connections(
            broker,
            security,
            config,
            clock,
            requires_tls=tls is not None and tls.required,
            peers=None if peering is None else peering.service,
        )
        if config.backup is not None and config.backup_fence:
            dismissing = connections.dismiss_while(lambda: engine.membership.outage is not None)
            stack.callback(asyncio.create_task(dismissing).cancel)
        return cls(sockets, connections, config, tls)

    def start(self) -> None:
        """Accept connections from now on."""
        for listener, wire in zip(self._listeners, self._wires, strict=True):
            listener.start(partial(self.connections.new, wire), self.connections.refuse, self._connect)

    def close(self) -> None:
        """Accept no more. Open connections stay open."""
        for listener in self._listeners:
            listener.close()
