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
        return refuses_text(error) and await answers_http(server)
    except TimeoutError:
        pass  # a broker that is still recovering; the caller's own attempts have a time limit
    return False


def refuses_text(error: ServerError | ProtocolViolation) -> bool:
    """Whether a text command has failed because the port speaks another protocol."""
    return isinstance(error, ProtocolViolation) or error.code == "WRONG_PROTOCOL"


async def answers_http(server: Address) -> bool:
    """Whether a broker answers HTTP at this address."""
    try:
        async with HttpLink(server, CONNECT_TIMEOUT_S) as link:
            await link.call(SHOW_HEALTH())
    except ClientError:
        return False
    return True
