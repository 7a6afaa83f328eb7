"""The URL under which a client knows the broker. A proxy can give it another scheme, and put a path before its own.

The proxy says so in `X-Forwarded-Proto` and `X-Forwarded-Prefix`. They need no trust, since they change only the links
and the cookie in the response to whoever has sent them.
"""

import re

from starlette.requests import HTTPConnection

_PREFIX = re.compile(r"(?:/[A-Za-z0-9._~-]+)+")


def prefix_of(connection: HTTPConnection) -> str:
    """The path that a proxy has removed, such as `/logmq`; empty without one."""
    prefix = connection.headers.get("x-forwarded-prefix", "").rstrip("/")
    return prefix if _PREFIX.fullmatch(prefix) else ""


def public_url(connection: HTTPConnection, path: str = "") -> str:
    """The client's URL for one of the broker's paths."""
    scheme = "https" if connection.headers.get("x-forwarded-proto") == "https" else connection.url.scheme
    return f"{scheme}://{connection.url.netloc}{prefix_of(connection)}{path}"
