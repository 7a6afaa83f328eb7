"""The listening sockets, and the check that they are safe to open.

Clients can connect as soon as a socket is bound; they wait in its backlog until the broker accepts them.
"""

import asyncio
import socket
from contextlib import AsyncExitStack
from ipaddress import ip_address
from typing import Any

from logmq.config import Config, show_address
from logmq.errors import InvalidConfig, StartupError
from logmq.wire.addresses import plain_address

_BACKLOG = 1024


def bind_all(config: Config, stack: AsyncExitStack) -> list[socket.socket]:
    """A socket for the port and one for each additional address, in this order; `stack` closes them.

    Raises: StartupError.
    """
    addresses = [(config.host, config.port, "--port or --host")]
    addresses += [(address.host, address.port, "address for --listen") for address in config.listen]
    sockets = []
    for host, port, setting in addresses:
        try:
            listening = bind(host, port)
        except OSError as error:
            raise StartupError(
                f"cannot listen on {show_address(host, port)}: {error.strerror or error};"
                f" stop the program that uses it, or choose another {setting}"
            ) from error
        stack.callback(listening.close)
        sockets.append(listening)
    return sockets


def bind(host: str, port: int) -> socket.socket:
    """A socket whose clients wait until they are accepted. Raises: OSError."""
    family, kind, number, _, address = _resolve(host, port)[0]
    listening = socket.socket(family, kind, number)
    try:
        listening.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        listening.bind(address)
        listening.listen(_BACKLOG)
        listening.setblocking(False)
    except OSError:
        listening.close()
        raise
    return listening


def address_of(listening: socket.socket) -> tuple[str, int]:
    """The address that it listens on, with the port that the system chose if it was 0."""
    host, port = listening.getsockname()[:2]
    return host, port


async def readable(*sockets: socket.socket) -> None:
    """Wait until one of the sockets is readable. For a listening socket, that means a client has connected."""
    loop = asyncio.get_running_loop()
    found: asyncio.Future[None] = loop.create_future()
    for each in sockets:
        loop.add_reader(each.fileno(), _finish, found)
    try:
        await found
    finally:
        for each in sockets:
            loop.remove_reader(each.fileno())


def _finish(future: asyncio.Future[None]) -> None:
    if not future.done():
        future.set_result(None)


# -- exposure: no broker without authentication on a network by mistake ------------------------------------------------


def check_exposure(config: Config) -> None:
    """Check that a broker without authentication can only be reached from this machine.

    Raises: InvalidConfig.
    """
    if config.insecure or authenticates_clients(config):
        return
    if config.websocket_tunnel or config.http_allowed_hosts:  # a proxy opens even the loopback address to others
        setting = "websocket_tunnel" if config.websocket_tunnel else "http_allowed_hosts"
        raise InvalidConfig(
            f"with {setting}, anyone who reaches the proxy could read, write and delete everything, since"
            " authentication is off; choose one: --authentication required (first: logmq user add), or --insecure on"
            " a network that you trust"
        )
    addresses = [(config.host, config.port), *[(address.host, address.port) for address in config.listen]]
    for host, port in addresses:
        if not is_loopback(host):
            raise InvalidConfig(
                f"anyone who reaches {show_address(host, port)} could read, write and delete everything, since"
                " authentication is off; choose one: --authentication required (first: logmq user add),"
                " --tls require with --tls-client-ca, --host 127.0.0.1, or --insecure on a network that you trust"
            )


def authenticates_clients(config: Config) -> bool:
    """Whether every client must authenticate, by a password, a token or a certificate."""
    return config.authentication == "required" or (config.tls == "require" and config.tls_client_ca is not None)


def is_loopback(host: str) -> bool:
    """Whether only this machine can reach the host, at any of its addresses. True for an unknown name."""
    try:
        addresses = _resolve(host, 0)
    except OSError:
        return True  # listening will fail, with a better message
    return all(ip_address(plain_address(str(address[0]))).is_loopback for *_, address in addresses)


def _resolve(host: str, port: int) -> list[tuple[Any, ...]]:
    """All addresses of a host, as `socket.getaddrinfo` describes them. Raises: OSError."""
    name = host.encode() if host.isascii() else host  # with a str, Python would import the IDNA codec
    return list(socket.getaddrinfo(name, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE))
