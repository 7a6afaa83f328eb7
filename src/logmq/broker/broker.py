"""The broker as protocols see it: one interface to topics, records and committed offsets."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Iterable, Mapping
from contextlib import suppress
from functools import cached_property
from typing import TYPE_CHECKING, Any

from logmq.broker.cluster import ClusterAccess, Peering, make_cluster
from logmq.broker.groups.admin import GroupAdmin
from logmq.broker.groups.entries import StoredOffset
from logmq.broker.groups.groups import Groups
from logmq.broker.groups.settings import GroupSettings
from logmq.broker.health import Health
from logmq.broker.migration import MARK
from logmq.broker.producer_ids import ProducerIds
from logmq.broker.queues.registry import QueueRegistry
from logmq.broker.topics import Topics
from logmq.broker.transactions.atomic_writes import AtomicWriter
from logmq.broker.transactions.transactions import Transactions
from logmq.clock import Clock
from logmq.config import Config
from logmq.errors import (
    InternalTopic,
    KeyMissing,
    LogMQError,
    NotLeader,
    OffsetsLost,
    StartupError,
    UnknownTopic,
)
from logmq.limits import DECOMPRESSED_SIZE_MAX, READ_SIZE
from logmq.metrics import Metrics
from logmq.model import QUEUES_TOPIC, Format, TopicMetadata, TopicPartition
from logmq.records import batches
from logmq.records.records import decode
from logmq.storage.engine import Inspectable, LogStore, Membership, Meta, RecordStore

if TYPE_CHECKING:
    from logmq.broker.consuming.key_index import KeyIndexes
    from logmq.broker.producing.placement import KeyPlacement
    from logmq.broker.queues.queues import Queues
    from logmq.broker.queues.users import QueueUsers
    from logmq.broker.streams.streams import Streams

_REFRESH_TIME_MAX_S = 3.0
"""Enough to give up on one node of etcd and ask the next."""


class BrokerCore:
    """Created by `start`. All methods belong to the event loop's thread."""

    def __init__(
        self,
        store: LogStore,
        topics: Topics,
        groups: Groups,
        meta: Meta,
        clock: Clock,
        cluster_id: str,
        cluster: ClusterAccess,
        queue_registry: QueueRegistry,
        config: Config,
    ) -> None:
        self.config = config
        self.cluster_id = cluster_id
        self.producer_ids = ProducerIds(meta, clock, self._known_producer_ids)
        self._own_store = store
        self.store: Inspectable = store
        """Statistics and health of this broker's own store."""
        self.led: RecordStore = store
        """The records of partitions that this broker leads; for any other the result is NotLeader."""
        self.epochs = store.epochs
        """The current epoch, and where the earlier ones ended."""
        self.topics = topics
        """Their names and settings. To drop one with its committed offsets, call `drop_topic`."""
        self._clock = clock
        self.started_ms = clock.now_ms()
        self.metrics = Metrics(store.metrics)
        """Counters since the start; protocols count their requests here."""
        self.health = Health(store)
        self.groups = groups
        """The consumer groups that this broker coordinates."""
        self.queue_registry = queue_registry
        """Which groups have queues, and for which topics."""
        self.queue_users: QueueUsers | None = None
        """Set once the users have been loaded, which is before the first client connects."""
        groups.queue_host = self
        self.cluster = cluster
        """Which brokers there are, and who leads what."""
        self._routed = cluster.routed
        self.records: RecordStore = cluster.routed or store
        """The records of all partitions. Call `check_producible` before appending a client's records."""
        topics.conversions.reach_others(self.records, self.refresh_bounds)
        self.group_admin = GroupAdmin(groups, cluster.node)
        """Administration of the groups of all brokers."""
        self.transactions = Transactions(
            store, self.records, topics, groups, self.group_admin, self.producer_ids.next, clock, cluster.router
        )
        """The transactional ids."""
        self.atomic_writer = AtomicWriter(
            store, self.records, groups, self.group_admin, self.transactions, cluster.node.node_id
        )
        """Transactions of clients without a transactional id."""
        self.transactions.is_abandoned = self.atomic_writer.is_abandoned
        if cluster.router is not None:
            for feature in (self.group_admin, self.transactions, self.atomic_writer, self.queues):
                cluster.router.serve(feature)
        self._following: set[asyncio.Task[None]] = set()

    @classmethod
    async def start(
        cls,
        meta: Meta,
        store: LogStore,
        config: Config,
        clock: Clock,
        membership: Membership | None = None,
        peering: Peering | None = None,
    ) -> BrokerCore:
        """Start a broker on an opened engine; reads committed offsets back. Without `peering` it is the only broker.

        Raises: DiskFull, Unavailable, StartupError: a migration into this store was interrupted.
        """
        topics = Topics(meta, store, config, await meta.topics())
        if any(topic.name == MARK for topic in topics):
            raise StartupError("a migration into this store was interrupted: run the same `logmq migrate` again")
        queue_registry = QueueRegistry(meta)
        await queue_registry.reload()
        store.hold_back(queue_registry.held_from)
        settings = GroupSettings(meta, config, queue_registry)
        await settings.reload()
        cluster = make_cluster(store, topics, config, membership, peering)
        groups = Groups(store, topics, settings, config, clock, cluster.router)
        broker = cls(store, topics, groups, meta, clock, await meta.cluster_id(), cluster, queue_registry, config)
        topics.on_gone = broker._forget_topics
        cluster.membership.on_change(broker._reload_topics)
        await groups.coordinators.open()
        await broker.transactions.coordinators.start()
        await broker._end_hanging_transactions()
        if not broker.alone or len(queue_registry) or any(topic.name == QUEUES_TOPIC for topic in topics):
            await broker.queues.start()
        return broker

    async def stop(self) -> None:
        """Store what the queues have pending, and stop their background work. Call it before the store is closed."""
        if "queues" in vars(self):
            await self.queues.stop()

    # -- other brokers -----------------------------------------------------------------------------------------------

    def _reload_topics(self) -> None:
        self._follow(self.topics.reload())
        self._follow(self.groups.settings.reload())
        self._follow(self.queue_registry.reload())

    def _forget_topics(self, names: set[str]) -> None:
        for name in names:
            self._follow(self.groups.forget_topic(name))

    def _follow(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """React to another broker's change. Failures are ignored; the next load of the groups repairs them."""

        async def follow() -> None:
            with suppress(LogMQError):
                await work

        task = asyncio.ensure_future(follow())
        self._following.add(task)
        task.add_done_callback(self._following.discard)
        return task

    @property
    def alone(self) -> bool:
        """Whether this is a single broker rather than a member of a cluster."""
        return self._routed is None

    def check_leader(self, partition: TopicPartition) -> None:
        """Check that this broker leads a partition, for requests that only a leader may answer. Raises: NotLeader."""
        if self._routed is not None and not self._own_store.leads(partition):
            raise NotLeader(str(partition))

    def leads_all(self, partitions: Iterable[TopicPartition]) -> bool:
        """Whether this broker leads all of these, so that `bounds` is up to date without asking other brokers."""
        return self._routed is None or all(map(self._own_store.leads, partitions))

    async def refresh_topics(self) -> None:
        """Before listing topics, learn of all that other brokers have created or dropped by now.

        If etcd does not answer within a few seconds, the topics stay as they are known.
        """
        if self._routed is not None:
            await asyncio.wait([self._follow(self.topics.refresh())], timeout=_REFRESH_TIME_MAX_S)

    async def refresh_bounds(self, partitions: Iterable[TopicPartition]) -> None:
        """Fetch current bounds and statistics of partitions led by other brokers, one call per broker.

        Raises: NotLeader, Unavailable.
        """
        if self._routed is not None:
            await self._routed.refresh_bounds(partitions)

    def has_one_leader(self, partitions: Iterable[TopicPartition]) -> bool:
        """Whether appends to all of these can be atomic."""
        return self._routed is None or self._routed.has_one_leader(partitions)

    # -- queues and durable streams ----------------------------------------------------------------------------------

    @cached_property
    def queues(self) -> Queues:
        """The work queues. A single broker loads them with the first one."""
        from logmq.broker.queues.queues import Queues  # noqa: PLC0415

        return Queues(self, self._own_store, self._clock)

    @cached_property
    def streams(self) -> Streams:
        """The durable streams. Loaded with their first request."""
        from logmq.broker.streams.streams import Streams  # noqa: PLC0415

        return Streams(self, self._own_store, self._clock)

    # -- topics -------------------------------------------------------------------------------------------------------

    async def drop_topic(self, name: str) -> None:
        """Delete a topic with its queues, its automatic dead-letter topics and the offsets committed for it.

        Raises: as `Topics.drop`.
        """
        await self.topics.find(name)
        await self._drop_letters(name)  # first, since after a crash nothing would tell that they have to go
        await self.topics.drop(name)
        await self.group_admin.forget_topic(name)
        if len(self.queue_registry):
            await self.queues.tidy(name)
        await self._drop_letters(name)  # those of jobs that failed meanwhile

    async def _drop_letters(self, topic: str) -> None:
        if QUEUES_TOPIC in self.topics.names():
            await self.refresh_topics()
            for name in await self.queues.letter_topics_of(topic):
                with suppress(UnknownTopic):
                    await self.drop_topic(name)

    # -- records -----------------------------------------------------------------------------------------------------

    @cached_property
    def key_indexes(self) -> KeyIndexes:
        """Where the keys of compacted topics are. Loaded with the first lookup."""
        from logmq.broker.consuming.key_index import KeyIndexes  # noqa: PLC0415

        return KeyIndexes(self, self._clock)

    @cached_property
    def key_placement(self) -> KeyPlacement:
        """Chooses the partitions of keys. Loaded with the first record that needs it."""
        from logmq.broker.producing.placement import KeyPlacement  # noqa: PLC0415

        return KeyPlacement(self, self._clock)

    def check_producible(self, partition: TopicPartition, *, keyed: bool = False) -> TopicMetadata:
        """The topic of a partition that clients may write to; `keyed` means that the caller checks the records' keys.

        Raises: InvalidTopicName, UnknownTopic, UnknownPartition, InternalTopic, KeyMissing.
        """
        topic = self.topics.check_partition(partition)
        if topic.internal:
            raise InternalTopic(topic.name)
        if not keyed and topic.settings.is_compacted:
            raise KeyMissing(topic.name)
        return topic

    async def choose_format(self, topic: TopicMetadata, needs_keys: Callable[[TopicMetadata], bool]) -> TopicMetadata:
        """Return the topic, converted to a batch topic if it is still unused and its first records need keys.

        `needs_keys` is called only while the topic can be converted. Raises: as `Conversions.prepare_for_keys`.
        """
        conversions = self.topics.conversions
        if conversions.may_take_keys(topic) and needs_keys(topic):
            return await conversions.prepare_for_keys(topic.name)
        return topic

    async def trim(self, partition: TopicPartition, offset: int) -> int:
        """Delete the records before `offset`; returns the new log start offset.

        Raises: UnknownTopic, UnknownPartition, InternalTopic, Unavailable.
        """
        self.check_producible(partition, keyed=True)
        return await self.records.trim(partition, offset)

    async def find_timestamp(self, partition: TopicPartition, timestamp_ms: int) -> tuple[int, int]:
        """Offset and timestamp of the first record at or after `timestamp_ms`; -1 and -1 if there is none.

        Records of a plain topic have no timestamp; the time of their commit counts, to the precision of an index
        entry. For a batch without times it is the time at which it arrived.

        Raises: UnknownTopic, UnknownPartition, Damaged, Unavailable.
        """
        offset = await self.records.find_timestamp(partition, timestamp_ms)
        if offset >= self.records.bounds(partition).high_watermark:
            return -1, -1
        if self.topics.get(partition.topic).format is Format.PLAIN:
            chunk = await self.records.read(partition, offset, 1)
            times = [mark.timestamp_ms for mark in chunk.marks if mark.offset > offset]
            return offset, times[0] if times else timestamp_ms
        return await self._find_record(partition, offset, timestamp_ms)

    async def find_largest_timestamp(self, partition: TopicPartition) -> tuple[int, int]:
        """Offset and timestamp of the first record with the largest timestamp; -1 and -1 if the partition is empty.

        The last append usually has the largest timestamp. But producers set timestamps, so a larger one may lie
        anywhere before it. Raises: as `find_timestamp`.
        """
        largest_ms, step = self.records.statistics(partition).last_append_ms or 0, 1
        while await self._has_timestamp(partition, largest_ms + step):
            largest_ms += step
            step *= 2
        while step := step // 2:
            if await self._has_timestamp(partition, largest_ms + step):
                largest_ms += step
        return await self.find_timestamp(partition, largest_ms)

    async def _has_timestamp(self, partition: TopicPartition, timestamp_ms: int) -> bool:
        """Whether there is a record of this time or later."""
        found = await self.records.find_timestamp(partition, timestamp_ms)
        return found < self.records.bounds(partition).high_watermark

    async def _find_record(self, partition: TopicPartition, offset: int, timestamp_ms: int) -> tuple[int, int]:
        while (chunk := await self.records.read(partition, offset, READ_SIZE, uncommitted=True)).data:
            for position, header in batches.headers(chunk.data):
                if header.max_timestamp_ms < timestamp_ms and header.is_dated:
                    continue
                if header.base_timestamp_ms < 0 and header.max_timestamp_ms >= timestamp_ms:
                    return header.base_offset, header.max_timestamp_ms
                for record in decode(chunk.data[position : position + header.size], DECOMPRESSED_SIZE_MAX):
                    if record.timestamp_ms >= timestamp_ms:
                        return record.offset, record.timestamp_ms
            offset = chunk.next_offset
        return -1, -1

    # -- transactions ------------------------------------------------------------------------------------------------

    async def _end_hanging_transactions(self) -> None:
        """A single broker ends hanging transactions now; a broker in a cluster starts to watch for them."""
        if self.alone and not self.transactions.undecided() and not self.transactions.rows():
            return
        from logmq.broker.transactions.hanging import HangingTransactions  # noqa: PLC0415 - only with transactions

        hanging = HangingTransactions(self._own_store, self.groups, self.transactions, self._clock)
        if self.alone:
            await hanging.end_all()
        else:
            hanging.watch()

    async def _known_producer_ids(self) -> set[int]:
        return await self.transactions.known_producer_ids()

    # -- committed offsets -------------------------------------------------------------------------------------------

    async def commit_offsets(self, group: str, offsets: Mapping[TopicPartition, int]) -> None:
        """Set a group's offsets, all or none, on behalf of an administrator. Durability: as an append.

        Raises: InvalidGroupName, GroupHasMembers, UnknownTopic, UnknownPartition, DiskFull, Throttled, Unavailable.
        """
        for partition in offsets:
            self.topics.check_partition(partition)
        now_ms = self._clock.now_ms()
        committed = {partition: StoredOffset(offset, now_ms) for partition, offset in offsets.items()}
        await self.group_admin.commit(group, committed)

    async def committed_offset(self, group: str, partition: TopicPartition) -> int | None:
        """The offset that a group committed; None if it never did.

        Raises: UnknownTopic, UnknownPartition, OffsetsLost.
        """
        self.topics.check_partition(partition)
        committed = (await self.group_admin.offsets([group])).get(group, {}).get(partition)
        if committed is not None:
            return committed.offset
        if (damage := await self.group_admin.damage(group)) is not None:
            raise OffsetsLost(group, str(partition), damage)
        return None
