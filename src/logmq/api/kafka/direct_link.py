"""Connections on which a blocking caller writes its request and reads the response itself.

Handing a call to the client's thread and being woken by it costs more than all the rest of the call. So a caller that
has the client to itself makes the first attempt on its own thread. Everything else is left to the event loop: finding
the broker, callers that arrive meanwhile, and whatever follows a failure.

Firewalls and proxies silently forget idle connections, and either of the two can be idle while the client is not. So a
direct link that was idle is replaced, and one that does all the work keeps the event loop's connection alive.
"""

from __future__ import annotations

import _thread
import asyncio
import os
import select
import socket
import ssl
import sys
import traceback
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from math import inf
from typing import TYPE_CHECKING, Any

from logmq.api.kafka.fields import response_reader
from logmq.api.kafka.link import (
    CLIENT_ID,
    RESPONSE_HEAD,
    SASL_HANDSHAKE,
    SIZE_SIZE,
    UNSUPPORTED,
    KafkaLink,
    framed,
    login_request,
    release_after_fork,
)
from logmq.api.kafka.requests import SASL_AUTHENTICATE, RequestType
from logmq.api.kafka.watchdog import SUSPICION_S, BrokerWatchdog
from logmq.client.address import Address
from logmq.client.errors import CannotConnect, ConnectionLost, ServerError
from logmq.client.probe import cannot_connect, connection_lost
from logmq.client.transport import socket_by_proxy, socket_to_broker
from logmq.limits import KIB
from logmq.runtime.clock import monotonic
from logmq.runtime.liveness import Wait
from logmq.runtime.loops import running_loop
from logmq.wire.kafka_reader import MalformedMessage

if TYPE_CHECKING:
    from logmq.client.tunnel import TunnelSocket


REST_S = 5.0
"""For how long calls are left to the event loop after a failure."""
_IDLE_S = 3.0
"""For how long one of the two connections may be idle before it is replaced or kept alive."""
_CALLS_AFTER_IDLE = 8
"""Calls that are left to the event loop after that, since a new connection does not pay off for fewer."""
_RECEIVE_SIZE = 64 * KIB
_CLIENT_ID = CLIENT_ID.encode()
_WOULD_BLOCK = (BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError)


class DirectLink:
    """A second connection to the broker of `twin`, opened by the first request. For one thread at a time.

    The socket is closed when the object is dropped, so that no thread closes a descriptor that another one is using.
    """

    _socket: socket.socket | None = None  # `__del__` also runs after an interrupted `__init__`
    _stream: socket.socket | TunnelSocket
    """What carries the requests: that socket, or a tunnel in it."""

    def __init__(self, twin: KafkaLink, watchdog: BrokerWatchdog, loop: asyncio.AbstractEventLoop) -> None:
        self.twin = twin
        self.address = twin.address
        self._peer = twin.peer
        self._watchdog = watchdog
        self._loop = loop
        self._poll = select.poll()
        self._sent_count = 0
        self._end_reason = ""
        self.used_s = monotonic()
        self.calls_to_skip = 0
        self.is_busy = False
        """Whether a response is outstanding. It stays so after an interruption."""

    def __del__(self) -> None:
        if self._socket is not None:
            self._socket.close()

    def is_usable(self) -> bool:
        """Whether a request may be sent. Between requests, a socket only becomes readable when it ends."""
        return not (self.is_busy or self._end_reason or self._poll.poll(0))

    def end(self, reason: str) -> None:
        """End the connection, and wake the caller that waits for it. For any thread."""
        self._end_reason = self._end_reason or reason
        if self._socket is not None:
            with suppress(OSError):
                socket.socket.shutdown(self._socket, socket.SHUT_RDWR)  # that of `SSLSocket` would switch TLS off

    def ask(self, api: RequestType, request: dict[str, Any], timeout_s: float, fall_back_after_s: float = inf) -> Any:
        """The response to a request. Raises: as `exchange`."""
        data = self.exchange(
            api.key, api.version, b"\x00" + api.request.write(request), timeout_s, fall_back_after_s=fall_back_after_s
        )
        try:
            return api.response.read(response_reader(data))
        except MalformedMessage:
            raise self.malformed() from None

    def malformed(self) -> ConnectionLost:
        """The error for a response that cannot be parsed."""
        return connection_lost(self.address, "the response is malformed")

    def exchange(
        self,
        key: int,
        version: int,
        body: bytes,
        timeout_s: float,
        partition: tuple[str, int] | None = None,
        *,
        fall_back_after_s: float = inf,
    ) -> bytes:
        """The undecoded response to an encoded request. Raises: CannotConnect, if it was not sent; ConnectionLost.

        With `fall_back_after_s`, it gives this link up sooner, and leaves `twin` open.
        """
        limit_s = min(timeout_s, fall_back_after_s)
        connection = self.connected(timeout_s, fall_back_after_s)
        self.is_busy = True
        correlation = self._sent_count & 0x7FFFFFFF
        self._sent_count += 1
        wait = Wait(self.address, monotonic(), limit_s, self.end, connection, len(body), subject=partition)
        if wait.since_s > self.twin.used_s + _IDLE_S:
            self.twin.used_s = wait.since_s
            self._on_loop(partial(self.twin.keep_alive, timeout_s))
        try:
            self._write(connection, framed(key, version, correlation, _CLIENT_ID, body), wait)
            response = self._read(correlation, wait)
        except OSError as error:
            if _is_from_the_program(error):
                raise
            if monotonic() >= wait.since_s + timeout_s:  # a firewall that has dropped this one has dropped both
                self._on_loop(self.twin.close)
            self.end(str(error))
            raise connection_lost(self.address, self._end_reason) from None
        self.is_busy = False
        return response

    def connected(self, timeout_s: float, fall_back_after_s: float = inf) -> socket.socket:
        """The socket, which the first call opens. For `fall_back_after_s`, see `exchange`. Raises: CannotConnect."""
        return self._socket or self._connect(min(timeout_s, SUSPICION_S), fall_back_after_s)

    def _connect(self, timeout_s: float, fall_back_after_s: float) -> socket.socket:
        address = self.address
        try:
            if not self._peer:
                raise ConnectionResetError("the broker has closed the connection that tells its address")
            proxied = socket_by_proxy(address, min(timeout_s, fall_back_after_s))
            family = socket.AF_INET if len(self._peer) == 2 else socket.AF_INET6
            connection = self._socket = proxied or socket.socket(family)
            release_after_fork(self, connection.fileno())
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            connection.settimeout(min(timeout_s, fall_back_after_s))
            if proxied is None:
                connection.connect(self._peer)  # looking the name up could take longer than any timeout
            if address.tls is not None:
                host, _ = address.endpoint
                connection = self._socket = address.tls.context().wrap_socket(connection, server_hostname=host)
            self._stream = socket_to_broker(address, connection)
            connection.setblocking(False)
            self._poll.register(connection, select.POLLIN)
            if address.login is not None:
                self.exchange(*SASL_HANDSHAKE, timeout_s, fall_back_after_s=fall_back_after_s)
                if self.ask(SASL_AUTHENTICATE, login_request(address.login), timeout_s, fall_back_after_s).code:
                    raise ConnectionRefusedError("the login was refused")
        except BaseException as error:
            self.end("it could not be opened")
            if isinstance(error, OSError | ConnectionLost | ServerError) and not _is_from_the_program(error):
                raise cannot_connect(address, str(error)) from None
            raise
        return connection

    def _write(self, connection: socket.socket, data: bytes | memoryview, wait: Wait) -> None:
        """Send all of `data`, blocking while the socket's buffer is full."""
        while True:
            try:
                size = self._stream.send(data)
            except _WOULD_BLOCK:
                size = 0
            if size == len(data):
                return
            data = memoryview(data)[size:]
            writable = select.poll()
            writable.register(connection, select.POLLOUT)
            self._wait(writable, wait)
            wait.since_s = monotonic()

    def _read(self, correlation: int, wait: Wait) -> bytes:
        """Block until the whole response with this correlation id has arrived, and return its body. Raises: OSError."""
        received = bytearray()
        end = RESPONSE_HEAD.size
        while len(received) < end:
            self._wait(self._poll, wait)
            try:
                chunk = self._stream.recv(_RECEIVE_SIZE)  # more than a TLS record, so nothing is hidden from `poll`
            except _WOULD_BLOCK:
                continue
            if not chunk:
                raise ConnectionResetError("the broker closed it")
            received += chunk
            wait.since_s = monotonic()
            if len(received) >= RESPONSE_HEAD.size:
                size, answered = RESPONSE_HEAD.unpack_from(received)
                end = SIZE_SIZE + size
                if answered != correlation or len(received) > end:
                    raise ConnectionAbortedError("the response does not match the request")

        response = bytes(received[RESPONSE_HEAD.size :])
        if response == UNSUPPORTED:  # the event loop repeats the request, and explains that
            raise ConnectionRefusedError("the broker does not know the request")
        return response

    def _wait(self, poll: select.poll, wait: Wait) -> None:
        """Wait until the socket is ready. The watchdog only hears of a long wait. Raises: TimeoutError."""
        if poll.poll(1000 * max(0, min(wait.since_s + wait.timeout_s - monotonic(), SUSPICION_S))):
            return
        try:
            self._on_loop(partial(self._watchdog.watch, wait))
            while not poll.poll(1000 * max(0, wait.since_s + wait.timeout_s - monotonic())):
                if monotonic() >= wait.since_s + wait.timeout_s:  # unless the watchdog has seen progress
                    raise TimeoutError(f"no answer within {wait.timeout_s:.3g} s")
        finally:
            self._on_loop(partial(self._watchdog.forget, wait))

    def _on_loop(self, work: Callable[[], None]) -> None:
        with suppress(RuntimeError):  # the client has been closed
            self._loop.call_soon_threadsafe(work)


class DirectLinks:
    """A direct link to each broker, for one caller at a time. Create it on the event loop; then it is thread-safe.

    Nobody waits for a turn, so a signal handler may call the client while its own thread is in the middle of a call.
    """

    def __init__(self, watchdog: BrokerWatchdog) -> None:
        self._watchdog = watchdog
        self._loop = asyncio.get_running_loop()
        self._process = os.getpid()
        self._links: dict[Address, DirectLink] = {}
        self._turn = _thread.allocate_lock()
        self._resting_until_s = -inf if _may_block() else inf
        watchdog.add_sibling(self)

    def doubt(self) -> None:
        """Treat the links as if they had been idle for too long."""
        for link in list(self._links.values()):
            link.used_s = -inf

    def attempt[T](
        self, twin: KafkaLink | None, call: Callable[[DirectLink], T], *, keeps_locks: bool = False
    ) -> T | None:
        """Run `call` on this thread, with a link to the broker that the event loop has reached on `twin`.

        Returns None if the loop has to make the call, because no link is free or its connection has failed.
        With `keeps_locks`, an idle link stays open, because the broker may keep the locks of jobs for it.
        """
        if twin is None or not twin.is_open or twin.is_stale or monotonic() < self._resting_until_s:
            return None
        if os.getpid() != self._process or running_loop() is self._loop or not self._turn.acquire(False):
            return None
        try:
            link = self._usable_link(twin, keeps_locks)
            return None if link is None else call(link)
        except CannotConnect, ConnectionLost:
            self.rest()
            return None
        finally:
            self._turn.release()

    def _usable_link(self, twin: KafkaLink, keeps_locks: bool) -> DirectLink | None:
        """The direct link to the broker of `twin`, or None if this call has to use the event loop.

        A link that has been idle for long is replaced, and the first calls after that do not use it.
        """
        now_s = monotonic()
        if (link := self._links.get(twin.address)) is None:
            link = self._links[twin.address] = DirectLink(twin, self._watchdog, self._loop)
        elif now_s > link.used_s + _IDLE_S:
            if keeps_locks:
                return None
            link = self._links[twin.address] = DirectLink(twin, self._watchdog, self._loop)
            link.calls_to_skip = _CALLS_AFTER_IDLE
        link.twin = twin
        link.used_s = now_s

        if link.calls_to_skip:
            link.calls_to_skip -= 1
            return None
        if not link.is_usable():
            self.rest()
            return None
        return link

    def pause(self) -> None:
        """Leave all calls to the event loop for a while."""
        self._resting_until_s = max(self._resting_until_s, monotonic() + REST_S)

    def rest(self) -> None:
        """After a failure: close the links, and `pause`."""
        self.pause()
        self.close()

    def close(self, *, lets_finish: bool = False) -> None:
        """Close the links; with `lets_finish`, one that is in use stays open until its call is over."""
        links, self._links = self._links, {}
        for link in list(links.values()):
            if not (lets_finish and self._turn.locked()):
                link.end("this program closed it")


def _is_from_the_program(error: BaseException) -> bool:
    """Whether a signal handler of the program has raised this error, as one that enforces a deadline does."""
    *_, (frame, _) = traceback.walk_tb(error.__traceback__)
    package = frame.f_globals.get("__name__", "").partition(".")[0]
    return getattr(error, "errno", None) is None and package not in {"logmq", "socket", "ssl"}


def _may_block() -> bool:
    """Whether a caller may wait in `poll`. Windows has none, and under gevent it would stop all greenlets."""
    monkey = sys.modules.get("gevent.monkey")
    return hasattr(select, "poll") and not (monkey is not None and monkey.is_anything_patched())
