"""Tells the tools which jobs are at the gate, and what each of them waits for.

A job there is *delayed* if it waits only for its due time. Any other is *waiting*: for a parent, a key or a place.
The gate's `keys_and_places` has the cleared jobs: `delayed` those that are not due, `exclusion` those with exclusive
keys, and `limits` those with limits.
"""

import asyncio
from collections.abc import Callable
from itertools import islice

from logmq.broker.queues.core.busy_key import BusyKey
from logmq.broker.queues.core.group import GatedJobsView
from logmq.broker.queues.core.key_rates import KeyRates
from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.core.steps import JOBS_PER_STEP
from logmq.broker.queues.gate.busy_keys import busiest_keys
from logmq.broker.queues.gate.conditions import GateSteps
from logmq.broker.queues.gate.jobs import Source
from logmq.broker.queues.state.job_list import NEVER, DueList, Entry, JobList
from logmq.runtime.clock import Clock
from logmq.wire.jobs import JobId

_UNEXAMINED = "the broker to look at its conditions"


class GatedJobs(GatedJobsView):
    """A view of one group's gate. It changes nothing."""

    def __init__(self, steps: Callable[[], GateSteps], rates: KeyRates, clock: Clock) -> None:
        """`steps` returns the gate's present steps."""
        self._steps = steps
        self._rates = rates
        self._clock = clock

    # -- one job -------------------------------------------------------------------------------------------------------

    def waits_for(self, queue: Queue, id: JobId) -> str:
        """In words, the parents, the holder of an exclusive key or the place for which a gated job waits, if any."""
        steps = self._steps()
        source = Source(queue, id.partition)
        # A job that is not cleared and watches no parent has yet to be examined.
        if not source.jobs.cleared.get(id.offset):
            return steps.dependencies.waits_for(source, id.offset) or _UNEXAMINED
        if steps.keys_and_places.limits.is_in_line(source, id.offset):
            return self._with_pause("a place in its limit", source, id.offset)

        holder = self._holder_before(source, id.offset)
        if holder is None:  # as for a job that is only delayed
            return ""
        holder_source, holder_offset = holder
        return _same_key(JobId(holder_source.partition, holder_offset))

    async def explain(self, queue: Queue, id: JobId) -> str:
        """Name the limit in which a gated job waits for a place, or the holder of its exclusive key by its uuid.

        That takes a read. Empty if the job waits for neither.
        """
        steps = self._steps()
        source = Source(queue, id.partition)
        if steps.keys_and_places.limits.is_in_line(source, id.offset):
            jobs = await steps.read_jobs(source, [id.offset])
            for job in jobs:  # none if the message cannot be read
                if job.keys.limit is not None:
                    return self._with_pause(f"a place in the limit {job.keys.limit.name!r}", source, id.offset)
            return ""

        holder = self._holder_before(source, id.offset)
        if holder is None:
            return ""
        holder_source, holder_offset = holder
        jobs = await steps.read_jobs(holder_source, [holder_offset])
        for job in jobs:  # none if the message cannot be read
            if job.uuid:
                return _same_key(job.uuid)
        return ""

    def _with_pause(self, place: str, source: Source, offset: int) -> str:
        """Add to the words for the place that a job waits for that the key of its limit is paused, if it is."""
        pause = self._rates.pauses.describe(source.jobs, offset)
        return f"{place}, and {pause}" if pause else place

    def _holder_before(self, source: Source, offset: int) -> tuple[Source, int] | None:
        """The holder of the exclusive key for which a job waits; None if there is none, or the job is not due yet."""
        if source.due_ms(offset) > self._clock.now_ms():
            return None
        return self._steps().keys_and_places.exclusion.holder_before(source, offset)

    # -- the jobs of a queue -------------------------------------------------------------------------------------------

    def delayed_lists(self, queue: Queue) -> list[DueList]:
        """The delayed jobs of a queue at the gate, with a list for each partition that has any."""
        if not _has_cleared_jobs(queue):
            return []
        return [jobs for source, jobs in self._steps().keys_and_places.delayed.items() if source.queue is queue]

    def waiting_count(self, queue: Queue) -> int:
        """How many jobs of a queue are waiting."""
        gated_count = sum([jobs.gated.count for jobs in queue.state.partitions.values()])
        return gated_count - sum([jobs.count for jobs in self.delayed_lists(queue)])

    def delayed(self, queue: Queue, start: JobId, count_max: int) -> list[Entry]:
        """The first delayed jobs of one partition at the gate, from `start` on."""
        entries = self._delayed_in(Source(queue, start.partition)).entries(start.offset)
        return list(islice(entries, count_max))

    async def waiting(self, queue: Queue, start: JobId, count_max: int) -> list[Entry]:
        """The first waiting jobs of one partition, from `start` on."""
        source = Source(queue, start.partition)
        found: list[Entry] = []
        end = start.offset
        while len(found) < count_max:
            offsets = source.jobs.gated.offsets_in(end, NEVER, JOBS_PER_STEP)
            if not offsets:
                break
            first, end = offsets[0], offsets[-1] + 1
            delayed = set(self._delayed_in(source).offsets_in(first, end))
            gated = source.jobs.gated.between(first, end).entries()
            found += [(offset, due_ms, attempts) for offset, due_ms, attempts in gated if offset not in delayed]
            if len(found) < count_max and len(offsets) == JOBS_PER_STEP:  # another step may follow
                await asyncio.sleep(0)
        return found[:count_max]

    def _delayed_in(self, source: Source) -> JobList:
        """The delayed jobs of one partition at the gate."""
        delayed = self._steps().keys_and_places.delayed.get(source)
        return JobList() if delayed is None else delayed

    def oldest_key_wait_ms(self, queue: Queue) -> int | None:
        """Since when the oldest job of a queue has waited for a key, a place or a rate; None if no job does."""
        if not _has_cleared_jobs(queue):
            return None
        keys_and_places = self._steps().keys_and_places
        # Each of these times is NEVER if its list or its lines have no job.
        times_ms = [jobs.paced.lowest_value() for jobs in queue.state.partitions.values()]
        for source in keys_and_places.sources.of_queue(queue):
            times_ms.append(keys_and_places.exclusion.lines.oldest_due_ms(source.number))
            times_ms.append(keys_and_places.limits.lines[queue].oldest_due_ms(source.number))
        return min([time_ms for time_ms in times_ms if time_ms != NEVER], default=None)

    async def busiest_keys(self, queue: Queue, count_max: int) -> list[BusyKey]:
        """The keys for which the most jobs of a queue wait, with the longest backlog first."""
        return await busiest_keys(self._steps().keys_and_places, self._rates, queue, count_max)


def _has_cleared_jobs(queue: Queue) -> bool:
    """Whether a queue has any cleared job. If not, its reports can avoid creating the gate's `GateSteps`."""
    return any(jobs.cleared.count for jobs in queue.state.partitions.values())


def _same_key(holder: str | JobId) -> str:
    """In words, the job that holds the exclusive key for which another job waits."""
    return f"job {holder}, which has the same key"
