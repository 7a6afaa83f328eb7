"""What the coordinator needs from a type of group, and what all types have in common.

A type, such as `classic`, keeps the groups of its kind in one partition of `__consumer_offsets` and answers their
members. Committed offsets, listing, deletion and expiry are the same for all types, and belong to the coordinator.
"""

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Iterator, Mapping
from typing import Any, ClassVar, Protocol

from logmq.broker.groups.caller import Caller
from logmq.broker.groups.expected import ExpectedMembers
from logmq.broker.groups.group_queues import GroupQueues
from logmq.broker.groups.offsets import CommittedOffsets
from logmq.broker.groups.refusal import GroupRefusal
from logmq.broker.groups.reports import GroupOverview, MemberReport
from logmq.broker.groups.settings import GroupSettings
from logmq.broker.queue_registry import QueueRegistry
from logmq.broker.topics import Topics
from logmq.config import Config
from logmq.limits import GROUPS_SIZE_MAX
from logmq.model import TopicPartition


class GroupMachine(Protocol):
    """The state machine of one group."""

    name: str

    @property
    def is_empty(self) -> bool:
        """Whether it has no members."""
        ...

    @property
    def size(self) -> int:
        """The size of its members in bytes."""
        ...

    def is_subscribed(self, topic: str) -> bool:
        """Whether a member reads the topic."""
        ...


class Coordinator(Protocol):
    """What a type of group needs from the coordinator that holds all types."""

    config: Config
    topics: Topics
    settings: GroupSettings
    offsets: CommittedOffsets
    expected: ExpectedMembers
    queue_registry: QueueRegistry
    queues: Callable[[], GroupQueues]
    share: int
    started_ms: int

    @property
    def closed(self) -> bool:
        """Whether another broker has taken these groups over."""

    @property
    def count_max(self) -> int:
        """The limit on groups with members, and on groups with offsets."""

    @property
    def is_full(self) -> bool:
        """Whether no further group may get members."""

    def now_ms(self) -> int:
        """The time by which deadlines are set, in milliseconds of the monotonic clock."""

    def exists(self, name: str) -> bool:
        """Whether the group exists."""

    def describe(self, name: str) -> GroupOverview:
        """A group as it is listed. One that does not exist is DEAD."""

    def is_share(self, name: str) -> bool:
        """Whether the group works on queues."""

    def check_not_share(self, name: str) -> None:
        """Check that a group may read logs. Raises: GroupInUse."""

    def groups_of[Type: GroupType[Any]](self, kind: type[Type]) -> Type:
        """The groups of one type, which answer the requests of their members."""

    def claim(self, name: str, claimant: GroupType[Any]) -> None:
        """Make a group one of this type; the other types forget it."""


class GroupType[G: GroupMachine](ABC):
    """The groups of one type that have members, or had some recently. Belongs to the event loop's thread."""

    name: ClassVar[str]
    """As clients know the type, and as stored memberships name it."""

    def __init__(self, coordinator: Coordinator) -> None:
        self.coordinator = coordinator
        self.groups: dict[str, G] = {}
        self.size = 0
        """The size of the members of all these groups in bytes."""
        self.timers: dict[str, tuple[int, asyncio.TimerHandle]] = {}
        """A timer for each group, with its time, which is never later than the group's deadline."""
        self._sizes: dict[str, int] = {}
        self._emptied_ms: dict[str, int] = {}
        self._stored: dict[str, int] = {}
        """The latest stored version of each group's membership."""
        self._storing: dict[str, asyncio.Task[None]] = {}
        """The memberships that are being stored."""

    # -- what a type supplies ----------------------------------------------------------------------------------------

    def restore(self, name: str, stored: Mapping[str, Any]) -> None:  # noqa: B027
        """Restore a group from its stored membership, if the type stores any. Its members' sessions begin again."""

    @abstractmethod
    def describe(self, group: G) -> GroupOverview:
        """The group as it is listed."""

    @abstractmethod
    def report_members(self, group: G) -> list[MemberReport]:
        """Its members with their partitions."""

    @abstractmethod
    def check_commit(
        self, group: G, caller: Caller, generation: int, partitions: Collection[TopicPartition]
    ) -> GroupRefusal | None:
        """Why the caller may not commit offsets for these partitions; None if it may."""

    def is_idle(self, group: G) -> bool:
        """Whether the group can be dropped, as it has no members and expects none."""
        return group.is_empty

    def knows_subscriptions(self, group: G) -> bool:
        """Whether `is_subscribed` can be relied on at the moment. If not, no offset of the group expires."""
        return True

    # -- for the coordinator -----------------------------------------------------------------------------------------

    def __iter__(self) -> Iterator[G]:
        return iter(list(self.groups.values()))

    def has_members(self, name: str) -> bool:
        """Whether the group is of this type and has members."""
        return name in self.groups and not self.groups[name].is_empty

    def emptied_ms(self, name: str) -> int:
        """When the group lost its last member, in the time of `now_ms`; 0 if it has members or is unknown."""
        return self._emptied_ms.get(name, 0)

    def drop(self, name: str) -> None:
        """Forget a group, if it is of this type."""
        self.groups.pop(name, None)
        self._stored.pop(name, None)
        self._emptied_ms.pop(name, None)
        self.size -= self._sizes.pop(name, 0)
        self._wake_by(name, None, lambda: None)

    def close(self) -> None:
        """Stop all timers, because another broker takes the groups over."""
        for _, timer in self.timers.values():
            timer.cancel()
        self.timers.clear()

    # -- for the types -----------------------------------------------------------------------------------------------

    def _now_ms(self) -> int:
        return self.coordinator.now_ms()

    def _has_capacity(self, size: int) -> bool:
        """Whether the members of this type may grow by so many bytes."""
        return self.size + size <= GROUPS_SIZE_MAX // self.coordinator.share

    def _count(self, group: G) -> None:
        """Record the size of a group after its members have changed."""
        size = group.size
        self.size += size - self._sizes.get(group.name, 0)
        self._sizes[group.name] = size
        if not group.is_empty:
            self._emptied_ms.pop(group.name, None)
        elif group.name not in self._emptied_ms:
            self._emptied_ms[group.name] = self._now_ms()

    def _wake_by(self, name: str, deadline_ms: int | None, tick: Callable[[], None]) -> None:
        """Call `tick` by the deadline, perhaps earlier, which is harmless. Without a deadline, never call it."""
        at_ms, timer = self.timers.get(name, (None, None))
        if at_ms is not None and deadline_ms is not None and at_ms <= deadline_ms:
            return
        if timer is not None:
            timer.cancel()
            del self.timers[name]
        if deadline_ms is not None and not self.coordinator.closed:
            delay_ms = max(0, deadline_ms - self._now_ms()) + 1
            self.timers[name] = (
                deadline_ms,
                asyncio.get_running_loop().call_later(delay_ms / 1000, self._fire, name, tick),
            )

    def _fire(self, name: str, tick: Callable[[], None]) -> None:
        del self.timers[name]
        tick()
