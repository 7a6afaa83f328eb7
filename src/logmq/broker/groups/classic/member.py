"""A member of a classic group with its requests and answers, and the choice of a protocol that all members support.

Times are in milliseconds.
"""

from collections import Counter
from collections.abc import Collection, Hashable

from msgspec import Struct

from logmq.broker.groups.refusal import GroupRefusal

NO_GENERATION = -1

_MEMBER_SIZE_FIXED = 1000
_PROTOCOL_SIZE_FIXED = 200
"""The approximate memory in Python for an empty member and an empty protocol, in bytes."""

type Ticket = Hashable
"""Identifies a request that waits for its answer. The coordinator creates it; the group only returns it."""


class JoinProtocol(Struct, frozen=True):
    """An assignment protocol that a member supports, with its metadata for the leader: opaque bytes."""

    name: str
    metadata: bytes


class JoinRequest(Struct, frozen=True):
    """JoinGroup (11). `protocols` are in order of preference; `fresh_member_id` is the id for a new member."""

    member_id: str
    instance_id: str | None
    fresh_member_id: str
    client_id: str
    client_host: str
    session_timeout_ms: int
    rebalance_timeout_ms: int
    protocol_type: str
    protocols: tuple[JoinProtocol, ...]
    requires_member_id: bool
    """Whether a new member must join again with the id that it is given (KIP-394, from version 4 on)."""
    can_skip_assignment: bool
    """Whether the client knows the flag for a leader that must not assign partitions (KIP-814, from version 9 on)."""

    @property
    def size(self) -> int:
        """The memory that the member will take, in bytes."""
        return _size(self.client_id, self.protocols)


def _size(client_id: str, protocols: tuple[JoinProtocol, ...]) -> int:
    kept = [len(one.name) + len(one.metadata) + _PROTOCOL_SIZE_FIXED for one in protocols]
    return _MEMBER_SIZE_FIXED + len(client_id) + sum(kept)


class JoinedMember(Struct, frozen=True):
    """A member as the leader sees it."""

    member_id: str
    instance_id: str | None
    metadata: bytes


class JoinResult(Struct, frozen=True):
    """The answer to a JoinGroup. Only the leader gets `members`."""

    member_id: str
    refusal: GroupRefusal | None = None
    generation: int = NO_GENERATION
    protocol_type: str | None = None
    protocol_name: str | None = None
    leader: str = ""
    members: tuple[JoinedMember, ...] = ()
    skip_assignment: bool = False


class SyncResult(Struct, frozen=True):
    """The answer to a SyncGroup."""

    refusal: GroupRefusal | None = None
    protocol_type: str | None = None
    protocol_name: str | None = None
    assignment: bytes = b""


def common_protocols(members: Collection[ClassicMember]) -> frozenset[str]:
    """The names of the protocols that all members support; empty without members."""
    names = [member.protocol_names for member in members]
    return frozenset.intersection(*names) if names else frozenset()


def elect_protocol(members: Collection[ClassicMember]) -> str:
    """The winner, where each member votes for its first protocol that all support; the earliest vote breaks a tie.

    There is always one, since a member without a common protocol cannot join.
    """
    candidates = common_protocols(members)
    votes = Counter(next(one.name for one in member.protocols if one.name in candidates) for member in members)
    return votes.most_common(1)[0][0]


class ClassicMember(Struct):
    """A member while it is in the group. Only the group changes it."""

    member_id: str
    instance_id: str | None
    client_id: str
    client_host: str
    session_timeout_ms: int
    rebalance_timeout_ms: int
    protocols: tuple[JoinProtocol, ...]
    deadline_ms: int
    """When it expires, unless it sends a heartbeat before."""
    is_new: bool = True
    """Whether it has not been part of a generation yet."""
    assignment: bytes = b""
    joining: Ticket | None = None
    syncing: Ticket | None = None
    protocol_names: frozenset[str] = frozenset()

    def __post_init__(self) -> None:
        self.protocol_names = frozenset(one.name for one in self.protocols)

    @property
    def is_waiting(self) -> bool:
        """Whether it waits for an answer; it sends no heartbeats meanwhile."""
        return self.joining is not None or self.syncing is not None

    @property
    def size(self) -> int:
        """The memory that it takes, in bytes."""
        return len(self.assignment) + _size(self.client_id, self.protocols)

    def take(self, request: JoinRequest) -> None:
        """Take over the data of a new join."""
        self.protocols = request.protocols
        self.protocol_names = frozenset(one.name for one in request.protocols)
        self.session_timeout_ms = request.session_timeout_ms
        self.rebalance_timeout_ms = request.rebalance_timeout_ms
        self.client_id = request.client_id
        self.client_host = request.client_host

    def heard_of(self, now_ms: int) -> None:
        """Restart its session."""
        self.deadline_ms = now_ms + self.session_timeout_ms

    def metadata(self, protocol_name: str | None) -> bytes:
        """Its metadata for a protocol; empty if it does not support it."""
        for one in self.protocols:
            if one.name == protocol_name:
                return one.metadata
        return b""
