"""Paths for routing: still percent-encoded, so that names may contain slashes, and without a trailing slash.

/groups/billing/            same as /groups/billing
/groups/eu%2Fbilling        the group eu/billing; decoded first, it would be another path
"""

import re
from urllib.parse import quote, unquote

from starlette.convertors import Convertor, register_url_convertor
from starlette.types import ASGIApp, Receive, Scope, Send

from logmq.protocols.http.problems import InvalidInput

_NAME = re.compile(r"\{(\w+)\}")


class PathSegment(Convertor[str]):
    """One part of a path, decoded."""

    regex = "[^/]+"

    def convert(self, value: str) -> str:
        """Decode a percent-encoded segment of the path. Raises: InvalidInput."""
        try:
            return unquote(value, errors="strict")
        except UnicodeDecodeError:
            raise InvalidInput(f"{value[:80]!r} in the path does not decode to UTF-8") from None

    def to_string(self, value: str) -> str:
        """The text as a part of a path."""
        return quote(value, safe="")


register_url_convertor("segment", PathSegment())


def route_path(path: str) -> str:
    """The path of an `ApiRoute` in Starlette's syntax: its `{names}` become segments."""
    return _NAME.sub(r"{\1:segment}", path)


class Paths:
    """ASGI middleware that routes requests by their original, encoded path."""

    def __init__(self, app: ASGIApp) -> None:
        self._app = app

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Route the request by its percent-encoded path."""
        if scope["type"] in {"http", "websocket"}:
            path = scope["raw_path"].decode("ascii") if scope.get("raw_path") else quote(scope["path"])
            scope = {**scope, "path": path[:-1] if len(path) > 1 and path.endswith("/") else path}
        await self._app(scope, receive, send)
