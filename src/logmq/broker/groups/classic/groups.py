"""The groups of the classic protocol: the futures, timers and limits around their state machines.

The members of a stable group are stored before they are answered, so that a restart of the broker does not disturb
them.
"""

import asyncio
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Any, Protocol, cast

from logmq.broker.groups.caller import Caller
from logmq.broker.groups.classic import membership
from logmq.broker.groups.classic.group import ClassicGroup, GroupState
from logmq.broker.groups.classic.member import JoinRequest, JoinResult, SyncResult, Ticket
from logmq.broker.groups.group_type import Coordinator, GroupType
from logmq.broker.groups.refusal import GroupRefusal
from logmq.broker.groups.reports import CLASSIC, GroupOverview, MemberReport
from logmq.broker.groups.subscription import CONSUMER, assigned_partitions
from logmq.diagnostics.log_relay import logger
from logmq.errors import LogMQError, NotCoordinator, NotLeader
from logmq.limits import (
    GROUP_MEMBER_SIZE_MAX,
    GROUP_READERS_SIZE_MAX,
    SESSION_TIMEOUT_MAX_MS,
    SESSION_TIMEOUT_MIN_MS,
)
from logmq.model import TopicPartition

_log = logger(__name__)


_TURN_ANSWER_COUNT = 50
"""Members answered before other clients get their turn: each answer is sent on a connection of its own."""


class ClassicProtocol(Protocol):
    """The requests of the classic protocol. Those that wait raise NotCoordinator if the group moves meanwhile."""

    async def join(self, name: str, request: JoinRequest) -> JoinResult:
        """Join a group, which is created if necessary. Returns when its generation begins. Raises: GroupInUse."""
        ...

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
        """Return a member's assignment in this generation; the leader supplies them all."""
        ...

    def heartbeat(self, name: str, caller: Caller, generation: int) -> GroupRefusal | None:
        """Extend a member's session."""
        ...

    def leave(self, name: str, callers: Iterable[Caller]) -> list[GroupRefusal | None]:
        """Remove members; returns a result for each."""
        ...


def check_join(request: JoinRequest) -> GroupRefusal | None:
    """Why a request to join is refused whatever the state of the group; None if it is valid."""
    if not SESSION_TIMEOUT_MIN_MS <= request.session_timeout_ms <= SESSION_TIMEOUT_MAX_MS:
        return GroupRefusal.INVALID_SESSION_TIMEOUT
    return GroupRefusal.TOO_LARGE if request.size > GROUP_MEMBER_SIZE_MAX else None


class ClassicGroups(GroupType[ClassicGroup]):
    """One coordinator's groups of the classic protocol, whose members join, sync, send heartbeats and leave."""

    name = CLASSIC

    def __init__(self, coordinator: Coordinator) -> None:
        super().__init__(coordinator)
        self._initial_delay_ms = coordinator.config.group_initial_rebalance_delay_ms
        self._tickets: set[tuple[str, asyncio.Future[Any]]] = set()
        """Members that wait for an answer, by the name of their group."""

    # -- members -----------------------------------------------------------------------------------------------------

    async def join(self, name: str, request: JoinRequest) -> JoinResult:
        """Add a member to a group, which is created if necessary. Returns when the group's generation begins.

        Raises: GroupInUse.
        """
        self.coordinator.check_not_share(name)
        refusal = check_join(request) or self._check_limits(name, request)
        if refusal is not None:
            return JoinResult(request.member_id, refusal)
        self.coordinator.claim(name, self)
        group = self.groups.get(name)
        if group is None:
            group = self.groups[name] = ClassicGroup(name, self._initial_delay_ms)
        ticket: asyncio.Future[JoinResult] = asyncio.get_running_loop().create_future()
        group.expected_count = self.coordinator.expected.count(name)
        group.join(request, ticket, self._now_ms())
        self._after_change(group)
        return await self._answer(name, ticket)

    def _check_limits(self, name: str, request: JoinRequest) -> GroupRefusal | None:
        group = self.groups.get(name)
        if group is None and request.member_id:
            return GroupRefusal.UNKNOWN_MEMBER
        if group is None and self.coordinator.is_full:
            return GroupRefusal.GROUP_FULL
        member = None if group is None else group.members.get(request.member_id)
        grown = request.size - (0 if member is None else member.size)
        return None if grown <= 0 or self._has_capacity(grown) else GroupRefusal.GROUP_FULL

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
        """Wait for a member's assignment in this generation.

        The group's leader supplies the assignments of all members.
        """
        group = self.groups.get(name)
        if group is None:
            return SyncResult(GroupRefusal.UNKNOWN_MEMBER)
        if any(len(assignment) > GROUP_MEMBER_SIZE_MAX for _, assignment in assignments):
            return SyncResult(GroupRefusal.TOO_LARGE)
        ticket: asyncio.Future[SyncResult] = asyncio.get_running_loop().create_future()
        protocol = {"protocol_type": protocol_type, "protocol_name": protocol_name}
        group.sync(caller, generation, assignments, ticket, self._now_ms(), **protocol)
        self._after_change(group)
        return await self._answer(name, ticket)

    def heartbeat(self, name: str, caller: Caller, generation: int) -> GroupRefusal | None:
        """Extend a member's session. Returns the refusal to send to the member, if there is one."""
        group = self.groups.get(name)
        # The deadline only becomes later, so the timer can stay: if it fires too early, it is set again.
        return GroupRefusal.UNKNOWN_MEMBER if group is None else group.heartbeat(caller, generation, self._now_ms())

    def leave(self, name: str, callers: Iterable[Caller]) -> list[GroupRefusal | None]:
        """Remove members from a group. Returns a refusal or None for each."""
        group = self.groups.get(name)
        if group is None:
            return [GroupRefusal.UNKNOWN_MEMBER for _ in callers]
        results = [group.leave(caller, self._now_ms()) for caller in callers]
        self._after_change(group)
        return results

    async def _answer[T](self, name: str, ticket: asyncio.Future[T]) -> T:
        """Wait for the group's answer to a member. Raises: NotCoordinator: another broker has taken the group over."""
        self._tickets.add((name, ticket))
        try:
            return await ticket
        finally:
            self._tickets.discard((name, ticket))

    def _refuse_tickets(self, name: str | None) -> None:
        """Raise NotCoordinator for the members of this group, or of all groups, that wait for an answer."""
        for group, ticket in list(self._tickets):
            if name in {None, group} and not ticket.done():
                ticket.set_exception(NotCoordinator(group))

    # -- as a type of group ------------------------------------------------------------------------------------------

    def restore(self, name: str, stored: Mapping[str, Any]) -> None:
        """Restore a group that was stable."""
        members = membership.decode(stored, self._now_ms())
        group = self.groups[name] = ClassicGroup.restored(name, members, self._initial_delay_ms)
        self._after_change(group)

    def describe(self, group: ClassicGroup) -> GroupOverview:
        """The group as it is listed."""
        protocol = group.protocol_type or "", group.protocol_name or ""
        return GroupOverview(group.name, self.name, group.state, *protocol, len(group.members), group.generation)

    def report_members(self, group: ClassicGroup) -> list[MemberReport]:
        """Its members; without partitions while it rebalances, when assignments no longer hold.

        Clients choose the size of assignments, so those beyond `GROUP_READERS_SIZE_MAX` in total are not decoded.
        """
        left = GROUP_READERS_SIZE_MAX if group.state is GroupState.STABLE else 0
        members = []
        for one in group.members.values():
            left -= len(one.assignment)
            partitions = tuple(sorted(assigned_partitions(one.assignment))) if left >= 0 else ()
            host = one.client_host.lstrip("/")
            members.append(MemberReport(one.member_id, one.instance_id, one.client_id, host, partitions))
        return members

    def check_commit(
        self, group: ClassicGroup, caller: Caller, generation: int, partitions: Collection[TopicPartition]
    ) -> GroupRefusal | None:
        """A member of the current generation may commit for any partition."""
        return group.check_commit(caller, generation, self._now_ms())

    def is_idle(self, group: ClassicGroup) -> bool:
        """Whether it has neither members nor clients that were given a member id."""
        return group.is_idle

    def knows_subscriptions(self, group: ClassicGroup) -> bool:
        """Only the metadata of consumers can be read, and only that of a stable group is current."""
        return group.state is GroupState.STABLE and group.protocol_type == CONSUMER

    def close(self) -> None:
        """Stop, and send the waiting members to the next coordinator."""
        super().close()
        self._refuse_tickets(None)

    # -- around the state machines -----------------------------------------------------------------------------------

    def _after_change(self, group: ClassicGroup) -> None:
        """Store the group's membership, send its answers, and update its size and its timer."""
        if self.coordinator.closed:
            return
        self._store_if_changed(group)
        self._send_answers(group)
        self._count(group)
        self._wake_by(group.name, group.deadline_ms, lambda: self._tick(group))

    def _store_if_changed(self, group: ClassicGroup) -> None:
        if group.membership_version == self._stored.get(group.name, 0) or group.name in self._storing:
            return
        members = group.membership
        if members is None and not group.is_empty:
            return  # it rebalances: the result will be stored
        self._stored[group.name] = group.membership_version
        self._storing[group.name] = asyncio.ensure_future(self._store(group, members))

    async def _store(self, group: ClassicGroup, members: membership.ClassicMembership | None) -> None:
        try:
            fields = None if members is None else await membership.encode(members)
            await self.coordinator.offsets.store_membership(group.name, fields)
        except NotLeader:  # the group is moving to another broker, which does not know this membership
            self._stored.pop(group.name, None)
            self._refuse_tickets(group.name)
        except LogMQError as error:
            # The members are answered all the same: a full disk must not stop them from reading.
            if not self.coordinator.closed:
                _log.warning(
                    "could not store the members of a group", extra={"group": group.name, "reason": str(error)}
                )
        finally:
            del self._storing[group.name]
            current = self.groups.get(group.name)
            if current is not group:  # it was dropped meanwhile, and perhaps created again
                self._send_answers(group)
            if current is not None:
                self._after_change(current)

    def _send_answers(self, group: ClassicGroup) -> None:
        if self.coordinator.closed or group.name in self._storing:
            return  # the answers are sent when the membership is stored
        _hand_out(group.take_answers())

    def _tick(self, group: ClassicGroup) -> None:
        group.tick(self._now_ms())
        self._after_change(group)


def _hand_out(answers: Sequence[tuple[Ticket, JoinResult | SyncResult]]) -> None:
    """Answer the members of a group, a large one in turns with other clients."""
    for ticket, answer in answers[:_TURN_ANSWER_COUNT]:
        future = cast("asyncio.Future[Any]", ticket)
        if not future.done():  # it is done if the client's connection has closed and its request was cancelled
            future.set_result(answer)
    if len(answers) > _TURN_ANSWER_COUNT:
        asyncio.get_running_loop().call_soon(_hand_out, answers[_TURN_ANSWER_COUNT:])
