"""Identifies the sender of a request by a password or token in a header, or by the cookie of a login.

    Authorization: Basic ...     a user's name and password (RFC 7617)
    Authorization: Bearer ...    a token (RFC 6750, 2.1)
    Cookie                       a login of the console; changes are accepted only from its own pages

Tokens and passwords in the URL are refused, since URLs end up in histories and logs (RFC 6750, 5.3).
"""

from __future__ import annotations

import base64
import binascii
import re

from starlette.requests import HTTPConnection

from logmq.errors import AuthenticationFailed, NotAuthenticated
from logmq.protocols.http.access.guard import SAFE_METHODS, is_own_origin
from logmq.protocols.http.access.logins import Logins, login_name_of
from logmq.protocols.http.problems import CrossSite, SecretInUrl
from logmq.security.authenticator import Authenticator
from logmq.security.principals import Principal
from logmq.security.session import Method, Session

_SECRETS = re.compile(rb"(?:^|&)(access_token|api_key|apikey|auth|password|token)=", re.IGNORECASE)
_HOW = "send a user and a password (curl --user NAME) or a token (Authorization: Bearer), or log in to the console"


def check_url(connection: HTTPConnection) -> None:
    """Raises: SecretInUrl."""
    found = _SECRETS.search(connection.scope["query_string"])
    if found is not None:
        raise SecretInUrl(
            "a URL is no place for a password or a token, since it is kept in histories and logs; this one should be"
            " replaced by another, and sent in the header Authorization",
            found[1].decode(),
        )


async def authenticate(
    connection: HTTPConnection, session: Session, authenticator: Authenticator, logins: Logins
) -> None:
    """Log the session in. Raises: NotAuthenticated, AuthenticationFailed, TooManyLogins, CrossSite."""
    header = connection.headers.get("authorization")
    if header is not None:
        await _by_header(header, session, authenticator)
        return
    name = login_name_of(connection) or ""
    login = logins.find(name)
    if login is None:
        raise NotAuthenticated(_HOW)
    _check_own_page(connection)
    session.become(Principal(login.user.name), Method.COOKIE, lambda: logins.find(name) is login)


async def _by_header(header: str, session: Session, authenticator: Authenticator) -> None:
    scheme, _, given = header.partition(" ")
    if scheme.lower() == "bearer":
        token = await authenticator.token(given.strip(), session.address)
        if token is None:
            raise AuthenticationFailed
        session.become(Principal(token.user), Method.TOKEN, lambda: authenticator.holds(token))
    elif scheme.lower() == "basic":
        user, password = _decoded(given)
        session.claimed = user
        principal = await authenticator.password(user, password, session.address)
        if principal is None:
            raise AuthenticationFailed
        session.become(principal, Method.PASSWORD)
    else:
        raise NotAuthenticated(_HOW)


def _decoded(given: str) -> tuple[str, str]:
    """Name and password. Raises: NotAuthenticated."""
    try:
        # Without a colon this may be the password, so it must not appear as a name in the audit log.
        name, password = base64.b64decode(given.strip(), validate=True).decode().split(":", 1)
    except (binascii.Error, ValueError):
        raise NotAuthenticated("what follows Basic is not the base64 of NAME:PASSWORD") from None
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
