"""Accepts connections: a limited number at a time, and without spinning when the process is out of descriptors."""

import asyncio
import errno
import socket
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import suppress
from typing import Any

from logmq.diagnostics.log_relay import logger
from logmq.limits import REFUSED_SILENCE_MAX_S
from logmq.protocols.detect import Detector
from logmq.server.handshakes import peek
from logmq.server.refusal import RefusingProtocol

_log = logger(__name__)

_ACCEPTS_PER_ITERATION = 128
_PAUSE_S = 1.0
_OUT_OF_DESCRIPTORS = frozenset({errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM})
type Connect = Callable[[socket.socket, asyncio.Protocol], Awaitable[None]]
"""Gives a protocol its transport. Raises: OSError."""
type Refuse = Callable[[str], RefusingProtocol | None]
"""Returns the protocol that refuses a client from this address, or None to admit it. Called once for each client."""


class Listener:
    """One listening socket."""

    def __init__(self, loop: asyncio.AbstractEventLoop, listening: socket.socket) -> None:
        self._loop = loop
        self._socket = listening
        self._make_protocol: Callable[[str], asyncio.Protocol] = lambda _: asyncio.Protocol()
        self._refuse: Refuse = lambda _: None
        self._connect_socket: Connect = self._connect_plain
        self._connecting: dict[asyncio.Task[None], asyncio.Protocol] = {}
        self._resume: asyncio.TimerHandle | None = None

    def start(
        self, make_protocol: Callable[[str], asyncio.Protocol], refuse: Refuse, connect: Connect | None = None
    ) -> None:
        """Start accepting. `make_protocol` creates a protocol for a client's address, and `connect` its transport
        if TLS is enabled."""
        self._make_protocol = make_protocol
        self._refuse = refuse
        self._connect_socket = connect or self._connect_plain
        self._listen()

    def _listen(self) -> None:
        self._loop.add_reader(self._socket.fileno(), self._accept)

    def close(self) -> None:
        """Stop accepting, and drop clients without a transport yet. Open connections stay open."""
        for task, protocol in self._connecting.items():
            # A request can arrive before its client's task has ended. If that is cancelled then, uvloop closes the
            # transport without telling the protocol, whose next write raises.
            if isinstance(protocol, Detector):
                if protocol.has_received:
                    continue
                protocol.close()  # so that none arrives before the cancellation takes effect
            task.cancel()
        self.pause()
        self._socket.close()

    def pause(self) -> None:
        """Accept no more until the next `start`. Those that have been accepted still get their transports."""
        if self._socket.fileno() < 0:
            return
        if self._resume is not None:
            self._resume.cancel()
        self._loop.remove_reader(self._socket.fileno())

    def _accept(self) -> None:
        for _ in range(_ACCEPTS_PER_ITERATION):
            try:
                accepted, peer = self._socket.accept()
            except BlockingIOError, InterruptedError, ConnectionAbortedError:
                return
            except OSError as error:
                if error.errno not in _OUT_OF_DESCRIPTORS:
                    raise
                self._back_off(error)
                return
            self._admit(accepted, peer[0])

    def _back_off(self, error: OSError) -> None:
        """Stop watching the socket for a moment: the waiting connection would make it readable again at once."""
        _log.error(
            "cannot accept connections: out of file descriptors or memory; retrying in a second",
            extra={"reason": error.strerror},
        )
        self._loop.remove_reader(self._socket.fileno())
        self._resume = self._loop.call_later(_PAUSE_S, self._listen)

    def _admit(self, accepted: socket.socket, address: str) -> None:
        accepted.setblocking(False)
        refusal = self._refuse(address)
        if refusal is not None:
            if refusal.at_once:
                _refuse_at_once(accepted, refusal)
            else:
                self._start_task(self._refuse_client(accepted, refusal), accepted, refusal)
            return
        with suppress(OSError):  # not on a Unix socket
            accepted.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            # A client that follows a silent topic may be long gone.
            accepted.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        protocol = self._make_protocol(address)  # created now, so that it counts: one iteration may accept many
        self._start_task(self._connect(accepted, protocol), accepted, protocol)

    def _start_task(
        self, connecting: Coroutine[Any, Any, None], accepted: socket.socket, protocol: asyncio.Protocol
    ) -> None:
        def forget(task: asyncio.Task[None]) -> None:
            del self._connecting[task]
            if task.cancelled():  # before its first step; later it cleans up by itself
                accepted.close()
                protocol.connection_lost(None)

        task = asyncio.create_task(connecting)
        self._connecting[task] = protocol
        task.add_done_callback(forget)

    async def _refuse_client(self, accepted: socket.socket, refusal: RefusingProtocol) -> None:
        """Refuse a client in its own protocol, or as text if it waits for the broker to speak."""
        try:
            await peek(self._loop, accepted, REFUSED_SILENCE_MAX_S)
        except OSError, asyncio.CancelledError:
            _refuse_at_once(accepted, refusal)
        else:
            await self._connect(accepted, refusal)

    async def _connect(self, accepted: socket.socket, protocol: asyncio.Protocol) -> None:
        try:
            await self._connect_socket(accepted, protocol)
        except (OSError, asyncio.CancelledError) as error:
            accepted.close()
            protocol.connection_lost(error if isinstance(error, OSError) else None)  # so that it no longer counts

    async def _connect_plain(self, accepted: socket.socket, protocol: asyncio.Protocol) -> None:
        await self._loop.connect_accepted_socket(lambda: protocol, accepted)


def _refuse_at_once(accepted: socket.socket, refusal: RefusingProtocol) -> None:
    """Refuse a client that has shown no protocol."""
    with suppress(OSError):
        accepted.send(refusal.default_answer)
    accepted.close()
    refusal.connection_lost(None)
