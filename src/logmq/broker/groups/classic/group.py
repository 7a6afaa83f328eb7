"""A group of the classic protocol as a state machine: no I/O, no clock.

                   join                     all joined, or time is up
    EMPTY ------------------> PREPARING ------------------------------> COMPLETING
      ^                        ^  |  ^                                      | the leader's sync
      |  nobody left           |  |  |    join, leave, crash, no sync       v
      +------------------------|--+  +-----------------------------------STABLE

Members join (PREPARING). When all have joined, a generation begins with one protocol that all members speak and one
leader, which receives the list of members and works out the assignment. Each member asks for its part with a sync,
which waits (COMPLETING) until the leader's sync brings the assignment (STABLE). Any change of the members starts a
rebalance; the others learn of it from the answers to their heartbeats.

A request that waits for an answer passes in a ticket. `take_answers` returns the answers by ticket, each exactly once.
Times are passed in, in milliseconds of a monotonic clock, and `deadline_ms` is when `tick` is due.

Thousands of members join at a time, so what a request asks of all of them is kept up to date: how many have joined, how
many support each protocol, how much memory they take, and when the next one may expire.

Sources: Kafka's group protocol, KIP-62 (rebalance timeout), KIP-345 (static members), KIP-394 (member ids), KIP-559
(protocol type and name), KIP-814 (a static leader that returns).
"""

from collections import Counter
from collections.abc import Sequence
from copy import copy
from enum import StrEnum

from logmq.broker.groups.caller import Caller
from logmq.broker.groups.classic.member import (
    ClassicMember,
    JoinedMember,
    JoinRequest,
    JoinResult,
    SyncResult,
    Ticket,
    elect_protocol,
)
from logmq.broker.groups.classic.membership import ClassicMembership
from logmq.broker.groups.refusal import GroupRefusal
from logmq.broker.groups.subscription import CONSUMER, subscribed_topics
from logmq.limits import (
    EXPECTED_MEMBERS_WAIT_MAX_MS,
    EXPECTED_MEMBERS_WAIT_MS,
    GROUP_MEMBER_COUNT_MAX,
    NEW_MEMBER_JOIN_TIMEOUT_MS,
)

_PROMISE_SIZE = 500
"""The approximate memory for a member id that was issued, in bytes."""

PROMISE_WAIT_MS = 3_000
"""How long a rebalance waits for the client that a member id was issued to. It joins with the id at once, unless the
answer was lost: then it has asked for another id and never uses this one. Who comes later causes another rebalance,
which the others notice at their next heartbeat, so a longer wait would cost them more than it saves."""


class GroupState(StrEnum):
    """The state of a group, in Kafka's words."""

    EMPTY = "Empty"
    PREPARING = "PreparingRebalance"
    COMPLETING = "CompletingRebalance"
    STABLE = "Stable"
    DEAD = "Dead"
    """The state of a group that does not exist."""


class ClassicGroup:
    """One group. The first member of an empty group waits at least `initial_delay_ms` for others."""

    type = "classic"

    def __init__(self, name: str, initial_delay_ms: int = 0) -> None:
        self.name = name
        self.state = GroupState.EMPTY
        self.generation = 0
        self.protocol_type: str | None = None
        self.protocol_name: str | None = None
        self.leader: str | None = None
        self.members: dict[str, ClassicMember] = {}
        """By member id, in the order in which they joined."""
        self._instances: dict[str, str] = {}
        """Member ids by instance id."""
        self._promised: dict[str, int] = {}
        """Member ids that were issued but have not joined yet, and when they expire."""
        self._awaited: dict[str, int] = {}
        """The issued member ids that a rebalance waits for, and until when."""
        self._joined_count = 0
        """Members whose join waits for an answer."""
        self._supporters: Counter[str] = Counter()
        """How many members support each protocol."""
        self._members_size = 0
        self._due_ms: int | None = None
        """A time before which no member and no issued id expires; None if none of them can."""
        self._unsynced: set[str] = set()
        """Members that have not synced in this generation."""
        self._rebalance_deadline_ms: int | None = None
        """When the rebalance continues without the members that have not joined (PREPARING) or synced (later)."""
        self.expected_count = 0
        """An estimate of how many members the group will have, set by the caller before a join."""
        self._initial_delay_ms = initial_delay_ms
        self._initial_step_ms = 0
        self._initial_until_ms: int | None = None
        """The latest end of a first rebalance that waits for more members, one step at a time."""
        self._newcomers = False
        self._answers: list[tuple[Ticket, JoinResult | SyncResult]] = []
        self.membership_version = 0
        """Increases whenever there is a new membership to store."""

    @classmethod
    def restored(cls, name: str, membership: ClassicMembership, initial_delay_ms: int = 0) -> ClassicGroup:
        """The stable group that had this membership when the broker stopped."""
        group = cls(name, initial_delay_ms)
        group.state = GroupState.STABLE
        group.generation = membership.generation
        group.protocol_type = membership.protocol_type
        group.protocol_name = membership.protocol_name
        group.leader = membership.leader
        for member in membership.members:
            group._enter(member)
        return group

    @property
    def membership(self) -> ClassicMembership | None:
        """A copy of the generation and the members of a stable group; None in other states."""
        if self.state is not GroupState.STABLE:
            return None
        assert self.protocol_type is not None and self.protocol_name is not None and self.leader is not None
        members = tuple(map(copy, self.members.values()))
        return ClassicMembership(self.generation, self.protocol_type, self.protocol_name, self.leader, members)

    # -- called by the coordinator -----------------------------------------------------------------------------------

    def take_answers(self) -> list[tuple[Ticket, JoinResult | SyncResult]]:
        """The answers since the last call, with their tickets."""
        answers, self._answers = self._answers, []
        return answers

    @property
    def deadline_ms(self) -> int | None:
        """When `tick` is due, perhaps earlier, which is harmless; None if it need not be called."""
        due = [at_ms for at_ms in (self._due_ms, self._rebalance_deadline_ms) if at_ms is not None]
        return None if self.is_idle and self._rebalance_deadline_ms is None else min(due, default=None)

    def _wake_by(self, at_ms: int) -> None:
        self._due_ms = at_ms if self._due_ms is None else min(at_ms, self._due_ms)

    def _hear(self, member: ClassicMember, now_ms: int) -> None:
        """Restart a member's session."""
        member.heard_of(now_ms)
        self._wake_by(member.deadline_ms)

    @property
    def is_empty(self) -> bool:
        """Whether the group has no members. Issued ids do not count."""
        return not self.members

    @property
    def is_idle(self) -> bool:
        """Whether the group can be dropped: it has neither members nor issued ids."""
        return not self.members and not self._promised

    @property
    def size(self) -> int:
        """The memory that members and issued ids take, in bytes."""
        return self._members_size + len(self._promised) * _PROMISE_SIZE

    def is_subscribed(self, topic: str) -> bool:
        """Whether a member reads the topic. Assumed if a member's subscription cannot be read."""
        subscriptions = [subscribed_topics(member.metadata(self.protocol_name)) for member in self.members.values()]
        return any(topics is None or topic in topics for topics in subscriptions)

    def tick(self, now_ms: int) -> None:
        """Expire members and issued ids, and continue a rebalance whose deadline has passed."""
        if self._due_ms is not None and self._due_ms <= now_ms:
            self._expire(now_ms)
        due = self._rebalance_deadline_ms is not None and self._rebalance_deadline_ms <= now_ms
        if self.state is GroupState.PREPARING:
            if due and self._initial_until_ms is not None and self._prolong_initial_delay(now_ms):
                return
            if due:
                self._complete_join(now_ms)
            else:
                self._complete_join_if_all_came(now_ms)
        elif due:
            self._rebalance_deadline_ms = None
            for member_id in self._unsynced & self.members.keys():
                self._remove(self.members[member_id], now_ms)

    def _expire(self, now_ms: int) -> None:
        """Remove all members and issued ids whose time has come, and find out when the next one's will."""
        self._promised = {one: until_ms for one, until_ms in self._promised.items() if until_ms > now_ms}
        self._awaited = {one: until_ms for one, until_ms in self._awaited.items() if until_ms > now_ms}
        for member in list(self.members.values()):
            if member.deadline_ms <= now_ms and self._may_expire(member):
                self._remove(member, now_ms)
        left = [member.deadline_ms for member in self.members.values() if self._may_expire(member)]
        self._due_ms = min([*left, *self._promised.values(), *self._awaited.values()], default=None)

    # -- join --------------------------------------------------------------------------------------------------------

    def join(self, request: JoinRequest, ticket: Ticket, now_ms: int) -> None:
        """Join as a new member, or again with new protocols. The answer comes when the generation begins."""
        known = request.member_id != ""
        refusal = self._refuse_known(request) if known else self._refuse_new(request)
        if refusal is not None:
            self._answer(ticket, JoinResult(request.member_id, refusal))
            return
        if not known and request.instance_id in self._instances:
            self._take_over(request, ticket, now_ms)
        elif not known and request.instance_id is None and request.requires_member_id:
            self._promise(request.fresh_member_id, request.session_timeout_ms, now_ms)
            self._answer(ticket, JoinResult(request.fresh_member_id, GroupRefusal.MEMBER_ID_REQUIRED))
        elif not known:
            self._add(request.fresh_member_id, request, ticket, now_ms)
        elif request.member_id in self._promised:
            self._redeem(request.member_id)
            self._add(request.member_id, request, ticket, now_ms)
        else:
            self._join_again(self.members[request.member_id], request, ticket, now_ms)

    def _promise(self, member_id: str, session_timeout_ms: int, now_ms: int) -> None:
        """Issue a member id, with which its client is to join again."""
        self._promised[member_id] = now_ms + session_timeout_ms
        self._awaited[member_id] = now_ms + min(session_timeout_ms, PROMISE_WAIT_MS)
        self._wake_by(self._awaited[member_id])

    def _redeem(self, member_id: str) -> None:
        """Forget an issued id, as its client has used or returned it."""
        del self._promised[member_id]
        self._awaited.pop(member_id, None)

    def _refuse_new(self, request: JoinRequest) -> GroupRefusal | None:
        if not self._is_compatible(request):
            return GroupRefusal.INCONSISTENT_PROTOCOL
        full = len(self.members) + len(self._promised) >= GROUP_MEMBER_COUNT_MAX
        return GroupRefusal.GROUP_FULL if full and request.instance_id not in self._instances else None

    def _refuse_known(self, request: JoinRequest) -> GroupRefusal | None:
        if request.member_id not in self._promised or request.instance_id is not None:
            refusal = self._check_member(Caller(request.member_id, request.instance_id))
            if refusal is not None:
                return refusal
        return None if self._is_compatible(request) else GroupRefusal.INCONSISTENT_PROTOCOL

    def _is_compatible(self, request: JoinRequest) -> bool:
        """Whether the member has a protocol in common with all the others."""
        if not request.protocol_type or not request.protocols:
            return False
        member_id = request.member_id or self._instances.get(request.instance_id or "")
        before = self.members.get(member_id or "")  # the member itself need not agree with its earlier protocols
        other_count = len(self.members) - (before is not None)
        if not other_count:
            return True
        own = frozenset() if before is None else before.protocol_names
        return request.protocol_type == self.protocol_type and any(
            self._supporters[one.name] - (one.name in own) == other_count for one in request.protocols
        )

    def _add(self, member_id: str, request: JoinRequest, ticket: Ticket, now_ms: int) -> None:
        if not self.members:
            self.protocol_type = request.protocol_type
        member = ClassicMember(
            member_id,
            request.instance_id,
            request.client_id,
            request.client_host,
            request.session_timeout_ms,
            request.rebalance_timeout_ms,
            request.protocols,
            # It sends no heartbeats while it waits for its first generation, although its client may be gone.
            now_ms + max(request.session_timeout_ms, NEW_MEMBER_JOIN_TIMEOUT_MS),
            joining=ticket,
        )
        self._enter(member)
        if self.leader is None:
            self.leader = member_id
        self._newcomers = True
        self._rebalance(now_ms)

    def _enter(self, member: ClassicMember) -> None:
        self.members[member.member_id] = member
        if member.instance_id is not None:
            self._instances[member.instance_id] = member.member_id
        self._joined_count += member.joining is not None
        self._supporters.update(member.protocol_names)
        self._members_size += member.size
        self._wake_by(member.deadline_ms)

    def _renew(self, member: ClassicMember, request: JoinRequest) -> None:
        """Take over the data of a member's new join."""
        self._supporters.subtract(member.protocol_names)
        self._members_size -= member.size
        member.take(request)
        self._supporters.update(member.protocol_names)
        self._members_size += member.size

    def _await(self, member: ClassicMember, ticket: Ticket | None) -> None:
        """Let a member's join wait for its answer; with None it no longer does."""
        self._joined_count += (ticket is not None) - (member.joining is not None)
        member.joining = ticket

    def _join_again(self, member: ClassicMember, request: JoinRequest, ticket: Ticket, now_ms: int) -> None:
        unchanged = member.protocols == request.protocols
        leads = member.member_id == self.leader
        # Its answer for this generation was lost: repeat it. But a leader that joins a stable group wants a rebalance.
        if unchanged and (self.state is GroupState.COMPLETING or (self.state is GroupState.STABLE and not leads)):
            self._hear(member, now_ms)
            self._answer(ticket, self._joined(member))
            return
        self._replace_ticket(member, ticket)
        if len(self.members) == 1:
            self.protocol_type = request.protocol_type
        self._renew(member, request)
        self._rebalance(now_ms)

    def _replace_ticket(self, member: ClassicMember, ticket: Ticket | None) -> None:
        """Answer the join that waits with the old ticket, as its client has given it up."""
        if member.joining is not None:
            self._answer(member.joining, JoinResult(member.member_id, GroupRefusal.REBALANCE_IN_PROGRESS))
        self._await(member, ticket)

    # -- static members ----------------------------------------------------------------------------------------------

    def _take_over(self, request: JoinRequest, ticket: Ticket, now_ms: int) -> None:
        """Let a restarted static member take its old place with a new id; the old id is fenced.

        A stable group needs no rebalance if the subscription is the same (KIP-345).
        """
        assert request.instance_id is not None
        member = self.members[self._instances[request.instance_id]]
        old_leader = self.leader
        self._fence(member, request.fresh_member_id)
        before = member.metadata(self.protocol_name)
        if len(self.members) == 1:
            self.protocol_type = request.protocol_type
        self._renew(member, request)
        if self.state is GroupState.STABLE and self._goes_on_with(member, before):
            self._hear(member, now_ms)
            self.membership_version += 1
            self._answer(ticket, self._rejoined(member, request, old_leader))
            return
        self._await(member, ticket)
        self._rebalance(now_ms)

    def _fence(self, member: ClassicMember, fresh_member_id: str) -> None:
        """Give a member's place to a new id, and refuse the requests that wait under the old one."""
        old_id = member.member_id
        if member.joining is not None:
            self._answer(member.joining, JoinResult(old_id, GroupRefusal.FENCED_INSTANCE))
        if member.syncing is not None:
            self._answer(member.syncing, SyncResult(GroupRefusal.FENCED_INSTANCE))
        self._await(member, None)
        member.syncing = None
        # Keep the order in which members joined.
        self.members = {
            (fresh_member_id if one is member else member_id): one for member_id, one in self.members.items()
        }
        member.member_id = fresh_member_id
        assert member.instance_id is not None
        self._instances[member.instance_id] = fresh_member_id
        if self.leader == old_id:
            self.leader = fresh_member_id
        if old_id in self._unsynced:
            self._unsynced.discard(old_id)
            self._unsynced.add(fresh_member_id)

    def _goes_on_with(self, member: ClassicMember, before: bytes) -> bool:
        """Whether the assignment is still valid: same protocol, same topics. The owned partitions may differ."""
        if elect_protocol(self.members.values()) != self.protocol_name:
            return False
        after = member.metadata(self.protocol_name)
        if before == after:
            return True
        topics = subscribed_topics(before) if self.protocol_type == CONSUMER else None
        return topics is not None and topics == subscribed_topics(after)

    def _rejoined(self, member: ClassicMember, request: JoinRequest, old_leader: str | None) -> JoinResult:
        """The answer without a rebalance, after which the leader must not assign partitions.

        A client that knows the flag `skip_assignment` gets it; any other is told that its old id is the leader
        (KIP-814).
        """
        leads = member.member_id == self.leader
        skip = leads and request.can_skip_assignment
        return JoinResult(
            member.member_id,
            None,
            self.generation,
            self.protocol_type,
            self.protocol_name,
            (self.leader if request.can_skip_assignment else old_leader) or "",
            self._joined_members() if skip else (),
            skip,
        )

    # -- rebalance ---------------------------------------------------------------------------------------------------

    def _rebalance(self, now_ms: int) -> None:
        """Start a rebalance unless one has begun, and complete it if all members have joined."""
        if self.state is not GroupState.PREPARING:
            self._begin_rebalance(now_ms)
        # A configured delay always applies. Without one, nobody waits once all expected members have joined.
        if self._initial_delay_ms == 0 and len(self.members) >= self.expected_count:
            self._initial_until_ms = None
        self._complete_join_if_all_came(now_ms)

    def _begin_rebalance(self, now_ms: int) -> None:
        for member in self.members.values():
            if member.syncing is not None:
                self._answer_sync(member, SyncResult(GroupRefusal.REBALANCE_IN_PROGRESS), now_ms)
        self._unsynced.clear()
        from_empty = self.state is GroupState.EMPTY
        self.state = GroupState.PREPARING
        self._rebalance_deadline_ms = now_ms + self._rebalance_timeout_ms()
        if from_empty and self._initial_delay_ms > 0:
            self._await_more(now_ms, self._initial_delay_ms, self._rebalance_timeout_ms())
        elif from_empty and self.expected_count > 1:
            self._await_more(now_ms, EXPECTED_MEMBERS_WAIT_MS, EXPECTED_MEMBERS_WAIT_MAX_MS)

    def _await_more(self, now_ms: int, step_ms: int, longest_ms: int) -> None:
        """Let a first rebalance wait for more members: `step_ms`, and again while new ones join, up to `longest_ms`."""
        assert self._rebalance_deadline_ms is not None
        self._initial_step_ms = step_ms
        self._initial_until_ms = min(self._rebalance_deadline_ms, now_ms + longest_ms)
        self._rebalance_deadline_ms = min(self._rebalance_deadline_ms, now_ms + step_ms)
        self._newcomers = False

    def _prolong_initial_delay(self, now_ms: int) -> bool:
        """Wait another step if new members have joined in the last one; returns whether the group waits."""
        assert self._initial_until_ms is not None
        left_ms = self._initial_until_ms - now_ms
        if not self._newcomers or left_ms <= 0 or not self.members:
            self._initial_until_ms = None
            return False
        self._newcomers = False
        self._rebalance_deadline_ms = now_ms + min(self._initial_step_ms, left_ms)
        return True

    def _rebalance_timeout_ms(self) -> int:
        return max((member.rebalance_timeout_ms for member in self.members.values()), default=0)

    def _complete_join_if_all_came(self, now_ms: int) -> None:
        if self.state is not GroupState.PREPARING or self._initial_until_ms is not None:
            return
        if not self._awaited and self._joined_count == len(self.members):
            self._complete_join(now_ms)

    def _complete_join(self, now_ms: int) -> None:
        """Begin the next generation with the members that have joined. Absent static members stay until they expire."""
        self._initial_until_ms = None
        for member in list(self.members.values()):
            if member.joining is None and member.instance_id is None:
                self._forget(member)
        if self.members and not self._elect_leader():
            # Only static members are left, and none has joined: wait for them or for the end of their sessions.
            self._rebalance_deadline_ms = now_ms + self._rebalance_timeout_ms()
            return
        self.generation += 1
        self._rebalance_deadline_ms = None
        if not self.members:
            self.state = GroupState.EMPTY
            self.membership_version += 1
            self.protocol_name = self.leader = None
            return
        self.state = GroupState.COMPLETING
        self.protocol_name = elect_protocol(self.members.values())
        self._unsynced = set(self.members)
        self._rebalance_deadline_ms = now_ms + self._rebalance_timeout_ms()
        for member in self.members.values():
            self._give(member, b"")
            if member.joining is not None:
                ticket = member.joining
                self._await(member, None)
                self._hear(member, now_ms)
                self._answer(ticket, self._joined(member))
            member.is_new = False

    def _elect_leader(self) -> bool:
        """Keep the leader if it has joined, else choose a member that has. Returns whether there is one."""
        leader = self.members.get(self.leader or "")
        if leader is not None and leader.joining is not None:
            return True
        came = next((one.member_id for one in self.members.values() if one.joining is not None), None)
        self.leader = came or self.leader
        return came is not None

    def _joined(self, member: ClassicMember) -> JoinResult:
        return JoinResult(
            member.member_id,
            None,
            self.generation,
            self.protocol_type,
            self.protocol_name,
            self.leader or "",
            self._joined_members() if member.member_id == self.leader else (),
        )

    def _joined_members(self) -> tuple[JoinedMember, ...]:
        return tuple(
            JoinedMember(one.member_id, one.instance_id, one.metadata(self.protocol_name))
            for one in self.members.values()
        )

    # -- sync --------------------------------------------------------------------------------------------------------

    def sync(
        self,
        caller: Caller,
        generation: int,
        assignments: Sequence[tuple[str, bytes]],
        ticket: Ticket,
        now_ms: int,
        *,
        protocol_type: str | None = None,
        protocol_name: str | None = None,
    ) -> None:
        """Ask for the assignment. The leader supplies those of all members, by id; members it leaves out get none."""
        refusal = self._check(caller, generation)
        if refusal is None and (
            (protocol_type is not None and protocol_type != self.protocol_type)
            or (protocol_name is not None and protocol_name != self.protocol_name)
        ):
            refusal = GroupRefusal.INCONSISTENT_PROTOCOL
        if refusal is None and self.state is GroupState.PREPARING:
            refusal = GroupRefusal.REBALANCE_IN_PROGRESS
        if refusal is not None:
            self._answer(ticket, SyncResult(refusal))
            return
        member = self.members[caller.member_id]
        self._unsynced.discard(member.member_id)
        self._hear(member, now_ms)
        if self.state is GroupState.STABLE:
            self._end_syncing()
            self._answer(ticket, self._assigned(member))
            return
        if member.syncing is not None:  # its client has given that request up, see `_replace_ticket`
            self._answer(member.syncing, SyncResult(GroupRefusal.REBALANCE_IN_PROGRESS))
        member.syncing = ticket
        if member.member_id == self.leader:
            self._assign(dict(assignments), now_ms)

    def _assign(self, assignments: dict[str, bytes], now_ms: int) -> None:
        self.state = GroupState.STABLE
        self.membership_version += 1
        self._end_syncing()
        for member in self.members.values():
            self._give(member, assignments.get(member.member_id, b""))
            if member.syncing is not None:
                self._answer_sync(member, self._assigned(member), now_ms)

    def _give(self, member: ClassicMember, assignment: bytes) -> None:
        self._members_size += len(assignment) - len(member.assignment)
        member.assignment = assignment

    def _end_syncing(self) -> None:
        if not self._unsynced:
            self._rebalance_deadline_ms = None

    def _assigned(self, member: ClassicMember) -> SyncResult:
        return SyncResult(None, self.protocol_type, self.protocol_name, member.assignment)

    def _answer_sync(self, member: ClassicMember, answer: SyncResult, now_ms: int) -> None:
        assert member.syncing is not None
        ticket, member.syncing = member.syncing, None
        self._hear(member, now_ms)
        self._answer(ticket, answer)

    # -- heartbeat, commit, leave ------------------------------------------------------------------------------------

    def heartbeat(self, caller: Caller, generation: int, now_ms: int) -> GroupRefusal | None:
        """Extend a member's session. While the group rebalances, the answer asks it to join again."""
        refusal = self._check(caller, generation)
        if refusal is not None:
            return refusal
        self._hear(self.members[caller.member_id], now_ms)
        return GroupRefusal.REBALANCE_IN_PROGRESS if self.state is GroupState.PREPARING else None

    def check_commit(self, caller: Caller, generation: int, now_ms: int) -> GroupRefusal | None:
        """Check a commit: allowed for members of this generation, and for anyone while there are no members."""
        if generation < 0 and self.is_empty:
            return None
        refusal = self._check(caller, generation)
        if refusal is not None:
            return refusal
        self._hear(self.members[caller.member_id], now_ms)
        # The member knows the new generation, but not yet its assignment.
        return GroupRefusal.REBALANCE_IN_PROGRESS if self.state is GroupState.COMPLETING else None

    def leave(self, caller: Caller, now_ms: int) -> GroupRefusal | None:
        """Remove a member. Administrators name a static one by its instance id alone."""
        if caller.member_id in self._promised and caller.instance_id is None:
            self._redeem(caller.member_id)
            self._complete_join_if_all_came(now_ms)
            return None
        member_id = caller.member_id
        if not member_id and caller.instance_id is not None:
            member_id = self._instances.get(caller.instance_id, "")
        refusal = self._check_member(Caller(member_id, caller.instance_id))
        if refusal is None:
            self._remove(self.members[member_id], now_ms)
        return refusal

    def _remove(self, member: ClassicMember, now_ms: int) -> None:
        self._forget(member)
        self._rebalance(now_ms)

    def _forget(self, member: ClassicMember) -> None:
        del self.members[member.member_id]
        self._joined_count -= member.joining is not None
        self._supporters.subtract(member.protocol_names)
        self._members_size -= member.size
        self._unsynced.discard(member.member_id)
        if member.instance_id is not None:
            del self._instances[member.instance_id]
        if self.leader == member.member_id:
            self.leader = next(iter(self.members), None)
        if member.joining is not None:
            self._answer(member.joining, JoinResult(member.member_id, GroupRefusal.UNKNOWN_MEMBER))
        if member.syncing is not None:
            self._answer(member.syncing, SyncResult(GroupRefusal.UNKNOWN_MEMBER))

    # -- checks ------------------------------------------------------------------------------------------------------

    def _check(self, caller: Caller, generation: int) -> GroupRefusal | None:
        refusal = self._check_member(caller)
        if refusal is None and generation != self.generation:
            return GroupRefusal.ILLEGAL_GENERATION
        return refusal

    def _check_member(self, caller: Caller) -> GroupRefusal | None:
        if caller.instance_id is not None:
            current = self._instances.get(caller.instance_id)
            if current is None:
                return GroupRefusal.UNKNOWN_MEMBER
            if current != caller.member_id:
                return GroupRefusal.FENCED_INSTANCE
        return None if caller.member_id in self.members else GroupRefusal.UNKNOWN_MEMBER

    def _may_expire(self, member: ClassicMember) -> bool:
        """A member that waits for an answer does not expire, unless it is new: its client may be long gone."""
        return member.is_new or not member.is_waiting

    def _answer(self, ticket: Ticket, answer: JoinResult | SyncResult) -> None:
        self._answers.append((ticket, answer))
