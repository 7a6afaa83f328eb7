"""A consumer group (KIP-848), whose partitions the broker assigns, as a state machine: no I/O, no clock.

    group epoch      increases with every change of the members, their subscriptions, or the topics
    target           the partitions that each member should have, worked out for each group epoch at once
    member epoch     the group epoch that a member has reached; its heartbeats advance it

Each member moves towards its target independently of the others:

    STABLE --- its target has changed ---> does it have partitions to give up?
      ^                                     | yes                            | no: it reaches the new epoch
      |                                     v                                v
      |                                  UNREVOKED -- it gives them up ----> do others still have some of its target?
      |                                     | not in time: it is removed     | no              | yes
      |                                     v                                v                 v
      +-------------------------------------------------------------------- STABLE         UNRELEASED, asks again

A partition belongs to the member that it was assigned to until that member reports in a heartbeat that it has given it
up, leaves, or expires. So two members never read the same partition.

Times are passed in, in milliseconds of a monotonic clock.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from enum import StrEnum

from msgspec import Struct

from logmq.broker.groups.consumer.assignors import ASSIGNORS, DEFAULT_ASSIGNOR, Subscriber
from logmq.broker.groups.consumer.member import (
    AWAY_EPOCH,
    JOINING_EPOCH,
    LEAVING_EPOCH,
    ConsumerHeartbeat,
    ConsumerMember,
    HeartbeatResult,
    MemberState,
    Owned,
)
from logmq.broker.groups.consumer.pattern import InvalidPattern, TopicPattern
from logmq.broker.groups.refusal import GroupRefusal
from logmq.limits import GROUP_MEMBER_COUNT_MAX
from logmq.model import TopicMetadata, TopicPartition


class ConsumerGroupState(StrEnum):
    """The state of a group, in Kafka's words."""

    EMPTY = "Empty"
    RECONCILING = "Reconciling"
    """Some members do not have their targets yet."""
    STABLE = "Stable"


class TopicsImage(Struct, frozen=True):
    """A snapshot of all topics. `version` changes whenever they do."""

    version: int
    by_name: Mapping[str, tuple[int, int]]
    """The id and the partition count of each topic."""
    selectable: Collection[str]
    """The names that a pattern may match. Internal topics are not among them: members must name those."""

    @classmethod
    def of(cls, version: int, topics: Collection[TopicMetadata]) -> TopicsImage:
        """A snapshot of these topics."""
        by_name = {topic.name: (topic.id, topic.partition_count) for topic in topics}
        return cls(version, by_name, [topic.name for topic in topics if not topic.internal])


NO_TOPICS = TopicsImage(-1, {}, ())


class ConsumerGroup:
    """One group."""

    type = "consumer"
    default_assignor = DEFAULT_ASSIGNOR

    def __init__(self, name: str, session_timeout_ms: int) -> None:
        self.name = name
        self.epoch = 0
        self.assignor = DEFAULT_ASSIGNOR
        self.members: dict[str, ConsumerMember] = {}
        """By member id, in the order in which they joined."""
        self.target: dict[str, frozenset[Owned]] = {}
        """The partitions that each member should have, by member id."""
        self.topics = NO_TOPICS
        self.session_timeout_ms = session_timeout_ms
        """For members of the new protocol, from their next heartbeat on."""
        self._instances: dict[str, str] = {}
        """Member ids by instance id."""
        self._owners: dict[Owned, str] = {}
        """The id of the member that each partition belongs to, until that member has given it up."""
        self.version = 0
        """Increases with every change that must survive a restart."""

    @classmethod
    def restored(
        cls,
        name: str,
        session_timeout_ms: int,
        epoch: int,
        assignor: str,
        members: Collection[ConsumerMember],
        target: Mapping[str, frozenset[Owned]],
    ) -> ConsumerGroup:
        """The group that had these members when the broker stopped."""
        group = cls(name, session_timeout_ms)
        group.epoch, group.assignor, group.target = epoch, assignor, dict(target)
        group.members = {member.member_id: member for member in members}
        group._instances = {one.instance_id: one.member_id for one in members if one.instance_id is not None}
        group._owners = {one: member.member_id for member in members for one in member.assigned | member.revoking}
        return group

    # -- called by the coordinator -----------------------------------------------------------------------------------

    @property
    def state(self) -> ConsumerGroupState:
        """The group's state."""
        if not self.members:
            return ConsumerGroupState.EMPTY
        done = all(self._has_target(member) or member.is_away for member in self.members.values())
        return ConsumerGroupState.STABLE if done else ConsumerGroupState.RECONCILING

    @property
    def is_empty(self) -> bool:
        """Whether the group has no members."""
        return not self.members

    @property
    def deadline_ms(self) -> int | None:
        """When `tick` is due; None if it need not be called."""
        return min((member.deadline_ms for member in self.members.values()), default=None)

    @property
    def size(self) -> int:
        """The size of its members in bytes."""
        return sum(member.size for member in self.members.values())

    @property
    def has_classic_members(self) -> bool:
        """Whether some of its members use the classic protocol."""
        return any(member.classic is not None for member in self.members.values())

    def instance_member(self, instance_id: str | None) -> str | None:
        """The id of the member with this instance id."""
        return None if instance_id is None else self._instances.get(instance_id)

    def has_news_for(self, member: ConsumerMember) -> bool:
        """Whether the member's next full heartbeat would change its assignment or its epoch."""
        if self._has_target(member):
            return False
        if member.epoch != self.epoch or member.state is not MemberState.UNRELEASED:
            return True
        return any(one not in self._owners for one in self.target.get(member.member_id, frozenset()) - member.assigned)

    def is_subscribed(self, topic: str) -> bool:
        """Whether a member subscribes to the topic."""
        return any(topic in member.topics or topic in member.matched for member in self.members.values())

    def tick(self, now_ms: int) -> None:
        """Remove the members that have expired."""
        late = [member for member in self.members.values() if member.deadline_ms <= now_ms]
        for member in late:
            self._forget(member)
        if late:
            self._begin_epoch()

    def update_topics(self, image: TopicsImage) -> None:
        """Update the snapshot of topics, and assign partitions again if subscribed topics have changed."""
        if image.version == self.topics.version:
            return
        # After a restart, a topic that was dropped meanwhile looks like one that never existed.
        is_restored = self.topics is NO_TOPICS and bool(self.members)
        before = self._assignment_inputs()
        self.topics = image
        for member in self.members.values():
            if member.pattern is not None:
                member.matched = member.pattern.select(image.selectable)
        if is_restored or self._assignment_inputs() != before:
            self._begin_epoch()

    def check_epoch(self, member_id: str, epoch: int, *, instance_id: str | None = None) -> GroupRefusal | None:
        """Check that a request, such as a commit, comes from a member and has its current epoch (KIP-848)."""
        refusal = self.check_member(member_id, instance_id)
        if refusal is not None:
            return refusal
        return None if self.members[member_id].epoch == epoch else GroupRefusal.STALE_EPOCH

    def has_held(self, member_id: str, epoch: int, partitions: Iterable[TopicPartition]) -> bool:
        """Whether a member has had all these partitions without a break since an earlier epoch of its own (KIP-1251).

        It may then commit their offsets with that epoch, because nobody else can have read them in the meantime.
        """
        member, topics = self.members[member_id], self.topics.by_name
        owned = [Owned(topics[one.topic][0], one.index) if one.topic in topics else None for one in partitions]
        return epoch < member.epoch and all(one and member.held_since.get(one, member.epoch) <= epoch for one in owned)

    # -- heartbeat ---------------------------------------------------------------------------------------------------

    def heartbeat(self, beat: ConsumerHeartbeat, now_ms: int) -> HeartbeatResult:
        """Let a member join, stay or leave, and advance it towards its target."""
        if beat.epoch in {LEAVING_EPOCH, AWAY_EPOCH}:
            return self._leave(beat)
        refused = self._refuse(beat)
        if refused is not None:
            return refused
        try:
            pattern = self._pattern(beat)
        except InvalidPattern as error:
            return HeartbeatResult(GroupRefusal.INVALID_PATTERN, str(error))
        member = self._joined(beat) if beat.epoch == JOINING_EPOCH else self.members[beat.member_id]
        if self._take(member, beat, pattern):
            self._begin_epoch()
        classic = member.classic
        timeout_ms = self.session_timeout_ms if classic is None else classic.session_timeout_ms
        member.session_deadline_ms = now_ms + timeout_ms
        before, missed = member.assigned, beat.epoch != member.epoch
        if not self._has_target(member):
            self._reconcile(member, beat.owned, now_ms)
        tells = beat.is_full or missed or member.assigned != before
        return HeartbeatResult(
            None,
            "",
            member.epoch,
            member.assigned if tells else None,
            hurry=not self._has_target(member),
        )

    def _pattern(self, beat: ConsumerHeartbeat) -> TopicPattern | None:
        """The pattern that the member subscribes with after this heartbeat. Raises: InvalidPattern."""
        member = self.members.get(beat.member_id)
        pattern = None if member is None else member.pattern
        if beat.pattern is not None and (pattern is None or beat.pattern != pattern.text):
            pattern = TopicPattern(beat.pattern) if beat.pattern else None
            if pattern is not None:
                pattern.select(self.topics.selectable)
        if pattern is not None and pattern.is_exhausted:
            raise InvalidPattern(pattern.text, "matching it takes too many steps")
        return pattern

    def _refuse(self, beat: ConsumerHeartbeat) -> HeartbeatResult | None:
        if beat.assignor is not None and beat.assignor not in ASSIGNORS:
            known = ", ".join(ASSIGNORS)
            return HeartbeatResult(
                GroupRefusal.UNSUPPORTED_ASSIGNOR, f"there is no assignor {beat.assignor!r}, only {known}"
            )
        if beat.epoch == JOINING_EPOCH:
            return self._refuse_join(beat)
        refusal = self.check_member(beat.member_id, beat.instance_id)
        if refusal is GroupRefusal.FENCED_INSTANCE:
            return HeartbeatResult(refusal, "another member has joined under the same instance id")
        if refusal is not None:
            return HeartbeatResult(refusal, "the group does not know this member")
        return self._refuse_epoch(self.members[beat.member_id], beat)

    def _refuse_join(self, beat: ConsumerHeartbeat) -> HeartbeatResult | None:
        other = self.members.get(self._instances.get(beat.instance_id or "", ""))
        replaced = other is not None and (other.is_away or other.classic is not None)
        if other is not None and other.member_id != beat.member_id and not replaced:
            return HeartbeatResult(
                GroupRefusal.UNRELEASED_INSTANCE, "a member with the same instance id is still there"
            )
        known = self.members.get(beat.member_id)
        if known is not None and known.instance_id != beat.instance_id:
            return HeartbeatResult(GroupRefusal.FENCED_EPOCH, "the member has joined under another instance id")
        if known is None and other is None and len(self.members) >= GROUP_MEMBER_COUNT_MAX:
            return HeartbeatResult(GroupRefusal.GROUP_FULL, f"the group has {len(self.members)} members already")
        return None

    def _refuse_epoch(self, member: ConsumerMember, beat: ConsumerHeartbeat) -> HeartbeatResult | None:
        if beat.epoch == member.epoch:
            return None
        # The answer with the current epoch may have been lost. That is harmless if the member owns nothing else.
        if beat.epoch == member.previous_epoch and beat.owned is not None and beat.owned <= member.assigned:
            return None
        return HeartbeatResult(GroupRefusal.FENCED_EPOCH, f"the member's epoch is {member.epoch}, not {beat.epoch}")

    def _joined(self, beat: ConsumerHeartbeat) -> ConsumerMember:
        """The member that joins, without partitions: a new one, or one that restarts and keeps its place."""
        place = self.members.get(beat.member_id)
        if place is None and beat.instance_id in self._instances:
            place = self.members[self._instances[beat.instance_id]]
        if place is None:
            place = ConsumerMember(beat.member_id, beat.instance_id)
        else:
            self._hold(place, frozenset(), frozenset())
            self._rename(place, beat.member_id)
        place.epoch = place.previous_epoch = JOINING_EPOCH
        place.state = MemberState.UNRELEASED
        place.revoke_deadline_ms = place.classic = None
        return place

    def _rename(self, member: ConsumerMember, member_id: str) -> None:
        """Give a static member that returns its new id; it keeps its old target."""
        old_id, member.member_id = member.member_id, member_id
        self.members = {(member_id if one is member else key): one for key, one in self.members.items()}
        if old_id in self.target:
            self.target[member_id] = self.target.pop(old_id)
        if member.instance_id is not None:
            self._instances[member.instance_id] = member_id

    def _take(self, member: ConsumerMember, beat: ConsumerHeartbeat, pattern: TopicPattern | None) -> bool:
        """Update the member from a heartbeat; returns whether that requires a new assignment."""
        is_new = member.member_id not in self.members
        before = (member.topics, None if member.pattern is None else member.pattern.text, member.assignor)
        if beat.rebalance_timeout_ms is not None:
            member.rebalance_timeout_ms = beat.rebalance_timeout_ms
        member.rack_id = member.rack_id if beat.rack_id is None else beat.rack_id
        member.assignor = member.assignor if beat.assignor is None else beat.assignor
        member.client_id, member.client_host = beat.client_id, beat.client_host
        if beat.topics is not None:
            member.topics = beat.topics
        if pattern is not member.pattern:
            member.pattern = pattern
            member.matched = frozenset() if pattern is None else pattern.select(self.topics.selectable)
        if is_new:
            self.members[member.member_id] = member
            if member.instance_id is not None:
                self._instances[member.instance_id] = member.member_id
        after = (member.topics, None if member.pattern is None else member.pattern.text, member.assignor)
        return is_new or after != before

    # -- leaving -----------------------------------------------------------------------------------------------------

    def _leave(self, beat: ConsumerHeartbeat) -> HeartbeatResult:
        refusal = self.check_member(beat.member_id, beat.instance_id)
        if refusal is not None:
            return HeartbeatResult(refusal, "the group does not know this member")
        member = self.members[beat.member_id]
        if beat.epoch == AWAY_EPOCH and member.instance_id is not None:
            # It has stopped reading. Partitions that it was to give up are free; the others wait for it.
            self._hold(member, member.assigned, frozenset())
            member.epoch = member.previous_epoch = AWAY_EPOCH
            self.version += 1
            member.revoke_deadline_ms = None
        else:
            self._forget(member)
            self._begin_epoch()
        return HeartbeatResult(epoch=beat.epoch)

    def _forget(self, member: ConsumerMember) -> None:
        self._hold(member, frozenset(), frozenset())
        del self.members[member.member_id]
        self.target.pop(member.member_id, None)
        if member.instance_id is not None:
            del self._instances[member.instance_id]

    # -- the target --------------------------------------------------------------------------------------------------

    def _begin_epoch(self) -> None:
        """Begin a new epoch after a change: work out the target again."""
        self.epoch += 1
        self.version += 1
        self.assignor = self._elect_assignor()
        by_name = self.topics.by_name
        subscribers = [
            Subscriber(
                member.member_id,
                member.instance_id,
                frozenset([by_name[name][0] for name in member.subscribed if name in by_name]),
                self.target.get(member.member_id, frozenset()),
            )
            for member in self.members.values()
        ]
        subscribed = frozenset().union(*(one.topic_ids for one in subscribers))
        counts = {topic_id: count for topic_id, count in by_name.values() if topic_id in subscribed}
        self.target = ASSIGNORS[self.assignor](subscribers, counts)
        for member in self.members.values():
            if member.is_away:  # it reads nothing, so partitions that others should have are free at once
                self._hold(member, member.assigned & self.target[member.member_id], frozenset())

    def _elect_assignor(self) -> str:
        """The assignor that most members ask for."""
        votes = Counter(member.assignor for member in self.members.values() if member.assignor is not None)
        return votes.most_common(1)[0][0] if votes else DEFAULT_ASSIGNOR

    def _assignment_inputs(self) -> list[object]:
        """The state of the subscribed topics, on which the target depends beside the members."""
        by_name = self.topics.by_name
        return [frozenset([(name, by_name.get(name)) for name in one.subscribed]) for one in self.members.values()]

    # -- towards the target ------------------------------------------------------------------------------------------

    def _has_target(self, member: ConsumerMember) -> bool:
        return member.state is MemberState.STABLE and member.epoch == self.epoch

    def _reconcile(self, member: ConsumerMember, owned: frozenset[Owned] | None, now_ms: int) -> None:
        """Advance a member as far as possible. `owned` are the partitions that it reports; None if unchanged."""
        if member.state is MemberState.UNREVOKED:
            if owned is None or owned & member.revoking:
                return
            self._hold(member, member.assigned, frozenset())
        target = self.target.get(member.member_id, frozenset())
        kept, revoking = member.assigned & target, member.assigned - target
        if revoking and (owned is None or owned & revoking):
            self._hold(member, kept, revoking)
            member.state = MemberState.UNREVOKED
            member.revoke_deadline_ms = now_ms + member.rebalance_timeout_ms
            return
        missing = target - kept
        self._hold(member, kept, frozenset())
        free = frozenset([one for one in missing if one not in self._owners])
        self._hold(member, kept | free, frozenset())
        member.state = MemberState.STABLE if len(free) == len(missing) else MemberState.UNRELEASED
        member.revoke_deadline_ms = None
        if member.epoch != self.epoch:
            member.previous_epoch, member.epoch = member.epoch, self.epoch

    def _hold(self, member: ConsumerMember, assigned: frozenset[Owned], revoking: frozenset[Owned]) -> None:
        """Give the member exactly these partitions."""
        for one in (member.assigned | member.revoking) - assigned - revoking:
            del self._owners[one]
        member.assigned, member.revoking = assigned, revoking
        member.held_since = {one: member.held_since.get(one, self.epoch) for one in assigned | revoking}
        self.version += 1
        for one in assigned | revoking:
            assert self._owners.setdefault(one, member.member_id) == member.member_id, f"{one} has two owners"

    # -- checks ------------------------------------------------------------------------------------------------------

    def check_member(self, member_id: str, instance_id: str | None) -> GroupRefusal | None:
        """Check that a request comes from a member, and that its instance id belongs to that member."""
        if instance_id is not None:
            current = self._instances.get(instance_id)
            if current is None:
                return GroupRefusal.UNKNOWN_MEMBER
            if current != member_id:
                return GroupRefusal.FENCED_INSTANCE
        return None if member_id in self.members else GroupRefusal.UNKNOWN_MEMBER
