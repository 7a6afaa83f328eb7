"""A member of a consumer group (KIP-848), with its heartbeats and their answers. Times are in milliseconds."""

from enum import StrEnum
from typing import NamedTuple

from msgspec import Struct

from logmq.broker.groups.classic.member import JoinProtocol
from logmq.broker.groups.consumer.pattern import TopicPattern
from logmq.broker.groups.refusal import GroupRefusal

JOINING_EPOCH = 0
LEAVING_EPOCH = -1
AWAY_EPOCH = -2
"""The epoch of a static member that leaves but will return. It keeps its partitions until its session ends."""


class Owned(NamedTuple):
    """A partition, identified by its topic's id: a topic that is dropped and created again is a different one."""

    topic_id: int
    """The log id of the topic's partition 0, which is never reused."""
    partition: int


class MemberState(StrEnum):
    """How far a member is from its target."""

    STABLE = "stable"
    """It has exactly the partitions of its target."""
    UNREVOKED = "unrevoked"
    """It must give up some partitions first, and stays in its epoch until it reports that it has."""
    UNRELEASED = "unreleased"
    """Other members have not given up some of its partitions yet."""


class ConsumerHeartbeat(Struct, frozen=True):
    """ConsumerGroupHeartbeat (68). A field that is None has not changed since the last one.

    `epoch` is the member's epoch, 0 to join, -1 to leave, or -2 to leave for a while.
    """

    member_id: str
    epoch: int
    instance_id: str | None = None
    rack_id: str | None = None
    client_id: str = ""
    client_host: str = ""
    rebalance_timeout_ms: int | None = None
    topics: frozenset[str] | None = None
    pattern: str | None = None
    """A regular expression for topic names; an empty one removes it."""
    assignor: str | None = None
    owned: frozenset[Owned] | None = None

    @property
    def is_full(self) -> bool:
        """Whether it has all fields, as when a member joins or may have missed the last answer."""
        subscribes = self.topics is not None or self.pattern is not None
        return self.rebalance_timeout_ms is not None and subscribes and self.owned is not None

    @property
    def size(self) -> int:
        """The size of the texts that are kept of it, in bytes."""
        texts = [self.member_id, self.instance_id or "", self.rack_id or "", self.client_id, self.pattern or ""]
        return sum(map(len, [*texts, *(self.topics or ())]))


class HeartbeatResult(Struct, frozen=True):
    """The answer to a heartbeat. An `assignment` of None means that it has not changed."""

    refusal: GroupRefusal | None = None
    reason: str = ""
    """The refusal in words."""
    epoch: int = 0
    assignment: frozenset[Owned] | None = None
    hurry: bool = False
    """Whether the member should send its next heartbeat soon, since its assignment is about to change."""


class ClassicSide(Struct, frozen=True):
    """The additional data of a member that uses the classic protocol."""

    protocols: tuple[JoinProtocol, ...]
    session_timeout_ms: int


class ConsumerMember(Struct):
    """A member while it is in the group. Only the group changes it."""

    member_id: str
    instance_id: str | None
    rack_id: str | None = None
    client_id: str = ""
    client_host: str = ""
    rebalance_timeout_ms: int = 0
    topics: frozenset[str] = frozenset()
    pattern: TopicPattern | None = None
    assignor: str | None = None
    epoch: int = JOINING_EPOCH
    previous_epoch: int = JOINING_EPOCH
    """The epoch before, in case the answer with the newer one was lost."""
    state: MemberState = MemberState.STABLE
    assigned: frozenset[Owned] = frozenset()
    """The partitions that it may read now."""
    revoking: frozenset[Owned] = frozenset()
    """The partitions that it must give up and may still be reading."""
    session_deadline_ms: int = 0
    revoke_deadline_ms: int | None = None
    """When it must have given those up."""
    matched: frozenset[str] = frozenset()
    """The names of the topics that its pattern matches."""
    classic: ClassicSide | None = None
    """Only for a member that uses the classic protocol, see classic_members.py."""
    held_since: dict[Owned, int] = {}
    """The epoch in which it received each of its partitions; where that is missing, its current epoch counts."""

    @property
    def subscribed(self) -> frozenset[str]:
        """All topics that it subscribes to, including those that do not exist."""
        return self.topics | self.matched if self.matched else self.topics

    @property
    def deadline_ms(self) -> int:
        """When it expires."""
        if self.revoke_deadline_ms is None:
            return self.session_deadline_ms
        return min(self.session_deadline_ms, self.revoke_deadline_ms)

    @property
    def is_away(self) -> bool:
        """Whether it is a static member that has left and will return."""
        return self.epoch == AWAY_EPOCH

    @property
    def size(self) -> int:
        """The size of the texts that are kept of it, in bytes."""
        texts = [self.member_id, self.instance_id or "", self.rack_id or "", self.client_id]
        pattern_size = 0 if self.pattern is None else len(self.pattern.text)
        classic_size = 0 if self.classic is None else sum(len(one.metadata) for one in self.classic.protocols)
        return sum(map(len, [*texts, *self.topics])) + pattern_size + classic_size
