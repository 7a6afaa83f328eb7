"""Keeps jobs that cannot start from holding up those that can.

Key order may block job B behind job A, while A waits for B's exclusive key or place, or for B as its parent.
Neither job would ever start. So B *lends* its key or place to another job, or deadlocks.py lets B go first.
"""

import asyncio
from collections.abc import Callable

from logmq.broker.queues.core.background import BackgroundWork
from logmq.broker.queues.core.context import QueueContext
from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.gate.conditions import GateSteps
from logmq.broker.queues.state.partition_state import PartitionState
from logmq.runtime.turns import in_turns

_STEP_COUNT = 250
_LENDING_PAUSE_S = 0.0001
"""The pause after a search for jobs that can borrow places, for each of its steps. A step takes a tenth of that."""


class Unblocking:
    """The searches of one group's gate for jobs that hold each other up. Not thread-safe."""

    def __init__(
        self,
        group: str,
        steps: Callable[[], GateSteps],
        partitions: Callable[[], list[PartitionState]],
        context: QueueContext,
    ) -> None:
        """`steps` returns the gate's present steps, and `partitions` those of all the group's queues."""
        self._steps = steps
        self._partitions = partitions

        problems = context.logs.store.metrics.problems
        self._resolving = BackgroundWork(f"looking for deadlocks in group {group}", self._resolve, problems)
        self._lending = BackgroundWork(f"lending the places of blocked jobs in group {group}", self._lend, problems)
        self._may_have_lenders = False
        """Whether jobs that key order blocks may hold places."""
        self._is_lending_due = False
        """Whether `_lend` has to search once more, because jobs have ended or got in line since it last began to."""

    def stop(self) -> None:
        """Stop the searches. They can be started again."""
        self._resolving.cancel()
        self._lending.cancel()

    def look_for_deadlocks(self) -> None:
        """Start a search for children that hold up their own parents, if one is due. Call it every second or so."""
        if self._steps().deadlocks.is_search_due:
            self._resolving.start()

    async def _resolve(self) -> None:
        """Search for children that hold up their own parents. If any steps aside, more jobs may borrow keys."""
        steps = self._steps()
        if await steps.deadlocks.resolve():
            steps.keys_and_places.note_reordered()

    def note_blocked(self) -> None:
        """Note that key order has blocked jobs, which may hold places."""
        self._may_have_lenders = True

    def start_lending(self) -> None:
        """If blocked jobs may hold places, look for borrowers. Call this when jobs have ended or have got in line."""
        if self._may_have_lenders:
            self._is_lending_due = True
            self._lending.start()

    async def _lend(self) -> None:
        """Lend the places of blocked jobs. A search may walk a whole backlog, so a pause follows each search."""
        while self._is_lending_due:
            self._is_lending_due = False
            self._may_have_lenders = any(jobs.blocked.count and jobs.limit_keys.count for jobs in self._partitions())
            pause_s = 0.0
            async for _ in in_turns(self._steps().keys_and_places.lend_places(), _STEP_COUNT):
                pause_s += _LENDING_PAUSE_S
            await asyncio.sleep(pause_s)

    async def reclaim(self, queue: Queue) -> None:
        """If a queue has jobs that cannot start, lend their keys and places to jobs that can."""
        if not any(_may_be_stuck(queue, jobs) for jobs in queue.state.partitions.values()):
            return
        steps = self._steps()
        async for _ in in_turns(steps.keys_and_places.reclaim(), _STEP_COUNT):
            if self._steps() is not steps:  # the gate has restarted
                return


def _may_be_stuck(queue: Queue, jobs: PartitionState) -> bool:
    """Whether jobs of a partition may hold keys or places that they cannot use."""
    may_be_unrunnable = jobs.unreadable.count or queue.parking.is_in_use
    return bool(jobs.blocked.count or (jobs.limit_keys.count and may_be_unrunnable))
