"""Opens the connection beneath every protocol: TCP, with TLS and through a tunnel if the address says so.

Only an address with a router imports the library for WebSockets.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable
from typing import TYPE_CHECKING

from logmq.client.address import Address
from logmq.limits import KIB

if TYPE_CHECKING:
    from logmq.client.tunnel import TunnelSocket


async def open_transport[P: asyncio.Protocol](
    address: Address, new_protocol: Callable[[], P]
) -> tuple[asyncio.Transport, P]:
    """Connect a new protocol. Raises: OSError; ServerError: a tunnel is refused for good."""
    tls = None if address.tls is None else address.tls.context()
    if address.router is None:
        return await asyncio.get_running_loop().create_connection(new_protocol, address.host, address.port, ssl=tls)

    from logmq.client.tunnel import open_tunnel  # noqa: PLC0415

    protocol = new_protocol()
    return await open_tunnel(address, protocol, tls), protocol


async def open_streams(address: Address, limit: int = 64 * KIB) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    """Connect a pair of streams. `limit` is that of the reader. Raises: as `open_transport`."""
    reader = asyncio.StreamReader(limit)
    transport, protocol = await open_transport(address, lambda: asyncio.StreamReaderProtocol(reader))
    return reader, asyncio.StreamWriter(transport, protocol, reader, asyncio.get_running_loop())


def check_connected(writer: asyncio.StreamWriter) -> None:
    """Raise ConnectionResetError for a connection that is gone: it may lack a peer, and uvloop refuses writes to it."""
    if writer.is_closing() or writer.get_extra_info("peername") is None:
        raise ConnectionResetError("the broker closed it")


def socket_by_proxy(address: Address, timeout_s: float) -> socket.socket | None:
    """A blocking socket to `address.endpoint` through its proxy; None if it has none. Raises: as `open_transport`."""
    if address.router is None or not address.router.uses_proxy:
        return None

    from logmq.client.proxy import proxy_for  # noqa: PLC0415

    proxy = proxy_for(address.router)
    return None if proxy is None else proxy.blocking_socket(timeout_s)


def socket_to_broker[S](address: Address, connected: S) -> S | TunnelSocket:
    """What to send and receive on, given a blocking socket to `address.endpoint`. Raises: as `open_transport`."""
    if address.router is None:
        return connected

    from logmq.client.tunnel import TunnelSocket  # noqa: PLC0415

    return TunnelSocket(connected, address)
