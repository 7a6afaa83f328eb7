"""The surroundings of a request: the broker, the connection and the client."""

from collections.abc import Callable
from dataclasses import KW_ONLY, dataclass, field
from typing import Any

from logmq.broker.broker import BrokerCore
from logmq.config import Config
from logmq.model import TopicPartition
from logmq.protocols.administration import catch_up
from logmq.protocols.kafka.client_software import ClientSoftware
from logmq.protocols.kafka.former_members import FormerMember
from logmq.protocols.kafka.outlet import Outlet
from logmq.protocols.kafka.repeats import Repeats
from logmq.protocols.kafka.sasl import Sasl
from logmq.runtime.clock import Clock
from logmq.security.access import Access
from logmq.security.security import Security
from logmq.security.session import Session
from logmq.storage.engine import Node

_ANY_ADDRESS = frozenset({"", "0.0.0.0", "::"})
"""Listening addresses that do not tell how the broker can be reached."""


@dataclass(frozen=True, slots=True, eq=False)
class ClientContext:
    """The context of one connection. It also identifies the connection: two contexts are never equal.

    `host` and `port` are the broker's address in responses: the one that this client connected to, unless the setting
    `advertise` is given.
    """

    broker: BrokerCore
    config: Config
    clock: Clock
    host: str
    port: int
    cluster_id: str
    security: Security
    session: Session
    _: KW_ONLY
    sasl: Sasl = field(default_factory=Sasl)
    outlet: Outlet = field(default_factory=Outlet)
    repeats: Repeats = field(default_factory=Repeats)
    software: ClientSoftware = field(default_factory=ClientSoftware)
    former_member: FormerMember = field(default_factory=FormerMember)
    on_close: dict[object, Callable[[bool], None]] = field(default_factory=dict)
    """What to call when the connection has ended, by who asks for it. The argument is whether the broker closed it."""
    job_workers: set[str] = field(default_factory=set)
    """The workers of the Python API that have used this connection. `logmq.testing` counts them as alive."""
    kept_locks: set[object] = field(default_factory=set)
    """The locks of jobs that the broker renews for as long as this connection is open. It may then be silent."""
    socket: Any = None
    """The connection's socket, only for reading and setting options."""
    may_be_cut: bool = False
    """Whether a router may close the connection at any time, so that its end says nothing about the client."""

    @property
    def access(self) -> Access:
        """The client's current rights."""
        return self.session.access

    @property
    def node(self) -> Node:
        """This broker, with the address at which this client reaches it."""
        node = self.broker.cluster.node
        if self.broker.alone or node.host in _ANY_ADDRESS:
            return Node(node.node_id, self.host, self.port)
        return node

    @property
    def nodes(self) -> list[Node]:
        """All brokers, sorted by id."""
        here = self.node
        return [here if node.node_id == here.node_id else node for node in self.broker.cluster.membership.nodes()]

    async def catch_up(self) -> None:
        """Learn of other brokers' changes. The handler of each administrative request begins with this."""
        await catch_up(self.broker, self.security)

    def note_member(self, group: str, member_id: str) -> None:
        """Record a request of a member, in case its group has lost all members. Raises: as `Groups.of`."""
        if member_id and self.broker.alone and not self.broker.groups.of(group).has_had_members(group):
            self.former_member.note(group, self.clock.monotonic())

    def leader_id(self, partition: TopicPartition) -> int | None:
        """The id of the broker that leads a partition; None if there is none at the moment."""
        node = self.broker.cluster.membership.leader(partition)
        return None if node is None else node.node_id
