"""Lists jobs, finds single jobs by their ids or uuids, and waits for their ends."""

from collections.abc import Sequence
from contextlib import suppress

from logmq.broker.queues.coordination.coordinator import QueueCoordinator
from logmq.broker.queues.core.context import QueueContext
from logmq.broker.queues.lookup.by_uuid import UuidLookup
from logmq.broker.queues.lookup.originals import locate_kept, with_kept_record
from logmq.broker.queues.lookup.parents import parents_of, report_parents
from logmq.broker.queues.operations.preconditions import Preconditions
from logmq.broker.queues.operations.workers import WAIT_SLICE_MS
from logmq.broker.queues.tools.admin import bring_up_to_date
from logmq.broker.queues.tools.listing import list_jobs
from logmq.broker.queues.tools.waiting import ended_jobs, wait_for_job
from logmq.broker.tables.coordinators import Coordinators
from logmq.broker.tables.routing import routed
from logmq.config.groups import is_task_queue
from logmq.errors import InvalidJobRequest, UnknownGroup, UnknownJob, UnknownQueue, UnknownTopic
from logmq.limits import JOBS_LISTED_MAX
from logmq.runtime.transit import Share
from logmq.runtime.turns import in_turns
from logmq.wire.job_state import (
    CountedState,
    states_from_wire,
    states_to_wire,
)
from logmq.wire.jobs import (
    JobId,
    JobReport,
    JobState,
    ParentReports,
    check_range,
)
from logmq.wire.protocol import CLIENT_TOO_OLD

_UUIDS_PER_STEP = 1_000


class JobLookups:
    """Works for every group of a cluster, on any broker. Not thread-safe. Callers check the client's rights.

    The methods that take a group also raise InvalidGroupName, NotCoordinator, CoordinatorLoading and Unavailable.
    """

    def __init__(
        self, coordinators: Coordinators[QueueCoordinator], preconditions: Preconditions, context: QueueContext
    ) -> None:
        self.coordinators = coordinators
        self._preconditions = preconditions
        self._context = context
        self._logs = context.logs
        self._registry = context.registry

    # -- by state or by id ---------------------------------------------------------------------------------------------

    async def jobs(
        self,
        group: str,
        topic: str,
        state: CountedState,
        after: JobId | None = None,
        count_max: int = 100,
    ) -> list[JobReport]:
        """The jobs in a state that follow the id `after`, with their messages. Only an empty list means the end.

        Of a long backlog without priorities, only the ready jobs that the queue has read are listed.
        Raises: UnknownGroup, UnknownQueue, UnknownTopic, InvalidJobRequest.
        """
        check_range("the number of jobs", count_max, 1, JOBS_LISTED_MAX)
        await self._preconditions.check_exists(group)
        # Between brokers, both delayed and waiting jobs have the state DELAYED, and a flag says which are meant.
        (wire_state,), are_waiting = states_to_wire([state])
        return await self._jobs(group, topic, wire_state, after, count_max, are_waiting)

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
        served = self.coordinators.of(group).find(group, topic)
        listed_state, *others = states_from_wire([state], are_waiting)  # DELAYED without the flag gives two states
        if others:  # a broker of 0.15 asks for both delayed and waiting jobs only for a client of 0.14
            raise InvalidJobRequest(CLIENT_TOO_OLD)
        return await list_jobs(served, listed_state, after, count_max)

    async def job(
        self, group: str, topic: str, id: JobId, wait_ms: int = 0, *, with_history: bool = False
    ) -> JobReport:
        """Return a job's report with its message and result. Wait up to `wait_ms` for the job to finish or fail.

        Durability: if the job is reported as finished or failed, that is stored.

        Raises: UnknownGroup, UnknownQueue, UnknownTopic, UnknownJob, InvalidJobRequest.
        """
        await self._preconditions.check_exists(group)
        clock = self._context.clock
        deadline_s = clock.monotonic() + wait_ms / 1000
        while True:  # a long wait is made in slices, each within the time that a broker has to answer another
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
        with Share(self._context.logs.transit.answers) as share:  # the memory for the job's message and result
            job = await wait_for_job(served, id, wait_ms, share, with_history=with_history)
            # The job has left its queue, and nothing says how it has ended.
            has_no_record = job.state is None and job.ended is None and job.outcome is None
            # The record of a tree's root, or of a duplicate, may have been kept beyond its retention.
            if has_no_record:
                queues = coordinator.gate_of(group).queues()  # all open queues of the group
                job = await with_kept_record(queues, served, job, with_history=with_history)
            if job.has_ended:
                await coordinator.log.flush_end(served.queue.state.number, id)
        return job

    async def ended_jobs(self, group: str, topic: str, ids: list[JobId], wait_ms: int) -> list[JobId]:
        """Wait until any of these distinct jobs has finished or failed, and return the ids of all such jobs.

        The wait ends after `wait_ms` or `WAIT_SLICE_MS`, whichever is shorter. Only `job` tells whether a job exists,
        and whether its end is durable.

        Raises: UnknownGroup, UnknownQueue, UnknownTopic, InvalidJobRequest.
        """
        await self._preconditions.check_exists(group)
        return await self._ended_jobs(group, topic, ids, min(wait_ms, WAIT_SLICE_MS))

    @routed("queues.ended_jobs")
    async def _ended_jobs(self, group: str, topic: str, ids: list[JobId], wait_ms: int) -> list[JobId]:
        """On the group's coordinator, wait up to `wait_ms` for any of these jobs to end, and return the ended ones."""
        return await ended_jobs(self.coordinators.of(group).find(group, topic), ids, wait_ms)

    async def parents(self, group: str, topic: str, id: JobId, start: int, *, with_results: bool) -> ParentReports:
        """Return a page of reports on the parents of a job, beginning with the parent at the index `start`.

        Durability: if a parent is reported as ended, that is stored.

        Raises: UnknownGroup, UnknownQueue, UnknownTopic, UnknownJob, InvalidJobRequest.
        """
        await self._preconditions.check_exists(group)
        return await self._parents(group, topic, id, start, with_results)

    @routed("queues.parents")
    async def _parents(self, group: str, topic: str, id: JobId, start: int, with_results: bool) -> ParentReports:
        """On the group's coordinator, look up a page of a job's parents, and wait until their states are stored."""
        coordinator = self.coordinators.of(group)
        served = coordinator.find(group, topic)
        await bring_up_to_date(served)
        uuids = await parents_of(served, id)
        page_uuids = uuids[start : start + JOBS_LISTED_MAX]
        queues = coordinator.gate_of(group).queues()  # a parent may be in any open queue of the group
        reports = await report_parents(queues, page_uuids, with_results=with_results)
        await coordinator.log.flush()
        return ParentReports(reports, len(uuids))

    # -- by uuid -------------------------------------------------------------------------------------------------------

    async def topics_of(self, group: str, first: str | None) -> list[str]:
        """The topics for which a group has queues, beginning with `first`. Raises: UnknownGroup."""
        if not self._logs.alone and first not in self._registry.of_group(group):
            await self._logs.topics.refresh()  # another broker may have created a queue a moment ago
            await self._registry.reload()
        await self._preconditions.check_exists(group)
        return sorted(self._registry.of_group(group), key=lambda topic: (topic != first, topic))

    async def locate(self, group: str, topics: Sequence[str], uuid: str) -> tuple[str, JobId]:
        """The topic and the id of the job with a uuid, in the first of a group's queues for `topics` that has it.

        Raises: UnknownGroup, UnknownJob, InvalidJobRequest, Damaged.
        """
        await self._preconditions.check_exists(group)
        return await self._locate(group, list(topics), uuid)

    async def locate_all(self, group: str, topic: str, uuids: Sequence[str]) -> list[JobId]:
        """The ids of the jobs with these uuids in one queue, in their order. Raises: as `locate`."""
        await self._preconditions.check_exists(group)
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
            topics = [topic for topic in self._registry.of_group(group) if is_task_queue(group, topic)]
            if not topics:
                continue
            with suppress(UnknownGroup, UnknownQueue, UnknownTopic, UnknownJob):
                topic, id = await self.locate(group, topics, uuid)
                job = await self.job(group, topic, id)
                if not job.has_ended:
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
                served.queue.topic()  # raises if the topic is missing
                queues.append(served)

        # `with_outdated` would also find the jobs that their ids no longer lead to.
        lookup = UuidLookup(queues, with_results=False, with_outdated=False)
        traces = await lookup.locate(uuids)
        traces |= await lookup.later_jobs(traces)
        found = []
        for uuid in uuids:
            # If the lookup has not found the job, its record may have been kept beyond its retention.
            trace = traces.get(uuid) or await locate_kept(coordinator.gate_of(group).queues(), queues, uuid)
            if trace is None and lookup.damage:  # the errors of the reads that have failed
                raise lookup.damage[0]
            if trace is None:
                reasons = "it may be in another group or still in an outbox, or its record may have expired"
                raise UnknownJob(f"group {group} has no job {uuid}; {reasons}")
            found.append((trace.served.queue.state.topic, trace.id))
        return found
