"""All HTTP connections of a broker: created with the first one, drained when the broker stops."""

import asyncio
from collections.abc import Callable
from typing import Any, cast

from uvicorn.config import Config as UvicornConfig
from uvicorn.server import ServerState

from logmq.broker.broker import BrokerCore
from logmq.config import Config
from logmq.protocols.http.access.tunnels import OpenTunnel
from logmq.protocols.http.app import make_app
from logmq.protocols.http.connection.connection import HttpConnection
from logmq.protocols.http.connection.websocket import SocketConnection
from logmq.protocols.http.context import HttpContext
from logmq.runtime.clock import Clock
from logmq.security.security import Security

_DRAIN_POLL_S = 0.02


class _UvicornConfig(UvicornConfig):
    def configure_logging(self) -> None:
        """Leave uvicorn's loggers alone: they belong to the program, which may run a server of its own."""


class HttpService:
    """The state that connections share. Connections that became WebSockets count until they are closed."""

    def __init__(
        self,
        broker: BrokerCore,
        security: Security,
        config: Config,
        clock: Clock,
        open_tunnel: OpenTunnel | None = None,
    ) -> None:
        self._clock = clock
        self._loop = asyncio.get_running_loop()
        self._context = HttpContext(broker, security, config, clock)
        self._state = ServerState()
        self._uvicorn = _UvicornConfig(
            cast(Any, make_app(self._context, open_tunnel)),
            http=HttpConnection,
            ws=SocketConnection,
            lifespan="off",
            proxy_headers=False,
            server_header=False,
        )
        self._uvicorn.load()

    def __len__(self) -> int:
        return len(self._state.connections)

    def new(self, on_lost: Callable[[asyncio.BaseProtocol], None]) -> HttpConnection:
        """A protocol for a new HTTP connection; `on_lost` is called once when it is gone."""
        return HttpConnection(
            self._uvicorn,
            self._state,
            self._context.config,
            self._loop,
            self._clock.now_ms,
            on_lost,
            self._context.broker.transit,
        )

    def connections(self) -> list[HttpConnection]:
        """The connections that are open."""
        return [cast(HttpConnection, connection) for connection in self._state.connections]

    async def drain(self) -> None:
        """Finish current requests, end streams, and close; returns when all connections are gone."""
        self._context.stopping.set()
        for connection in list(self._state.connections):
            connection.shutdown()
        while self._state.connections:  # noqa: ASYNC110 - uvicorn tells nobody when a connection ends
            await asyncio.sleep(_DRAIN_POLL_S)

    def give_up(self) -> None:
        """Answer current requests with an error."""
        for connection in list(self._state.connections):
            if isinstance(connection, HttpConnection):
                connection.give_up()

    def abort(self) -> None:
        """Drop all clients at once."""
        for connection in list(self._state.connections):
            cast(HttpConnection, connection).transport.abort()
