"""The groups that this broker coordinates: one coordinator for each partition of `__consumer_offsets` that it leads.

A group moves with its partition. The new leader restores it from the table; the previous one refuses waiting members.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import TYPE_CHECKING

from logmq.broker.generations import Generations
from logmq.broker.groups.entries import StoredOffset
from logmq.broker.groups.expected import ExpectedMembers
from logmq.broker.groups.offsets import AddedPartitions, CommittedOffsets, check_group_name
from logmq.broker.groups.reports import GroupOverview
from logmq.broker.groups.settings import GroupSettings
from logmq.broker.queue_registry import QueueRegistry
from logmq.broker.tables.coordinators import Coordinators
from logmq.broker.tables.routing import Router
from logmq.broker.topics import Topics
from logmq.config import Config
from logmq.errors import DiskFull, NotCoordinator
from logmq.limits import GROUP_PARTITION_COUNT
from logmq.model import OFFSETS_TOPIC, TopicPartition
from logmq.runtime.clock import Clock
from logmq.storage.engine import LogStore

if TYPE_CHECKING:
    from logmq.broker.groups.classic.groups import ClassicProtocol
    from logmq.broker.groups.coordinator import GroupCoordinator
    from logmq.broker.groups.group_queues import GroupQueues


class OffsetsPartition:
    """The committed offsets of one partition, and the coordinator of its groups, which starts with the first group."""

    def __init__(self, offsets: CommittedOffsets, coordinate: Callable[[CommittedOffsets], GroupCoordinator]) -> None:
        """The table must be loaded. `coordinate` starts a coordinator of the groups in it."""
        self.offsets = offsets
        self._coordinate = coordinate
        self._coordinator = coordinate(offsets) if offsets.has_groups else None

    @property
    def coordinator(self) -> GroupCoordinator:
        """The coordinator, started with its first use."""
        if self._coordinator is None:
            self._coordinator = self._coordinate(self.offsets)
        return self._coordinator

    def close(self) -> None:
        """Stop, because another broker leads the partition now."""
        (self._coordinator or self.offsets).close()


class Groups:
    """The groups that this broker coordinates. Not thread-safe.

    Methods that take the name of a group raise NotCoordinator if another broker coordinates it, CoordinatorLoading if
    this one will in a moment, and InvalidGroupName. The others cover only the groups that this broker coordinates.
    """

    def __init__(
        self,
        store: LogStore,
        topics: Topics,
        settings: GroupSettings,
        queue_registry: QueueRegistry,
        queues: Callable[[], GroupQueues],
        config: Config,
        clock: Clock,
        router: Router | None = None,
        *,
        on_first_group: Callable[[GroupCoordinator], None] = lambda _: None,
    ) -> None:
        """`store` must be this broker's own. `queues` is called only for share groups, as it may load modules.

        `on_first_group` gets the coordinator of each loaded table, once that has a group.
        """
        self._on_first_group = on_first_group
        self._store = store
        self._topics = topics
        self.settings = settings
        self._config = config
        self._clock = clock
        self._queue_registry = queue_registry
        self._queues = queues
        self._is_alone = router is None
        self.expected = ExpectedMembers(clock)
        count = 1 if router is None else GROUP_PARTITION_COUNT
        self.coordinators = Coordinators(
            store,
            topics,
            OFFSETS_TOPIC,
            self._load,
            table_of=lambda one: one.offsets,
            partition_count=count,
            router=router,
        )

    async def _load(self, partition: TopicPartition) -> OffsetsPartition:
        offsets = CommittedOffsets(self._store, partition)
        await offsets.load()
        # After the table is read: then every topic in it is known, whichever broker created the topic.
        await self._topics.refresh()
        await offsets.retain([topic.name for topic in self._topics])
        if self._store.epochs.follows_loss:
            with suppress(DiskFull):
                await offsets.lower_to_ends(self._end_after_loss)
        with suppress(DiskFull):  # a topic may have grown while no broker had this table
            await offsets.store_starts(offsets.add_starts(self._added_partitions(offsets.topics())))
        return OffsetsPartition(offsets, self._coordinate)

    def _added_partitions(self, names: set[str]) -> dict[str, list[AddedPartitions]]:
        """What these topics have got since each of their growths, the earliest first."""
        added = {}
        for topic in filter(None, map(self._topics.by_name.get, names)):
            if growths := Generations(topic, self._store.epochs).growths:
                end = topic.partition_count
                added[topic.name] = [AddedPartitions(range(one.count_before, end), one.time_ms) for one in growths]
        return added

    def _end_after_loss(self, partition: TopicPartition, committed: StoredOffset) -> int | None:
        """Where the last loss of data left the partition; None if that does not concern this offset."""
        if self._is_alone:
            return self._store.bounds(partition).high_watermark if self._store.leads(partition) else None
        # In a cluster, a table is loaded again after each failover, when the logs have long grown.
        epochs = self._store.epochs
        if committed.committed_ms >= epochs.loss.time_ms or partition.topic not in self._topics.names():
            return None
        end = epochs.end_of(epochs.loss.epoch - 1, self._topics.get(partition.topic), partition.index)
        return None if end is None else end.offset

    def _coordinate(self, offsets: CommittedOffsets) -> GroupCoordinator:
        from logmq.broker.groups.coordinator import GroupCoordinator  # noqa: PLC0415 - only with groups

        coordinator = GroupCoordinator(
            offsets,
            self._topics,
            self.settings,
            self._queue_registry,
            self._queues,
            self._config,
            self._clock,
            expected=self.expected,
            share=self.coordinators.partition_count,
        )
        coordinator.start()
        self._on_first_group(coordinator)
        return coordinator

    def partition_of(self, name: str) -> TopicPartition:
        """The partition of `__consumer_offsets` that stores a group. Raises: InvalidGroupName."""
        return self.coordinators.partition_of(check_group_name(name))

    def of(self, name: str) -> GroupCoordinator:
        """The coordinator of a group."""
        return self.coordinators.of(check_group_name(name)).coordinator

    async def find(self, name: str) -> GroupCoordinator:
        """The coordinator of a group. For an unknown group, first look for queues that another broker has just made."""
        if not self.of(name).exists(name):
            await self.refresh_queues()
        return self.of(name)

    def classic(self, name: str) -> ClassicProtocol:
        """What answers the requests of the classic protocol for a group."""
        return self.of(name).classic_protocol(name)

    async def refresh_queues(self) -> None:
        """In a cluster, learn of the queues that other brokers have created or deleted by now. Raises: Unavailable."""
        if self.coordinators.router is not None:
            await self._topics.refresh()
            await self._queue_registry.reload()

    def offsets_of(self, name: str) -> Mapping[TopicPartition, StoredOffset]:
        """The offsets that a group has committed."""
        return self.of(name).offsets.of_group(name)

    def pending_offsets(self, name: str) -> frozenset[TopicPartition]:
        """The partitions for which an undecided transaction may change the group's offset."""
        return self.of(name).offsets.pending(name)

    def offsets_in(self, index: int) -> CommittedOffsets:
        """The offsets of the groups in one partition. Raises: NotCoordinator, CoordinatorLoading."""
        return self.coordinators.of(index).offsets

    def all_offsets(self) -> list[CommittedOffsets]:
        """The offsets in each partition that this broker leads."""
        return [partition.offsets for partition in self.coordinators.all().values()]

    def names(self) -> set[str]:
        """The names of all groups here."""
        return {name for one in self.coordinators.all().values() for name in one.coordinator.names()}

    def overviews(self) -> list[GroupOverview]:
        """All groups here, sorted by name."""
        found = [overview for one in self.coordinators.all().values() for overview in one.coordinator.overviews()]
        return sorted(found, key=lambda overview: overview.name)

    async def forget_topic(self, topic: str) -> None:
        """Delete the offsets that the groups here have committed for a dropped topic.

        Durability: when it returns. Raises: DiskFull, Throttled, Unavailable.
        """
        for offsets in self.all_offsets():
            with suppress(NotCoordinator):  # the new coordinator deletes them when it loads the table
                await offsets.forget_topic(topic)
