"""Logins of the console: the cookie has only a random name, and everything else is kept here.

A login ends when it expires, by a logout, and when the user is changed in any way, such as by a new password. None
survives the process. In a cluster, the other brokers accept it too (cluster_logins.py).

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
from hashlib import sha256
from math import inf

from starlette.requests import HTTPConnection

from logmq.limits import HTTP_LOGINS_A_USER_MAX, HTTP_LOGINS_MAX
from logmq.protocols.http.access.public_url import prefix_of
from logmq.runtime.clock import Clock
from logmq.security.users import User

_NAME_SIZE = 32
"""Random bytes: 256 bits cannot be guessed."""


@dataclass(frozen=True, slots=True)
class BrowserLogin:
    """One login; `ends_at` is a time of the `monotonic` clock of the broker that has made it."""

    user: User
    expires_ms: int
    ends_at: float = inf


class Logins:
    """The logins that this broker has made, oldest first. Not thread-safe."""

    def __init__(
        self, clock: Clock, lifetime_s: float, user_of: Callable[[str], User | None], prefix: str = ""
    ) -> None:
        """`user_of` returns the current state of a user. The names of the logins begin with `prefix`."""
        self._clock = clock
        self._lifetime_s = lifetime_s
        self._user_of = user_of
        self._prefix = prefix
        self._by_hash: OrderedDict[bytes, BrowserLogin] = OrderedDict()

    def __len__(self) -> int:
        return len(self._by_hash)

    def begin(self, user: User) -> tuple[str, BrowserLogin]:
        """Create a login; returns its name too. If there are too many, the oldest ones end."""
        own = [hash for hash, login in self._by_hash.items() if login.user.name == user.name]
        for hash in own[: max(0, len(own) + 1 - HTTP_LOGINS_A_USER_MAX)]:
            del self._by_hash[hash]
        while len(self._by_hash) >= HTTP_LOGINS_MAX:
            self._by_hash.popitem(last=False)

        expires_ms = self._clock.now_ms() + int(self._lifetime_s * 1000)
        login = BrowserLogin(user, expires_ms, self._clock.monotonic() + self._lifetime_s)
        name = self._prefix + secrets.token_urlsafe(_NAME_SIZE)
        self._by_hash[hash_of(name)] = login
        return name, login

    async def find(self, name: str) -> BrowserLogin | None:
        """The login of this name, if there is one and it has not ended."""
        return self._find_here(hash_of(name))

    async def end(self, name: str) -> None:
        """End a login, if there is one."""
        self._by_hash.pop(hash_of(name), None)

    def validity(self, name: str) -> Callable[[], bool]:
        """A function that tells a long request whether its login still holds."""
        return lambda: self._find_here(hash_of(name)) is not None

    def _find_here(self, hash: bytes) -> BrowserLogin | None:
        login = self._by_hash.get(hash)
        if login is None:
            return None
        # An unchanged user is the same object, see Users.load.
        if self._clock.monotonic() >= login.ends_at or self._user_of(login.user.name) is not login.user:
            del self._by_hash[hash]
            return None
        return login

    # -- the cookie --------------------------------------------------------------------------------------------------

    def name_in(self, connection: HTTPConnection) -> str:
        """The value of a request's cookie; empty without one."""
        plain, prefixed = self._cookie_names(connection)
        return connection.cookies.get(plain, connection.cookies.get(prefixed, ""))

    def cookie(self, connection: HTTPConnection, name: str) -> str:
        """The header that sets the cookie to the name of a login, or removes it if that is empty."""
        secure = _is_secure(connection)
        plain, prefixed = self._cookie_names(connection)
        lifetime_s = int(self._lifetime_s) if name else 0
        attributes = f"Path={prefix_of(connection)}/; Max-Age={lifetime_s}; HttpOnly; SameSite=Strict"
        return f"{prefixed}={name}; {attributes}; Secure" if secure else f"{plain}={name}; {attributes}"

    def _cookie_names(self, connection: HTTPConnection) -> tuple[str, str]:
        name = self._plain_cookie_name(connection)
        return name, ("__Secure-" if prefix_of(connection) else "__Host-") + name

    def _plain_cookie_name(self, connection: HTTPConnection) -> str:
        server = connection.scope.get("server")
        return f"logmq-{server[1]}" if server else "logmq"


def hash_of(name: str) -> bytes:
    """What identifies a login, but cannot be used as its cookie."""
    return sha256(name.encode()).digest()


def _is_secure(connection: HTTPConnection) -> bool:
    """Whether the browser uses TLS. If that ends at a proxy, only the Origin header tells."""
    return connection.url.scheme in {"https", "wss"} or connection.headers.get("origin", "").startswith("https://")
