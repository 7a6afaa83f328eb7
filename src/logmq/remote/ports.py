"""Finds out whether a port serves only HTTP, as does a proxy in front of a broker."""

from __future__ import annotations

import asyncio

from logmq.client.address import Address
from logmq.client.connection import CONNECT_TIMEOUT_S, connect
from logmq.client.errors import ClientError, ProtocolViolation, ServerError
from logmq.client.http_link import HttpLink
from logmq.wire.http.broker import SHOW_HEALTH


async def is_http_only(server: Address) -> bool:
    """Whether the port refuses the text protocol and answers HTTP. Raises: CannotConnect, ConnectionLost."""
    try:
        async with asyncio.timeout(CONNECT_TIMEOUT_S), connect(server) as connection:
            await connection.ping()
    except (ServerError, ProtocolViolation) as error:
        return await needs_http(server, error)
    except TimeoutError:
        pass  # a broker that is still recovering; the caller's own attempts have a time limit
    return False


async def needs_http(server: Address, error: ServerError | ProtocolViolation) -> bool:
    """Whether a text command has failed with this error because the port serves only HTTP."""
    if isinstance(error, ServerError) and error.code != "WRONG_PROTOCOL":
        return False
    try:
        async with HttpLink(server) as link:
            await link.call(SHOW_HEALTH())
    except ClientError:
        return False
    return True
