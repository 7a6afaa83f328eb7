"""Logins of the console: the cookie has only a random name, and everything else is kept here.

A login ends when it expires, by a logout, and when the user is changed in any way, such as by a new password. None
survives the process.

The cookie is sent only by this broker's pages, and inaccessible to their scripts. The port is part of its name, since
all ports of a host share cookies. With TLS, browsers send it only over TLS and accept it only from this host
(`__Host-`, RFC 6265bis). Behind a proxy it is limited to the broker's path instead, which that prefix forbids.
SameSite=Strict keeps it out of requests made by other sites' pages; guard.py checks those as well.
"""

from __future__ import annotations

import secrets
from collections import OrderedDict
from collections.abc import Callable
from dataclasses import dataclass

from starlette.requests import HTTPConnection

from logmq.limits import HTTP_LOGINS_A_USER_MAX, HTTP_LOGINS_MAX
from logmq.protocols.http.access.public_url import prefix_of
from logmq.runtime.clock import Clock
from logmq.security.users import User

_NAME_SIZE = 32
"""Random bytes: 256 bits cannot be guessed."""


@dataclass(frozen=True, slots=True)
class BrowserLogin:
    """One login; `ends_at` is a time of the clock's `monotonic`."""

    user: User
    ends_at: float
    expires_ms: int


class Logins:
    """All logins, oldest first. `user_of` returns the current state of a user."""

    def __init__(self, clock: Clock, lifetime_s: float, user_of: Callable[[str], User | None]) -> None:
        self._clock = clock
        self._lifetime_s = lifetime_s
        self._user_of = user_of
        self._by_name: OrderedDict[str, BrowserLogin] = OrderedDict()

    def __len__(self) -> int:
        return len(self._by_name)

    @property
    def lifetime_s(self) -> int:
        """How long a login lasts."""
        return int(self._lifetime_s)

    def begin(self, user: User) -> tuple[str, BrowserLogin]:
        """Create a login; returns its name too. If there are too many, the oldest ones end."""
        own = [name for name, login in self._by_name.items() if login.user.name == user.name]
        for name in own[: max(0, len(own) + 1 - HTTP_LOGINS_A_USER_MAX)]:
            self.end(name)
        while len(self._by_name) >= HTTP_LOGINS_MAX:
            self._by_name.popitem(last=False)
        login = BrowserLogin(
            user,
            self._clock.monotonic() + self._lifetime_s,
            self._clock.now_ms() + int(self._lifetime_s * 1000),
        )
        name = secrets.token_urlsafe(_NAME_SIZE)
        self._by_name[name] = login
        return name, login

    def find(self, name: str) -> BrowserLogin | None:
        """The login of this name, if there is one and it has not ended."""
        login = self._by_name.get(name)
        if login is None:
            return None
        # An unchanged user is the same object, see Users.load.
        if self._clock.monotonic() >= login.ends_at or self._user_of(login.user.name) is not login.user:
            self.end(name)
            return None
        return login

    def end(self, name: str) -> None:
        """End a login, if there is one."""
        self._by_name.pop(name, None)


def login_name_of(connection: HTTPConnection) -> str | None:
    """The value of the cookie; None without one."""
    for name in _names(connection):
        if (value := connection.cookies.get(name)) is not None:
            return value
    return None


def set_cookie(connection: HTTPConnection, value: str, lifetime_s: int) -> str:
    """The header that sets the cookie; a lifetime of 0 removes it."""
    secure = _is_secure(connection)
    plain, prefixed = _names(connection)
    name = prefixed if secure else plain
    more = "; Secure" if secure else ""
    return f"{name}={value}; Path={prefix_of(connection)}/; Max-Age={lifetime_s}; HttpOnly; SameSite=Strict{more}"


def _names(connection: HTTPConnection) -> tuple[str, str]:
    server = connection.scope.get("server")
    name = f"logmq-{server[1]}" if server else "logmq"
    return name, ("__Secure-" if prefix_of(connection) else "__Host-") + name


def _is_secure(connection: HTTPConnection) -> bool:
    """Whether the browser uses TLS. If that ends at a proxy, only the Origin header tells."""
    return connection.url.scheme in {"https", "wss"} or connection.headers.get("origin", "").startswith("https://")
