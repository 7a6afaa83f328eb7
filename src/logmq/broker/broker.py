"""The broker as protocols see it, and the one place where its parts are wired together.

No part imports this module. Each gets what it uses as arguments, and most of them get `TopicLogs`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Iterable, Mapping
from contextlib import suppress
from functools import cached_property
from typing import TYPE_CHECKING, Any, Protocol

from logmq.broker.cluster import ClusterAccess, make_cluster
from logmq.broker.groups.admin import GroupAdmin
from logmq.broker.groups.entries import StoredOffset
from logmq.broker.groups.groups import Groups
from logmq.broker.groups.offsets import AddedPartitions
from logmq.broker.groups.settings import GroupSettings
from logmq.broker.health import Health
from logmq.broker.migration import MARK
from logmq.broker.producer_ids import ProducerIds
from logmq.broker.queue_registry import QueueRegistry
from logmq.broker.queue_topics import bundles_topic, results_topic
from logmq.broker.stalls import ServingClock
from logmq.broker.tables.routing import Peering
from logmq.broker.topic_logs import TopicLogs
from logmq.broker.topics import Topics
from logmq.broker.transactions.atomic_writes import AtomicWriter, RunningWrites
from logmq.broker.transactions.transactions import Transactions
from logmq.config import Config
from logmq.diagnostics.metrics import Metrics, TlsMetrics
from logmq.errors import (
    LogMQError,
    OffsetsLost,
    StartupError,
    UnknownTopic,
)
from logmq.model import QUEUES_TOPIC, SCHEDULES_TOPIC, SCHEMAS_TOPIC, STREAMS_TOPIC, TopicMetadata, TopicPartition
from logmq.runtime.background import Tasks
from logmq.runtime.clock import Clock
from logmq.storage.engine import LogStore, Membership, Meta, PendingWork
from logmq.storage.life import Life, Phase
from logmq.storage.refreshing import REFRESH_TIME_MAX_S, Refresher

if TYPE_CHECKING:
    from logmq.broker.consuming.key_feeds import KeyFeeds
    from logmq.broker.consuming.key_index import KeyIndexes
    from logmq.broker.consuming.key_watcher import KeyWatcher
    from logmq.broker.consuming.late_writes import LateWrites
    from logmq.broker.moved_keys.surveys import Surveys
    from logmq.broker.outboxes import Outboxes
    from logmq.broker.producing.conditional import ConditionalAppends
    from logmq.broker.producing.fences import Fences
    from logmq.broker.producing.placement import KeyPlacement
    from logmq.broker.queues.coordination.copy_deletion import CopyDeletion
    from logmq.broker.queues.core.users import QueueUsers
    from logmq.broker.queues.operations.queues import Queues
    from logmq.broker.registry.registry import Registry
    from logmq.broker.reporting.loss_watch import LossWatch
    from logmq.broker.schedules.scheduler import ScheduleOwners
    from logmq.broker.schedules.schedules import Schedules
    from logmq.broker.streams.streams import Streams
    from logmq.broker.transactions.hanging import HangingTransactions

    class Users(QueueUsers, ScheduleOwners, Protocol):
        """The rights and quotas of those on whose behalf queues and schedules act."""


_REGISTRY_DELAY_S = 60.0
"""The schema registry takes too long to import for a start."""


class BrokerCore(TopicLogs):
    """The topics and records with all features on top of them. Created by `start`. Not thread-safe."""

    def __init__(
        self,
        meta: Meta,
        store: LogStore,
        config: Config,
        clock: Clock,
        cluster: ClusterAccess,
        cluster_id: str,
        topics: Iterable[TopicMetadata],
        users: Callable[[], Users | None],
        tls_metrics: TlsMetrics | None,
        life: Life,
    ) -> None:
        routed = cluster.routed
        super().__init__(store, Topics(meta, store, config, topics, routed, alone=routed is None), cluster)
        self.config = config
        self.cluster_id = cluster_id
        self._meta = meta
        self._clock = clock
        self.serving_clock = ServingClock(clock, store, linger_s=0 if self.alone else config.cluster_linger_ms / 1000)
        """By this clock, locks and the sessions of groups expire. Whoever serves clients starts it."""
        self.started_ms = clock.now_ms()
        self._started_s = self.serving_clock.monotonic()
        self.metrics = Metrics(store.metrics, tls_metrics)
        """Counters since the start; protocols count their requests here."""
        self.health = Health(store, cluster.membership, life)
        self.producer_ids = ProducerIds(meta, clock, self._known_producer_ids)
        self._users = users
        self.queue_registry = QueueRegistry(meta)
        """Which groups have queues, and for which topics."""
        router = cluster.router
        settings = GroupSettings(meta, config, self.queue_registry)
        self.groups = Groups(
            store,
            self.topics,
            settings,
            self.queue_registry,
            lambda: self.queues,
            config,
            self.serving_clock,
            router,
            on_first_group=lambda groups: self._loss_watch.add(groups),  # noqa: PLW0108 - made on first use
        )
        """The consumer groups that this broker coordinates."""
        self.group_admin = GroupAdmin(self.groups, cluster.node)
        """Administration of the groups of all brokers."""
        running_writes = RunningWrites(cluster.node.node_id, router)
        self.transactions = Transactions(
            store,
            self.records,
            self.topics,
            self.groups,
            self.group_admin,
            self.producer_ids.next,
            running_writes.is_abandoned,
            clock,
            router,
        )
        """The transactional ids."""
        self._hanging: HangingTransactions | None = None
        self.atomic_writer = AtomicWriter(
            store,
            self.records,
            self.groups,
            self.group_admin,
            self.transactions,
            running_writes,
            self.compressor.compress,
        )
        """Transactions of clients without a transactional id."""
        self.refresher = Refresher(meta, self._reload_metadata)
        """Brings topics, the settings of groups and the list of queues up to date."""
        self._following = Tasks()
        self._registry_timer: asyncio.TimerHandle | None = None
        self.topics.on_gone(self._forget_topics)
        self.topics.on_grown(self._extend_groups)
        cluster.serve(store, self.topics.refresh)
        if router is not None:
            for feature in (self.group_admin, self.transactions, running_writes, self.queues, self.registry):
                router.serve(feature)
            router.serve(self.conditional_appends)
            router.serve(self.key_indexes)
            store.on_led(self.key_indexes.on_led)
            router.serve(self.outboxes)
            router.serve(self._copy_deletion)
            router.serve(self.key_layouts)

    @classmethod
    async def start(
        cls,
        meta: Meta,
        store: LogStore,
        config: Config,
        clock: Clock,
        membership: Membership | None = None,
        peering: Peering | None = None,
        *,
        users: Callable[[], Users | None] = lambda: None,
        tls_metrics: TlsMetrics | None = None,
        life: Life | None = None,
    ) -> BrokerCore:
        """Start a broker on an opened engine; reads committed offsets back. Without `peering` it is the only broker.

        `users` returns None until the users are loaded, which a broker inside a program does for its first client.
        Raises: DiskFull, Unavailable, StartupError: a migration into this store was interrupted.
        """
        cluster_id = await meta.cluster_id()
        topics = await meta.topics()
        if any(topic.name == MARK for topic in topics):
            raise StartupError(
                "a migration into this store was interrupted or is not finished: run the same `logmq migrate` again;"
                " the last run of `from-kafka` needs --finish"
            )
        cluster = make_cluster(store, config, membership, peering)
        broker = cls(
            meta, store, config, clock, cluster, cluster_id, topics, users, tls_metrics, life or Life(Phase.SERVING)
        )
        await broker._load()
        return broker

    async def _load(self) -> None:
        self.cluster.membership.on_change(self._reload_topics)
        await self.topics.codecs.reload(self.topics.by_name.values())
        await self.queue_registry.reload()
        self._own_store.hold_back(self.queue_registry.held_from)
        self._own_store.find_moved_keys_with(lambda partition, pause: self._surveys.find(partition, pause))  # noqa: PLW0108
        await self.groups.settings.reload()
        await self.groups.coordinators.open()
        await self.transactions.coordinators.start()
        await self._end_hanging_transactions()
        if not self.alone or len(self.queue_registry) or QUEUES_TOPIC in self.topics.names():
            await self.queues.start()
        self._own_store.reserve_space_for(self._pending_work)
        if not self.alone or STREAMS_TOPIC in self.topics.names():
            await self.streams.coordinators.start()  # streams expire even if nobody asks for them
        if not self.alone or self.has_registry:
            self._registry_timer = asyncio.get_running_loop().call_later(_REGISTRY_DELAY_S, self._load_registry)
        if not self.alone or await self.key_storage.names():
            self.key_indexes.request_survey()  # stored indexes follow their logs even if nobody asks for a key
        if (examining := self._examine_codecs()) is not None and self.alone:  # a cluster may not have leaders yet
            await examining

    def _pending_work(self) -> PendingWork:
        return self.queues.pending_work() if len(self.queue_registry) else PendingWork()

    def _examine_codecs(self) -> asyncio.Task[None] | None:
        """Start to decide on the codecs that earlier releases have stored, if there are any."""
        codecs = self.topics.codecs

        async def examine(topics: list[TopicMetadata]) -> None:
            for topic in topics:
                await self.refresh_bounds(topic.partitions())
                await codecs.examine(topic, self.records)

        unexamined = codecs.unexamined(self.topics.by_name.values())
        return self._follow(examine(unexamined)) if unexamined else None

    @cached_property
    def _loss_watch(self) -> LossWatch:
        from logmq.broker.reporting.loss_watch import LossWatch  # noqa: PLC0415 - only with groups

        return LossWatch(self, self._clock)

    def has_loaded(self, part: str) -> bool:
        """Whether a part that is created on first use, such as `queues`, has been used."""
        return part in vars(self)

    async def stop(self) -> None:
        """Store what the queues have pending, and stop the background work. Call it before the store is closed."""
        self.serving_clock.stop()
        self.groups.coordinators.stop_rechecking()
        if self._registry_timer is not None:
            self._registry_timer.cancel()
        if self.has_loaded("_loss_watch"):
            await self._loss_watch.close()
        if self.has_loaded("streams"):
            await self.streams.coordinators.close()
        if self.has_loaded("registry"):
            await self.registry.close()
        if self.has_loaded("schedules"):
            await self.schedules.coordinators.close()
        if self.has_loaded("queues"):
            await self.queues.stop()
        if self.has_loaded("key_indexes"):
            await self.key_indexes.close()
        if self._hanging is not None:
            self._hanging.close()
        await self.transactions.coordinators.close()
        await self.key_layouts.close()
        await self.compressor.flush()

    # -- other brokers -----------------------------------------------------------------------------------------------

    def _reload_topics(self) -> None:
        self._follow(self.topics.reload())
        self._examine_codecs()
        self._follow(self.groups.settings.reload())
        self._follow(self.queue_registry.reload())

    async def _reload_metadata(self) -> None:
        await self.topics.reload()
        await self.groups.settings.reload()
        await self.queue_registry.reload()

    def _forget_topics(self, names: set[str]) -> None:
        for name in names:
            self._follow(self.groups.forget_topic(name))

    def _extend_groups(self, topic: TopicMetadata, count_before: int) -> None:
        for offsets in self.groups.all_offsets():
            if starts := offsets.add_starts(
                {topic.name: [AddedPartitions(range(count_before, topic.partition_count))]}
            ):
                self._follow(offsets.store_starts(starts))

    def _follow(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """React to another broker's change. Failures are ignored; the next load of the groups repairs them."""

        async def follow() -> None:
            with suppress(LogMQError):
                await work

        return self._following.start(follow())

    async def refresh_topics(self) -> None:
        """Before listing topics, learn of all that other brokers have created or dropped by now.

        If etcd does not answer within a few seconds, the topics stay as they are known.
        """
        if self._routed is not None:
            await asyncio.wait([self._follow(self.topics.refresh())], timeout=REFRESH_TIME_MAX_S)

    # -- queues and durable streams ----------------------------------------------------------------------------------

    @cached_property
    def queues(self) -> Queues:
        """The work queues. A single broker loads them with the first one."""
        from logmq.broker.queues.core.context import QueueServices  # noqa: PLC0415
        from logmq.broker.queues.operations.queues import Queues  # noqa: PLC0415

        services = QueueServices(
            logs=self,
            registry=self.queue_registry,
            group_settings=self.groups.settings,
            config=self.config,
            clock=self._clock,
            lock_clock=self.serving_clock,
            report_group=self.group_admin.report,
            has_readers=self.group_admin.has_readers,
            new_producer_id=self.producer_ids.next,
            users=self._users,
            drop_topic=self._drop_with_offsets,
            outbox_ages=lambda group: self.outboxes.ages_ms(group),  # noqa: PLW0108 - loaded on first use
            look_for_trees=lambda group, questions: self.outboxes.look_for_trees(group, questions),  # noqa: PLW0108
        )
        return Queues(services, self._own_store)

    @cached_property
    def _copy_deletion(self) -> CopyDeletion:
        """Deletes the copies that queues have of old messages."""
        from logmq.broker.queues.coordination.copy_deletion import CopyDeletion  # noqa: PLC0415

        return CopyDeletion(self.queues.coordinators, self, self.queue_registry)

    @cached_property
    def outboxes(self) -> Outboxes:
        """The outboxes of applications. A single broker loads them with the first request about them."""
        from logmq.broker.outboxes import Outboxes  # noqa: PLC0415

        return Outboxes(self._meta, self._own_store, self.groups.coordinators, self.serving_clock, self._started_s)

    @cached_property
    def streams(self) -> Streams:
        """The durable streams. A single broker loads them with the first one."""
        from logmq.broker.streams.streams import Streams  # noqa: PLC0415

        return Streams(self, self._own_store, self.drop_topic, self._clock)

    # -- schedules ---------------------------------------------------------------------------------------------------

    @property
    def has_schedules(self) -> bool:
        """Whether a schedule was ever set."""
        return SCHEDULES_TOPIC in self.topics.names()

    async def start_schedules(self) -> None:
        """Start to send ticks, once the users are loaded. Raises: DiskFull, Unavailable."""
        if self.cluster.router is not None:
            self.cluster.router.serve(self.schedules)
        if not self.alone or self.has_schedules:
            await self.schedules.coordinators.start()

    @cached_property
    def schedules(self) -> Schedules:
        """The schedules, after `start_schedules`. A single broker loads them with the first one."""
        from logmq.broker.schedules.scheduler import ScheduleServices  # noqa: PLC0415
        from logmq.broker.schedules.schedules import Schedules  # noqa: PLC0415

        owners = self._users()
        assert owners is not None
        services = ScheduleServices(
            self,
            self._clock,
            owners,
            lambda: self.key_placement,
            self.producer_ids.next,
            self.queue_registry.secret_parameters,
        )
        return Schedules(services, self._own_store)

    # -- the schema registry -----------------------------------------------------------------------------------------

    @property
    def has_registry(self) -> bool:
        """Whether the schema registry was ever changed."""
        return SCHEMAS_TOPIC in self.topics.names()

    def _load_registry(self) -> None:
        """Deleted schemas are erased even if nobody asks for the registry."""
        self._follow(self.registry.coordinators.start())

    @cached_property
    def registry(self) -> Registry:
        """The schema registry. A single broker imports it with its first request."""
        from logmq.broker.registry.registry import Registry  # noqa: PLC0415

        place = (self.config.objects or "").partition("?")[0].rpartition("@")[2].rstrip("/")  # without any secret
        return Registry(self, self._own_store, self._meta, self._clock, place)

    # -- topics -------------------------------------------------------------------------------------------------------

    async def drop_topic(self, name: str) -> None:
        """Delete a topic with its queues, results, automatic dead-letter topics, schedules and committed offsets.

        Raises: as `Topics.drop`.
        """
        await self.topics.find(name)
        await self._drop_automatic_topics(name)  # first, since after a crash nothing would tell that they have to go
        await self._drop_with_offsets(name)
        if self.has_schedules:
            with suppress(LogMQError):  # schedules that are left behind send nothing, and report why
                await self.schedules.forget_topic(name)
        if len(self.queue_registry):
            await self.queues.tidy(name)
        await self._drop_automatic_topics(name)  # those of jobs that ended meanwhile

    async def _drop_with_offsets(self, name: str) -> None:
        await self.topics.drop(name)
        if self.has_loaded("key_indexes"):
            await self.key_indexes.delete_dropped()
        await self.group_admin.forget_topic(name)

    async def _drop_automatic_topics(self, topic: str) -> None:
        """Delete the topics in which the queues of a topic keep bundles, dead letters and results."""
        if QUEUES_TOPIC in self.topics.names():
            await self.refresh_topics()
            for name in [bundles_topic(group, topic) for group in self.queue_registry.of_topic(topic)]:
                if name in self.topics.names():
                    with suppress(UnknownTopic):
                        await self.topics.drop(name, internal=True)
            results = [results_topic(group, topic) for group in self.queue_registry.of_topic(topic)]
            for name in [*results, *await self.queues.letter_topics_of(topic)]:
                with suppress(UnknownTopic):
                    await self.drop_topic(name)

    # -- records -----------------------------------------------------------------------------------------------------

    async def trim(self, partition: TopicPartition, offset: int) -> int:
        """Delete the records before `offset`, and the queues' copies of them. Returns the new log start offset.

        Raises: UnknownTopic, UnknownPartition, InternalTopic, Unavailable.
        """
        self.check_producible(partition, keyed=True)
        if not self.queue_registry.of_topic(partition.topic):
            return await super().trim(partition, offset)

        try:
            await self._copy_deletion.delete_before(partition, offset)
        except LogMQError:
            if not self.alone:  # on a single broker's full disk, the records have to make room first
                raise
        start = await super().trim(partition, offset)
        await self._copy_deletion.delete_before(partition, offset)  # those that were made meanwhile
        return start

    @cached_property
    def key_indexes(self) -> KeyIndexes:
        """Where the keys of topics are. A single broker without a stored index loads it with the first lookup."""
        from logmq.broker.consuming.key_index import KeyIndexes  # noqa: PLC0415

        return KeyIndexes(self, self._clock)

    @cached_property
    def late_writes(self) -> LateWrites:
        """Reports keys in their former partitions. Loaded with the first history or condition."""
        from logmq.broker.consuming.late_writes import LateWrites  # noqa: PLC0415

        return LateWrites(self, self._clock)

    @cached_property
    def _surveys(self) -> Surveys:
        """Finds the keys that are in several partitions. Loaded with the first compaction."""
        from logmq.broker.moved_keys.surveys import Surveys  # noqa: PLC0415

        return Surveys(self, self._clock)

    @cached_property
    def key_feeds(self) -> KeyFeeds:
        """Who waits for which keys. Loaded with the first wait."""
        from logmq.broker.consuming.key_feeds import KeyFeeds  # noqa: PLC0415

        return KeyFeeds(self)

    def new_key_watcher(self) -> KeyWatcher:
        """A watcher for the keys of one client. End it with `close_all`."""
        from logmq.broker.consuming.key_watcher import KeyWatcher  # noqa: PLC0415

        return KeyWatcher(self, self.key_indexes, self.key_feeds)

    @cached_property
    def key_placement(self) -> KeyPlacement:
        """Chooses the partitions of keys. Loaded with the first record that needs it."""
        from logmq.broker.producing.placement import KeyPlacement  # noqa: PLC0415

        return KeyPlacement(self, self.key_indexes, self._clock)

    @cached_property
    def conditional_appends(self) -> ConditionalAppends:
        """Stores records if a condition holds. A single broker loads it with the first one."""
        from logmq.broker.producing.conditional import ConditionalAppends  # noqa: PLC0415

        return ConditionalAppends(
            self, self.key_indexes, self.key_placement, self.late_writes, self.queue_registry, self._clock
        )

    @cached_property
    def fences(self) -> Fences:
        """The fencing tokens for the relays of outboxes. Loaded when the first one asks."""
        from logmq.broker.producing.fences import Fences  # noqa: PLC0415

        return Fences(self, self._own_store)

    # -- transactions ------------------------------------------------------------------------------------------------

    async def _end_hanging_transactions(self) -> None:
        """A single broker ends hanging transactions now; a broker in a cluster starts to watch for them."""
        if self.alone and not self.transactions.undecided() and not self.transactions.rows():
            return
        from logmq.broker.transactions.hanging import HangingTransactions  # noqa: PLC0415 - only with transactions

        self._hanging = HangingTransactions(self._own_store, self._meta, self.groups, self.transactions, self._clock)
        if self.alone:
            await self._hanging.end_all()
        else:
            self._hanging.watch()

    async def _known_producer_ids(self) -> set[int]:
        return await self.transactions.known_producer_ids()

    # -- committed offsets -------------------------------------------------------------------------------------------

    async def commit_offsets(self, group: str, offsets: Mapping[TopicPartition, int]) -> None:
        """Set a group's offsets, all or none, on behalf of an administrator. Durability: as an append.

        Raises: InvalidGroupName, GroupHasMembers, UnknownTopic, UnknownPartition, DiskFull, Throttled, Unavailable.
        """
        for partition in offsets:
            await self.topics.find_partition(partition)
        now_ms = self._clock.now_ms()
        committed = {partition: StoredOffset(offset, now_ms) for partition, offset in offsets.items()}
        await self.group_admin.commit(group, committed)

    async def committed_offset(self, group: str, partition: TopicPartition) -> int | None:
        """The offset that a group committed; None if it never did.

        Raises: UnknownTopic, UnknownPartition, OffsetsLost.
        """
        await self.topics.find_partition(partition)
        committed = (await self.group_admin.offsets([group])).get(group, {}).get(partition)
        if committed is not None:
            return committed.offset
        if (damage := await self.group_admin.damage(group)) is not None:
            raise OffsetsLost(group, str(partition), damage)
        return None
