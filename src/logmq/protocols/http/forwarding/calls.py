"""The messages between brokers for forwarding an HTTP request and its response.

http         the request with its raw body    -> status, headers and the beginning of the raw body
http_more    the number of a response          -> the next part of the raw body
http_end     the number of a response          -> nothing: the rest is not needed
"""

import msgspec

from logmq.peers.link import Procedure

type Headers = list[tuple[bytes, bytes]]


class ForwardedRequest(msgspec.Struct, frozen=True, array_like=True):
    """A complete request and its sender."""

    method: str
    path: str
    """The original, percent-encoded path."""
    query: bytes
    scheme: str
    headers: Headers
    address: str
    """The client's address."""
    user: str | None
    """None on a broker without authentication."""
    login_method: str | None
    """How it logged in, a `Method`."""
    client_address: str = ""
    """The client's address, which a trusted proxy may have passed on."""


class ResponseStart(msgspec.Struct, frozen=True, array_like=True):
    """The beginning of a response. `number` is None if the response is complete."""

    status: int
    headers: Headers
    number: int | None


class ResponseId(msgspec.Struct, frozen=True, array_like=True):
    """An incomplete response."""

    number: int


class ResponsePart(msgspec.Struct, frozen=True, array_like=True):
    """The next part of a body, empty if nothing came for a while."""

    ended: bool


class Empty(msgspec.Struct, frozen=True, array_like=True):
    """An empty reply."""


HTTP = Procedure("http", ForwardedRequest, ResponseStart)
HTTP_MORE = Procedure("http_more", ResponseId, ResponsePart)
HTTP_END = Procedure("http_end", ResponseId, Empty)
