"""Refuses requests that another site's page makes a browser send, before any handler sees them.

A request names its host, which such a page cannot change: an unknown host name is one that somebody else has pointed at
the broker (DNS rebinding). Requests made by another site's page carry its `Origin` and, in newer browsers,
`Sec-Fetch-Site`. They are refused if they change something, and also if the page embeds them: even a search whose
answer it cannot read keeps the broker busy. Other sites' pages can read responses only if `http_allowed_origins` allows
it (CORS, the Fetch standard).

Programs other than browsers send neither header and pass; sessions.py authenticates them.

A platform checks the broker's health under a name of its own. So the two probes answer any host, without the reason.
"""

import ipaddress
import re
import socket
from collections.abc import Iterable
from functools import lru_cache

from starlette.datastructures import Headers, MutableHeaders
from starlette.responses import Response
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from logmq.config import Config
from logmq.protocols.http.problems import CrossSite, RequestProblem, WrongHost, answer_error
from logmq.wire.http.broker import SHOW_HEALTH, SHOW_READINESS

SAFE_METHODS = frozenset({"GET", "HEAD", "OPTIONS"})
"""Methods that change nothing (RFC 9110, 9.2.1)."""
UNKNOWN_HOST = "logmq.unknown_host"
"""A key in the scope of a probe that another site's page may be able to read."""
_PROBES = frozenset({SHOW_HEALTH.path, SHOW_READINESS.path})
_METHODS = "GET, HEAD, POST, PUT, PATCH, DELETE"
_ANY = "*"
_PRIVATE_DOMAINS = (".localhost", ".internal", ".svc", ".svc.cluster.local")
"""Nobody can register a name in these. The rest of .local is not safe: any device nearby can claim it with mDNS."""
_PREFLIGHT_AGE_S = 600
_EXPOSED = (
    "ETag, Location, Retry-After, LogMQ-Offset, LogMQ-Next-Offset, LogMQ-Partition, LogMQ-Timestamp,"
    " Stream-Next-Offset, Stream-Up-To-Date, Stream-Cursor, Stream-Closed, Stream-TTL, Stream-Expires-At,"
    " Stream-SSE-Data-Encoding, Producer-Epoch, Producer-Seq, Producer-Expected-Seq, Producer-Received-Seq"
)
_ORIGIN = re.compile(r"[a-z][a-z0-9+.-]*://[^\s/@\\]+", re.IGNORECASE | re.ASCII)
_HEADER_NAMES = re.compile(r"[A-Za-z0-9_-]+(?:, ?[A-Za-z0-9_-]+)*")


class KnownHosts:
    """The values of the Host header that the broker accepts."""

    def __init__(self, config: Config) -> None:
        self._names = {host.lower() for host in (*config.http_allowed_hosts, config.host, *_own_names())}

    def __contains__(self, given: str) -> bool:
        name = _host_name(given)
        return _is_local(name) or name in self._names or _ANY in self._names


class Guard:
    """ASGI middleware around the application."""

    def __init__(self, app: ASGIApp, config: Config) -> None:
        self._app = app
        self._hosts = KnownHosts(config)
        self._origins = {origin.lower().rstrip("/") for origin in config.http_allowed_origins}

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Pass the request on, or answer it with a problem."""
        if scope["type"] not in {"http", "websocket"}:
            await self._app(scope, receive, send)
            return
        headers = Headers(scope=scope)
        origin = headers.get("origin")
        allowed = origin is not None and self._is_allowed(origin)
        answering = _sender(send, origin if allowed else None, varies=bool(self._origins))
        try:
            self._check_host(scope, headers.get("host"))
            if not allowed:
                _check_same_site(scope, headers, origin)
        except RequestProblem as problem:
            await answer_error(problem, scope["path"])(scope, receive, answering)
            return
        if allowed and _is_preflight(scope, headers):
            await _preflight(headers)(scope, receive, answering)
            return
        await self._app(scope, receive, answering)

    def _check_host(self, scope: Scope, given: str | None) -> None:
        if given is None or given in self._hosts:
            return
        if scope["path"] in _PROBES and scope.get("method") in {"GET", "HEAD"}:
            scope[UNKNOWN_HOST] = True
            return
        raise WrongHost(f"host name {_host_name(given)!r} is not allowed; add it to http_allowed_hosts")

    def _is_allowed(self, origin: str) -> bool:
        """Whether pages of the origin may use the API. The origin `null` never matches."""
        return _ORIGIN.fullmatch(origin) is not None and (origin.lower() in self._origins or _ANY in self._origins)


def _check_same_site(scope: Scope, headers: Headers, origin: str | None) -> None:
    """Raise CrossSite if another site's page has made the request."""
    changes = scope["type"] == "websocket" or scope["method"] not in SAFE_METHODS
    if origin is not None and changes and not is_own_origin(origin, headers.get("host", "")):
        raise CrossSite(f"cross-origin request from {origin!r} refused; add the origin to http_allowed_origins")
    # Following a link is also a cross-site request, but reveals nothing to the other site.
    if headers.get("sec-fetch-site") == "cross-site" and (changes or headers.get("sec-fetch-mode") != "navigate"):
        raise CrossSite("cross-site request refused; add the page's origin to http_allowed_origins")


def is_own_origin(origin: str, host: str) -> bool:
    """Whether the page was served by this broker. The scheme may differ, since TLS may end at a proxy."""
    scheme, separator, authority = origin.partition("://")
    return scheme in {"http", "https"} and bool(separator) and authority.lower() == host.lower()


def _own_names() -> Iterable[str]:
    name = socket.gethostname()
    return (name, f"{name}.local")


def _host_name(given: str) -> str:
    """The name in a Host header, without port or brackets."""
    if given.startswith("["):
        return given[1:].partition("]")[0].lower()
    return given.partition(":")[0].lower().rstrip(".")


@lru_cache(maxsize=16)
def _is_local(name: str) -> bool:
    """Whether the name is safe from DNS rebinding: it is an IP address, has no dot, or is in a private domain."""
    if "." not in name and ":" not in name:
        return True
    if name.endswith(_PRIVATE_DOMAINS):
        return True
    try:
        ipaddress.ip_address(name)
    except ValueError:
        return False
    return True


def _is_preflight(scope: Scope, headers: Headers) -> bool:
    return scope["type"] == "http" and scope["method"] == "OPTIONS" and "access-control-request-method" in headers


def _preflight(headers: Headers) -> Response:
    """The answer to a browser's preflight request, sent before another site's page may send one that is not simple."""
    asked = headers.get("access-control-request-headers", "")
    return Response(
        status_code=204,
        headers={
            "Access-Control-Allow-Methods": _METHODS,
            "Access-Control-Allow-Headers": asked if _HEADER_NAMES.fullmatch(asked) else "Content-Type",
            "Access-Control-Max-Age": str(_PREFLIGHT_AGE_S),
        },
    )


def _sender(send: Send, origin: str | None, *, varies: bool) -> Send:
    """Wrap ASGI's `send`, so that it adds the headers that every response has.

    `origin` is the one whose pages may read this response; `varies` says whether any origins are allowed.
    """

    async def send_guarded(message: Message) -> None:
        if message["type"] == "http.response.start":
            headers = MutableHeaders(scope=message)
            headers.setdefault("X-Content-Type-Options", "nosniff")
            headers.setdefault("Cache-Control", "no-store")
            headers.setdefault("Cross-Origin-Resource-Policy", "same-origin" if origin is None else "cross-origin")
            if varies:
                headers.add_vary_header("Origin")
            if origin is not None:
                headers["Access-Control-Allow-Origin"] = origin
                headers["Access-Control-Expose-Headers"] = _EXPOSED
        await send(message)

    return send_guarded
