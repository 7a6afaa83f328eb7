"""Lets every broker of a cluster accept the console's logins of the others.

A login stays in the memory of the broker that has made it, whose id is in the cookie. Another broker asks that one at
each request. So nothing is stored that could be stolen or restored, and a login ends everywhere when it ends there.
Brokers send each other only the cookie's hash.
"""

from collections.abc import Callable
from contextlib import suppress

from msgspec import Struct
from starlette.requests import HTTPConnection

from logmq.broker.cluster import ClusterAccess
from logmq.errors import LogMQError
from logmq.peers.link import Procedure
from logmq.peers.service import Reply
from logmq.protocols.http.access.logins import BrowserLogin, Logins, hash_of
from logmq.runtime.background import Tasks
from logmq.runtime.clock import Clock
from logmq.security.security import Security
from logmq.storage.engine import Node

_TIMEOUT_S = 5.0


class _Found(Struct, frozen=True):
    """A login as its broker knows it. `user` is empty if it has ended."""

    user: str = ""
    user_version: tuple[int, int] = (0, 0)
    expires_ms: int = 0


_FIND = Procedure("login_find", bytes, _Found)
_END = Procedure("login_end", bytes, _Found)


class ClusterLogins(Logins):
    """The logins of all brokers. Not thread-safe. Its coroutines raise if a login's broker does not answer."""

    def __init__(
        self, clock: Clock, lifetime_s: float, security: Security, cluster: ClusterAccess, cluster_id: str
    ) -> None:
        assert cluster.peering is not None
        super().__init__(clock, lifetime_s, security.users.get, prefix=f"{cluster.node.node_id}.")
        self._security = security
        self._cluster = cluster
        self._cluster_id = cluster_id
        self._peer_client = cluster.peering.peer_client
        self._checks = Tasks()
        cluster.peering.service.serve(_FIND, self._find_for_peer)
        cluster.peering.service.serve(_END, self._end_for_peer)

    async def find(self, name: str) -> BrowserLogin | None:
        """The login with this name, unless it has ended. If another broker has made the login, that broker is asked."""
        if (node := self._other_broker(name)) is None:
            return await super().find(name)
        found = await self._ask(node, _FIND, name)
        if found.user and self._login_of(found) is None:  # the user may be newer than this broker knows
            await self._security.refresher.try_refresh()
        return self._login_of(found)

    def _login_of(self, found: _Found) -> BrowserLogin | None:
        user = self._user_of(found.user)
        if user is None or user.version != found.user_version:
            return None
        return BrowserLogin(user, found.expires_ms)

    async def end(self, name: str) -> None:
        """End a login on the broker that has made it."""
        if (node := self._other_broker(name)) is None:
            await super().end(name)
        else:
            await self._ask(node, _END, name)

    def validity(self, name: str) -> Callable[[], bool]:
        """A function that tells a long request whether its login still holds.

        For another broker's login, each call asks for the answer that the next call gives.
        """
        if self._other_broker(name) is None:
            return super().validity(name)
        is_valid = True

        async def check() -> None:
            nonlocal is_valid
            login = None
            with suppress(LogMQError):
                login = await self.find(name)
            is_valid &= login is not None

        def holds() -> bool:
            self._checks.start(check())
            return is_valid

        return holds

    def _plain_cookie_name(self, _: HTTPConnection) -> str:
        """Behind one router, each broker may have another port."""
        return f"logmq-{hash_of(self._cluster_id).hex()[:8]}"

    def _other_broker(self, name: str) -> Node | None:
        others = [node for node in self._cluster.membership.nodes() if node != self._cluster.node]
        return next((node for node in others if name.startswith(f"{node.node_id}.")), None)

    async def _ask(self, node: Node, call: Procedure[bytes, _Found], name: str) -> _Found:
        return (await self._peer_client.ask(node, call, hash_of(name), timeout_s=_TIMEOUT_S)).fields

    async def _find_for_peer(self, hash: bytes, _: bytes) -> Reply:
        login = self._find_here(hash)
        return Reply(_Found() if login is None else _Found(login.user.name, login.user.version, login.expires_ms))

    async def _end_for_peer(self, hash: bytes, _: bytes) -> Reply:
        self._by_hash.pop(hash, None)
        return Reply(_Found())
