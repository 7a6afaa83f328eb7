"""Follows duplicates to the jobs that do their work. A duplicate is known for as long as that job is.

So the record of a duplicate still counts after it has expired. coordination/duplicate_keeper.py keeps it in its topic.
Likewise, the record of a root counts for as long as its tree is known, and coordination/parent_keeper.py keeps it.
The coroutines take all queues of a group, and raise Unavailable and UnknownTopic.

The *original* of a duplicate is the job that does its work. A *reference* names that job, and a job is *known* while
its queue holds it or its record has not expired.
"""

from collections.abc import Collection, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from logmq.broker.queues.lookup.by_uuid import Trace, UuidLookup
from logmq.broker.queues.serving.served import ServedQueue
from logmq.broker.queues.storing.stored_ends import StoredEnd
from logmq.errors import Damaged, InvalidJobId
from logmq.wire.job_records import as_uuid
from logmq.wire.jobs import JobId, JobReport


class Reference(NamedTuple):
    """The queue of a duplicate, and the `duplicate_of` of its record."""

    served: ServedQueue
    name: str

    def trace(self, located: dict[str, Trace]) -> Trace | None:
        """The job that the reference names, given the jobs that were `located` by their uuids.

        A job without a uuid, such as a plain message, is named by its id in the queue of its duplicate.
        """
        try:
            return located.get(self.name) or Trace(self.served, JobId.parse(self.name), None)
        except InvalidJobId:  # the name is a uuid, and no queue knows it
            return None


class Original(NamedTuple):
    """A job that does the work of a duplicate, as it was when it was found."""

    trace: Trace
    job: JobReport

    def outlives(self, time_ms: int) -> bool:
        """Whether the job's queue still holds the job, or the job has ended after `time_ms`."""
        end = self.trace.end
        return self.job.state is not None or (end is not None and end.time_ms > time_ms)


async def find_originals(
    queues: Sequence[ServedQueue], references: Collection[Reference], damage: list[Damaged]
) -> dict[Reference, Original]:
    """The jobs to which these references lead, perhaps through other duplicates. Unreadable ranges go to `damage`."""
    lookup = UuidLookup(queues, with_results=False, with_outdated=True)
    found: dict[Reference, Original] = {}
    # For each reference, the references that have led to a duplicate whose record has that reference.
    referrers: dict[Reference, list[Reference]] = {one: [] for one in references}
    wanted = list(referrers)
    while wanted:
        located = await lookup.locate({one.name for one in wanted if as_uuid(one.name)})
        traces = _traces_of(wanted, located)
        await lookup.refresh(traces.values())

        wanted = []
        for reference, trace in traces.items():
            trace.served.queue.topic()  # a queue that was closed meanwhile has forgotten its jobs
            job = trace.report()
            if job.ended is None or job.ended.duplicate_of is None:  # no duplicate, so it does the work itself
                found[reference] = Original(trace, job)
                continue
            following = Reference(trace.served, job.ended.duplicate_of)
            if following not in referrers:  # each is followed once, even in a cycle
                wanted.append(following)
            referrers.setdefault(following, []).append(reference)

    # Go back along each chain of duplicates, and give all its references the original at its end.
    resolved = list(found)
    for reference in resolved:  # the list grows meanwhile
        found |= dict.fromkeys(referrers[reference], found[reference])
        resolved += referrers[reference]
    damage += lookup.damage
    return found


def _traces_of(references: list[Reference], located: dict[str, Trace]) -> dict[Reference, Trace]:
    """The job that each reference names, without the references to unknown jobs."""
    traces = {}
    for reference in references:
        trace = reference.trace(located)
        if trace is not None:
            traces[reference] = trace
    return traces


async def known_original(queues: Sequence[ServedQueue], reference: Reference) -> Original | None:
    """The job to which a reference leads, unless that is no longer known. Also raises Damaged."""
    damage: list[Damaged] = []
    original = (await find_originals(queues, [reference], damage)).get(reference)
    if original is not None and original.outlives(original.trace.served.results.expired_ms()):
        return original
    if damage:
        raise damage[0]
    return None


async def with_kept_record(
    queues: Sequence[ServedQueue], served: ServedQueue, job: JobReport, *, with_history: bool
) -> JobReport:
    """Give a finished job its expired record, if it is the root of a known tree or the duplicate of a known job.

    Also raises Damaged.
    """
    end = await served.results.find_outdated(job.id, job.record)
    if end is None or end.record is None or not await _is_kept(queues, served, end):
        return job
    return replace(job, result=end.result, ended=end.record, history=[end.record] if with_history else [])


async def _is_kept(queues: Sequence[ServedQueue], served: ServedQueue, end: StoredEnd) -> bool:
    """Whether an expired record of a queue still counts."""
    if end.duplicate_of is not None:
        return await known_original(queues, Reference(served, end.duplicate_of)) is not None
    # Otherwise it counts only as the last record of a root whose tree the queue still knows.
    return end.record is not None and not end.has_next_attempt and end.record.uuid in served.queue.state.trees.by_root


async def locate_kept(queues: Sequence[ServedQueue], searched: Sequence[ServedQueue], uuid: str) -> Trace | None:
    """The job with a uuid in one of the `searched` queues, if its expired record counts. Also raises Damaged."""
    lookup = UuidLookup(searched, with_results=False, with_outdated=True)
    trace = (await lookup.locate([uuid])).get(uuid)
    if trace is None or trace.is_displaced or trace.end is None:
        return None
    return trace if await _is_kept(queues, trace.served, trace.end) else None
