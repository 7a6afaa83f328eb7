"""Says why the pending members of open trees do not start.

A tree may have millions of members, so only the first unfinished ones in each queue are looked at. A member further
back gets its turn when those have ended. Of the members that wait in the same way, only one message is read. Among
their reasons, the one that most needs an operator is given.
"""

import asyncio
from collections import defaultdict
from collections.abc import AsyncIterator, Collection, Sequence
from enum import IntEnum, auto
from operator import attrgetter
from typing import NamedTuple

from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.lookup.by_id import with_message
from logmq.broker.queues.lookup.reasons import lasting_obstacles, wait_reason
from logmq.broker.queues.lookup.states import report_of
from logmq.broker.queues.serving.served import ServedQueue
from logmq.broker.queues.state.job_list import NEVER
from logmq.broker.queues.state.values import Range, TreePart
from logmq.broker.queues.trees.trees import Trees
from logmq.limits import TREE_MEMBERS_EXAMINED_MAX
from logmq.wire.http.tasks import queue_name
from logmq.wire.jobs import JobId, JobReport, JobState
from logmq.wire.trees import UNREAD_MEMBERS, TreeReport

_MEMBERS_PER_STEP = 5_000


class _Weight(IntEnum):
    """How much a reason needs an operator."""

    TURN = auto()
    """The member waits for other jobs or for a busy worker, as it does in any healthy tree."""
    TIME = auto()
    """The member is delayed, as in a back-off."""
    OBSTACLE = auto()
    """The member's queue or key is paused, or no worker can run the member."""


class _Reason(NamedTuple):
    """What a tree waits for, in words that follow "waits for"."""

    weight: _Weight
    text: str


async def tree_waits(queues: Sequence[ServedQueue], trees: Trees, reports: Sequence[TreeReport]) -> dict[str, str]:
    """By root, what the pending members of these trees wait for. Raises: Unavailable, UnknownTopic.

    A tree is left out if some of its members are running, and the others only wait for their turn.
    """
    pending = {report.root: report for report in reports if report.counts.pending}
    reasons = defaultdict[str, list[_Reason]](list)
    for served in queues:
        roots = [root for root, report in pending.items() if served.queue.state.topic in report.topics]
        async for root, reason in _reasons_in(served, trees, roots):
            reasons[root].append(reason)

    waits = {}
    for root, found in reasons.items():
        reason = max(found, key=attrgetter("weight"))
        if reason.weight > _Weight.TURN or not pending[root].counts.running:
            waits[root] = reason.text
    return waits


async def _reasons_in(served: ServedQueue, trees: Trees, roots: Collection[str]) -> AsyncIterator[tuple[str, _Reason]]:
    """Yield the reasons for which members of these trees wait in one queue, each with the root of its tree."""
    queue = served.queue
    parts = [part for root in roots if (part := queue.state.trees.part_of(root)) is not None and part.unfinished]
    members = await _first_members(queue, parts)
    for part in parts:
        for id in _one_of_each_kind(queue, members[part.number]):
            job = await with_message(served, report_of(served, id))
            queue.topic()  # a queue that was closed meanwhile has forgotten its jobs
            if job.state in {JobState.READY, JobState.DELAYED}:
                yield part.root, _reason_of_member(queue, job, part.root)
        await asyncio.sleep(0)

    for root in roots:
        if trees.has_unread_members(root, queue):
            yield root, _reason_of_unread(queue)


async def _first_members(queue: Queue, parts: Sequence[TreePart]) -> dict[int, list[JobId]]:
    """By the number of each part, its first unfinished members. One pass over the queue's members serves all parts."""
    found: dict[int, list[JobId]] = {part.number: [] for part in parts}
    missing_counts = {part.number: min(part.unfinished, TREE_MEMBERS_EXAMINED_MAX) for part in parts}
    for index, span in _spans_to_search(queue, parts):
        jobs = queue.state.partitions[index]
        start = span.start
        while missing_counts and (offsets := jobs.members.offsets_in(start, span.end, _MEMBERS_PER_STEP)):
            start = offsets[-1] + 1
            step = jobs.members.between(offsets[0], start)
            if not missing_counts.keys().isdisjoint(step.values):  # most steps have only members of other trees
                for offset, number, _ in step.entries():
                    if number in missing_counts and offset not in jobs.failed:
                        found[number].append(JobId(index, offset))
                        missing_counts[number] -= 1
                        if not missing_counts[number]:
                            del missing_counts[number]
            await asyncio.sleep(0)
    return found


def _spans_to_search(queue: Queue, parts: Sequence[TreePart]) -> list[tuple[int, Range]]:
    """All offsets of each partition. Those before the parts' first members come last, since they rarely have any."""
    firsts = [part.first_member for part in parts if part.first_member is not None]
    likely, unlikely = [], []
    for index in queue.state.partitions:
        start = min([first.offset for first in firsts if first.partition == index], default=0)
        likely.append((index, Range(start, NEVER)))
        unlikely.append((index, Range(0, start)))
    return likely + unlikely


def _one_of_each_kind(queue: Queue, ids: Sequence[JobId]) -> list[JobId]:
    """The first of these jobs for each way in which they wait. Running and ended jobs are left out."""
    firsts: dict[tuple[object, ...], JobId] = {}
    for id in ids:
        jobs = queue.state.partitions[id.partition]
        holder = next((one for one in jobs.waiting if one.get(id.offset)), None)
        if holder is None:
            continue
        is_paused = bool(queue.gate.rates.pauses.paused_jobs(jobs, [id.offset]))
        waits_for_others = holder is jobs.gated and bool(queue.gate.jobs.waits_for(queue, id))
        firsts.setdefault((holder, is_paused, waits_for_others), id)
    return list(firsts.values())


def _reason_of_member(queue: Queue, job: JobReport, root: str) -> _Reason:
    """Why a ready, delayed or waiting member has not started."""
    task, uuid = job.identity()
    obstacles = lasting_obstacles(queue, job, task)
    reason = wait_reason(queue, job)
    if job.state is JobState.DELAYED:  # the reason of such a job leaves out what holds it back afterwards
        reason = ", and ".join([reason, *obstacles])

    jobs = queue.state.partitions[job.id.partition]
    if obstacles or queue.gate.rates.pauses.paused_jobs(jobs, [job.id.offset]):
        weight = _Weight.OBSTACLE
    elif job.word == "delayed":
        weight = _Weight.TIME
    else:
        weight = _Weight.TURN

    member = "its root" if uuid == root else f"a job of {task}" if task else f"job {job.id}"
    return _Reason(weight, f"{member} in the queue {_name_of(queue)}: {reason}")


def _reason_of_unread(queue: Queue) -> _Reason:
    """Why a queue has not read some members."""
    obstacles = ["is paused"] if queue.state.is_paused else []
    if not queue.workers.by_name():
        obstacles.append("has no worker")
    if not obstacles:
        return _Reason(_Weight.TURN, UNREAD_MEMBERS)
    return _Reason(_Weight.OBSTACLE, f"{UNREAD_MEMBERS}: the queue {_name_of(queue)} {' and '.join(obstacles)}")


def _name_of(queue: Queue) -> str:
    """The name by which its application knows a queue."""
    return queue_name(queue.state.group, queue.state.topic)
