"""Single requests, over HTTP or the text protocol. They are not retried."""

from collections.abc import Awaitable, Callable

from logmq.client.address import Address
from logmq.client.blocking import Client
from logmq.client.connection import Connection
from logmq.client.http_link import HttpLink
from logmq.client.listings import needing_http
from logmq.remote.retries import connect_to_serving
from logmq.runtime.interrupts import run
from logmq.wire.http.call import HttpRequest

type Requests[A] = HttpRequest[A] | Callable[[HttpLink], Awaitable[A]]


async def with_link[A](server: Address, work: Callable[[HttpLink], Awaitable[A]]) -> A:
    """Await `work` with an HTTP connection to the broker. Raises: ClientError."""
    async with HttpLink(server) as link:
        return await work(link)


def over_http[A](server: Address, work: Callable[[HttpLink], Awaitable[A]]) -> A:
    """Run `work` with an HTTP connection to the broker, and block until it ends. Raises: ClientError."""
    return run(with_link(server, work))


def call[A](server: Address, request: Requests[A]) -> A:
    """Send a request, or run a function that sends several. Raises: NoListing: the port has no HTTP; ClientError."""
    with needing_http():
        return over_http(server, request if callable(request) else lambda link: link.call(request))


class TextClient(Client):
    """A blocking client of the text protocol that waits for a broker which is not serving yet."""

    async def _open(self, server: str | Address, timeout_s: float) -> Connection:
        return await connect_to_serving(server, timeout_s)
