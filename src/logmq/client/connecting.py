"""What the connections of all protocols share. It is apart from the text protocol, which most programs never load."""

import asyncio
import os
import re
import ssl
from collections.abc import Awaitable, Callable
from contextlib import suppress

from logmq.client.address import Address
from logmq.client.errors import NoBrokerBehindRouter
from logmq.client.probe import cannot_connect
from logmq.client.tls import explain

SERVER = "127.0.0.1:8080"
CONNECT_TIMEOUT_S = 10.0

IDLE_MAX_S = 25.0
"""Clients that reconnect replace a connection that was idle for longer. A firewall or a proxy may have silently
forgotten it, and the broker closes an HTTP connection after 75 seconds, which could cross a request."""

RECONNECT_PAUSE_S = 0.25
"""Between the attempts to find a broker that serves behind one address."""


async def reached[T](
    address: Address, timeout_s: float, connect: Callable[[], Awaitable[T]], *, is_only_attempt: bool = False
) -> T:
    """Return the result of `connect`. Raises: CannotConnect; ServerError: a tunnel is refused for good.

    With `is_only_attempt` the caller does not retry, so this waits for a router that has no broker at the moment.
    """
    refusal = None
    try:
        async with asyncio.timeout(timeout_s):
            while True:
                try:
                    return await connect()
                except NoBrokerBehindRouter as error:
                    if not is_only_attempt:
                        raise
                    refusal = error
                await asyncio.sleep(RECONNECT_PAUSE_S)
    except TimeoutError:
        raise cannot_connect(address, str(refusal or f"no answer within {timeout_s:g} s")) from refusal
    except ssl.SSLError as error:
        raise cannot_connect(address, explain(error)) from error
    except (OSError, UnicodeError) as error:
        raise cannot_connect(address, _reason(error)) from error


def close_without_loop(transport: asyncio.WriteTransport) -> None:
    """Close a connection whose event loop has been closed. uvloop has done that already, but asyncio has not."""
    if transport.is_closing():
        return
    # asyncio has no public way to the socket. Without this attribute, the garbage collector closes it later.
    connection = getattr(transport.get_extra_info("socket"), "_sock", None)
    with suppress(RuntimeError):
        transport.abort()
    if connection is not None:
        connection.close()


def _reason(error: OSError | UnicodeError) -> str:
    """The operating system's message, which asyncio wraps in its own, possibly for several addresses."""
    number = re.search(r"\[Errno (\d+)\]", str(error))
    return os.strerror(int(number[1])) if number else str(error)
