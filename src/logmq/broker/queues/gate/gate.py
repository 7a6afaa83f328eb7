"""Holds back the jobs of a group that have to wait for other jobs.

conditions.py decides when each job may pass. This module does the work in the background that those decisions need: it
reads the conditions from the jobs' messages, looks their parents up, and watches the time.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import NamedTuple

from logmq.broker.queues.core.queue import Queue, QueueGate
from logmq.broker.queues.gate.conditions import JOBS_PER_TURN, Conditions
from logmq.broker.queues.serving.served import ServedQueue
from logmq.broker.queues.state.changes import Buried, Failed, Finished, MessagesRead, Purged, Requeued, Sought
from logmq.broker.queues.state.job_list import NEVER, DueList, packed_offsets
from logmq.broker.queues.state.partition_state import PartitionState
from logmq.clock import Clock
from logmq.errors import LogMQError
from logmq.limits import DEAD_JOB_PARENTS_KEPT_MS, QUEUE_CATCH_UP_S, QUEUE_RECHECK_S, QUEUE_RETRY_S
from logmq.turns import Turns, in_turns
from logmq.wire.jobs import JobId

_STEP_COUNT = 250
_TIMER_MAX_S = 1.0
"""The date may be set, so it is looked at this often while anything depends on it."""
_PROBLEM = "conditions"


class _Unread(NamedTuple):
    """Jobs whose conditions have to be read from their messages."""

    queue: Queue
    partition: int
    offsets: list[int]


class Gate(QueueGate):
    """The gate of one group. It costs nothing until a job has conditions. Not thread-safe."""

    def __init__(self, queues: Callable[[], list[ServedQueue]], clock: Clock) -> None:
        """`queues` returns those of the group."""
        self._all_queues = queues
        self._clock = clock
        self._is_used = False
        """Whether any job has had conditions since the queues were loaded."""
        self._known: Conditions | None = None
        """None until the jobs that have conditions are listed in `_unread`."""
        self._unread = deque[_Unread]()
        self._unreadable: list[_Unread] = []
        self._recheck_ms = NEVER
        self._task: asyncio.Task[None] | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._round_count = 0
        self._has_stepped = asyncio.Event()
        self._is_pausing = False

    def queues(self) -> list[ServedQueue]:
        """The queues in which parents can be."""
        return [one for one in self._all_queues() if one.queue.closed is None and not one.queue.awaits_topic]

    def _partitions(self) -> list[PartitionState]:
        return [jobs for served in self.queues() for jobs in served.queue.state.partitions.values()]

    # -- what queues say -----------------------------------------------------------------------------------------------

    def follow(self, queue: Queue) -> None:
        """See `QueueGate.follow`."""
        owner = queue.owner
        owner.after(MessagesRead, lambda one: self.examine(queue, one.partition, one.gated))
        owner.after(MessagesRead, lambda one: self.note_ended(queue, one.partition, list(one.failed)))
        owner.after(
            Requeued,
            lambda one: (
                one.is_gated
                and not (self._known and self._known.is_swapping)
                and self.examine(queue, one.partition, packed_offsets(one.jobs))
            ),
        )
        owner.after(
            Buried,
            lambda one: (
                one.is_revived
                and self.examine(
                    queue,
                    one.partition,
                    [o for o in packed_offsets(one.jobs) if queue.state.partitions[one.partition].gated.get(o)],
                )
            ),
        )
        owner.after(Finished, lambda one: self.note_ended(queue, one.partition, one.offsets))
        owner.after(Failed, lambda one: self.note_ended(queue, one.partition, list(one.failures)))
        owner.after(Purged, lambda _: self.restart())
        owner.after(Sought, lambda _: self.restart())

    def examine(self, queue: Queue, index: int, offsets: list[int]) -> None:
        """Take in jobs that have just been gated."""
        if not offsets:
            return
        self._is_used = True
        self._unread += _in_steps(queue, index, offsets)
        self._start()

    def note_ended(self, queue: Queue, index: int, offsets: Sequence[int]) -> None:
        """See `QueueGate.note_ended`."""
        if (known := self._known) is None:
            return
        if known.jobs.get((queue, index)):
            for offset in offsets:
                known.remove(queue, JobId(index, offset))
        known.dependencies.note_ended(queue.state.number, index, offsets)
        if not known.dependencies.due_ms():
            self._start()

    async def reclaim_keys(self, queue: Queue) -> None:
        """Take exclusive keys from the jobs that key order blocks, if others can use them. Call it every second or so.

        The job that blocks one may itself be waiting for its key, so that neither would ever start.
        """
        if (known := self._known) is None or not any(jobs.blocked.count for jobs in queue.state.partitions.values()):
            return
        async for _ in in_turns(known.reclaim_keys(queue), _STEP_COUNT):
            if self._known is not known:
                return

    def load(self) -> None:
        """Start, once all queues of the group have been loaded."""
        self._is_used = any(jobs.conditional.count or jobs.dead_conditional.count for jobs in self._partitions())
        self.restart()

    def restart(self) -> None:
        """See `QueueGate.restart`."""
        self.stop()
        if self._is_used:
            self._start()

    def stop(self) -> None:
        """Forget everything, and stop the background work."""
        for work in (self._task, self._timer):
            if work is not None:
                work.cancel()
        if self._known is not None:
            self._known.close()
        self._known = self._task = self._timer = None
        self._unread.clear()
        self._unreadable = []
        self._recheck_ms = NEVER
        self._is_pausing = False
        self._announce_step()

    @property
    def has_unexamined_jobs(self) -> bool:
        """See `QueueGate.has_unexamined_jobs`."""
        return bool(self._unread) or (self._is_used and self._known is None)

    async def settle(self, until: Callable[[], object] = bool) -> None:
        """See `QueueGate.settle`."""
        if self._known is not None and self._due_ms() <= self._clock.now_ms():
            self._start()
        if self._task is None:
            return
        wanted = self._round_count + 2  # the round in progress may have begun too early
        with suppress(TimeoutError):
            async with asyncio.timeout(QUEUE_CATCH_UP_S):
                while self._task is not None and self._round_count < wanted and not (self._is_pausing or until()):
                    await self._has_stepped.wait()

    # -- what tools ask ------------------------------------------------------------------------------------------------

    def waits_for(self, queue: Queue, id: JobId) -> str:
        """See `QueueGate.waits_for`."""
        known = self._known
        if known is None or (job := known.find(queue, id)) is None or job.parents == set():
            return "the broker to look at its conditions"
        if job.parents is not None:
            some = next(iter(job.parents))
            remark = ", which is in no queue yet" if known.dependencies.is_missing(some) else ""
            if (damage := known.dependencies.damage.get(some)) is not None:
                remark = f", which cannot be looked up: {damage}"
            if job.parent_count == 1:
                return f"its parent {some}{remark}"
            count = "at least 1" if job.unwatched_count else len(job.parents)
            return f"{count} of its {job.parent_count} parents, such as {some}{remark}"
        holder = None if job.exclusive is None else known.holders.get(job.exclusive)
        if holder is None or job.due_ms > self._clock.now_ms():
            return ""
        return f"job {holder.uuid or holder.id}, which has the same key"

    def early_jobs(self, queue: Queue) -> list[DueList]:
        """See `QueueGate.early_jobs`."""
        return [] if self._known is None else [jobs for (one, _), jobs in self._known.early.items() if one is queue]

    def oldest_child_ms(self) -> int:
        """When the oldest job arrived whose parents' results have to be kept; NEVER if there is none."""
        partitions = self._partitions() if self._is_used else []
        live_ms = min([jobs.conditional.lowest_value() for jobs in partitions], default=NEVER)
        dead_ms = min([jobs.dead_conditional.lowest_value() for jobs in partitions], default=NEVER)
        return min(live_ms, max(dead_ms, self._clock.now_ms() - DEAD_JOB_PARENTS_KEPT_MS))

    # -- in the background ---------------------------------------------------------------------------------------------

    def _start(self) -> None:
        if self._task is None:
            self._task = asyncio.ensure_future(self._run())

    def _due_ms(self) -> int:
        return 0 if self._unread or self._known is None else min(self._known.due_ms(), self._recheck_ms)

    async def _run(self) -> None:
        while self._due_ms() <= self._clock.now_ms():
            try:
                await self._round()
            except LogMQError as error:
                await self._pause(error)
            else:
                self._round_count += 1
                for served in self._all_queues():
                    served.queue.problems.pop(_PROBLEM, None)
                await asyncio.sleep(0)

        self._task = None
        self._announce_step()
        if self._timer is not None:
            self._timer.cancel()
        if (due_ms := self._due_ms()) != NEVER:
            delay_s = min(_TIMER_MAX_S, (due_ms - self._clock.now_ms()) / 1000)
            self._timer = asyncio.get_running_loop().call_later(delay_s, self._start)

    async def _round(self) -> None:
        known = self._known or await self._list_jobs()
        if self._recheck_ms <= self._clock.now_ms():
            self._unread += self._unreadable
            self._unreadable = []
            self._recheck_ms = NEVER
        for _ in range(len(self._unread)):
            await self._read(known, self._unread[0])
            self._unread.popleft()
            await self._end_step()

        await known.start_due()

        turns = Turns(_STEP_COUNT)
        has_ended_jobs = True
        while has_ended_jobs:  # a failure goes down a chain in one round
            has_ended_jobs = False
            for uuids in known.dependencies.steps():
                async for child, uuid, verdict in turns.over(await known.dependencies.check(self.queues(), uuids)):
                    known.note_parent(child, uuid, verdict)
                    has_ended_jobs |= child.has_ended
                await self._end_step()

    async def _list_jobs(self) -> Conditions:
        """List the jobs of all queues: first those that have passed the gate, since they hold their keys."""
        passed = []
        gated = []
        partitions = [(one.queue, *item) for one in self.queues() for item in one.queue.state.partitions.items()]
        for queue, index, jobs in partitions:
            start = 0
            while offsets := jobs.conditional.offsets_in(start, NEVER, JOBS_PER_TURN):
                waiting = jobs.gated.offsets_in(start, offsets[-1] + 1)
                passed += _in_steps(queue, index, sorted(set(offsets).difference(waiting)))
                gated += _in_steps(queue, index, waiting)
                start = offsets[-1] + 1
                await asyncio.sleep(0)
        self._unread.extendleft(reversed(passed + gated))  # before those that have arrived meanwhile
        self._known = Conditions(self.queues, self._clock)
        return self._known

    async def _read(self, known: Conditions, unread: _Unread) -> None:
        """Take the jobs in, and remove each from `unread`. Raises: Unavailable."""
        queue, index, offsets = unread
        served = next((one for one in self.queues() if one.queue is queue), None)
        while served is not None and offsets:
            messages = await served.dead_letters.messages(index, offsets)
            jobs = queue.state.partitions[index]
            for offset, message in messages.items():
                if not jobs.conditional.get(offset) or offset in jobs.failed:
                    continue
                if message is not None:
                    await known.add(queue, JobId(index, offset), message)
                else:  # its file may be put back
                    self._unreadable.append(_Unread(queue, index, [offset]))
                    self._recheck_ms = min(self._recheck_ms, self._clock.now_ms() + round(QUEUE_RECHECK_S * 1000))
            del offsets[: len(messages)]
            await asyncio.sleep(0)

    async def _end_step(self) -> None:
        self._announce_step()
        await asyncio.sleep(0)

    def _announce_step(self) -> None:
        self._has_stepped.set()
        self._has_stepped.clear()

    async def _pause(self, error: LogMQError) -> None:
        for served in self.queues():
            if any(jobs.gated.count for jobs in served.queue.state.partitions.values()):
                served.queue.report_problem(_PROBLEM, f"jobs wait, since their conditions cannot be checked: {error}")
        self._is_pausing = True
        self._announce_step()
        await asyncio.sleep(QUEUE_RETRY_S)
        self._is_pausing = False


def _in_steps(queue: Queue, index: int, offsets: list[int]) -> list[_Unread]:
    return [_Unread(queue, index, offsets[at : at + _STEP_COUNT]) for at in range(0, len(offsets), _STEP_COUNT)]
