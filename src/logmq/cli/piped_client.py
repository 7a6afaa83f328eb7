"""The connection of `logmq produce` for input that may pause for hours, as a pipe does.

Neither the text protocol nor HTTP recognizes a repeated message. So after each pause, a request without an effect
goes first, and it is this request that is repeated until a connection works.
"""

from __future__ import annotations

from contextlib import suppress
from math import inf

from logmq.cli.reconnecting import retried
from logmq.client.blocking import Client
from logmq.client.connection import connect
from logmq.client.errors import ConnectionLost
from logmq.client.http_link import HttpLink, RequestRefused
from logmq.client.probe import probe
from logmq.runtime.liveness import Watchdog
from logmq.wire.http.broker import SHOW_HEALTH

_ACTION = "reach the broker"
_OUTAGE_MAX_S = 30.0


class PipedClient(Client):
    """A client that can replace its connection between requests."""

    def ensure_connected(self) -> None:
        """Return once a connection has just worked. Raises: ClientError."""
        self._run(self._ensure_connected())

    async def _ensure_connected(self) -> None:
        watchdog = Watchdog(probe)
        try:
            async with watchdog.watching(self._connection.address, inf, ConnectionLost):
                await self._connection.ping()
        except ConnectionLost:
            await retried(_ACTION, _OUTAGE_MAX_S, self._reconnect)
        finally:
            await watchdog.close()

    async def _reconnect(self) -> None:
        await self._connection.close()
        self._connection = await connect(self._connection.address)
        await self._connection.ping()  # a proxy also accepts connections while the broker is down


async def ensure_connected(link: HttpLink) -> None:
    """As `PipedClient.ensure_connected`, for HTTP."""
    with suppress(RequestRefused):  # that is an answer too
        await retried(_ACTION, _OUTAGE_MAX_S, lambda: link.call(SHOW_HEALTH()))
