"""Finds out whether a broker answers on a new connection, for the rule in `runtime/liveness.py`."""

from logmq.client.address import Address
from logmq.client.errors import CannotConnect, ConnectionLost
from logmq.client.transport import check_connected, open_streams
from logmq.runtime.liveness import DEAD

NO_ROOM = b"ERR TOO_MANY_CONNECTIONS "
"""A broker refuses a connection before it knows its protocol, and so with a line of the text protocol."""
_REQUEST = b"GET /healthz HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\n\r\n"
"""It needs no login and passes any proxy. A port without HTTP refuses it, which is an answer too."""


class SilentConnection(ConnectionLost):
    """The connection was given up because the broker has answered a probe. The broker may only have been slow."""


def cannot_connect(address: Address, reason: str) -> CannotConnect:
    """The error for a connection that could not be opened."""
    error = CannotConnect(str(address), reason)
    error._uses_proxy = address.router is not None and address.router.uses_proxy
    return error


def connection_lost(address: Address, reason: str) -> ConnectionLost:
    """The error for a connection that has ended or was given up."""
    kind = SilentConnection if reason == DEAD else ConnectionLost
    return kind(f"the connection to {address} is lost: {reason}")


async def probe(address: Address) -> None:
    """Return once the broker has answered. Raises: OSError, ServerError."""
    reader, writer = await open_streams(address)
    try:
        check_connected(writer)
        writer.write(_REQUEST)
        answer = await reader.readline()
    finally:
        writer.transport.abort()
    if not answer or answer.startswith(NO_ROOM):
        raise ConnectionRefusedError(f"{address} takes no new connection")
