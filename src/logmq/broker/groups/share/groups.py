"""The share groups of one coordinator, with the clock, timers, bounds and queues around their state machines."""

from collections.abc import Callable, Collection, Iterable
from contextlib import suppress
from functools import cached_property

from msgspec.structs import replace

from logmq.broker.groups.caller import Caller
from logmq.broker.groups.classic.group import GroupState
from logmq.broker.groups.group_type import GroupType
from logmq.broker.groups.refusal import GroupRefusal
from logmq.broker.groups.reports import SHARE, GroupOverview, MemberReport
from logmq.broker.groups.share.group import (
    ASSIGNOR,
    LEAVING_EPOCH,
    PartitionCounts,
    ShareGroup,
    ShareHeartbeat,
    ShareResult,
)
from logmq.errors import GroupHasMembers, GroupInUse, InvalidTopicName, NotCoordinator, UnknownTopic
from logmq.limits import GROUP_MEMBER_COUNT_MAX, GROUP_MEMBER_SIZE_MAX
from logmq.model import TopicPartition
from logmq.runtime.turns import in_turns

_RETURN_TIME_MS = 10 * 60_000
"""For so long after a start, a member that the group does not know is taken for one from before the start."""


class ShareGroups(GroupType[ShareGroup]):
    """Answers the members of share groups. A group whose workers are not Kafka clients has queues, but no members."""

    name = SHARE

    @cached_property
    def _returning(self) -> set[int]:
        """The hashes of the members from before the start that have been told to join again."""
        return set()

    async def heartbeat(self, name: str, beat: ShareHeartbeat, may_read: Callable[[str], bool]) -> ShareResult:
        """Let a member join, stay or leave, and create the queues for those of its topics that it may read.

        Durability: the queues are stored when it returns.
        Raises: GroupInUse, TooManyQueues, NotCoordinator, CoordinatorLoading, DiskFull, Unavailable.
        """
        if (refused := self._check(name, beat)) is not None:
            if refused.refusal is GroupRefusal.UNKNOWN_MEMBER:
                self._note_returning(name, beat)
            return refused
        if beat.epoch == LEAVING_EPOCH:
            self.groups[name].remove(beat.member_id)
            self._count(self.groups[name])
            return ShareResult(epoch=LEAVING_EPOCH)
        topics = self.groups[name].members[beat.member_id].topics if beat.topics is None else beat.topics
        has_outlived = self._has_outlived_broker(name, beat)
        assignment = await self._open_queues(name, topics, may_read, since_loss=has_outlived)
        if (refused := self._check(name, beat)) is not None:  # the group may have changed in the meantime
            return refused
        group = self.groups.setdefault(name, ShareGroup(name))
        settings = self.coordinator.queues().settings_of(name)
        deadline_ms = self._now_ms() + settings.session_timeout_ms
        result = group.heartbeat(beat, assignment, deadline_ms)
        group.members[beat.member_id].has_outlived_broker = has_outlived
        self._returning.discard(hash((name, beat.member_id)))
        self._count(group)
        self._wake_by(name, deadline_ms, lambda: self._tick(group))
        return replace(result, interval_ms=min(settings.heartbeat_interval_ms, settings.session_timeout_ms // 2))

    def _note_returning(self, name: str, beat: ShareHeartbeat) -> None:
        is_early = self._now_ms() < self.coordinator.started_ms + _RETURN_TIME_MS
        if is_early and len(self._returning) < GROUP_MEMBER_COUNT_MAX:
            self._returning.add(hash((name, beat.member_id)))

    def _has_outlived_broker(self, name: str, beat: ShareHeartbeat) -> bool:
        member = self.groups[name].members.get(beat.member_id) if name in self.groups else None
        if member is None:
            return hash((name, beat.member_id)) in self._returning
        return member.has_outlived_broker and beat.topics in (None, member.topics)

    def _check(self, name: str, beat: ShareHeartbeat) -> ShareResult | None:
        """The answer to a heartbeat that must be refused. Raises: GroupInUse, NotCoordinator."""
        coordinator, group = self.coordinator, self.groups.get(name) or ShareGroup(name)
        if coordinator.closed:
            raise NotCoordinator(name)
        if coordinator.exists(name) and not coordinator.is_share(name):
            raise GroupInUse(name, coordinator.describe(name).type)
        if (refused := group.check(beat)) is not None:
            return refused
        member = group.members.get(beat.member_id)
        grown = beat.size - (0 if member is None else member.size)
        if beat.size > GROUP_MEMBER_SIZE_MAX:
            return ShareResult(GroupRefusal.TOO_LARGE, f"the subscription exceeds {GROUP_MEMBER_SIZE_MAX} bytes")
        if name not in self.groups and coordinator.is_full:
            reason = f"group limit reached ({coordinator.count_max}); delete a group"
        elif member is None and len(group.members) >= GROUP_MEMBER_COUNT_MAX:
            reason = f"the group has reached its limit of {GROUP_MEMBER_COUNT_MAX} members"
        elif grown > 0 and not self._has_capacity(grown):
            reason = "the broker's memory limit for group members is reached"
        else:
            return None
        return ShareResult(GroupRefusal.GROUP_FULL, reason)

    async def _open_queues(
        self, name: str, topics: Iterable[str], may_read: Callable[[str], bool], *, since_loss: bool
    ) -> PartitionCounts:
        """Create the missing queues for these topics, and return the partitions of the topics that exist."""
        coordinator, assignment = self.coordinator, {}
        async for topic_name in in_turns(sorted(topics)):
            with suppress(UnknownTopic, InvalidTopicName):
                topic = coordinator.topics.get(topic_name)
                if topic.internal:
                    continue
                known = coordinator.queue_registry.of_group(name).get(topic_name)
                if (known is None or known.topic_id != topic.id) and may_read(topic_name):
                    if since_loss and known is None:
                        with suppress(GroupHasMembers):  # another member was quicker
                            await coordinator.queues().start_at_loss(name, topic)
                    await coordinator.queues().open(name, topic_name, is_kafka=True)
                assignment[topic.id] = topic.partition_count
        return assignment

    def _tick(self, group: ShareGroup) -> None:
        group.tick(self._now_ms())
        self._count(group)
        self._wake_by(group.name, group.deadline_ms, lambda: self._tick(group))

    # -- as a type of group ------------------------------------------------------------------------------------------

    def describe(self, group: ShareGroup) -> GroupOverview:
        """The group as it is listed."""
        state = GroupState.EMPTY if group.is_empty else GroupState.STABLE
        return GroupOverview(group.name, SHARE, state, SHARE, ASSIGNOR, len(group.members), group.epoch)

    def report_members(self, group: ShareGroup) -> list[MemberReport]:
        """Its members; partitions of dropped topics are left out."""
        names = {topic.id: topic.name for topic in self.coordinator.topics}
        reports = []
        for one in group.members.values():
            counts = sorted([(names[id], count) for id, count in one.assignment.items() if id in names])
            partitions = tuple([TopicPartition(topic, index) for topic, count in counts for index in range(count)])
            reports.append(MemberReport(one.member_id, None, one.client_id, one.client_host.lstrip("/"), partitions))
        return reports

    def check_commit(
        self, group: ShareGroup, caller: Caller, generation: int, partitions: Collection[TopicPartition]
    ) -> GroupRefusal | None:
        """A share group has no committed offsets. Raises: GroupInUse."""
        raise GroupInUse(group.name, SHARE)
