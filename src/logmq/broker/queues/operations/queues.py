"""Starts and stops a broker's queues, and has the operations that inspect and change them.

They work for every group of a cluster, whichever broker they are called on. Those of workers are in workers.py.
"""

import asyncio
from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import suppress
from itertools import chain, repeat

from msgspec.structs import asdict, replace

from logmq.broker.queues.coordination.coordinator import QueueCoordinator
from logmq.broker.queues.core.chores import Chore
from logmq.broker.queues.core.context import QueueContext, QueueServices
from logmq.broker.queues.core.holds import Holds, PointsByOwner, may_delete
from logmq.broker.queues.core.index_tables import IndexTables
from logmq.broker.queues.letters.letter_topics import automatic_topics_of
from logmq.broker.queues.lookup.by_uuid import UuidLookup
from logmq.broker.queues.lookup.originals import locate_kept, with_kept_record
from logmq.broker.queues.lookup.parents import parents_of, report_parents
from logmq.broker.queues.messages.arrivals import TopicEnds
from logmq.broker.queues.messages.reading import JobReader
from logmq.broker.queues.operations.failures import FailureReports
from logmq.broker.queues.operations.pending_work import PendingWorkEstimate
from logmq.broker.queues.operations.preconditions import Preconditions
from logmq.broker.queues.operations.search import JobSearch
from logmq.broker.queues.operations.trees import TreeOperations
from logmq.broker.queues.operations.workers import WAIT_SLICE_MS, WorkerOperations
from logmq.broker.queues.serving.served import ServedQueue
from logmq.broker.queues.storing.state_log import StateLog
from logmq.broker.queues.tools.admin import bring_up_to_date, count_latest, sync_topics
from logmq.broker.queues.tools.keys import busiest_keys
from logmq.broker.queues.tools.listing import list_jobs
from logmq.broker.queues.tools.reports import queue_report
from logmq.broker.queues.tools.waiting import ended_jobs, wait_for_job
from logmq.broker.tables.coordinators import Coordinators
from logmq.broker.tables.gaps import is_accepted, report_gaps, wait_for_rows
from logmq.broker.tables.routing import routed, served
from logmq.config.groups import QueueSettings, for_queue, is_task_queue, queue_settings
from logmq.errors import InvalidJobRequest, LogMQError, UnknownGroup, UnknownJob, UnknownQueue, UnknownTopic
from logmq.limits import GROUP_PARTITION_COUNT, JOBS_LISTED_MAX
from logmq.model import QUEUES_TOPIC, TopicMetadata, TopicPartition
from logmq.runtime.transit import Share
from logmq.runtime.turns import in_turns, uninterrupted
from logmq.storage.engine import LogStore, PendingWork
from logmq.wire.http.queues import KeyList
from logmq.wire.jobs import (
    NOT_READY,
    NOT_RUNNING,
    JobId,
    JobReport,
    JobState,
    ParentReports,
    QueueHistory,
    QueueReport,
    check_range,
)

_TIDY_INTERVAL_S = 1.0
_FAILED_STOP_TIME_MAX_S = 0.1
"""An evicted broker stores nothing and learns of no new coordinator. It can only return jobs to a known one."""
_STOP_TIME_MAX_S = 2.0
_REPORTS_PER_TURN = 10
_UUIDS_PER_STEP = 1_000


class Queues:
    """The queues of all brokers. Not thread-safe. Callers check the client's rights, see `protocols/jobs.py`.

    The methods that take a group also raise InvalidGroupName, NotCoordinator, CoordinatorLoading and Unavailable.
    """

    def __init__(self, services: QueueServices, store: LogStore) -> None:
        """`store` must be this broker's own."""
        logs = services.logs
        router = logs.cluster.router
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
        reader = JobReader(logs, services.config)
        ends = TopicEnds(logs, reader, services.clock)
        self._context = QueueContext(
            **asdict(services),
            reader=reader,
            ends=ends,
            settings_of=self.settings_of,
            renew_holds=self._renew_all_holds,
            index_tables=IndexTables(services.config),
        )
        self._holds = Holds(self._context, store, self._all_release_points)
        self._pending_work = PendingWorkEstimate(self._context)
        self.preconditions = Preconditions(self.coordinators, self._context)
        self.workers = WorkerOperations(self.coordinators, self.preconditions, self._context, store)
        self.search = JobSearch(self.coordinators, self._context)
        self.failures = FailureReports(self.coordinators, self._context)
        self.trees = TreeOperations(self.coordinators, self.preconditions, self._context)
        self._settings: dict[tuple[str, str], QueueSettings] = {}
        """By group and topic."""
        self._shared_settings: dict[tuple[str, bool], QueueSettings] = {}
        """For the queues without limits of their own, by group and by whether they are task queues."""
        self._settings_version = -1
        self._tidying = Chore("the periodic work of queues", self._tidy_forever, store.metrics.problems)
        self._is_stopped = False
        self._registry.on_change(self._watch)
        if router is None:
            services.group_settings.on_altered(self._copy_settings)
        else:
            router.serve(self.workers)
            router.serve(self.search)
            router.serve(self.failures)
            router.serve(self.trees)

    async def start(self) -> None:
        """Load the queues that this broker coordinates, now and later on. Raises: DiskFull, Unavailable."""
        await self.coordinators.start()
        if len(self._registry):
            await self.coordinators.open()
        self._watch()

    def _watch(self) -> None:
        """Start the periodic work, once there are queues."""
        if len(self._registry) and not self._is_stopped:
            self._tidying.start()

    async def stop(self) -> None:
        """Store what is pending, such as the latest locks, and stop all background work."""
        self._is_stopped = True
        self._tidying.cancel()
        with suppress(TimeoutError):
            async with asyncio.timeout(_STOP_TIME_MAX_S if self._store.failure is None else _FAILED_STOP_TIME_MAX_S):
                flushes = [one.log.flush() for one in self.coordinators.all().values()]
                await asyncio.gather(*flushes, *self.workers.returning, return_exceptions=True)
        await self.coordinators.close()

    async def _read_log(self, partition: TopicPartition) -> StateLog:
        """Read the state of a partition's queues. In a cluster, wait for rows that cannot be read.

        Queues that continue from an earlier state repeat jobs. A single broker continues nevertheless (G10), since its
        files do not come back while it runs.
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
        self.coordinators.partition_count = self._logs.topics.get(QUEUES_TOPIC).partition_count
        groups = [group for group in self._registry if self.coordinators.partition_of(group) == partition]
        coordinator = QueueCoordinator(log, self._context)
        try:
            await coordinator.start(
                {(group, topic): one for group in groups for topic, one in self._registry.of_group(group).items()}
            )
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

    def settings_of(self, group: str, topic: str = "") -> QueueSettings:
        """Return the settings in force for a group, or with `topic` for one of its queues.

        For a group that has queues, the same object is returned until a setting or the entry of a queue changes.
        """
        if (version := self._context.group_settings.version + self._registry.altered_version) != self._settings_version:
            self._settings_version = version
            self._settings = {}
            self._shared_settings = {}
        return self._settings.get((group, topic)) or self._find_settings(group, topic)

    def _find_settings(self, group: str, topic: str) -> QueueSettings:
        """Work out the settings of a queue, and remember them if its group has queues."""
        of_group = self._context.group_settings.own(group)
        values = for_queue(of_group, topic)
        has_tasks = is_task_queue(group, topic)
        kafka_only = self._registry.is_kafka_only(group)
        settings = queue_settings(values, self._context.config, kafka_only=kafka_only)
        if settings.records == "auto" and has_tasks and not kafka_only:
            settings = replace(settings, records="true", records_only_tasks=True)

        if self._registry.of_group(group):
            if values == of_group:
                settings = self._shared_settings.setdefault((group, has_tasks), settings)
            self._settings[group, topic] = settings
        return settings

    # -- creating queues -----------------------------------------------------------------------------------------------

    async def open(self, group: str, topic: str, *, is_kafka: bool = False) -> None:
        """Create a group's queue for a topic, unless it exists. From then on, no job of the topic is missed.

        Durability: when it returns. Raises: UnknownTopic, InternalTopic, GroupInUse, TooManyQueues, DiskFull.
        """
        await self.preconditions.prepare(group, [topic])
        await self._open(group, topic, is_kafka)

    @routed("queues.open")
    async def _open(self, group: str, topic: str, is_kafka: bool) -> None:
        """On the group's coordinator, create the queue for a topic unless it exists."""
        await self.coordinators.of(group).open(group, topic, is_kafka=is_kafka)

    @routed("queues.lift_limit")
    async def lift_limit(self, group: str, topic: str) -> None:
        """Let a queue hold its topic back for as long as it needs. Durability: when it returns. Raises: DiskFull."""
        await self.coordinators.of(group).lift_limit(group, topic)

    async def start_at_loss(self, group: str, topic: TopicMetadata) -> None:
        """Recreate a Kafka group's queue that the broker has lost, starting at the offsets where data was lost.

        A new queue that started at `latest` would skip the jobs sent since then. This does nothing if the group does
        not start at `latest`, or if no data was ever lost. It raises the errors of `seek`.
        """
        epochs = self._logs.epochs
        if epochs.loss.epoch and self.settings_of(group).start == "latest":
            ends = {index: epochs.end_of(epochs.loss.epoch - 1, topic, index) for index in range(topic.partition_count)}
            if offsets := {index: end.offset for index, end in ends.items() if end is not None}:
                await self.seek(group, topic.name, offsets, is_kafka=True)

    # -- looking at queues ---------------------------------------------------------------------------------------------

    async def reports(
        self, group: str, topic: str | None = None, *, counts_latest: bool = False, lists_tasks: bool = False
    ) -> list[QueueReport]:
        """The queues of a group in the order of their topics, or only the one for `topic`; empty if there is none.

        With `counts_latest`, the outcomes and durations by task are `Activity.totals`, up to this moment.
        With `lists_tasks`, the reports have the tasks of each worker.
        """
        try:
            await self.preconditions.check_exists(group)
        except UnknownGroup:
            return []
        return await self._reports(group, topic, counts_latest, lists_tasks)

    @routed("queues.reports")
    async def _reports(
        self, group: str, topic: str | None = None, counts_latest: bool = False, lists_tasks: bool = False
    ) -> list[QueueReport]:
        """On the group's coordinator, bring the group's queues up to date and return their reports."""
        if counts_latest:
            await count_latest(self.coordinators.of(group).of_group(group, topic))
        await sync_topics(self.coordinators.of(group).of_group(group, topic))
        reports = []
        async for one in in_turns(self.coordinators.of(group).of_group(group, topic), _REPORTS_PER_TURN):
            with suppress(UnknownTopic):
                await bring_up_to_date(one, syncs=False)
                report = queue_report(one, lists_tasks=lists_tasks)
                if counts_latest:
                    report = replace(report, tasks=await one.results.summaries.activity.totals())
                    if one.queue.closed is not None:  # it has forgotten its counts meanwhile
                        raise one.queue.closed
                reports.append(report)
        return reports

    async def all_reports(self) -> list[QueueReport]:
        """All queues of the cluster, by group and topic. Raises: RetriableError: some cannot be reached."""
        router = self.coordinators.router
        others = [] if router is None else await router.call_others(self.reports_here)
        found = [report for reports in (await self.reports_here(), *others) for report in reports]
        if router is not None:  # a coordinator may be silent, or still be loading
            for group in set(self._registry) - {report.group for report in found}:
                found += await self.reports(group)
        return sorted(found, key=lambda report: (report.group, report.topic))

    @served("queues.reports_here")
    async def reports_here(self) -> list[QueueReport]:
        """The queues that this broker coordinates, without waiting for other brokers or for a backlog."""
        reports = []
        async for one in in_turns(self._here()):
            with suppress(LogMQError):  # it was deleted or handed over a moment ago
                if self._logs.alone and not one.queue.awaits_topic:
                    await one.intake.read_latest()
                one.queue.advance()
                reports.append(queue_report(one))
        return reports

    def taken_counts_here(self) -> Counter[str]:
        """How many jobs this broker has handed out for each group whose queues it has."""
        counts: Counter[str] = Counter()
        for one in self._here():
            counts[one.queue.state.group] += one.queue.counters.taken
        return counts

    def _here(self) -> list[ServedQueue]:
        """All queues that this broker coordinates."""
        return [one for coordinator in self.coordinators.all().values() for one in coordinator]

    async def jobs(
        self,
        group: str,
        topic: str,
        state: JobState,
        after: JobId | None = None,
        count_max: int = 100,
        *,
        are_waiting: bool | None = None,
    ) -> list[JobReport]:
        """The jobs in a state that follow the id `after`, with their messages. Only an empty list means the end.

        Of a long backlog without priorities, only the ready jobs that the queue has read are listed.
        Among the delayed jobs, `are_waiting` selects those that wait for a key or a parent, or the others.
        Raises: UnknownGroup, UnknownQueue, UnknownTopic, InvalidJobRequest.
        """
        check_range("the number of jobs", count_max, 1, JOBS_LISTED_MAX)
        await self.preconditions.check_exists(group)
        return await self._jobs(group, topic, state, after, count_max, are_waiting)

    @routed("queues.jobs")
    async def _jobs(
        self,
        group: str,
        topic: str,
        state: JobState,
        after: JobId | None,
        count_max: int,
        are_waiting: bool | None = None,
    ) -> list[JobReport]:
        """On the group's coordinator, list up to `count_max` jobs in a state that follow the id `after`."""
        return await list_jobs(self.coordinators.of(group).find(group, topic), state, after, count_max, are_waiting)

    async def busiest_keys(self, group: str, topic: str, count_max: int) -> KeyList:
        """The exclusive keys for which the most jobs of a queue wait, each with its first job. Secrets are masked.

        Raises: UnknownGroup, UnknownQueue, UnknownTopic.
        """
        await self.preconditions.check_exists(group)
        return await self._busiest_keys(group, topic, count_max)

    @routed("queues.busiest_keys")
    async def _busiest_keys(self, group: str, topic: str, count_max: int) -> KeyList:
        """On the group's coordinator, find up to `count_max` keys with the longest backlogs in a queue."""
        return await busiest_keys(self.coordinators.of(group).find(group, topic), count_max)

    async def job(
        self, group: str, topic: str, id: JobId, wait_ms: int = 0, *, with_history: bool = False
    ) -> JobReport:
        """Return a job's report with its message and result. Wait up to `wait_ms` for the job to be finished or dead.

        Durability: if the job is reported as finished or dead, that is stored.

        Raises: UnknownGroup, UnknownQueue, UnknownTopic, UnknownJob, InvalidJobRequest.
        """
        await self.preconditions.check_exists(group)
        clock = self._context.clock
        deadline_s = clock.monotonic() + wait_ms / 1000
        while True:
            job = await self._job(group, topic, id, min(wait_ms, WAIT_SLICE_MS), with_history)
            wait_ms = round((deadline_s - clock.monotonic()) * 1000)
            if wait_ms <= 0 or job.has_ended:
                return job

    @routed("queues.job")
    async def _job(self, group: str, topic: str, id: JobId, wait_ms: int = 0, with_history: bool = False) -> JobReport:
        """On the group's coordinator, wait up to `wait_ms` for a job to end, and return its report.

        Durability: an end is reported only once it is stored.
        """
        coordinator = self.coordinators.of(group)
        served = coordinator.find(group, topic)
        with Share(self._context.logs.transit.answers) as share:
            job = await wait_for_job(served, id, wait_ms, share, with_history=with_history)
            if job.state is None and job.ended is None and job.outcome is None:
                job = await with_kept_record(
                    coordinator.gate_of(group).queues(), served, job, with_history=with_history
                )
            if job.has_ended:
                await coordinator.log.flush_end(served.queue.state.number, id)
        return job

    async def topics_of(self, group: str, first: str | None) -> list[str]:
        """The topics for which a group has queues, beginning with `first`. Raises: UnknownGroup."""
        if not self._logs.alone and first not in self._registry.of_group(group):
            await self._logs.topics.refresh()  # another broker may have created a queue a moment ago
            await self._registry.reload()
        await self.preconditions.check_exists(group)
        return sorted(self._registry.of_group(group), key=lambda topic: (topic != first, topic))

    async def locate(self, group: str, topics: Sequence[str], uuid: str) -> tuple[str, JobId]:
        """The topic and the id of the job with a uuid, in the first of a group's queues for `topics` that has it.

        Raises: UnknownGroup, UnknownJob, InvalidJobRequest, Damaged.
        """
        await self.preconditions.check_exists(group)
        return await self._locate(group, list(topics), uuid)

    async def locate_all(self, group: str, topic: str, uuids: Sequence[str]) -> list[JobId]:
        """The ids of the jobs with these uuids in one queue, in their order. Raises: as `locate`."""
        await self.preconditions.check_exists(group)
        ids = []
        async for start in in_turns(range(0, len(uuids), _UUIDS_PER_STEP), 1):
            found = await self._locate_all(group, [topic], list(uuids[start : start + _UUIDS_PER_STEP]))
            ids += [id for _, id in found]
        return ids

    async def has_unfinished_task(self, uuid: str) -> bool:
        """Whether a task queue of any group has an unfinished job with this uuid. Raises: as `locate`."""
        if not self._logs.alone:
            await self._registry.reload()
        async for group in in_turns(list(self._registry)):
            if topics := [topic for topic in self._registry.of_group(group) if is_task_queue(group, topic)]:
                with suppress(UnknownGroup, UnknownQueue, UnknownTopic, UnknownJob):
                    topic, id = await self.locate(group, topics, uuid)
                    if not (await self.job(group, topic, id)).has_ended:
                        return True
        return False

    @routed("queues.locate")
    async def _locate(self, group: str, topics: list[str], uuid: str) -> tuple[str, JobId]:
        """On the group's coordinator, find a job by its uuid in the queues for `topics`."""
        (found,) = await self._locate_all(group, topics, [uuid])
        return found

    @routed("queues.locate_all")
    async def _locate_all(self, group: str, topics: list[str], uuids: list[str]) -> list[tuple[str, JobId]]:
        """On the group's coordinator, find jobs by their uuids in the queues for `topics`. Returns topics and ids.

        If a job is not found and part of the data is unreadable, this raises Damaged instead of UnknownJob.
        """
        coordinator = self.coordinators.of(group)
        queues = []
        for topic in topics:
            with suppress(UnknownQueue, UnknownTopic):
                served = coordinator.find(group, topic)
                served.queue.topic()
                queues.append(served)

        lookup = UuidLookup(queues, with_results=False, with_outdated=False)
        traces = await lookup.locate(uuids)
        found = []
        for uuid in uuids:
            trace = traces.get(uuid) or await locate_kept(coordinator.gate_of(group).queues(), queues, uuid)
            if trace is None:
                reasons = "it may be in another group or still in an outbox, or its record may have expired"
                raise lookup.damage[0] if lookup.damage else UnknownJob(f"group {group} has no job {uuid}; {reasons}")
            found.append((trace.served.queue.state.topic, trace.id))
        return found

    async def parents(self, group: str, topic: str, id: JobId, start: int, *, with_results: bool) -> ParentReports:
        """Return a page of reports on the parents of a job, beginning with the parent at the index `start`.

        Durability: if a parent is reported as ended, that is stored.

        Raises: UnknownGroup, UnknownQueue, UnknownTopic, UnknownJob, InvalidJobRequest.
        """
        await self.preconditions.check_exists(group)
        return await self._parents(group, topic, id, start, with_results)

    @routed("queues.parents")
    async def _parents(self, group: str, topic: str, id: JobId, start: int, with_results: bool) -> ParentReports:
        """On the group's coordinator, look up a page of a job's parents, and wait until their states are stored."""
        coordinator = self.coordinators.of(group)
        served = coordinator.find(group, topic)
        await bring_up_to_date(served)
        uuids = await parents_of(served, id)
        some = uuids[start : start + JOBS_LISTED_MAX]
        reports = await report_parents(coordinator.gate_of(group).queues(), some, with_results=with_results)
        await coordinator.log.flush()
        return ParentReports(reports, len(uuids))

    async def ended_jobs(self, group: str, topic: str, ids: list[JobId], wait_ms: int) -> list[JobId]:
        """Wait until any of these distinct jobs is finished or dead, and return the ids of all such jobs.

        The wait ends after `wait_ms` or `WAIT_SLICE_MS`, whichever is shorter. Only `job` tells whether a job exists,
        and whether its end is durable.

        Raises: UnknownGroup, UnknownQueue, UnknownTopic, InvalidJobRequest.
        """
        await self.preconditions.check_exists(group)
        return await self._ended_jobs(group, topic, ids, min(wait_ms, WAIT_SLICE_MS))

    @routed("queues.ended_jobs")
    async def _ended_jobs(self, group: str, topic: str, ids: list[JobId], wait_ms: int) -> list[JobId]:
        """On the group's coordinator, wait up to `wait_ms` for any of these jobs to end, and return the ended ones."""
        return await ended_jobs(self.coordinators.of(group).find(group, topic), ids, wait_ms)

    async def history(self, group: str, topic: str) -> QueueHistory:
        """A queue's attempts over time, since it was loaded. Raises: UnknownGroup, UnknownQueue, UnknownTopic."""
        await self.preconditions.check_exists(group)
        return await self._history(group, topic)

    @routed("queues.history")
    async def _history(self, group: str, topic: str) -> QueueHistory:
        """On the group's coordinator, sample a queue's current counters and return its history."""
        served = self.coordinators.of(group).find(group, topic)
        now_ms = self._context.clock.now_ms()
        served.history.sample(served.queue.counters, now_ms)
        return served.history.report(now_ms)

    # -- changing queues -----------------------------------------------------------------------------------------------

    async def set_paused(self, group: str, topic: str, is_paused: bool) -> None:
        """Stop handing out a queue's jobs, or start again.

        Durability: when it returns. Raises: UnknownGroup, UnknownQueue, UnknownTopic, DiskFull.
        """
        await self.preconditions.check_exists(group)
        await self._set_paused(group, topic, is_paused)

    @routed("queues.set_paused")
    async def _set_paused(self, group: str, topic: str, is_paused: bool) -> None:
        """On the group's coordinator, pause or resume a queue. Cancelling the caller does not stop this."""
        await uninterrupted(self.coordinators.of(group).set_paused(group, topic, is_paused))

    async def override_limits(self, group: str, changes: Mapping[str, str | None]) -> None:
        """Change those settings of a group that override limits, and return when its queues use them.

        Durability: when it returns. Raises: as `GroupSettings.alter`.
        """
        await self._context.group_settings.alter(group, changes)
        with suppress(UnknownGroup):  # its first queue will find them
            await self.preconditions.check_exists(group)
            await self._adopt_settings(group)

    @routed("queues.adopt_settings")
    async def _adopt_settings(self, group: str) -> None:
        """On the group's coordinator, let the group's queues use the settings that another broker may have stored."""
        if not self._logs.alone:
            await self._logs.topics.refresh()
            await self._context.group_settings.reload()
        for one in self.coordinators.of(group).of_group(group):
            one.queue.advance()

    async def retry(
        self,
        group: str,
        topic: str,
        ids: Sequence[JobId] | None,
        states: Sequence[JobState] = NOT_READY,
        request_id: str = "",
        other_topics: Sequence[str] = (),
        *,
        is_fresh: bool = False,
        are_waiting: bool | None = None,
        is_out_of_order: bool = False,
    ) -> int:
        """Make dead or delayed jobs ready now, for this group only. Returns the number of those jobs.

        With `ids`, either all of those jobs are retried or none is. With None, all jobs in `states` are retried. A dead
        job starts again with its first attempt. With `is_fresh`, the jobs lose their bookmarks. The id of a merged call
        stands for its original, which may be in the queue for one of `other_topics`. A call that repeats the
        `request_id` of a successful call gets that call's result. Among the delayed jobs, `are_waiting` selects either
        those that wait for a key or a parent, or the others. Only with `is_out_of_order` may a dead job follow later
        jobs of its key.

        Durability: when it returns.

        Raises: UnknownGroup, UnknownQueue, UnknownTopic, UnknownJob, JobFinished, WrongJobState, JobOvertaken,
        InvalidJobRequest.
        """
        _check_states(states, NOT_READY, "retried")
        await self.preconditions.check_exists(group)
        named = None if ids is None else list(ids)
        return await self._retry(
            group, topic, named, list(states), request_id, tuple(other_topics), is_fresh, are_waiting, is_out_of_order
        )

    @routed("queues.retry", once=True)
    async def _retry(
        self,
        group: str,
        topic: str,
        ids: list[JobId] | None,
        states: list[JobState],
        request_id: str = "",
        other_topics: tuple[str, ...] = (),
        is_fresh: bool = False,
        are_waiting: bool | None = None,
        is_out_of_order: bool = False,
    ) -> int:
        """On the group's coordinator, make dead or delayed jobs ready, and return their number."""
        coordinator = self.coordinators.of(group)
        return await coordinator.retry(
            group,
            topic,
            ids,
            set(states),
            request_id,
            other_topics=other_topics,
            is_fresh=is_fresh,
            are_waiting=are_waiting,
            is_out_of_order=is_out_of_order,
        )

    async def cancel(
        self,
        group: str,
        topic: str,
        ids: Sequence[JobId] | None,
        states: Sequence[JobState] = NOT_RUNNING,
        request_id: str = "",
        *,
        are_waiting: bool | None = None,
    ) -> int:
        """Drop jobs, for this group only. Returns how many there were.

        With `ids`, the `states` may include RUNNING. Such a job is dropped when its attempt ends, in whichever way.

        Arguments, durability and errors are those of `retry` and `open`: a missing queue is created, so that a job can
        be cancelled before the first worker starts. Dead letters stay in their topic.
        """
        _check_states(states, NOT_RUNNING if ids is None else list(JobState), "cancelled")
        await self.preconditions.prepare(group, [topic])
        return await self._cancel(
            group, topic, None if ids is None else list(ids), list(states), request_id, are_waiting
        )

    @routed("queues.cancel", once=True)
    async def _cancel(
        self,
        group: str,
        topic: str,
        ids: list[JobId] | None,
        states: list[JobState],
        request_id: str = "",
        are_waiting: bool | None = None,
    ) -> int:
        """On the group's coordinator, drop the jobs with these ids or in these states, and return their number."""
        return await self.coordinators.of(group).cancel(
            group, topic, ids, set(states), request_id, are_waiting=are_waiting
        )

    async def seek(self, group: str, topic: str, offsets: Mapping[int, int], *, is_kafka: bool = False) -> None:
        """Let a queue continue at these offsets, by partition: earlier messages count as done, later ones as new.

        A missing queue is created. Durability: when it returns.
        Raises: GroupHasMembers (jobs are running or workers waiting), UnknownPartition, OffsetOutOfRange; as `open`.
        """
        await self.preconditions.prepare(group, [topic])
        await self._logs.sync_acknowledged(TopicPartition(topic, index) for index in offsets)
        await self._seek(group, topic, dict(offsets), is_kafka)

    @routed("queues.seek", once=True)
    async def _seek(self, group: str, topic: str, offsets: dict[int, int], is_kafka: bool) -> None:
        """On the group's coordinator, move a queue to these offsets. Cancelling the caller does not stop this."""
        await uninterrupted(self.coordinators.of(group).seek(group, topic, offsets, is_kafka=is_kafka))

    async def delete(self, group: str, topic: str | None = None) -> None:
        """Delete a group's queue for one topic, or all its queues. Dead letters stay in their topic.

        Durability: when it returns. Raises: UnknownGroup, UnknownQueue, UnknownTopic, GroupHasMembers.
        """
        await self.preconditions.check_exists(group)
        await self._delete(group, topic)
        if not self._logs.alone:
            await self._logs.topics.refresh()
            await self._registry.reload()

    @routed("queues.delete", once=True)
    async def _delete(self, group: str, topic: str | None) -> None:
        """On the group's coordinator, delete one queue or all queues. Cancelling the caller does not stop this."""
        await uninterrupted(self.coordinators.of(group).delete(group, topic))

    async def letter_topics_of(self, topic: str) -> list[str]:
        """The dead-letter topics that are deleted together with a topic. Raises: Unavailable."""
        return await automatic_topics_of(self._context, topic)

    # -- in the background ---------------------------------------------------------------------------------------------

    async def tidy(self, topic: str | None = None) -> None:
        """Do the periodic work of this broker's queues, or only of the queues that use `topic`.

        This also deletes the queues whose topics have been deleted.
        """
        for coordinator in self.coordinators.all().values():
            await coordinator.tidy(topic)

    async def _tidy_forever(self) -> None:
        """At intervals, do the periodic work of the queues and update their holds on retention.

        The first rounds come sooner, so that the queues have released their records by the first pass of retention. A
        broker in a short script has no later pass.
        """
        for pause_s in chain(repeat(_TIDY_INTERVAL_S / 4, 3), repeat(_TIDY_INTERVAL_S)):
            await asyncio.sleep(pause_s)
            await self.tidy()
            await self._holds.update_all()

    async def _renew_all_holds(self, topics: list[str]) -> None:
        """Have all brokers ask for the release points of these topics now, if anything may be deleted from them."""
        known = filter(None, map(self._logs.topics.by_name.get, topics))
        if names := [topic.name for topic in known if may_delete(topic)]:
            await self._renew_holds(names)
            if self.coordinators.router is not None:
                await self.coordinators.router.call_others(self._renew_holds, names)

    @served("queues.renew_holds")
    async def _renew_holds(self, topics: list[str]) -> None:
        """Ask for the release points of those of these topics that this broker leads."""
        await self._holds.update(topics)

    async def _all_release_points(self, topics: list[str]) -> PointsByOwner:
        """Ask all brokers how far their queues have released these topics."""
        found = await self._release_points(topics)
        router = self.coordinators.router
        for answer in [] if router is None else await router.call_others(self._release_points, topics):
            for topic, by_group in answer.items():
                for group, offsets in by_group.items():  # two brokers answer while a group moves between them
                    _lower(found[topic], group, offsets)
        return found

    @served("queues.start_offsets")
    async def _release_points(self, topics: list[str]) -> PointsByOwner:
        """Return how far this broker's queues have released these topics."""
        found: PointsByOwner = {topic: {} for topic in topics}
        asked = set(topics)
        async for one in in_turns([one for one in self._here() if self._owns_any(one, asked)]):
            for topic, offsets in one.release_points.get().items():
                if topic in found:
                    _lower(found[topic], one.queue.state.group, offsets)
        return found

    def _owns_any(self, one: ServedQueue, topics: set[str]) -> bool:
        state = one.queue.state
        return state.topic in topics or not topics.isdisjoint(self._registry.written_by(state.group, state.topic))


def _lower(points: dict[str, dict[int, int]], group: str, offsets: dict[int, int]) -> None:
    """Enter a group's release points for a topic. If the group has some already, the lower ones count."""
    known = points.get(group, offsets)
    points[group] = {index: min(offset, known.get(index, 0)) for index, offset in offsets.items()}


def _check_states(states: Sequence[JobState], allowed: Sequence[JobState], action: str) -> None:
    """Raise InvalidJobRequest if `states` is empty, or has a state that is not in `allowed`."""
    if not states or not set(states) <= set(allowed):
        raise InvalidJobRequest(f"only jobs that are {' or '.join(state.word for state in allowed)} can be {action}")
