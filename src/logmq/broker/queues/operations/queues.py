"""Starts and stops a broker's queues, does their periodic work, and offers the operations of this package."""

import asyncio
from contextlib import suppress
from itertools import chain, repeat

from msgspec.structs import asdict

from logmq.broker.queues.coordination.coordinator import QueueCoordinator
from logmq.broker.queues.core.background import BackgroundWork
from logmq.broker.queues.core.context import QueueContext, QueueServices
from logmq.broker.queues.core.index_tables import IndexTables
from logmq.broker.queues.letters.letter_topics import automatic_topics_of
from logmq.broker.queues.messages.arrivals import TopicEnds
from logmq.broker.queues.messages.reading import JobReader
from logmq.broker.queues.operations.bulk_changes import BulkChanges
from logmq.broker.queues.operations.changes import QueueChanges
from logmq.broker.queues.operations.failures import FailureReports
from logmq.broker.queues.operations.job_lookups import JobLookups
from logmq.broker.queues.operations.pacing import Pacing
from logmq.broker.queues.operations.pending_work import PendingWorkEstimate
from logmq.broker.queues.operations.preconditions import Preconditions
from logmq.broker.queues.operations.release_points import ReleasePoints
from logmq.broker.queues.operations.reports import QueueReports
from logmq.broker.queues.operations.search import JobSearch
from logmq.broker.queues.operations.settings import SettingsCache
from logmq.broker.queues.operations.trees import TreeOperations
from logmq.broker.queues.operations.workers import WorkerOperations
from logmq.broker.queues.storing.state_log import StateLog
from logmq.broker.tables.coordinators import Coordinators
from logmq.broker.tables.gaps import is_accepted, report_gaps, wait_for_rows
from logmq.limits import GROUP_PARTITION_COUNT
from logmq.model import QUEUES_TOPIC, TopicPartition
from logmq.storage.engine import LogStore, PendingWork

_TIDY_INTERVAL_S = 1.0
_FAILED_STOP_TIME_MAX_S = 0.1
"""An evicted broker stores nothing and learns of no new coordinator. It can only return jobs to a known one."""
_STOP_TIME_MAX_S = 2.0


class Queues:
    """The queues of all brokers. Not thread-safe. Callers check the client's rights, see `protocols/jobs.py`.

    The methods that take a group also raise InvalidGroupName, NotCoordinator, CoordinatorLoading and Unavailable.
    """

    def __init__(self, services: QueueServices, store: LogStore) -> None:
        """`store` must be this broker's own."""
        logs = services.logs
        router = logs.cluster.router
        # A cluster spreads its groups over the partitions of the queues' topic. A single broker has no router.
        count = 1 if router is None else GROUP_PARTITION_COUNT
        self.coordinators = Coordinators(
            store,
            logs.topics,
            QUEUES_TOPIC,
            self._load,
            log_of=lambda one: one.log,
            partition_count=count,
            router=router,
            loads_in_background=not logs.alone,
        )
        self._logs = logs
        self._store = store
        self.awaited_count = 0
        """How many jobs the `JobWatcher`s of this broker have together."""
        self._registry = services.registry

        # What all queues of this broker share.
        reader = JobReader(logs, services.config)
        ends = TopicEnds(logs, reader, services.clock)
        self.settings_of = SettingsCache(services).settings_of
        context = QueueContext(
            **asdict(services),
            reader=reader,
            ends=ends,
            settings_of=self.settings_of,
            renew_holds=self._renew_holds,
            index_tables=IndexTables(services.config),
        )
        self._context = context
        self._release_points = ReleasePoints(self.coordinators, context, store)
        self._pending_work = PendingWorkEstimate(context)

        self._tidying = BackgroundWork("the periodic work of queues", self._tidy_forever, store.metrics.problems)
        self._is_stopped = False
        """Keeps a late change of the registry from starting the periodic work again."""
        self._registry.on_change(self._start_tidying)
        # Only a single broker keeps a copy of a group's settings in the state of its queues.
        if router is None:
            services.group_settings.on_altered(self._copy_settings)
        self._create_operations(context)

    def _create_operations(self, context: QueueContext) -> None:
        """Create the objects that have the operations, and let other brokers call those.

        The operations on one queue or job are offered as methods of this object.
        """
        self.preconditions = Preconditions(self.coordinators, context)
        self.workers = WorkerOperations(self.coordinators, self.preconditions, context, self._store)
        self.search = JobSearch(self.coordinators, context)
        self.bulk_changes = BulkChanges(self.coordinators, self.search, context)
        self.failures = FailureReports(self.coordinators, context)
        self.trees = TreeOperations(self.coordinators, self.preconditions, context)
        self.pacing = Pacing(self.coordinators, context)

        reports = QueueReports(self.coordinators, self.preconditions, context)
        self.reports = reports.reports
        self.all_reports = reports.all_reports
        self.reports_here = reports.reports_here
        self.taken_counts_here = reports.taken_counts_here
        self.history = reports.history
        self.busiest_keys = reports.busiest_keys

        lookups = JobLookups(self.coordinators, self.preconditions, context)
        self.jobs = lookups.jobs
        self.job = lookups.job
        self.ended_jobs = lookups.ended_jobs
        self.parents = lookups.parents
        self.topics_of = lookups.topics_of
        self.locate = lookups.locate
        self.locate_all = lookups.locate_all
        self.has_unfinished_task = lookups.has_unfinished_task

        changes = QueueChanges(self.coordinators, self.preconditions, context)
        self.open = changes.open
        self.lift_limit = changes.lift_limit
        self.start_at_loss = changes.start_at_loss
        self.set_paused = changes.set_paused
        self.resume_key = changes.resume_key
        self.override_limits = changes.override_limits
        self.seek = changes.seek
        self.delete = changes.delete
        self.retry = changes.retry
        self.cancel = changes.cancel

        if self.coordinators.router is not None:
            public = self.workers, self.search, self.bulk_changes, self.failures, self.trees, self.pacing
            for operations in (*public, reports, lookups, changes, self._release_points):
                self.coordinators.router.serve(operations)

    async def start(self) -> None:
        """Load the queues that this broker coordinates, now and later on. Raises: DiskFull, Unavailable."""
        await self.coordinators.start()
        if len(self._registry):  # otherwise the first queue opens them, which creates the state log's topic
            await self.coordinators.open()
        self._start_tidying()

    def _start_tidying(self) -> None:
        """Start the periodic work, once there are queues."""
        if len(self._registry) and not self._is_stopped:
            self._tidying.start()

    async def stop(self) -> None:
        """Store what is pending, such as the latest locks, and stop all background work."""
        self._is_stopped = True
        self._tidying.cancel()
        timeout_s = _STOP_TIME_MAX_S if self._store.failure is None else _FAILED_STOP_TIME_MAX_S
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                flushes = [one.log.flush() for one in self.coordinators.all().values()]
                # `returning` has the workers' operations for which a broker that stops has to wait.
                await asyncio.gather(*flushes, *self.workers.returning, return_exceptions=True)
        await self.coordinators.close()

    async def _read_log(self, partition: TopicPartition) -> StateLog:
        """Read the state of a partition's queues. If some rows are unreadable (`log.gap`), a cluster waits for them.

        Queues that continue without those rows repeat jobs. They do so only if an operator has accepted the loss, or on
        a single broker, whose files do not come back while it runs (G10 in docs/reference/guarantees.md).
        """
        while True:
            log = StateLog(self._store, partition, self._context.config.connection_queue_size_bytes)
            await log.load()
            if log.gap is None:
                return log
            if is_accepted([log.gap], self._logs.topics.config):
                log.accept_loss()
                return log
            if self._logs.alone:
                report_gaps(self._store, partition, [log.gap])
                return log
            await wait_for_rows(self._store, partition, [log.gap])

    async def _load(self, partition: TopicPartition) -> QueueCoordinator:
        """Load the queues whose state is in a partition of the queues' topic, and return their running coordinator."""
        log = await self._read_log(partition)
        # After the log is read: then every topic and queue in it is known, whichever broker created it.
        await self._logs.topics.refresh()
        await self._context.group_settings.reload()
        await self._registry.reload()
        # The topic may have been created with another number of partitions than this broker would choose.
        self.coordinators.partition_count = self._logs.topics.get(QUEUES_TOPIC).partition_count
        groups = [group for group in self._registry if self.coordinators.partition_of(group) == partition]
        entries = {(group, topic): one for group in groups for topic, one in self._registry.of_group(group).items()}

        coordinator = QueueCoordinator(log, self._context)
        try:
            await coordinator.start(entries)
        except BaseException:
            coordinator.close()
            raise
        return coordinator

    async def _copy_settings(self, group: str) -> None:
        """Store a group's changed settings with its queues on this broker."""
        for coordinator in self.coordinators.all().values():
            await coordinator.copy_settings(group)

    def pending_work(self) -> PendingWork:
        """Estimate what the unfinished jobs of this broker's queues have yet to store."""
        return self._pending_work.of(self.coordinators.all().values())

    async def letter_topics_of(self, topic: str) -> list[str]:
        """The dead-letter topics that are deleted together with a topic. Raises: Unavailable."""
        return await automatic_topics_of(self._context, topic)

    async def tidy(self, topic: str | None = None) -> None:
        """Do the periodic work of this broker's queues, or only of the queues that use `topic`.

        This also deletes the queues whose topics have been deleted.
        """
        for coordinator in self.coordinators.all().values():
            await coordinator.tidying.run(topic)

    async def _tidy_forever(self) -> None:
        """At intervals, do the periodic work of the queues and update their holds on retention.

        The first rounds come sooner, so that the queues have released their records by the first pass of retention. A
        broker in a short script has no later pass.
        """
        for pause_s in chain(repeat(_TIDY_INTERVAL_S / 4, 3), repeat(_TIDY_INTERVAL_S)):
            await asyncio.sleep(pause_s)
            await self.tidy()
            await self._release_points.holds.update_all()

    async def _renew_holds(self, topics: list[str]) -> None:
        """Pass a queue's request on to `ReleasePoints`, which can be made only after the queues' context."""
        await self._release_points.renew_all_holds(topics)
