"""Starts and stops serving network clients, and imports the code for that lazily.

That code is a quarter of a broker's modules, and an embedded broker may never get a network client. There it is
imported when the first client connects, which waits in the listening socket's backlog meanwhile.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Awaitable, Callable, Sequence
from typing import TYPE_CHECKING

from logmq.diagnostics.log_relay import logger
from logmq.server.sockets import readable

if TYPE_CHECKING:
    from logmq.protocols.detect import WireProtocol
    from logmq.server.reception import Reception

_log = logger("logmq.server")


class Clients:
    """The network clients of one broker. Belongs to the event loop's thread."""

    def __init__(self, sockets: Sequence[socket.socket], open_reception: Callable[[], Awaitable[Reception]]) -> None:
        """`open_reception` imports and opens the code that serves them."""
        self._sockets = sockets
        self._open_reception = open_reception
        self._reception: Reception | None = None
        self._first: asyncio.Task[None] | None = None

    def __len__(self) -> int:
        if self._reception is None:
            return 0
        return len(self._reception.connections)

    async def prepare(self) -> None:
        """Load the code that serves clients now, instead of for the first one. Raises: Unavailable, StartupError."""
        self._reception = await self._open_reception()

    def admit(self) -> None:
        """Accept connections from now on."""
        if self._reception is None:
            self._first = asyncio.create_task(self._wait_for_first())
        else:
            self._reception.start()

    def adopt(self, only: WireProtocol | None, address: str) -> asyncio.Protocol:
        """After `prepare`: the protocol for a client that somebody else has accepted."""
        assert self._reception is not None
        connections = self._reception.connections
        return connections.refuse(address) or connections.new(only, address)

    async def _wait_for_first(self) -> None:
        await readable(*self._sockets)
        try:
            await self.prepare()
        except Exception:
            _log.exception("clients cannot be served")
            for each in self._sockets:
                each.close()
        else:
            self.admit()

    async def close(self) -> None:
        """Accept no more connections. Those that are open stay open. Closing twice is fine."""
        if self._first is not None:
            self._first.cancel()
            await asyncio.wait([self._first])
        if self._reception is not None:
            self._reception.close()
        for each in self._sockets:
            each.close()

    async def drain(self, timeout_s: float, give_up: Callable[[], None]) -> None:
        """Let every connection finish its current requests, if any client has been served.

        After `timeout_s`, `give_up` must let the appends that still wait fail. Remaining connections are dropped.
        """
        if self._reception is not None:
            await self._reception.connections.drain(timeout_s, give_up)

    def abort(self) -> None:
        """Close all connections of clients at once, whatever is under way."""
        if self._reception is not None:
            self._reception.connections.abort()
