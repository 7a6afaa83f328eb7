"""`Membership` of a broker without a cluster: it leads every partition."""

import os
from collections.abc import Callable

from logmq.model import TopicPartition
from logmq.storage.engine import Node
from logmq.wire.protocol import PROTOCOL

_SECRET_SIZE = 32


class SoleMember:
    """The only broker, which leads everything."""

    protocol = PROTOCOL
    has_previous_protocol = False

    def __init__(self, host: str, port: int, node_id: int = 0) -> None:
        self._node = Node(node_id, host, port)
        self._secret = os.urandom(_SECRET_SIZE)
        self.outage: str | None = None
        """Always None, since a single broker depends on no service that could be down."""

    @property
    def node(self) -> Node:
        """This broker's id and address."""
        return self._node

    def nodes(self) -> list[Node]:
        """A list with only this broker."""
        return [self._node]

    def leader(self, partition: TopicPartition) -> Node | None:
        """This broker, which leads every partition. The caller has made sure that the partition exists."""
        return self._node

    def suspect(self, node: Node) -> None:
        """Do nothing, since there is no other broker to suspect."""

    def on_change(self, callback: Callable[[], None]) -> None:
        """Ignore the callback, since no other broker can change anything."""

    async def secret(self) -> bytes:
        """Random bytes that only this broker knows. They are new at each start."""
        return self._secret
