"""`Membership` of a broker without a cluster: it leads every partition."""

from __future__ import annotations

import os
from collections.abc import Callable

from logmq.model import TopicPartition
from logmq.storage.engine import Node

_SECRET_SIZE = 32


class SoleMember:
    """The only broker, which leads everything."""

    def __init__(self, host: str, port: int, node_id: int = 0) -> None:
        self._node = Node(node_id, host, port)
        self._secret = os.urandom(_SECRET_SIZE)
        self.outage: str | None = None
        """See `Membership.outage`."""

    @property
    def node(self) -> Node:
        """See `Membership.node`."""
        return self._node

    def nodes(self) -> list[Node]:
        """See `Membership.nodes`."""
        return [self._node]

    def leader(self, partition: TopicPartition) -> Node | None:
        """See `Membership.leader`. The caller has made sure that the partition exists."""
        return self._node

    def suspect(self, node: Node) -> None:
        """See `Membership.suspect`. There is no other broker."""

    @property
    def keeps_results(self) -> bool:
        """See `Membership.keeps_results`."""
        return True

    @property
    def keeps_records(self) -> bool:
        """See `Membership.keeps_records`."""
        return True

    @property
    def knows_max_per_key(self) -> bool:
        """See `Membership.knows_max_per_key`."""
        return True

    @property
    def checks_conditions(self) -> bool:
        """See `Membership.checks_conditions`."""
        return True

    @property
    def knows_prefetch(self) -> bool:
        """See `Membership.knows_prefetch`."""
        return True

    @property
    def orders_events(self) -> bool:
        """See `Membership.orders_events`."""
        return True

    @property
    def is_upgraded(self) -> bool:
        """See `Membership.is_upgraded`."""
        return True

    def on_change(self, callback: Callable[[], None]) -> None:
        """See `Membership.on_change`. The callback is never called."""

    async def secret(self) -> bytes:
        """See `Membership.secret`. It is new at each start."""
        return self._secret
