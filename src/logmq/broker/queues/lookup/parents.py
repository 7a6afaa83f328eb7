"""Finds the parents of jobs by their uuids, many at a time, in all queues of a group.

A job is looked for in the order in which it moves on, so that one that ends during the search is not missed:

    its message in the topic  ->  its record in the queue's state  ->  its record in the results topic  ->  dead letters
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from logmq.broker.queues.serving.served import ServedQueue
from logmq.broker.queues.storing.stored_ends import StoredEnd
from logmq.errors import Damaged, InvalidJobId
from logmq.limits import JOBS_LISTED_SIZE_MAX
from logmq.wire.job_records import as_uuid
from logmq.wire.jobs import JobId, JobReport, JobState, ParentReport

_FIRST_STEP_COUNT = 8
_STEP_COUNT_MAX = 128
"""A page is looked up in growing steps, since each result may have a megabyte."""


class Parent(NamedTuple):
    """A job that was found, without its message."""

    served: ServedQueue
    task: str | None
    job: JobReport

    @property
    def has_ended(self) -> bool:
        """Whether it is finished or dead."""
        return self.job.state in {None, JobState.DEAD}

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


def state_of(served: ServedQueue, id: JobId) -> JobState | None:
    """The state of a job whose message exists; None if it is finished. It is ready if the queue has not read it."""
    jobs = served.queue.state.partitions[id.partition]
    if jobs.has_read(id.offset) or jobs.cancelled.get(id.offset):
        return jobs.state_of(id.offset)
    return JobState.READY


async def find_parents(queues: Sequence[ServedQueue], uuids: Collection[str], *, with_results: bool = False) -> Parents:
    """Those of these jobs that any of the queues knows. For a duplicate, it is the job that does the work.

    Raises: Unavailable, UnknownTopic.
    """
    found: dict[str, Parent] = {}
    damage: list[Damaged] = []
    wanted = {uuid: uuid for uuid in uuids}
    """For each parent that is still lacking, the job that is looked for next."""
    followed = set[tuple[str, str]]()
    while wanted:
        jobs = await _find_jobs(queues, set(wanted.values()), damage, with_results)
        lacking = {}
        for uuid, key in wanted.items():
            if (parent := jobs.get(key)) is None:
                continue
            original = parent.job.ended and parent.job.ended.duplicate_of
            if not original or (uuid, original) in followed:
                found[uuid] = parent
            elif as_uuid(original) is None:
                found[uuid] = await _original_by_id(parent, original, damage)
            else:
                lacking[uuid] = original
                followed.add((uuid, original))
        wanted = lacking
    return Parents(found, damage)


async def _find_jobs(
    queues: Sequence[ServedQueue], uuids: set[str], damage: list[Damaged], with_results: bool
) -> dict[str, Parent]:
    found: dict[str, Parent] = {}
    for served in queues:
        if lacking := uuids - found.keys():
            found |= await _find_in(served, lacking, damage, with_results)
    for served in queues:
        if lacking := uuids - found.keys():
            dead = await served.uuids.dead_jobs()
            found |= {uuid: _parent(served, dead[uuid], None, None) for uuid in lacking if uuid in dead}
    return found


async def _find_in(
    served: ServedQueue, uuids: set[str], damage: list[Damaged], with_results: bool
) -> dict[str, Parent]:
    places = await served.uuids.find_unrecorded(uuids, damage)
    found = {uuid: _parent(served, id, task, None) for uuid, (id, task) in places.items()}
    ended = {uuid: one.job.id for uuid, one in found.items() if one.has_ended}
    unmoved = await served.results.unmoved_ends(ended.values())

    lacking = uuids - found.keys()
    for uuid, id in ended.items():
        end = unmoved.get(id)
        if end is not None and end.record is not None and end.record.uuid == uuid:
            found[uuid] = _parent(served, id, end.record.task, end)
        else:
            lacking.add(uuid)
    if lacking:
        for uuid, end in (await served.results.last_ends(lacking, damage, with_results=with_results)).items():
            found[uuid] = _parent(served, end.id, None if end.record is None else end.record.task, end)
    return found


async def _original_by_id(duplicate: Parent, text: str, damage: list[Damaged]) -> Parent:
    """A job without a uuid, such as the tick of a schedule, is named by its id in the queue of its duplicate."""
    try:
        id = JobId.parse(text)
    except InvalidJobId:
        return duplicate

    served = duplicate.served
    if not (original := _parent(served, id, duplicate.task, None)).has_ended:
        return original
    try:
        return _parent(served, id, duplicate.task, await served.results.find(id, None))
    except Damaged as error:
        damage.append(error)
        return original


def _parent(served: ServedQueue, id: JobId, task: str | None, end: StoredEnd | None) -> Parent:
    """The job as it is now. Its newest record may be out of date, since a dead job can be retried."""
    is_current = end is None or end.version == served.queue.state.version  # otherwise another job may have its id
    state = state_of(served, id) if is_current else None
    record = None if end is None or state not in {None, JobState.DEAD} else end.record
    if end is None or record is None or record.outcome == "retried":
        return Parent(served, task, JobReport(id, state, 0, None, is_cancelled=id in served.queue.cancelled))

    job = JobReport(id, state, 0, None, is_cancelled=record.outcome == "cancelled", result=end.result, ended=record)
    if state is JobState.DEAD:
        job = replace(job, attempts=record.attempts, time_ms=record.finished_ms, error=record.error or "")
    return Parent(served, task, job)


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
            reports.append(report := _report(uuid, parents.found, with_results))
            size += len((report.job and report.job.result) or b"")
            if size >= JOBS_LISTED_SIZE_MAX:
                return reports
        count = min(2 * count, _STEP_COUNT_MAX)
    return reports


def _report(uuid: str, found: Mapping[str, Parent], with_results: bool) -> ParentReport:
    if (parent := found.get(uuid)) is None:
        return ParentReport(uuid)
    job = parent.job if with_results else replace(parent.job, result=None)
    queue = parent.served.queue
    if job.state is JobState.DELAYED and queue.state.partitions[job.id.partition].gated.get(job.id.offset):
        job = replace(job, waits_for=queue.gate.waits_for(queue, job.id))
    return ParentReport(uuid, queue.state.topic, parent.task, job)
