"""Reaches a router through the HTTP proxy that `HTTPS_PROXY` and `NO_PROXY` name, for an address with `proxy=env`.

The proxy is asked to CONNECT (RFC 9110, 9.3.6), so TLS still runs from the client to the router.
"""

from __future__ import annotations

import asyncio
import socket
from base64 import b64encode
from contextlib import closing
from http.client import HTTPConnection, HTTPException
from urllib.parse import SplitResult, unquote, urlsplit
from urllib.request import getproxies, proxy_bypass

from logmq.client.address import Router
from logmq.client.errors import NoBrokerBehindRouter, ServerError

_TIMEOUT_S = 10.0


def connect_by_proxy(router: Router, timeout_s: float = _TIMEOUT_S) -> socket.socket | None:
    """A blocking socket to the router; None if the variables name no proxy for it.

    Raises: NoBrokerBehindRouter; ServerError: the variable is invalid.
    """
    url = getproxies().get("https")
    if not url or proxy_bypass(f"{router.host}:{router.port}"):
        return None
    proxy, host, port = _parse(url)
    headers = {}
    if proxy.username is not None:
        login = f"{unquote(proxy.username)}:{unquote(proxy.password or '')}"
        headers["Proxy-Authorization"] = f"Basic {b64encode(login.encode()).decode()}"

    with closing(HTTPConnection(host, port, timeout=timeout_s)) as connection:
        connection.set_tunnel(router.host.encode("idna").decode(), router.port, headers)
        try:
            connection.connect()
        except (OSError, HTTPException) as error:
            raise NoBrokerBehindRouter(f"the proxy at {host}:{port} fails: {error}") from error
        connected: socket.socket = connection.sock.dup()
    return connected


def _parse(url: str) -> tuple[SplitResult, str, int]:
    """The URL's parts, its host and its port. The error does not show it, since it may have a password."""
    try:
        proxy = urlsplit(url if "://" in url else f"http://{url}")
        if proxy.scheme == "http" and proxy.hostname:
            return proxy, proxy.hostname, proxy.port or 80
    except ValueError:
        pass
    raise ServerError("WRONG_PROTOCOL", "HTTPS_PROXY must have the form http://[USER:PASSWORD@]HOST:PORT")


async def connect_by_proxy_async(router: Router) -> socket.socket | None:
    """Call `connect_by_proxy` on a thread."""
    connecting = asyncio.get_running_loop().run_in_executor(None, connect_by_proxy, router)
    try:
        await asyncio.wait([connecting])
    except asyncio.CancelledError:
        connecting.add_done_callback(_discard)
        raise
    return connecting.result()


def _discard(connecting: asyncio.Future[socket.socket | None]) -> None:
    if not (connecting.cancelled() or connecting.exception()) and (connected := connecting.result()):
        connected.close()
