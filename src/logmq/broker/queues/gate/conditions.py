"""The decisions of the gate (gate.py). Each job that has to wait for other jobs passes these steps:

    its parents have ended  ->  no other job with its unique key waits  ->  it is due  ->  its exclusive key is free
    or it ends as they did      or one of the two is a duplicate                           or it waits in line

All queues of a group have one coordinator and one log, so this needs no locks and no agreement between brokers. The
state of a queue says only which jobs have conditions, and which of them are still gated; a single row releases a job.
Everything else is in memory, and follows from the messages of the unfinished jobs. So a key is held by a job, and never
outlives it, whatever happens to a worker or to the broker.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Any, TypeAlias

from msgspec import Struct

from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.gate.dependencies import Dependencies, Verdict, last_obstacle
from logmq.broker.queues.serving.served import ServedQueue
from logmq.broker.queues.state.changes import Requeued
from logmq.broker.queues.state.job_list import NEVER, Columns, DueList
from logmq.broker.queues.state.partition_state import PartitionState
from logmq.broker.queues.state.values import JobEnd
from logmq.clock import Clock
from logmq.errors import InvalidJobHeader, LogMQError
from logmq.limits import JOB_PARENTS_WATCHED_MAX
from logmq.records.job_headers import read_conditions
from logmq.records.records import BatchRecord
from logmq.wire.job_records import identity_of
from logmq.wire.jobs import JobId

_Key: TypeAlias = bytes
"""A task, and a key within it. With tuples as their keys, large dictionaries would slow the garbage collector down."""

_PARENTS_PER_TURN = 2_000
JOBS_PER_TURN = 10_000
"""So many are listed or freed in a few milliseconds."""


class _Job(Struct, eq=False, gc=False):
    """An unfinished job with conditions, which is not dead."""

    queue: Queue
    index: int
    offset: int
    uuid: str | None
    unique: _Key | None
    exclusive: _Key | None
    even_if_failed: bool
    since_ms: int
    """When it began to wait."""
    parent_count: int = 0
    parents: set[str] | None = None
    """Those that it watches, which have not ended. None once it waits for no parent."""
    unwatched_count: int = 0
    """So many of its first parents have yet to be looked at, since there was no room to watch them."""
    has_ended: bool = False

    @property
    def id(self) -> JobId:
        return JobId(self.index, self.offset)

    @property
    def partition(self) -> PartitionState:
        return self.queue.state.partitions[self.index]

    @property
    def is_gated(self) -> bool:
        return self.partition.gated.get(self.offset) is not None

    @property
    def due_ms(self) -> int:
        """0 once it has passed the gate."""
        entry = self.partition.gated.get(self.offset)
        return 0 if entry is None else entry[1]

    @property
    def deadline_ms(self) -> int:
        entry = self.partition.deadlines.get(self.offset)
        return NEVER if entry is None else entry[1]

    @property
    def is_blocked(self) -> bool:
        return self.partition.blocked.get(self.offset) is not None

    @property
    def is_follower(self) -> bool:
        """Whether its queue runs keys in order, and has an earlier job with the key of its message."""
        order = (self.queue.chains.orders or {}).get(self.index)
        return order is not None and bool(order.followers([self.offset]))

    def can_start(self, now_ms: int) -> bool:
        """Whether it waits for its first attempt, and is not certain to expire before that."""
        return self.deadline_ms > max(now_ms, self.due_ms) and self.partition.is_unstarted(self.offset)


class Conditions:
    """What the gate knows. It is thrown away as a whole when jobs disappear without being named."""

    def __init__(self, queues: Callable[[], list[ServedQueue]], clock: Clock) -> None:
        """`queues` returns those in which parents can be."""
        self._queues = queues
        self._clock = clock
        self.is_swapping = False
        self._watched_count = 0
        """The sum of the sizes of all jobs' `parents`."""
        self.jobs: dict[tuple[Queue, int], dict[int, _Job]] = {}
        """By queue and partition, and then by offset."""
        self.dependencies = Dependencies[_Job](clock)
        self.early: dict[tuple[Queue, int], DueList] = {}
        """By queue and partition, the jobs that wait until they are due."""
        self.holders: dict[_Key, _Job] = {}
        self._lines: dict[_Key, deque[_Job]] = {}
        """The jobs behind each holder. Some may have ended."""
        self._latest: dict[_Key, _Job] = {}
        """For each unique key, the job into which new ones are merged until it starts."""

    def find(self, queue: Queue, id: JobId) -> _Job | None:
        """The job, if it has been taken in and has not ended."""
        return self.jobs.get((queue, id.partition), {}).get(id.offset)

    async def add(self, queue: Queue, id: JobId, message: BatchRecord) -> None:
        """Take a job in, whether or not it has passed the gate before."""
        if (known := self.find(queue, id)) is not None and not known.is_gated:
            return
        self.remove(queue, id)  # a gated job that is retried has another due time
        try:
            conditions = read_conditions(message.headers, 0)
        except InvalidJobHeader as error:  # the topic's files were replaced
            queue.end_unstarted(JobEnd(id.partition, [id.offset], "failed", error=str(error)))
            return

        task, uuid = identity_of(message)
        unique = _key_of(task, conditions.unique)
        exclusive = _key_of(task, conditions.exclusive)
        if exclusive == unique:  # as for most unique jobs, which then keep only one copy
            exclusive = unique
        job = _Job(queue, *id, uuid, unique, exclusive, conditions.even_if_failed, self._clock.now_ms())
        self.jobs.setdefault((queue, id.partition), {})[id.offset] = job
        if not job.is_gated:
            self._resume(job)
        elif conditions.after:
            if known is not None and known.unwatched_count and not known.parents:
                job.unwatched_count = known.unwatched_count
                job.since_ms = known.since_ms
            await self._await_parents(job, conditions.parents())
        else:
            self._await_uniqueness(job)

    def _resume(self, job: _Job) -> None:
        if job.unique is not None and job.can_start(self._clock.now_ms()):
            self._latest[job.unique] = job
        if job.exclusive is not None:
            self.holders.setdefault(job.exclusive, job)

    def remove(self, queue: Queue, id: JobId) -> None:
        """Forget a job, and pass its key on."""
        if (job := self.jobs.get((queue, id.partition), {}).pop(id.offset, None)) is None:
            return
        job.has_ended = True
        if job.parents:
            self._watched_count -= len(job.parents)
            self.dependencies.remove(job, job.parents)
        if (early := self.early.get((queue, id.partition))) is not None:
            early.remove([id.offset])
        if job.unique is not None and self._latest.get(job.unique) is job:
            del self._latest[job.unique]
        if job.exclusive is not None and self.holders.get(job.exclusive) is job:
            self._pass_on(job.exclusive)

    def close(self) -> None:
        """Let go of the jobs, some in each turn of the loop."""
        _empty_in_turns([self.holders, self._latest, self._lines, *self.jobs.values()])

    # -- the steps -----------------------------------------------------------------------------------------------------

    async def _await_parents(self, job: _Job, uuids: list[str]) -> None:
        """Watch a job's parents, or only one of them if there is no room for all.

        That one is the last that has not ended, since the others will then usually have ended before it.
        """
        job.parents = set()
        job.parent_count = len(set(uuids))
        uuids = uuids[: job.unwatched_count or None]
        last = 0
        if len(uuids) > max(1, JOB_PARENTS_WATCHED_MAX - self._watched_count):
            last = len(uuids) - 1
            with suppress(LogMQError):  # the lookup of the watched parent reports it
                last = await last_obstacle(self._queues(), uuids, even_if_failed=job.even_if_failed)
            uuids = [uuids[last]]
        if job.has_ended:
            return

        job.unwatched_count = last
        job.parents.update(uuids)
        self._watched_count += len(job.parents)
        for start in range(0, len(uuids), _PARENTS_PER_TURN):
            if start:
                await asyncio.sleep(0)
            if not job.has_ended:
                self.dependencies.add(job, uuids[start : start + _PARENTS_PER_TURN], job.since_ms)

    def note_parent(self, job: _Job, uuid: str, verdict: Verdict) -> None:
        """Note that one of a job's parents has ended."""
        if job.has_ended or job.parents is None or uuid not in job.parents:
            return
        job.parents.remove(uuid)
        self._watched_count -= 1
        if verdict.outcome != "done" and not job.even_if_failed:
            job.queue.end_unstarted(JobEnd(job.index, [job.offset], verdict.outcome, error=verdict.reason))
        elif job.unwatched_count:
            job.queue.gate.examine(job.queue, job.index, [job.offset])  # its message has the other parents
        elif not job.parents:
            job.parents = None
            self._await_uniqueness(job)

    def _await_uniqueness(self, job: _Job) -> None:
        """Of two jobs that wait with one key, the one that is due first stays."""
        now_ms = self._clock.now_ms()
        if job.unique is not None and job.can_start(now_ms):
            other = self._latest.get(job.unique)
            if other is not None and other.can_start(now_ms):
                is_other_later = other.due_ms > max(job.due_ms, now_ms)
                _merge(*((other, job) if is_other_later else (job, other)))
            if job.has_ended:
                return
            self._latest[job.unique] = job

        if job.due_ms > now_ms:
            self.early.setdefault((job.queue, job.index), DueList()).put(job.offset, job.due_ms, 0)
        else:
            self._await_key(job)

    async def start_due(self) -> None:
        """Move the jobs on that have become due."""
        for (queue, index), early in list(self.early.items()):
            while early.wake_ms() <= (now_ms := self._clock.now_ms()):
                for offset in early.pop_due(now_ms).offsets:
                    self._await_key(self.jobs[queue, index][offset])
                await asyncio.sleep(0)

    def _await_key(self, job: _Job) -> None:
        if job.exclusive is None or self.holders.setdefault(job.exclusive, job) is job:
            self._release(job)
        else:
            self._lines.setdefault(job.exclusive, deque()).append(job)

    def _pass_on(self, key: _Key) -> None:
        del self.holders[key]
        line = self._lines.pop(key, deque())
        while line and line[0].has_ended:
            line.popleft()
        if line:
            self.holders[key] = line[0]
            self._release(line.popleft())
        if line:
            self._lines[key] = line

    def _release(self, job: _Job) -> None:
        queue = job.queue
        if (entry := job.partition.gated.get(job.offset)) is not None:  # or it has ended with the job before it
            ready = Columns([job.offset], [self._clock.now_ms()], [entry[2]]).pack()
            queue.apply(Requeued(queue.state.number, job.index, ready, is_delayed=False))
            queue.wake()

    def reclaim_keys(self, queue: Queue) -> Iterator[None]:
        """See `Gate.reclaim_keys`. It yields after each small step."""
        for key in list(self._lines):
            yield
            if (holder := self.holders.get(key)) is None or holder.queue is not queue or not holder.is_blocked:
                continue
            for job in list(self._lines.get(key, ())):
                yield
                if self.holders.get(key) is not holder or not holder.is_blocked:
                    break
                if not job.has_ended and not job.is_follower:
                    self._swap(key, holder, job)

    def _swap(self, key: _Key, holder: _Job, job: _Job) -> None:
        """Give a key to a job in its line, and send its blocked holder back to the front of that line."""
        queue = holder.queue
        gated = Columns.of(filter(None, [holder.partition.blocked.get(holder.offset)])).pack()
        self.is_swapping = True
        queue.apply(Requeued(queue.state.number, holder.index, gated, is_delayed=True, is_gated=True))
        self.is_swapping = False
        self._lines[key].remove(job)
        self._lines[key].appendleft(holder)
        self.holders[key] = job
        self._release(job)

    def due_ms(self) -> int:
        """When a job is due, or a parent has to be looked up."""
        return min([self.dependencies.due_ms(), *[early.wake_ms() for early in self.early.values()]])


def _key_of(task: str | None, key: bytes | None) -> _Key | None:
    return None if key is None else b"%a %b" % (task, key)


def _empty_in_turns(maps: list[dict[Any, Any]]) -> None:
    if maps := list(filter(None, maps)):
        for _ in range(min(len(maps[0]), JOBS_PER_TURN)):
            maps[0].popitem()
        asyncio.get_running_loop().call_soon(_empty_in_turns, maps)


def _merge(duplicate: _Job, original: _Job) -> None:
    """End a job as the duplicate of another, unless its record could not say which one that is."""
    if original.uuid is None and original.queue is not duplicate.queue:
        return
    if duplicate.deadline_ms > original.deadline_ms:  # or the duplicate's call would expire early
        original.queue.set_deadline(original.id, duplicate.deadline_ms)
    by_id = original.id if original.uuid is None else None
    end = JobEnd(duplicate.index, [duplicate.offset], "duplicate", original=by_id, original_uuid=original.uuid)
    duplicate.queue.end_unstarted(end)
