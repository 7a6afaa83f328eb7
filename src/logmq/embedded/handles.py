"""Gives a broker the calls of `logmq.Client` and `logmq.AsyncClient`, by being its own client."""

from collections.abc import Callable

from logmq.api.arguments.settings import TIMEOUT_S
from logmq.api.async_client import AsyncLog
from logmq.api.session.runner import Runners
from logmq.api.session.session import ClientSession, ClientSessions
from logmq.client.address import Address
from logmq.client.errors import ClientClosed
from logmq.client.tls import ClientTls
from logmq.embedded.host import BrokerClosed
from logmq.errors import InvalidConfig
from logmq.server.connections import import_kafka
from logmq.server.host import Started

_LOOPBACK = {"0.0.0.0": "127.0.0.1", "::": "::1"}


class _Closed(ClientClosed, BrokerClosed):
    """Matches the `except` clause for either kind of log."""

    def __init__(self) -> None:
        super().__init__(str(BrokerClosed("it was closed")))


def own_address(started: Started) -> Address:
    """Where the program reaches its broker. Raises: InvalidConfig, if that requires a login."""
    if started.config.authentication == "required":
        raise InvalidConfig(
            "this broker requires a login, which its own topic handles do not have:"
            " use logmq.Client(broker.address, user=..., password=...)"
        )
    import_kafka()  # here, or the first call would spend its timeout on waiting for the broker to do it
    host, port = started.addresses[0]
    tls = ClientTls(verify=False) if started.config.tls == "require" else None  # the peer is this program
    return Address(_LOOPBACK.get(host, host), port, tls)


class OwnClients:
    """The clients of the program that a broker is part of. They connect when they are first used."""

    def __init__(self, address: Address, now_ms: Callable[[], int], connect_child: Callable[[], None]) -> None:
        def new_session() -> ClientSession:
            session = ClientSession([address], TIMEOUT_S, now_ms)
            session.connect_child = connect_child
            return session

        self.runners = Runners(new_session, _Closed)
        self._sessions = ClientSessions(new_session, _Closed)
        self.aio = AsyncLog(self._sessions, now_ms)

    def close(self, *, flush: bool) -> None:
        """Close the blocking client, and begin to close the asynchronous ones. Raises: SendError."""
        self._sessions.close_soon()
        self.runners.close(flush=flush)

    async def close_aio(self, *, flush: bool) -> None:
        """Close the asynchronous client of the running loop. Raises: SendError."""
        await self._sessions.close(flush=flush)
