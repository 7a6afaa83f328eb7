"""Reaches a router through the HTTP proxy that `HTTPS_PROXY` and `NO_PROXY` name, for an address with `proxy=env`.

The proxy is asked to CONNECT (RFC 9110, 9.3.6), so TLS still runs from the client to the router. An event loop asks
by itself, because a pool of threads takes no work while the program exits, and under gevent never starts it.
"""

import asyncio
import re
import socket
import ssl
from base64 import b64encode
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from typing import cast
from urllib.parse import SplitResult, unquote, urlsplit
from urllib.request import getproxies, proxy_bypass

from logmq.client.address import Router
from logmq.client.errors import NoBrokerBehindRouter, ServerError
from logmq.limits import KIB

_TIMEOUT_S = 10.0
_HEAD_SIZE_MAX = 64 * KIB
_END_OF_HEAD = re.compile(rb"\n\r?\n")
_STATUS_LINE = re.compile(rb"HTTP/1\.[01] +(\d{3}[ -~]{0,100})")


@dataclass(frozen=True, slots=True)
class Proxy:
    """The way to one router. Its methods raise NoBrokerBehindRouter if the proxy fails."""

    host: str
    port: int
    router: Router
    request: bytes = field(repr=False)

    def blocking_socket(self, timeout_s: float) -> socket.socket:
        """A socket that leads to the router."""
        with self._explaining(), ExitStack() as on_failure:
            connected = on_failure.enter_context(socket.create_connection((self.host, self.port), timeout_s))
            connected.sendall(self.request)
            answer = _Answer()
            while not answer.receive(connected.recv(_HEAD_SIZE_MAX)):
                pass
            on_failure.pop_all()
        return connected

    async def connect(self, protocol: asyncio.Protocol, tls: ssl.SSLContext) -> None:
        """Connect a protocol to the router. Raises also OSError, if the TLS handshake fails."""
        loop = asyncio.get_running_loop()
        asking = _Asking(self.request)
        with ExitStack() as on_failure:
            on_failure.callback(asking.abandon)
            with self._explaining():
                async with asyncio.timeout(_TIMEOUT_S):
                    plain, _ = await loop.create_connection(lambda: asking, self.host, self.port)
                    await asking.accepted
                _check_open(plain)

            secure = await loop.start_tls(plain, protocol, tls, server_hostname=self.router.host)
            protocol.connection_made(_check_open(secure))
            on_failure.pop_all()

    @contextmanager
    def _explaining(self) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            reason = str(error) or "it does not answer"
            raise NoBrokerBehindRouter(f"the proxy at {self.host}:{self.port} fails: {reason}") from error


def proxy_for(router: Router) -> Proxy | None:
    """None if the variables name no proxy for this router. Raises: ServerError: the variable is invalid."""
    url = getproxies().get("https")
    if not url or proxy_bypass(f"{router.host}:{router.port}"):
        return None
    parts, host, port = _parse(url)

    name = f"[{router.host}]" if ":" in router.host else router.host.encode("idna").decode()
    lines = [f"CONNECT {name}:{router.port} HTTP/1.1", f"Host: {name}:{router.port}"]
    if parts.username is not None:
        login = f"{unquote(parts.username)}:{unquote(parts.password or '')}"
        lines.append(f"Proxy-Authorization: Basic {b64encode(login.encode()).decode()}")
    return Proxy(host, port, router, "\r\n".join([*lines, "", ""]).encode())


def _parse(url: str) -> tuple[SplitResult, str, int]:
    """The URL's parts, its host and its port. The error does not show it, since it may have a password."""
    try:
        proxy = urlsplit(url if "://" in url else f"http://{url}")
        if proxy.scheme == "http" and proxy.hostname:
            return proxy, proxy.hostname, proxy.port or 80
    except ValueError:
        pass
    raise ServerError("WRONG_PROTOCOL", "HTTPS_PROXY must have the form http://[USER:PASSWORD@]HOST:PORT")


def _check_open(transport: asyncio.Transport | None) -> asyncio.Transport:
    """`start_tls` returns None if the connection has ended right after the handshake."""
    if transport is None or transport.is_closing():
        raise ConnectionResetError("the connection was closed")
    return transport


class _Answer:
    """The proxy's answer to CONNECT. Nothing follows it, since the client speaks first in TLS. It does no I/O."""

    def __init__(self) -> None:
        self._head = b""

    def receive(self, data: bytes) -> bool:
        """Take a part, or `b""` at the end. Returns whether the proxy has accepted. Raises: ConnectionError."""
        if not data:
            raise ConnectionResetError("it has closed the connection")
        self._head += data
        is_complete = _END_OF_HEAD.search(self._head) is not None
        if not is_complete and len(self._head) < _HEAD_SIZE_MAX:
            return False

        status = _STATUS_LINE.match(self._head)
        if status is None or not is_complete:
            raise ConnectionError("its answer is not HTTP")
        if not status[1].startswith(b"2"):
            raise ConnectionRefusedError(f"it answers {status[1].decode()}")
        return True


class _Asking(asyncio.Protocol):
    """A connection until the proxy has answered."""

    def __init__(self, request: bytes) -> None:
        self._request = request
        self._answer = _Answer()
        self._transport: asyncio.Transport | None = None
        self.accepted: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self._transport.write(self._request)

    def data_received(self, data: bytes) -> None:
        if self.accepted.done():
            return
        try:
            if self._answer.receive(data):
                self.accepted.set_result(None)
        except ConnectionError as error:
            self.accepted.set_exception(error)

    def connection_lost(self, _: Exception | None) -> None:
        self.data_received(b"")

    def abandon(self) -> None:
        self.accepted.cancel()
        if self._transport is not None:
            self._transport.abort()
