"""Connection limits: counting connections per address, and refusing the clients beyond a limit.

The limit per address keeps one client from using up all connections. A refused client is told why in its own protocol.
"""

import asyncio
from collections import Counter
from collections.abc import Callable, Iterator
from typing import cast

from logmq.limits import REFUSED_COUNT_MAX, REFUSED_TIME_MAX_S
from logmq.protocols import refusals
from logmq.protocols.detect import PREFIX_SIZE_MAX, WireProtocol, detect
from logmq.security.failures import network_of


class Addresses:
    """Counts connections by IPv4 address or 64-bit IPv6 network. Without a limit it counts nothing."""

    def __init__(self, limit: int | None) -> None:
        self._limit = limit
        self._counts: Counter[str] = Counter()

    def __len__(self) -> int:
        return len(self._counts)

    def is_full(self, address: str) -> bool:
        """Whether the address has reached its limit."""
        return self._limit is not None and self._counts[network_of(address)] >= self._limit

    def enter(self, address: str) -> None:
        """Count a new connection."""
        if self._limit is not None:
            self._counts[network_of(address)] += 1

    def leave(self, address: str) -> None:
        """Count a closed connection; call it once for each `enter`."""
        if self._limit is None:
            return
        network = network_of(address)
        self._counts[network] -= 1
        if not self._counts[network]:
            del self._counts[network]


class Refusals:
    """The clients that are being refused. Beyond `REFUSED_COUNT_MAX`, a client is disconnected at once."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._open: set[RefusingProtocol] = set()

    def __iter__(self) -> Iterator[RefusingProtocol]:
        return iter(self._open)

    def new(self, line: bytes) -> RefusingProtocol:
        """The protocol that refuses one more client. `line` is the answer in the text protocol."""
        at_once = len(self._open) >= REFUSED_COUNT_MAX
        refusal = RefusingProtocol(line, loop=self._loop, at_once=at_once, on_end=self._open.discard)
        if not at_once:
            self._open.add(refusal)
        return refusal


class RefusingProtocol(asyncio.Protocol):
    """Answers the first bytes of a client, which show its protocol, and ignores the rest."""

    def __init__(
        self,
        line: bytes,
        *,
        loop: asyncio.AbstractEventLoop,
        at_once: bool,
        on_end: Callable[[RefusingProtocol], None],
        assumes_text: bool = True,
        is_serving: bool = True,
        answer: bytes | None = None,
    ) -> None:
        """`line` is the answer in the text protocol. `on_end` is called once, when the client is gone.

        `answer` takes the place of the refusal, for a client whose request is known.
        """
        self._line = line
        self._is_serving = is_serving
        self._given_answer = answer
        self.default_answer = line if assumes_text else b""
        """The answer for a client that does not show its protocol."""
        self.at_once = at_once
        """Whether there are too many to wait for what this one sends."""
        self._loop = loop
        self._on_end = on_end
        self._prefix = b""
        self._answered = False
        self._transport: asyncio.Transport | None = None
        self._timer: asyncio.TimerHandle | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Give the client a moment to send its first bytes, and to read the answer."""
        self._transport = cast(asyncio.Transport, transport)
        self._timer = self._loop.call_later(REFUSED_TIME_MAX_S, self.close)

    def data_received(self, data: bytes) -> None:
        """Answer once the protocol is known."""
        if not self._answered:
            self._prefix += data
            wire = detect(self._prefix[:PREFIX_SIZE_MAX])
            if wire is not None:
                self._answer(wire)

    def eof_received(self) -> None:
        """The client has closed its side, which closes the connection."""
        self._answer(None)

    def connection_lost(self, exc: Exception | None) -> None:
        """The client is gone."""
        if self._timer is not None:
            self._timer.cancel()
        self._on_end(self)

    def close(self) -> None:
        """Disconnect the client."""
        self._answer(None)
        if self._transport is not None:
            self._transport.close()

    def _answer(self, wire: WireProtocol | None) -> None:
        """Answer, and close our side. Closing both at once would reset the connection of a client that still sends."""
        if self._answered or self._transport is None:
            return
        self._answered = True
        if self._given_answer is not None:
            self._transport.write(self._given_answer)
        elif wire is None:
            self._transport.write(self.default_answer)
        elif wire is WireProtocol.HTTP:
            with_body = not self._prefix.startswith(b"HEAD ")
            self._transport.write(refusals.http_full(self._line, with_body=with_body, is_serving=self._is_serving))
        elif wire is WireProtocol.TEXT:
            self._transport.write(self._line)
        elif wire is WireProtocol.TLS:
            self._transport.write(refusals.TLS_ALERT)
        if self._transport.can_write_eof():
            self._transport.write_eof()
        else:
            self._transport.close()
