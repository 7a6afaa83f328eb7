"""Sends the HTTP requests of a command, on one connection and without retries.

The requests are the same as those of the Python API: both build them from the calls in `wire/http/`, and list things
with `client/listings.py`.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import TypeVar

from logmq.client.address import Address
from logmq.client.connection import CONNECT_TIMEOUT_S
from logmq.client.http_link import HttpLink
from logmq.client.listings import needing_http
from logmq.runtime.interrupts import run
from logmq.wire.http.call import HttpRequest

A = TypeVar("A")


def over_http(server: Address, work: Callable[[HttpLink], Awaitable[A]]) -> A:
    """Run `work` with a connection to the broker. Raises: ClientError."""

    async def connected() -> A:
        async with HttpLink(server, CONNECT_TIMEOUT_S) as link:
            return await work(link)

    return run(connected())


def call(server: Address, request: HttpRequest[A]) -> A:
    """Send one request, and return its response. Raises: NoListing: the port has no HTTP; ClientError."""
    with needing_http():
        return over_http(server, lambda link: link.call(request))
