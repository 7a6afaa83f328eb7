"""The administration of groups: list and describe them, set their offsets, delete them.

These methods work for every group of a cluster, whichever broker they are called on.
"""

import asyncio
from collections.abc import Sequence
from operator import itemgetter

from logmq.broker.groups.groups import Groups
from logmq.broker.groups.reports import SHARE, GroupOverview, GroupReport, OffsetList, Offsets
from logmq.broker.tables.routing import routed, served
from logmq.errors import CoordinatorLoading, Damaged, GroupHasMembers, TableIncomplete
from logmq.limits import ROUTE_TIME_MAX_S
from logmq.model import TopicPartition
from logmq.storage.engine import Node


class GroupAdmin:
    """All methods also raise InvalidGroupName, NotCoordinator, CoordinatorLoading and Unavailable."""

    def __init__(self, groups: Groups, node: Node) -> None:
        """`node` is this broker."""
        self.coordinators = groups.coordinators
        self._groups = groups
        self._node = node

    async def overviews(self) -> list[GroupOverview]:
        """All groups, sorted by name. It waits for a while for partitions that have no coordinator at the moment.

        Raises: TableIncomplete: there may be more groups.
        """
        router, loop = self.coordinators.router, asyncio.get_running_loop()
        if damages := self.coordinators.damages():
            raise TableIncomplete(damages[0])
        if router is None:
            return self._groups.overviews()

        deadline = loop.time() + ROUTE_TIME_MAX_S
        by_index: dict[int, list[GroupOverview]] = {}
        while True:
            for found in [await self._overviews_here(), *await router.call_others(self._overviews_here)]:
                by_index.update(found)
            if len(by_index) == self.coordinators.partition_count:
                return sorted([one for found in by_index.values() for one in found], key=lambda one: one.name)
            for ranges in await router.call_others(self._damaged_ranges_here):
                if ranges:
                    raise TableIncomplete(Damaged(*ranges[0]))
            if loop.time() >= deadline:
                raise CoordinatorLoading("*")
            await router.leaders_changed()

    @served("groups.list")
    async def _overviews_here(self) -> dict[int, list[GroupOverview]]:
        complete = {index: one for index, one in self.coordinators.all().items() if one.offsets.damage is None}
        return {index: one.coordinator.overviews() for index, one in complete.items()}

    @served("groups.damaged_ranges")
    async def _damaged_ranges_here(self) -> list[tuple[str, int, int]]:
        return [(one.partition, one.first_offset, one.next_offset) for one in self.coordinators.damages()]

    @routed("groups.report")
    async def report(self, name: str) -> GroupReport:
        """One group with its members and offsets. Raises: UnknownGroup."""
        return (await self._groups.find(name)).report(name, self._node)

    async def offsets(self, names: Sequence[str]) -> dict[str, Offsets]:
        """The committed offsets of each of these groups; empty for a group that does not exist."""
        by_partition: dict[TopicPartition, list[str]] = {}
        for name in names:
            by_partition.setdefault(self._groups.partition_of(name), []).append(name)
        found = await asyncio.gather(*map(self._offsets_in_one_partition, by_partition.values()))
        return {name: dict(offsets) for one in found for name, offsets in one.items()}

    @routed("groups.offsets", key=itemgetter(0))
    async def _offsets_in_one_partition(self, names: list[str]) -> dict[str, OffsetList]:
        return {name: self._groups.of(name).positions(name) for name in names}

    async def has_readers(self, topic: str) -> bool:
        """Whether a group has offsets in a topic, or a member that reads it. Raises: TableIncomplete, UnknownGroup."""
        groups = [one for one in await self.overviews() if one.type != SHARE]
        committed = await self.offsets([one.name for one in groups])
        if any(partition.topic == topic for offsets in committed.values() for partition in offsets):
            return True

        for group in groups:
            members = (await self.report(group.name)).readers if group.member_count else ()
            if any(partition.topic == topic for member in members for partition in member.partitions):
                return True
        return False

    async def damage(self, name: str) -> Damaged | None:
        """The damage in the log of a group's offsets, if there is any: an offset that it lacks may then be lost."""
        damaged = await self._damaged_range(name)
        return None if damaged is None else Damaged(*damaged)

    @routed("groups.damage")
    async def _damaged_range(self, name: str) -> tuple[str, int, int] | None:
        damage = self._groups.of(name).offsets.damage
        return None if damage is None else (damage.partition, damage.first_offset, damage.next_offset)

    async def commit(self, name: str, offsets: Offsets, producer_id: int | None = None) -> None:
        """Set the offsets of a group without members. Durability: when it returns, as for an append.

        With a producer, they count when its transaction is committed. Raises: GroupHasMembers.
        """
        await self._commit(name, list(offsets.items()), [], producer_id)

    async def forget_offsets(self, name: str, partitions: Sequence[TopicPartition]) -> None:
        """Delete offsets for topics that no member reads, durably. Raises: UnknownGroup, GroupHasMembers."""
        await self._forget_offsets(name, [], list(partitions))

    # Peers send the same arguments for these two calls, so each has a parameter that it does not use.

    @routed("groups.commit", once=True)
    async def _commit(self, name: str, offsets: OffsetList, unused: list[int], producer_id: int | None = None) -> None:
        await self._groups.of(name).set_offsets(name, dict(offsets), producer_id)

    @routed("groups.forget_offsets", once=True)
    async def _forget_offsets(self, name: str, unused: list[int], partitions: list[TopicPartition]) -> None:
        coordinator = self._groups.of(name)
        coordinator.check_exists(name)
        if await coordinator.forget_offsets(name, partitions):
            raise GroupHasMembers(name)

    @routed("groups.delete", once=True)
    async def delete(self, name: str) -> None:
        """Delete a group without members and its offsets or queues, durably. Raises: UnknownGroup, GroupHasMembers."""
        coordinator = await self._groups.find(name)
        coordinator.check_exists(name)
        if await coordinator.delete(name) is not None:
            raise GroupHasMembers(name)

    async def forget_topic(self, topic: str) -> None:
        """Delete the offsets that any group has committed for a dropped topic.

        A broker that cannot be reached, or that takes groups over later, notices the drop by itself.
        """
        await self._forget_topic_here(topic)
        if self.coordinators.router is not None:
            await self.coordinators.router.call_others(self._forget_topic_here, topic)

    @served("groups.forget_topic")
    async def _forget_topic_here(self, topic: str) -> None:
        await self._groups.forget_topic(topic)

    @routed("groups.end_transaction")
    async def end_transaction(self, index: int, producer_id: int, *, commit: bool, decision: int = 0) -> None:
        """Let the offsets of a producer's transaction count, or drop them, in the groups of one partition.

        Those of a transaction that began after the decision of this number are left, so repeating the call changes
        nothing. Durability: when it returns. Raises: DiskFull, Throttled.
        """
        await self._groups.offsets_in(index).end_transaction(producer_id, decision, commit=commit)
