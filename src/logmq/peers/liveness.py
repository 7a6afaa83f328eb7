"""Keeps a connection open to every other broker, to notice at once when one has crashed.

The operating system closes the connections of a dead process and refuses new ones. A frozen broker or a lost machine
gives no such sign: its lease expires, and then the calls that still wait for it are ended.
"""

import asyncio
from collections.abc import Awaitable
from typing import Protocol

from logmq.errors import LogMQError, PeerUnreachable
from logmq.limits import PEER_RETRY_PAUSE_S
from logmq.storage.engine import Membership, Node


class Connections(Protocol):
    """The part of `Peers` that is needed here."""

    def wait_for_disconnect(self, node: Node) -> Awaitable[None]:
        """Connect to a broker if necessary, and return when the connection has ended.

        Raises: PeerUnreachable, Unavailable.
        """
        ...

    def disconnect(self, node: Node) -> None:
        """End all calls to a broker that has left the cluster, and forget that broker."""
        ...


class Liveness:
    """Watches the members of the cluster, from its creation until `close`."""

    def __init__(self, connections: Connections, membership: Membership) -> None:
        self._connections = connections
        self._membership = membership
        self._watches: dict[Node, asyncio.Task[None]] = {}
        self._is_closed = False
        membership.on_change(self._follow_members)
        self._follow_members()

    def close(self) -> None:
        """Stop watching."""
        self._is_closed = True
        for watch in self._watches.values():
            watch.cancel()

    def _follow_members(self) -> None:
        if self._is_closed:
            return
        others = dict.fromkeys(node for node in self._membership.nodes() if node != self._membership.node)
        for node in [node for node in self._watches if node not in others]:
            self._watches.pop(node).cancel()
            self._connections.disconnect(node)
        for node in others:
            if node not in self._watches:
                self._watches[node] = asyncio.ensure_future(self._watch(node))

    async def _watch(self, node: Node) -> None:
        while True:
            try:
                await self._connections.wait_for_disconnect(node)
            except LogMQError as error:
                # A broker that is silent may only be busy, and has until the end of its lease.
                if isinstance(error, PeerUnreachable) and not isinstance(error.__cause__, TimeoutError):
                    self._membership.suspect(node)
                await asyncio.sleep(PEER_RETRY_PAUSE_S)
