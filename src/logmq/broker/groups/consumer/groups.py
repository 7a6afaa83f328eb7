"""The consumer groups of KIP-848, with the clock, timers, bounds and topics around their state machines.

A changed group is stored before a member learns of the change. So a restart of the broker does not disturb its members,
and no partition is assigned to a second one.

Members of the classic protocol can join a consumer group, and a stable classic group becomes one when a member joins it
with the new protocol.
"""

import asyncio
from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from typing import Any

from logmq.broker.groups.caller import Caller
from logmq.broker.groups.classic.group import ClassicGroup, GroupState
from logmq.broker.groups.classic.groups import ClassicGroups, check_join
from logmq.broker.groups.classic.member import JoinRequest, JoinResult, SyncResult
from logmq.broker.groups.consumer import classic_members, membership
from logmq.broker.groups.consumer.group import NO_TOPICS, ConsumerGroup, TopicsImage
from logmq.broker.groups.consumer.member import JOINING_EPOCH, ConsumerHeartbeat, HeartbeatResult
from logmq.broker.groups.group_type import Coordinator, GroupType
from logmq.broker.groups.refusal import GroupRefusal
from logmq.broker.groups.reports import GroupOverview, MemberReport
from logmq.broker.groups.settings import SESSION_TIMEOUT
from logmq.broker.groups.subscription import CONSUMER
from logmq.diagnostics.log_relay import logger
from logmq.errors import LogMQError, NotCoordinator, NotLeader
from logmq.limits import GROUP_MEMBER_SIZE_MAX
from logmq.model import TopicPartition
from logmq.runtime.background import Tasks, shielded

_log = logger(__name__)


class ConsumerGroups(GroupType[ConsumerGroup]):
    """Answers the members of consumer groups. It also implements `ClassicProtocol`, for groups that have members."""

    name = ConsumerGroup.type

    def __init__(self, coordinator: Coordinator) -> None:
        super().__init__(coordinator)
        self._topics = coordinator.topics
        self._settings = coordinator.settings
        self._image = NO_TOPICS
        self._keeping = Tasks()
        """Writes that nobody waits for."""

    # -- members -----------------------------------------------------------------------------------------------------

    async def consumer_heartbeat(self, name: str, beat: ConsumerHeartbeat) -> HeartbeatResult:
        """Let a member join, stay or leave. The first member creates the group.

        Durability: the changes are stored when it returns. Raises: GroupInUse, NotLeader, NotCoordinator.
        """
        coordinator = self.coordinator
        coordinator.check_not_share(name)
        classic = coordinator.groups_of(ClassicGroups).groups.get(name)
        if classic is not None and not classic.is_idle and (refused := self._adopt(classic, beat)) is not None:
            return refused
        if name not in self.groups and coordinator.is_full:
            return HeartbeatResult(
                GroupRefusal.GROUP_FULL, f"group limit reached ({coordinator.count_max}); delete a group"
            )
        answer = self._heartbeat(name, beat)
        if classic is not None and name in self.groups:
            coordinator.claim(name, self)
        await self._keep_current(name)
        return answer

    def _heartbeat(self, name: str, beat: ConsumerHeartbeat) -> HeartbeatResult:
        if beat.size > GROUP_MEMBER_SIZE_MAX:
            return HeartbeatResult(GroupRefusal.TOO_LARGE, f"the subscription exceeds {GROUP_MEMBER_SIZE_MAX} bytes")
        group = self.groups.get(name)
        if group is None or beat.member_id not in group.members:
            if beat.epoch != JOINING_EPOCH and group is None:
                return HeartbeatResult(GroupRefusal.UNKNOWN_MEMBER, "the group does not know this member")
            if not self._has_capacity(beat.size):
                return HeartbeatResult(
                    GroupRefusal.GROUP_FULL, "the broker's memory limit for group members is reached"
                )
        if group is None:
            group = ConsumerGroup(name, 0)
        group.session_timeout_ms = self._settings.value(name, SESSION_TIMEOUT)
        self._refresh(group)
        answer = group.heartbeat(beat, self._now_ms())
        if name in self.groups or not group.is_empty:  # refusing the first member creates no group
            self.groups[name] = group
            self._after_heartbeat(group, beat)
        return answer

    def check_reader(self, name: str, member_id: str, epoch: int) -> GroupRefusal | None:
        """Check that a member that fetches committed offsets has its current epoch.

        With an old epoch it could resume at the wrong offset. Clients that are not members (epoch -1) may fetch, too.
        """
        group = self.groups.get(name)
        if group is None or (epoch < 0 and not member_id):
            return None
        return group.check_epoch(member_id, epoch)

    # -- members of the classic protocol -----------------------------------------------------------------------------

    def _adopt(self, classic: ClassicGroup, beat: ConsumerHeartbeat) -> HeartbeatResult | None:
        """Turn a classic group into a consumer group with the same members; returns an answer if that is impossible."""
        if beat.epoch != JOINING_EPOCH:
            return HeartbeatResult(GroupRefusal.GROUP_UNKNOWN, "the group has members of the classic protocol")
        if classic.state is not GroupState.STABLE:
            return HeartbeatResult(
                GroupRefusal.NOT_YET, "the group uses the classic protocol and is rebalancing; retry"
            )
        self._update_image()
        timeout_ms = self._settings.value(classic.name, SESSION_TIMEOUT)
        group = classic_members.converted(classic, self._image, timeout_ms)
        if group is None:
            return HeartbeatResult(GroupRefusal.GROUP_UNKNOWN, "the group has members that are not consumers")
        self.groups[group.name] = group
        self._after_change(group)
        return None

    def _mixed(self, name: str) -> ConsumerGroup | None:
        """The group with this name, if some of its members use the classic protocol."""
        group = self.groups.get(name)
        return group if group is not None and group.has_classic_members else None

    async def join(self, name: str, request: JoinRequest) -> JoinResult:
        """Let a member that speaks the classic protocol join a consumer group."""
        group = self.groups[name]
        is_full = request.member_id not in group.members and not self._has_capacity(request.size)
        refusal = check_join(request) or (GroupRefusal.GROUP_FULL if is_full else None)
        if refusal is not None:
            return JoinResult(request.member_id, refusal)
        self._refresh(group)
        answer = classic_members.join(group, request, self._now_ms())
        self._after_change(group)
        await self._keep_current(name)
        return answer

    async def sync(
        self,
        name: str,
        caller: Caller,
        generation: int,
        assignments: Sequence[tuple[str, bytes]],
        *,
        protocol_type: str | None = None,
        protocol_name: str | None = None,
    ) -> SyncResult:
        """The assignment of a classic member. The broker assigns the partitions, so `assignments` is ignored."""
        group = self._mixed(name)
        return (
            SyncResult(GroupRefusal.UNKNOWN_MEMBER)
            if group is None
            else classic_members.sync(group, caller, generation)
        )

    def heartbeat(self, name: str, caller: Caller, generation: int) -> GroupRefusal | None:
        """Extend the session of a classic member. Returns the refusal to send to the member, if there is one."""
        group = self._mixed(name)
        if group is None:
            return GroupRefusal.UNKNOWN_MEMBER
        self._refresh(group)
        refusal = classic_members.heartbeat(group, caller, generation, self._now_ms())
        member = group.members.get(caller.member_id)
        if member is not None:
            self._tick_by(group, member.deadline_ms)
        return refusal

    def leave(self, name: str, callers: Iterable[Caller]) -> list[GroupRefusal | None]:
        """Remove members of either protocol, as administrators do too. Returns a refusal or None for each."""
        group = self.groups.get(name)
        if group is None:
            return [GroupRefusal.UNKNOWN_MEMBER for _ in callers]
        results = [classic_members.leave(group, caller, self._now_ms()) for caller in callers]
        self._after_change(group)
        self._keep_later(group)
        return results

    # -- as a type of group ------------------------------------------------------------------------------------------

    def restore(self, name: str, stored: Mapping[str, Any]) -> None:
        """Restore a group with the assignments of its members."""
        timeout_ms = self._settings.value(name, SESSION_TIMEOUT)
        group = self.groups[name] = membership.decode(name, stored, timeout_ms, self._now_ms())
        self._after_change(group)

    def describe(self, group: ConsumerGroup) -> GroupOverview:
        """The group as it is listed."""
        return GroupOverview(
            group.name, self.name, group.state, CONSUMER, group.assignor, len(group.members), group.epoch
        )

    def report_members(self, group: ConsumerGroup) -> list[MemberReport]:
        """Its members; partitions of dropped topics are left out."""
        names = {topic.id: topic.name for topic in self._topics}
        return [
            MemberReport(
                one.member_id,
                one.instance_id,
                one.client_id,
                one.client_host.lstrip("/"),
                tuple(sorted(TopicPartition(names[id], index) for id, index in one.assigned if id in names)),
            )
            for one in group.members.values()
        ]

    def check_commit(
        self, group: ConsumerGroup, caller: Caller, generation: int, partitions: Collection[TopicPartition]
    ) -> GroupRefusal | None:
        """A member may commit with its epoch, or with an earlier one for partitions that it has kept since then."""
        if generation < 0 and group.is_empty:
            return None
        member = group.members.get(caller.member_id)
        if member is not None and member.classic is not None:
            return classic_members.check(group, caller, generation)
        refusal = group.check_epoch(caller.member_id, generation, instance_id=caller.instance_id)
        if refusal is GroupRefusal.STALE_EPOCH and group.has_held(caller.member_id, generation, partitions):
            return None
        return refusal

    def close(self) -> None:
        """Stop, and drop all groups."""
        super().close()
        self.groups.clear()

    # -- around the state machines -----------------------------------------------------------------------------------

    def _refresh(self, group: ConsumerGroup) -> None:
        self._update_image()
        group.update_topics(self._image)

    def _update_image(self) -> None:
        if self._image.version != self._topics.version:
            self._image = TopicsImage.of(self._topics.version, list(self._topics))

    def _after_change(self, group: ConsumerGroup) -> None:
        """Update the group's size and its timer."""
        self._count(group)
        self._tick_by(group, group.deadline_ms)

    def _after_heartbeat(self, group: ConsumerGroup, beat: ConsumerHeartbeat) -> None:
        """Update the group's size and its timer, as far as a heartbeat can have changed them."""
        if beat.topics is not None or beat.pattern is not None or beat.member_id not in group.members:
            self._count(group)
        member = group.members.get(beat.member_id)
        if member is not None:
            self._tick_by(group, member.deadline_ms)

    async def _keep_current(self, name: str) -> None:
        """Return when the group's current state, or a newer one, is stored. Durability: as for an append.

        Raises: NotLeader, NotCoordinator: the group is moving to another broker.
        """
        group = self.groups.get(name)
        if group is not None and self._stored.get(name, 0) < group.version:
            await self._keep(group)
        if self.coordinator.closed:
            raise NotCoordinator(name)

    async def _keep(self, group: ConsumerGroup) -> None:
        name, version = group.name, group.version
        while self.groups.get(name) is group and self._stored.get(name, 0) < version:
            if name not in self._storing:
                self._storing[name] = asyncio.ensure_future(self._store(group))
            # Others may wait for the same write: a cancelled waiter must not cancel it.
            await shielded(self._storing[name])

    async def _store(self, group: ConsumerGroup) -> None:
        name, version, moves = group.name, group.version, False
        try:
            await self.coordinator.offsets.store_membership(name, None if group.is_empty else membership.encode(group))
        except NotLeader, NotCoordinator:  # the new coordinator does not know this state: no member may learn of it
            moves = True
            raise
        except LogMQError as error:
            # The members are answered all the same: a full disk must not stop them from reading.
            if not self.coordinator.closed:
                _log.warning("could not store the members of a group", extra={"group": name, "reason": str(error)})
        finally:
            del self._storing[name]
            if self.groups.get(name) is group and not moves:
                self._stored[name] = version

    def _tick_by(self, group: ConsumerGroup, deadline_ms: int | None) -> None:
        self._wake_by(group.name, deadline_ms, lambda: self._tick(group))

    def _tick(self, group: ConsumerGroup) -> None:
        group.tick(self._now_ms())
        self._after_change(group)
        self._keep_later(group)

    def _keep_later(self, group: ConsumerGroup) -> None:
        async def keep() -> None:
            with suppress(NotLeader, NotCoordinator):
                await self._keep(group)

        self._keeping.start(keep())
