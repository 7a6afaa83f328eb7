"""Turns an accepted socket into a transport. The client's first byte shows whether it uses TLS.

That byte is left in the socket (MSG_PEEK), because the event loop's TLS needs the whole handshake.
"""

import asyncio
import logging
import socket

from logmq.diagnostics.log_relay import logger
from logmq.limits import TLS_CLOSE_TIME_MAX_S, TLS_HANDSHAKE_TIME_MAX_S, TLS_HANDSHAKES_MAX
from logmq.protocols.client_identity import client_name, principal_of
from logmq.protocols.detect import TLS_FIRST_BYTE
from logmq.server.sockets import readable
from logmq.server.tls import TlsContext

_log = logger(__name__)


class Handshakes:
    """Creates transports, with TLS or without. A failed handshake ends only its own connection."""

    def __init__(
        self,
        tls: TlsContext,
        *,
        silence_s: float,
        timeout_s: float = TLS_HANDSHAKE_TIME_MAX_S,
        count_max: int = TLS_HANDSHAKES_MAX,
    ) -> None:
        """Clients that send nothing for `silence_s` are dropped (0: never)."""
        self._tls = tls
        self._silence_s = silence_s or None
        self._timeout_s = timeout_s
        self._count_max = count_max
        self._loop = asyncio.get_running_loop()
        self._in_progress: dict[asyncio.Task[None], None] = {}
        """Handshakes in progress, oldest first."""

    def __len__(self) -> int:
        return len(self._in_progress)

    async def connect(self, accepted: socket.socket, protocol: asyncio.Protocol) -> None:
        """Give `protocol` its transport once the first byte has arrived. Raises: OSError."""
        first = await peek(self._loop, accepted, self._silence_s)
        if first == TLS_FIRST_BYTE:
            # A separate task: cancelling it for a newer handshake is an ordinary error of this connection.
            await self._wait_for_handshake(self._loop.create_task(self._handshake(accepted, protocol)), accepted)
        else:
            await self._loop.connect_accepted_socket(lambda: protocol, accepted)

    async def _wait_for_handshake(self, handshake: asyncio.Task[None], accepted: socket.socket) -> None:
        peer = _peer(accepted)
        if len(self._in_progress) >= self._count_max:
            oldest = next(iter(self._in_progress))
            del self._in_progress[oldest]
            oldest.cancel()
        self._in_progress[handshake] = None
        try:
            await asyncio.wait([handshake])
        finally:
            self._in_progress.pop(handshake, None)
            handshake.cancel()
        if handshake.cancelled():
            error: BaseException | None = ConnectionAbortedError(
                f"dropped: too many handshakes in progress (limit {self._count_max})"
            )
        else:
            error = handshake.exception()
        if error is None:
            self._tls.metrics.handshakes += 1
            return
        self._tls.metrics.failures += 1
        _log.info(
            "a TLS handshake failed", extra={"reason": str(error) or "the client closed the connection", "peer": peer}
        )
        raise error

    async def _handshake(self, accepted: socket.socket, protocol: asyncio.Protocol) -> None:
        transport, _ = await self._loop.connect_accepted_socket(
            lambda: protocol,
            accepted,
            ssl=self._tls.context,
            ssl_handshake_timeout=self._timeout_s,
            ssl_shutdown_timeout=TLS_CLOSE_TIME_MAX_S,
        )
        if _log.isEnabledFor(logging.DEBUG):
            peer = client_name(transport.get_extra_info("peername"))
            cipher, version, _ = transport.get_extra_info("cipher") or ("", "", 0)
            facts = {"peer": peer, "version": version, "cipher": cipher, "principal": principal_of(transport)}
            _log.debug("a client has connected with TLS", extra=facts)


async def peek(loop: asyncio.AbstractEventLoop, accepted: socket.socket, timeout_s: float | None) -> bytes:
    """The first byte, which stays in the socket; empty if the client closes its side without sending any.

    Raises: OSError, including TimeoutError: nothing arrived in time.
    """
    async with asyncio.timeout(timeout_s):
        while True:
            try:
                return accepted.recv(1, socket.MSG_PEEK)
            except BlockingIOError:
                await readable(accepted)


def _peer(accepted: socket.socket) -> str:
    try:
        return client_name(accepted.getpeername())
    except OSError:
        return client_name(None)
