"""Finds the parents of jobs. A parent that was a duplicate stands for the job that does its work."""

from collections.abc import Collection, Sequence
from contextlib import suppress
from typing import NamedTuple

from msgspec.structs import replace

from logmq.broker.queues.lookup.by_id import read_job
from logmq.broker.queues.lookup.by_uuid import Trace, UuidLookup
from logmq.broker.queues.lookup.originals import Reference
from logmq.broker.queues.serving.served import ServedQueue
from logmq.errors import Damaged, InvalidJobHeader, UnknownJob
from logmq.limits import JOBS_LISTED_SIZE_MAX
from logmq.records.job_headers import read_conditions
from logmq.wire.job_records import as_uuid
from logmq.wire.jobs import JobId, JobReport, ParentReport

_FIRST_STEP_COUNT = 8
_STEP_COUNT_MAX = 128
"""A page is looked up in growing steps, since each result may have a megabyte."""


class Parent(NamedTuple):
    """A job that was found, without its message."""

    served: ServedQueue
    task: str | None
    """For a duplicate, this is still its own task."""
    job: JobReport

    @property
    def has_ended(self) -> bool:
        """Whether it has finished or failed."""
        return self.job.has_ended

    @property
    def lacks_outcome(self) -> bool:
        """Whether it is finished, but nothing says how."""
        return self.job.state is None and self.job.ended is None and not self.job.is_cancelled


class Parents(NamedTuple):
    """The result of a search."""

    found: dict[str, Parent]
    damage: list[Damaged]
    """The ranges that had to be searched, but cannot be read."""

    def is_in_doubt(self, uuid: str) -> bool:
        """Whether a job's message or record may be in a range that cannot be read."""
        parent = self.found.get(uuid)
        return bool(self.damage) and (parent is None or parent.lacks_outcome)


async def find_parents(queues: Sequence[ServedQueue], uuids: Collection[str], *, with_results: bool = False) -> Parents:
    """The given jobs that any of the queues knows, as they are when it returns.

    For a duplicate, it is the job that does the work. Raises: Unavailable, UnknownTopic.
    """
    lookup = UuidLookup(queues, with_results=with_results, with_outdated=True)
    located = await lookup.locate(uuids)
    chains = {uuid: [trace] for uuid, trace in located.items()}
    """For each parent, its own job and the originals that it leads to."""
    while True:
        await lookup.refresh([chain[-1] for chain in chains.values()])
        found = {uuid: _parent(chain) for uuid, chain in chains.items()}

        names = {}  # for each chain that ends with a duplicate, the name of that duplicate's original
        for uuid, parent in found.items():
            name = _next_original(parent.job, chains[uuid])
            if name:
                names[uuid] = name
        if not names:
            return Parents(found, lookup.damage)

        located = await lookup.locate(set(filter(as_uuid, names.values())))  # the other names are ids
        for uuid, name in names.items():
            original = Reference(chains[uuid][-1].served, name).trace(located)
            if original is not None:
                chains[uuid].append(original)
            else:
                # A duplicate counts as unknown once its original is.
                del chains[uuid]


def _parent(chain: list[Trace]) -> Parent:
    """The parent for a chain from the job that a child names to the job that does the work, which may be the same."""
    named, original = chain[0], chain[-1]
    return Parent(original.served, named.task or original.task, original.report())


def _next_original(job: JobReport, chain: list[Trace]) -> str | None:
    """The uuid or the id of the job that does the work of a duplicate, unless the chain has been there already."""
    if job.ended is None:
        return None
    visited = [trace.uuid or str(trace.id) for trace in chain]
    return None if job.ended.duplicate_of in visited else job.ended.duplicate_of


async def parents_of(served: ServedQueue, id: JobId) -> list[str]:
    """The uuids of the jobs that a job runs after. Raises: UnknownJob, UnknownTopic, Unavailable."""
    message, _ = await read_job(served, id)
    if message is None:
        raise UnknownJob(f"the message of job {id} of topic {served.queue.state.topic} can no longer be read")
    with suppress(InvalidJobHeader):
        # The due time 0 affects only the job's expiry, which is not needed here.
        return read_conditions(message.headers, 0).parents()
    return []  # a job with an invalid header fails without waiting for any parent


async def report_parents(queues: Sequence[ServedQueue], uuids: list[str], *, with_results: bool) -> list[ParentReport]:
    """The first of these parents, as many as fit into a response.

    Raises: as `find_parents`; Damaged, if results are wanted and one may be unreadable.
    """
    reports: list[ParentReport] = []
    size = 0
    count = _FIRST_STEP_COUNT
    while some := uuids[len(reports) : len(reports) + count]:
        parents = await find_parents(queues, some, with_results=with_results)
        for uuid in some:
            if with_results and parents.is_in_doubt(uuid):
                raise parents.damage[0]
            report = _report(uuid, parents.found.get(uuid), with_results)
            reports.append(report)
            if report.job is not None:
                size += len(report.job.result or b"")
            if size >= JOBS_LISTED_SIZE_MAX:
                return reports
        count = min(2 * count, _STEP_COUNT_MAX)
    return reports


def _report(uuid: str, parent: Parent | None, with_results: bool) -> ParentReport:
    """The report on one parent, which has only the uuid if the parent is unknown.

    If the parent was skipped as the duplicate of a job with another task, that job's result is left out.
    """
    if parent is None:
        return ParentReport(uuid)
    ended = parent.job.ended
    is_of_other_task = ended is not None and ended.task not in {None, parent.task}  # by an id of protocol 4
    result = parent.job.result if with_results and not is_of_other_task else None
    job = replace(parent.job, result=result, progress=None)
    return ParentReport(uuid, parent.served.queue.state.topic, parent.task, job)
