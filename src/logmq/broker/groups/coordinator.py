"""The coordinator of the groups in one partition of `__consumer_offsets`.

It is the registry of group types, and does what is the same for all of them: committing offsets, describing, deleting
and expiring groups. A group exists while it has members, offsets or queues. It has one type at a time. That can change
while it has no members, except to and from `share`.
"""

import asyncio
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from typing import Any

from msgspec.structs import replace

from logmq.broker.groups.caller import Caller
from logmq.broker.groups.classic.group import GroupState
from logmq.broker.groups.classic.groups import ClassicGroups, ClassicProtocol
from logmq.broker.groups.classic.member import NO_GENERATION
from logmq.broker.groups.consumer.groups import ConsumerGroups
from logmq.broker.groups.entries import StoredOffset
from logmq.broker.groups.expected import ExpectedMembers
from logmq.broker.groups.group_queues import GroupQueues
from logmq.broker.groups.group_type import GroupType
from logmq.broker.groups.offsets import CommittedOffsets, check_group_name
from logmq.broker.groups.refusal import GroupRefusal
from logmq.broker.groups.reports import CLASSIC, SHARE, GroupOverview, GroupReport, OffsetList
from logmq.broker.groups.settings import GroupSettings
from logmq.broker.groups.share.group import ShareGroup
from logmq.broker.groups.share.groups import ShareGroups
from logmq.broker.groups.subscription import CONSUMER
from logmq.broker.groups.unused import uptime_rows
from logmq.broker.queue_registry import QueueRegistry
from logmq.broker.tables.coordinators import index_of
from logmq.broker.topics import Topics
from logmq.config import Config
from logmq.config.quantities import DAY
from logmq.diagnostics.log_relay import logger
from logmq.diagnostics.problems import ProblemKind
from logmq.errors import GroupHasMembers, GroupInUse, LogMQError, Throttled, UnknownGroup
from logmq.limits import GROUP_COUNT_MAX, OFFSETS_EXPIRY_INTERVAL_S
from logmq.model import TopicPartition
from logmq.runtime.clock import Clock
from logmq.runtime.turns import in_turns
from logmq.storage.engine import Node

_log = logger(__name__)

GROUP_TYPES: tuple[type[GroupType[Any]], ...] = (ClassicGroups, ConsumerGroups, ShareGroups)

_EXPIRY_TURN_GROUP_COUNT = 500
"""Groups whose offsets are checked in one go, in some 2 ms, before clients get their turn."""
_UPTIME_INTERVAL_MIN_MS = 30_000
_UPTIME_INTERVAL_MAX_MS = 3_600_000
"""How often the uptime is stored while there are unused groups. It is more often at first, so that short runs count."""
_EVICTION_RATIO = 0.9
"""Without a retention for offsets, idle groups are deleted only above this share of the limit on groups."""
_EVICTION_IDLE_MIN_MS = 7 * DAY
"""So a client that creates very many groups cannot make a group that is in use lose its offsets."""
_EVICTION_SHOWN_MS = DAY


class GroupCoordinator:
    """The groups of one partition of `__consumer_offsets`, of all types. Not thread-safe."""

    def __init__(
        self,
        offsets: CommittedOffsets,
        topics: Topics,
        settings: GroupSettings,
        queue_registry: QueueRegistry,
        queues: Callable[[], GroupQueues],
        config: Config,
        clock: Clock,
        *,
        expected: ExpectedMembers | None = None,
        share: int = 1,
    ) -> None:
        """The limits on groups are divided among `share` coordinators."""
        self.queue_registry = queue_registry
        self.queues = queues
        self.offsets = offsets
        self.topics = topics
        self.settings = settings
        self.config = config
        self.expected = expected or ExpectedMembers(clock)
        self.share = share
        self._clock = clock
        self._types = {kind.name: kind(self) for kind in GROUP_TYPES}
        self.started_ms = self.now_ms()
        self._earlier_uptime_ms = offsets.unused.uptime_ms
        self._expiry_timer: asyncio.TimerHandle | None = None
        self._expiring: asyncio.Task[None] | None = None

    def start(self) -> None:
        """Restore the groups whose members were stored, and begin to delete expired offsets."""
        for name, membership in self.offsets.memberships().items():
            self._types[membership.get("type", CLASSIC)].restore(name, membership)
        self._schedule_expiry()

    def close(self) -> None:
        """Stop, because another broker takes these groups over: refuse waiting members, and store nothing more."""
        self.offsets.close()
        for kind in self._types.values():
            kind.close()
        for task in (self._expiry_timer, self._expiring):
            if task is not None:
                task.cancel()

    @property
    def closed(self) -> bool:
        """Whether another broker has taken these groups over."""
        return self.offsets.closed

    def now_ms(self) -> int:
        """The time by which deadlines are set, in milliseconds. It stops while the broker is stalled."""
        return int(self._clock.monotonic() * 1000)

    # -- the types ---------------------------------------------------------------------------------------------------

    def groups_of[Type: GroupType[Any]](self, kind: type[Type]) -> Type:
        """The groups of one type, which answer the requests of their members."""
        found = self._types[kind.name]
        assert isinstance(found, kind)
        return found

    def classic_protocol(self, name: str) -> ClassicProtocol:
        """What answers JoinGroup and the like for a group. A consumer group accepts such members, too (KIP-848)."""
        consumer_groups = self.groups_of(ConsumerGroups)
        return consumer_groups if consumer_groups.has_members(name) else self.groups_of(ClassicGroups)

    def is_share(self, name: str) -> bool:
        """Whether the group works on queues."""
        kind = self._type_of(name)
        return self._has_queues(name) and not self._has_offsets(name) if kind is None else kind.name == SHARE

    def check_not_share(self, name: str) -> None:
        """Check that a group may read logs. Raises: GroupInUse."""
        if self.is_share(name):
            raise GroupInUse(name, SHARE)

    def claim(self, name: str, claimant: GroupType[Any]) -> None:
        """Make a group one of this type; the other types forget it."""
        for kind in self._types.values():
            if kind is not claimant:
                kind.drop(name)

    @property
    def count_max(self) -> int:
        """The limit on groups with members, and on groups with offsets."""
        return GROUP_COUNT_MAX // self.share

    @property
    def is_full(self) -> bool:
        """Whether no further group may get members."""
        return sum(len(kind.groups) for kind in self._types.values()) >= self.count_max

    def _type_of(self, name: str) -> GroupType[Any] | None:
        """None if the group has only offsets, or does not exist."""
        return next((kind for kind in self._types.values() if name in kind.groups), None)

    # -- committed offsets -------------------------------------------------------------------------------------------

    async def commit(
        self,
        name: str,
        caller: Caller,
        generation: int,
        offsets: Mapping[TopicPartition, StoredOffset],
        producer_id: int | None = None,
    ) -> GroupRefusal | None:
        """Store offsets that a group has reached, if the caller may commit.

        Generation -1 without a member id stands for a consumer that is not a member, or for an administrator.
        With a producer, the offsets count when its transaction is committed. Older clients do not say for which member
        it commits: their transactional id alone fences the others.
        Durability: when it returns None, as for an append.
        Raises: InvalidGroupName, GroupInUse, InvalidTransactionState, NotCoordinator, DiskFull, Throttled, Unavailable.
        """
        self.check_not_share(check_group_name(name))
        names_no_member = producer_id is not None and generation < 0 and caller == Caller("")
        refusal = None if names_no_member else self._check_commit(name, caller, generation, offsets)
        if producer_id is not None and refusal is GroupRefusal.REBALANCE_IN_PROGRESS:
            refusal = None  # the next owner of a partition waits for pending offsets
        if refusal is None and offsets:
            if not self.offsets.of_group(name) and self.offsets.group_count >= self.count_max:
                raise Throttled(f"group limit reached ({self.count_max}); delete unused groups")
            await self.offsets.commit(name, offsets, producer_id)
        return refusal

    async def set_offsets(
        self, name: str, offsets: Mapping[TopicPartition, StoredOffset], producer_id: int | None = None
    ) -> None:
        """Commit offsets on behalf of an administrator. Durability and errors: as `commit`; GroupHasMembers."""
        self.check_free(name)
        await self.commit(name, Caller(""), NO_GENERATION, offsets, producer_id)

    def check_free(self, name: str) -> None:
        """Check that a non-member may commit a group's offsets. Raises: GroupHasMembers, GroupInUse."""
        self.check_not_share(name)
        if self._check_commit(name, Caller(""), NO_GENERATION, ()) is not None:
            raise GroupHasMembers(name)

    def _check_commit(
        self, name: str, caller: Caller, generation: int, partitions: Collection[TopicPartition]
    ) -> GroupRefusal | None:
        kind = self._type_of(name)
        if kind is None:
            return GroupRefusal.ILLEGAL_GENERATION if generation >= 0 else None
        return kind.check_commit(kind.groups[name], caller, generation, partitions)

    def positions(self, name: str) -> OffsetList:
        """The committed offsets of a group without the doubtful ones, and the negative ones, which stand for none."""
        offsets = self.offsets.of_group(name).items()
        return [
            (partition, one)
            for partition, one in offsets
            if one.offset >= 0 and self.offsets.is_certain(name, partition)
        ]

    async def forget_offsets(
        self, name: str, partitions: Collection[TopicPartition]
    ) -> GroupRefusal | set[TopicPartition]:
        """Delete committed offsets, except for topics that the group reads; returns the partitions of those.

        Durability: as `commit`. Raises: InvalidGroupName, DiskFull, Throttled, Unavailable.
        """
        if self.is_unknown(check_group_name(name)):
            return GroupRefusal.GROUP_UNKNOWN
        kind, subscribed = self._type_of(name), set[str]()
        if kind is not None and kind.has_members(name):
            if self.describe(name).protocol_type != CONSUMER:
                return GroupRefusal.GROUP_NOT_EMPTY
            subscribed = set(filter(kind.groups[name].is_subscribed, {one.topic for one in partitions}))
        await self.offsets.forget(name, [one for one in partitions if one.topic not in subscribed])
        return {one for one in partitions if one.topic in subscribed}

    # -- administration ----------------------------------------------------------------------------------------------

    def exists(self, name: str) -> bool:
        """Whether the group exists."""
        return self._type_of(name) is not None or self._has_offsets(name) or self._has_queues(name)

    def has_had_members(self, name: str) -> bool:
        """Whether the group has members, or had some recently."""
        return self._type_of(name) is not None

    def check_exists(self, name: str) -> None:
        """Check that the group exists. Raises: UnknownGroup, TableIncomplete."""
        if self.is_unknown(name):
            raise UnknownGroup(name)

    def is_unknown(self, name: str) -> bool:
        """Whether there certainly is no such group. Raises: TableIncomplete: it may be among unreadable rows."""
        if self.exists(name):
            return False
        self.offsets.check_complete()
        return True

    def _has_offsets(self, name: str) -> bool:
        return bool(self.offsets.of_group(name) or self.offsets.pending(name))

    def _has_queues(self, name: str) -> bool:
        return bool(self.queue_registry.of_group(name))

    def names(self) -> set[str]:
        """The names of all groups."""
        here = [name for name in self.queue_registry if index_of(name, self.share) == self.offsets.partition.index]
        return set(self.offsets.groups()).union(here, *(kind.groups for kind in self._types.values()))

    def overviews(self) -> list[GroupOverview]:
        """All groups, sorted by name."""
        return [self.describe(name) for name in sorted(self.names())]

    def describe(self, name: str) -> GroupOverview:
        """A group as it is listed. One that does not exist is DEAD."""
        overview = self._overview(name)
        return replace(overview, has_losses=True) if self.offsets.losses.get(name) else overview

    def _overview(self, name: str) -> GroupOverview:
        kind = self._type_of(name)
        if kind is None and self.is_share(name):
            return self.groups_of(ShareGroups).describe(ShareGroup(name))
        if kind is None:
            return GroupOverview(name, CLASSIC, GroupState.EMPTY if self._has_offsets(name) else GroupState.DEAD, "")
        return kind.describe(kind.groups[name])

    def report(self, name: str, node: Node) -> GroupReport:
        """A group with its members and offsets; `node` is this broker. Raises: UnknownGroup."""
        self.check_exists(name)
        kind = self._type_of(name)
        members = [] if kind is None else kind.report_members(kind.groups[name])
        return GroupReport(self.describe(name), members, self.positions(name), node, self.offsets.losses_of(name))

    async def delete(self, name: str) -> GroupRefusal | None:
        """Delete a group without members or workers, and its committed offsets or its queues.

        Durability: as `commit`. Raises: InvalidGroupName, DiskFull, Throttled, Unavailable.
        """
        if self.is_unknown(check_group_name(name)):
            return GroupRefusal.GROUP_UNKNOWN
        if any(kind.has_members(name) for kind in self._types.values()):
            return GroupRefusal.GROUP_NOT_EMPTY
        if self._has_queues(name):
            try:
                await self.queues().delete(name)
            except GroupHasMembers:
                return GroupRefusal.GROUP_NOT_EMPTY
        if self._has_offsets(name):
            await self.offsets.forget_group(name)
        self._drop_if_idle(name)
        return None

    def _drop_if_idle(self, name: str) -> None:
        kind = self._type_of(name)
        if kind is not None and kind.is_idle(kind.groups[name]):
            kind.drop(name)

    # -- expiry ------------------------------------------------------------------------------------------------------

    def _schedule_expiry(self) -> None:
        self._expiry_timer = asyncio.get_running_loop().call_later(OFFSETS_EXPIRY_INTERVAL_S, self._start_expiry)

    def _start_expiry(self) -> None:
        if self._expiring is None or self._expiring.done():
            self._expiring = asyncio.ensure_future(self.expire())
        self._schedule_expiry()

    async def expire(self) -> None:
        """Delete expired offsets, except for topics that a group reads; and groups without members and offsets.

        Retention counts from the commit or the departure of the last member, whichever is later (KIP-211). It counts
        only while a broker runs, so that a group whose members return after an outage keeps its offsets.
        """
        for name in self.names().difference(self.offsets.groups()):
            self._drop_if_idle(name)
        retention_ms = self.config.offsets_retention_ms
        if self.offsets.gaps:  # an offset may only look old
            return
        with suppress(LogMQError):  # the next round tries again
            await self._store_uptime()  # also without a retention, for `idle_ms`
            if retention_ms is None:
                return
            if retention_ms == "auto":
                await self._evict_idle_groups()
                return
            async for name in in_turns(self.offsets.groups(), _EXPIRY_TURN_GROUP_COUNT):
                await self._expire_offsets(name, retention_ms)

    async def _evict_idle_groups(self) -> None:
        """Near the limit on groups, make room for new groups by deleting those that have been idle the longest."""
        kept_count = int(self.count_max * _EVICTION_RATIO)
        if self.offsets.group_count <= kept_count:
            return
        idle = [
            (-self._unused_ms(name), self._last_commit_ms(name), name)
            async for name in in_turns(self.offsets.groups(), _EXPIRY_TURN_GROUP_COUNT)
            if self._may_evict(name)
        ]
        for *_, name in sorted(idle):
            if self.offsets.group_count <= kept_count:
                return
            if self._may_evict(name):  # it may have been used meanwhile
                topics = ",".join(sorted({one.topic for one in self.offsets.of_group(name)}))
                await self.offsets.forget(name, list(self.offsets.of_group(name)))
                self._report_eviction(name, topics)

    def _may_evict(self, name: str) -> bool:
        return self.idle_ms(name) >= _EVICTION_IDLE_MIN_MS

    def idle_ms(self, name: str) -> int:
        """For how long a group with offsets has had neither members nor commits, while a broker was running."""
        if not self.offsets.of_group(name) or self.offsets.is_writing(name) or self.offsets.pending(name):
            return 0
        if (kind := self._type_of(name)) is not None and not kind.is_idle(kind.groups[name]):
            return 0
        commit_age_ms = self._clock.now_ms() - self._last_commit_ms(name)
        return min(self._unused_ms(name), commit_age_ms)

    def _last_commit_ms(self, name: str) -> int:
        return max(one.committed_ms for one in self.offsets.of_group(name).values())

    def _unused_ms(self, name: str) -> int:
        """For how long a group has had no members.

        This goes by the monotonic clock: a machine that keeps no time while it is off sets the other after the start.
        """
        if (kind := self._type_of(name)) is None:
            return max(self.now_ms() - self.started_ms, self.offsets.unused.duration_ms(name))
        return self.now_ms() - max(self.started_ms, kind.emptied_ms(name))

    def _report_eviction(self, name: str, topics: str) -> None:
        _log.warning(
            "the limit on groups is almost reached, so the group that was idle the longest has lost its offsets",
            extra={"group": name, "topics": topics},
        )
        shown_until_ms = self.now_ms() + _EVICTION_SHOWN_MS
        self.offsets.problems.report(
            ProblemKind.LIMIT,
            f"the limit on groups is almost reached, so idle groups have lost their offsets, most recently {name!r};"
            " the broker's log names them all. Delete the groups that are no longer used",
            "idle_groups",
            lasts=lambda: self.now_ms() < shown_until_ms,
        )

    async def _store_uptime(self) -> None:
        """Let later coordinators know for how long groups have been unused."""
        unused = self.offsets.unused
        run_ms = self.now_ms() - self.started_ms
        uptime_ms = self._earlier_uptime_ms + run_ms
        interval_ms = min(max(run_ms // 8, _UPTIME_INTERVAL_MIN_MS), _UPTIME_INTERVAL_MAX_MS)
        if uptime_ms < unused.uptime_ms + interval_ms:
            return
        names = [
            name
            async for name in in_turns(self.offsets.groups(), _EXPIRY_TURN_GROUP_COUNT)
            if name not in unused.since_ms and not any(kind.has_members(name) for kind in self._types.values())
        ]
        if names or unused.since_ms:
            await self.offsets.write(uptime_rows(uptime_ms, names))

    async def _expire_offsets(self, name: str, retention_ms: int) -> None:
        if self.offsets.is_writing(name):
            return  # the deletion could overtake the commit
        kind = self._type_of(name)
        group = None if kind is None or kind.is_idle(kind.groups[name]) else kind.groups[name]
        if kind is not None and group is not None and not kind.knows_subscriptions(group):
            return
        if self._unused_ms(name) < retention_ms:
            return
        latest_ms = self._clock.now_ms() - retention_ms
        expired = {one for one, offset in self.offsets.of_group(name).items() if offset.committed_ms <= latest_ms}
        read = set() if group is None else set(filter(group.is_subscribed, {one.topic for one in expired}))
        unread = {one for one in expired if one.topic not in read} - self.offsets.pending(name)
        if not unread:
            return

        await self.offsets.forget(name, unread)
        _log.warning(
            "the committed offsets of an inactive group have expired, so it has lost its position in these topics;"
            " to keep offsets longer, raise offsets_retention_ms or set it to none",
            extra={
                "group": name,
                "topics": ",".join(sorted({one.topic for one in unread})),
                "offsets_retention_ms": retention_ms,
            },
        )
