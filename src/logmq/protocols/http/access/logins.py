"""Logins of the console: the cookie has only a random name, and everything else is kept here.

A login ends when it expires, by a logout, and when the user is changed in any way, such as by a new password. None
survives the process. In a cluster, the other brokers accept it too (cluster_logins.py).

The cookie is sent only by this broker's pages, and inaccessible to their scripts. Its name has the port that the
browser uses, since a host's ports share cookies. With TLS, browsers send it only over TLS and accept it only from this
host (`__Host-`, RFC 6265bis). Behind a proxy it is limited to the broker's path instead, which that prefix forbids.
SameSite=Strict keeps it out of requests made by other sites' pages; guard.py checks those as well.

A request may have several such cookies: one from before TLS was turned on, or that of a broker under a shorter path.
The first that names a login counts, and a login or a logout ends them all.
"""

import re
import secrets
from collections import OrderedDict
from collections.abc import Callable
from dataclasses import dataclass
from hashlib import sha256
from math import inf

from starlette.requests import HTTPConnection
from starlette.responses import Response

from logmq.errors import LogMQError
from logmq.limits import HTTP_LOGINS_A_USER_MAX, HTTP_LOGINS_MAX
from logmq.protocols.http.access.public_url import prefix_of
from logmq.runtime.clock import Clock
from logmq.security.users import User

_NAME_SIZE = 32
"""Random bytes: 256 bits cannot be guessed."""
_COOKIES_MAX = 8
"""How many cookies of a request are tried. In a cluster, each may cost a request to another broker."""
_PORT = re.compile(r":([0-9]{1,5})$")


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

    async def find_in(self, connection: HTTPConnection) -> tuple[str, BrowserLogin] | None:
        """The login of a request, and its name. Raises: as `find`, unless another cookie has a login."""
        failure = None
        for name in self._names_in(connection):
            try:
                if (login := await self.find(name)) is not None:
                    return name, login
            except LogMQError as error:
                failure = error
        if failure is not None:
            raise failure
        return None

    async def end_in(self, connection: HTTPConnection) -> None:
        """End all logins of a request. Raises: as `end`, after it has tried them all."""
        failure = None
        for name in self._names_in(connection):
            try:
                await self.end(name)
            except LogMQError as error:
                failure = error
        if failure is not None:
            raise failure

    def set_cookie(self, connection: HTTPConnection, response: Response, name: str) -> None:
        """Set the cookie to the name of a login, or remove it if that is empty. A cookie from before TLS is removed."""
        plain, prefixed = self._cookie_names(connection)

        def add(cookie: str, value: str, more: str = "") -> None:
            lifetime_s = int(self._lifetime_s) if value else 0
            attributes = f"Path={prefix_of(connection)}/; Max-Age={lifetime_s}; HttpOnly; SameSite=Strict"
            response.headers.append("Set-Cookie", f"{cookie}={value}; {attributes}{more}")

        if not _is_secure(connection):
            add(plain, name)
            return
        add(prefixed, name, "; Secure")
        if _values_of(connection, plain):
            add(plain, "")

    def _names_in(self, connection: HTTPConnection) -> list[str]:
        """The secure cookies come first, since anyone on the network can plant the others."""
        plain, prefixed = self._cookie_names(connection)
        return [*_values_of(connection, prefixed), *_values_of(connection, plain)][:_COOKIES_MAX]

    def _cookie_names(self, connection: HTTPConnection) -> tuple[str, str]:
        name = self._plain_cookie_name(connection)
        return name, ("__Secure-" if prefix_of(connection) else "__Host-") + name

    def _plain_cookie_name(self, connection: HTTPConnection) -> str:
        """Containers that all listen on 8080 differ only in the ports under which they are published."""
        if published := _PORT.search(connection.headers.get("host", "")):
            return f"logmq-{published[1]}"
        server = connection.scope.get("server")
        return f"logmq-{server[1]}" if server else "logmq"


def hash_of(name: str) -> bytes:
    """What identifies a login, but cannot be used as its cookie."""
    return sha256(name.encode()).digest()


def _values_of(connection: HTTPConnection, cookie: str) -> list[str]:
    """The values of all cookies with a name. Browsers send that of the longest path first (RFC 6265, 5.4)."""
    pairs = [pair.partition("=") for header in connection.headers.getlist("cookie") for pair in header.split(";")]
    return [value.strip() for name, _, value in pairs if name.strip() == cookie]


def _is_secure(connection: HTTPConnection) -> bool:
    """Whether the browser uses TLS. If that ends at a proxy, only the Origin header tells."""
    return connection.url.scheme in {"https", "wss"} or connection.headers.get("origin", "").startswith("https://")
