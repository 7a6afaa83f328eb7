"""Creates the session of each request and authenticates it, before any handler runs.

    Authorization: Basic ...     a user name and password (RFC 7617)
    Authorization: Bearer ...    a token (RFC 6750, 2.1)
    Cookie                       a console login; changes are accepted only from the console's own pages

When authentication is required, a request without valid credentials gets 401. The exceptions are the console's static
files, the health checks and the login itself. Tokens and passwords in the URL are rejected, because URLs end up in
browser histories and logs (RFC 6750, 5.3). Only a webhook may have `?token=`, since many senders can be given nothing
but a URL, and only that of a user who cannot read the topic.
"""

import base64
import binascii
import re
from collections import Counter
from collections.abc import Mapping
from typing import cast
from urllib.parse import unquote

from starlette.requests import HTTPConnection
from starlette.types import ASGIApp, Receive, Scope, Send

from logmq.config import Config
from logmq.diagnostics.metrics import ProtocolMetrics
from logmq.errors import AuthenticationFailed, LogMQError, NotAuthenticated, Throttled
from logmq.protocols.http.access.guard import SAFE_METHODS, is_own_origin
from logmq.protocols.http.access.logins import Logins
from logmq.protocols.http.problems import CrossSite, SecretInUrl, answer_error, answer_problem, headers_of, problem_of
from logmq.security.access import ALL, CLUSTER_NAME, Access, Operation, ResourceType
from logmq.security.authenticator import Authenticator
from logmq.security.failures import network_of
from logmq.security.security import Security
from logmq.security.session import Session
from logmq.wire.acl import OPERATIONS, word_of
from logmq.wire.login_method import Method
from logmq.wire.principals import Principal

PEER = "logmq.peer"
"""An ASGI extension: the subject of the client's certificate, None without one."""
TUNNEL_CLIENT = "logmq.tunnel_client"
"""An ASGI extension: inside a tunnel, its client's address. No proxy has seen the headers of such a request."""
SESSION = "logmq.session"
"""The key of the session in a request's scope."""
_UNAUTHENTICATED = "Unauthenticated"
OPEN_PATHS = frozenset({"/", "/healthz", "/readyz", "/login", "/logout"})
"""Paths that need no login."""
_OPEN_BELOW = "/console/assets/"
_METRICS = "/metrics"
_WEBHOOK = re.compile(r"/topics/([^/]+)/webhook")
_BASIC = 'Basic realm="logmq", charset="UTF-8"'
_BEARER = 'Bearer realm="logmq"'


class SessionMiddleware:
    """Gives each request and WebSocket its session."""

    def __init__(
        self, app: ASGIApp, security: Security, logins: Logins, config: Config, metrics: ProtocolMetrics
    ) -> None:
        self._app = app
        self._security = security
        self._logins = logins
        self._metrics = metrics
        self._metrics_public = config.metrics_public
        self._per_address_max = config.connections_per_address_max
        self._proxied = Counter[str]()
        """The requests in progress that have come through trusted proxies, by their client's network."""

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Give an ASGI request its session, and authenticate it. Pass it on to the application unless it is refused."""
        if scope["type"] in {"http", "websocket"}:
            freshness = self._security.freshness
            if freshness is not None and not _is_open(scope["path"]) and scope["path"] != _METRICS:
                try:
                    await freshness.wait()
                except LogMQError as error:
                    await answer_error(error, scope["path"])(scope, receive, send)
                    return

            connection = HTTPConnection(scope)
            client = scope.get("client")
            extensions = scope.get("extensions", {})
            proxies = self._security.proxies
            session = self._security.session("http", client[0] if client else "", extensions.get(PEER))
            tunnel_client = extensions.get(TUNNEL_CLIENT)
            session.client_address = tunnel_client or proxies.client_of(session.address, scope["headers"])
            scope[SESSION] = session
            try:
                if scope["query_string"]:
                    check_url(connection)
                if self._metrics_public and scope["path"] == _METRICS:
                    session.access = ALL
                elif not session.admitted and not _is_open(scope["path"]):
                    await authenticate(connection, session, self._security.authenticator, self._logins)
            except LogMQError as error:
                await self._refuse(connection, session, error)(scope, receive, send)
                return
            if self._per_address_max is not None and not tunnel_client and session.address in proxies:
                await self._serve_proxied(network_of(session.client_address), scope, receive, send)
                return
        await self._app(scope, receive, send)

    async def _serve_proxied(self, network: str, scope: Scope, receive: Receive, send: Send) -> None:
        """A proxy's connections serve many clients in turn, so the limit of an address counts requests instead."""
        if self._proxied[network] == self._per_address_max:
            limit = f"connections_per_address_max={self._per_address_max}"
            error = Throttled(f"too many requests of your address are in progress ({limit}); retry later")
            await answer_error(error, scope["path"])(scope, receive, send)
            return
        self._proxied[network] += 1
        try:
            await self._app(scope, receive, send)
        finally:
            self._proxied[network] -= 1
            if not self._proxied[network]:
                del self._proxied[network]

    def _refuse(self, connection: HTTPConnection, session: Session, error: LogMQError) -> ASGIApp:
        problem = problem_of(error)
        requests = self._metrics[_UNAUTHENTICATED]
        requests.count += 1
        requests.failed(problem.code)
        if not isinstance(error, NotAuthenticated):  # without an attempt to log in, nothing was refused
            self._security.audit.refused(session, "login", str(error), claimed=session.claimed)
        return answer_problem(problem, {**headers_of(error), **challenge(connection, error)}, connection.scope["path"])


def _is_open(path: str) -> bool:
    return path in OPEN_PATHS or path.startswith(_OPEN_BELOW)


def challenge(connection: HTTPConnection, error: LogMQError) -> Mapping[str, str]:
    """The ways to log in (RFC 9110, 11.6.1). Requests by a page's script are not offered Basic: the browser would show
    its own dialog over the console's login."""
    if not isinstance(error, NotAuthenticated | AuthenticationFailed):
        return {}
    by_itself = connection.headers.get("sec-fetch-mode", "navigate") != "navigate"
    return {"WWW-Authenticate": _BEARER if by_itself else f"{_BASIC}, {_BEARER}"}


def session_of(connection: HTTPConnection) -> Session:
    """The session of a request or WebSocket."""
    return cast(Session, connection.scope[SESSION])


def access_of(connection: HTTPConnection) -> Access:
    """What the client of a request or WebSocket may do now."""
    return session_of(connection).access


def operations_of(connection: HTTPConnection, type: ResourceType, name: str = CLUSTER_NAME) -> list[str]:
    """What the client may do with a resource now, in the words of access rules."""
    access = access_of(connection)
    return sorted([word_of(operation) for operation in OPERATIONS[type] if access.may(operation, type, name)])


_SECRETS = re.compile(rb"(?:^|&)(access_token|api_key|apikey|auth|password|token)=", re.IGNORECASE)
_HOW = "send a user and a password (curl --user NAME) or a token (Authorization: Bearer), or log in to the console"


def check_url(connection: HTTPConnection) -> None:
    """The sender of a webhook cannot change its URL, so that may contain anything. Raises: SecretInUrl."""
    name = secret_in(connection.scope["query_string"])
    if name is not None and _webhook_topic(connection) is None:
        raise SecretInUrl(
            "the URL contains a password or token, which may now be in histories and logs; replace that secret,"
            " and send the new one in the Authorization header",
            name,
        )


def secret_in(query: bytes) -> str | None:
    """The name of the first parameter in a query string that looks like a password or a token."""
    found = _SECRETS.search(query)
    return None if found is None else found[1].decode()


def _webhook_topic(connection: HTTPConnection) -> str | None:
    """The topic, if the request is a webhook."""
    found = _WEBHOOK.fullmatch(connection.scope["path"])
    return unquote(found[1]) if found and connection.scope.get("method") == "POST" else None


async def authenticate(
    connection: HTTPConnection, session: Session, authenticator: Authenticator, logins: Logins
) -> None:
    """Log the session in. Raises: NotAuthenticated, AuthenticationFailed, TooManyLogins, CrossSite, SecretInUrl."""
    topic = _webhook_topic(connection)
    if topic is not None and "token" in connection.query_params:  # an Authorization header is then the sender's own
        await _by_token(connection.query_params["token"], session, authenticator)
        if session.access.may(Operation.READ, ResourceType.TOPIC, topic):
            raise SecretInUrl(
                "the token in the URL can also read the topic, and may now be in logs; revoke it, and use a token of"
                " a user who may only write",
                "token",
            )
        return

    header = connection.headers.get("authorization")
    if header is not None:
        await _by_header(header, session, authenticator)
        return
    if (found := await logins.find_in(connection)) is None:
        raise NotAuthenticated(_HOW)
    name, login = found
    _check_own_page(connection)
    session.become(Principal(login.user.name), Method.COOKIE, logins.validity(name))


async def _by_header(header: str, session: Session, authenticator: Authenticator) -> None:
    scheme, _, given = header.partition(" ")
    if scheme.lower() == "bearer":
        await _by_token(given.strip(), session, authenticator)
    elif scheme.lower() == "basic":
        user, password = _decoded(given)
        session.claimed = user
        principal = await authenticator.password(user, password, session.client_address)
        if principal is None:
            raise AuthenticationFailed
        session.become(principal, Method.PASSWORD)
    else:
        raise NotAuthenticated(_HOW)


async def _by_token(given: str, session: Session, authenticator: Authenticator) -> None:
    token = await authenticator.token(given, session.client_address)
    if token is None:
        raise AuthenticationFailed
    session.become(Principal(token.user), Method.TOKEN, lambda: authenticator.holds(token))


def _decoded(given: str) -> tuple[str, str]:
    """Name and password. Raises: NotAuthenticated."""
    try:
        # Without a colon this may be the password, so it must not appear as a name in the audit log.
        name, password = base64.b64decode(given.strip(), validate=True).decode().split(":", 1)
    except binascii.Error, ValueError:
        raise NotAuthenticated("invalid Basic credentials; send the base64 of NAME:PASSWORD") from None
    return name, password


def _check_own_page(connection: HTTPConnection) -> None:
    """Browsers send cookies by themselves, so changes must come from this broker's own pages. Raises: CrossSite."""
    if connection.scope["type"] == "http" and connection.scope["method"] in SAFE_METHODS:
        return
    origin = connection.headers.get("origin")
    if origin is None:
        own = connection.headers.get("sec-fetch-site") == "same-origin"
    else:
        own = is_own_origin(origin, connection.headers.get("host", ""))
    if not own:
        raise CrossSite("a console login only works for the console's own pages; programs send a password or a token")
