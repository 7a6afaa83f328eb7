"""The members of a share group, as a state machine without I/O or a clock."""

from collections.abc import Mapping

from msgspec import Struct

from logmq.broker.groups.refusal import GroupRefusal

JOINING_EPOCH = 0
LEAVING_EPOCH = -1
ASSIGNOR = "simple"
"""The name of Kafka's only assignor for share groups."""

type PartitionCounts = Mapping[int, int]
"""An assignment: all partitions of these topics, by topic id."""


class ShareHeartbeat(Struct, frozen=True):
    """What a member sends. `rack_id` and `topics` are None if they have not changed."""

    member_id: str
    epoch: int
    rack_id: str | None
    client_id: str
    client_host: str
    topics: frozenset[str] | None

    @property
    def size(self) -> int:
        """The size of the texts that are kept of it, in bytes."""
        return sum(map(len, [self.member_id, self.rack_id or "", self.client_id, *(self.topics or ())]))


class ShareResult(Struct, frozen=True):
    """The answer to a heartbeat. An `assignment` of None means that it has not changed."""

    refusal: GroupRefusal | None = None
    reason: str = ""
    epoch: int = 0
    assignment: PartitionCounts | None = None
    interval_ms: int = 0
    """When the next heartbeat is due."""


class ShareMember(Struct):
    """A member. It leaves the group unless it sends a heartbeat by `deadline_ms`."""

    member_id: str
    client_id: str
    client_host: str
    rack_id: str | None = None
    topics: frozenset[str] = frozenset()
    assignment: PartitionCounts = {}
    epoch: int = JOINING_EPOCH
    previous_epoch: int = JOINING_EPOCH
    deadline_ms: int = 0
    size: int = 0
    has_outlived_broker: bool = False
    """Whether it has had the same subscription since before the broker started."""


class ShareGroup:
    """Its epoch grows whenever a member joins or leaves, or gets another assignment."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.epoch = 0
        self.members: dict[str, ShareMember] = {}
        self.size = 0
        """The size of its members in bytes."""

    @property
    def is_empty(self) -> bool:
        """Whether it has no members."""
        return not self.members

    @property
    def deadline_ms(self) -> int | None:
        """When the next session ends."""
        return min([member.deadline_ms for member in self.members.values()], default=None)

    def is_subscribed(self, topic: str) -> bool:
        """Whether a member subscribes to the topic."""
        return any(topic in member.topics for member in self.members.values())

    def check(self, beat: ShareHeartbeat) -> ShareResult | None:
        """The answer to a heartbeat that must be refused. The previous epoch is valid, as a response may get lost."""
        if beat.epoch == JOINING_EPOCH:
            return None
        member = self.members.get(beat.member_id)
        if member is None:
            return ShareResult(GroupRefusal.UNKNOWN_MEMBER, "the group does not know this member; join again")
        if beat.epoch not in {LEAVING_EPOCH, member.epoch, member.previous_epoch}:
            return ShareResult(GroupRefusal.FENCED_EPOCH, f"the member's epoch is {member.epoch}, not {beat.epoch}")
        return None

    def heartbeat(self, beat: ShareHeartbeat, assignment: PartitionCounts, deadline_ms: int) -> ShareResult:
        """Let a member join or stay until `deadline_ms`. The heartbeat must have passed `check`."""
        member = self.members.get(beat.member_id)
        if member is None:
            member = self.members[beat.member_id] = ShareMember(beat.member_id, beat.client_id, beat.client_host)
        self.epoch += member.epoch == JOINING_EPOCH or assignment != member.assignment
        is_news = beat.topics is not None or beat.epoch != member.epoch or assignment != member.assignment
        member.assignment, member.deadline_ms = assignment, deadline_ms
        member.rack_id = beat.rack_id or member.rack_id
        if beat.topics is not None:
            self.size += beat.size - member.size
            member.topics, member.size = beat.topics, beat.size
        if member.epoch != self.epoch:
            member.previous_epoch, member.epoch = beat.epoch, self.epoch
        return ShareResult(epoch=member.epoch, assignment=assignment if is_news else None)

    def remove(self, member_id: str) -> None:
        """Remove a member."""
        self.size -= self.members.pop(member_id).size
        self.epoch += 1

    def tick(self, now_ms: int) -> None:
        """Remove the members whose sessions have ended."""
        for member in [member for member in self.members.values() if member.deadline_ms <= now_ms]:
            self.remove(member.member_id)
