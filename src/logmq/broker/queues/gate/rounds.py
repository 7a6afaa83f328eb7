"""Runs the steps of a gate in the background, one round after another, for as long as any of them has work.

A *round* is one call of `GateSteps.advance`.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress

from logmq.broker.queues.core.background import BackgroundWork
from logmq.broker.queues.core.context import QueueContext
from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.gate.conditions import GateSteps
from logmq.broker.queues.serving.served import ServedQueue
from logmq.broker.queues.state.job_list import NEVER
from logmq.broker.queues.trees.trees import Trees
from logmq.errors import LogMQError
from logmq.limits import QUEUE_CATCH_UP_S, QUEUE_RETRY_S

_TIMER_MAX_S = 1.0
"""The date may be set, so it is looked at this often while anything depends on it."""
_TREE_CHECKS_MAX = 2
"""When the last tree of a job has ended, the job may ask for another check of its earlier trees."""
_PROBLEM = "conditions"


class Rounds:
    """The background work of one group's gate. Not thread-safe."""

    def __init__(
        self,
        group: str,
        steps: Callable[[], GateSteps],
        queues: Callable[[], list[ServedQueue]],
        *,
        trees: Trees,
        context: QueueContext,
        on_round: Callable[[], None],
    ) -> None:
        """`steps` returns the gate's present steps. `queues` returns none until all of the group's are loaded."""
        self._steps = steps
        self._queues = queues
        self._trees = trees
        self._clock = context.clock
        self._on_round = on_round

        problems = context.logs.store.metrics.problems
        self._work = BackgroundWork(f"checking the conditions of jobs in group {group}", self._run, problems)
        self._timer: asyncio.TimerHandle | None = None
        """Starts the work again when something becomes due."""

        # For the callers of `settle`.
        self._round_count = 0
        """The rounds that have succeeded."""
        self._has_stepped = asyncio.Event()
        """Set and cleared at once after each step, which wakes those who wait at that moment."""
        self._is_pausing = False
        """Whether the work pauses after an error, so that waiting for it is of no use."""

        self._troubled = set[Queue]()
        """The queues on which `_pause` has reported a problem."""

    def start(self) -> None:
        """Do the work that is due."""
        self._work.start()

    def stop(self) -> None:
        """Stop the work. It can be started again."""
        self._work.cancel()
        if self._timer is not None:
            self._timer.cancel()
        self._timer = None
        self._is_pausing = False
        self.announce_step()

    def announce_step(self) -> None:
        """Wake the callers of `settle`, so that they check whether their wait is over."""
        self._has_stepped.set()
        self._has_stepped.clear()

    # -- in the background ---------------------------------------------------------------------------------------------

    async def _run(self) -> None:
        """Check conditions and release jobs for as long as anything is due. Then set a timer for the next due time."""
        steps = self._steps()
        if not self._queues():  # until they are loaded, every key would seem to be free; the gate restarts afterwards
            self.announce_step()
            return

        while steps.due_ms() <= self._clock.now_ms():
            try:
                await steps.advance()
            except LogMQError as error:
                await self._pause(error)
            else:
                self._end_round()
                await asyncio.sleep(0)

        self.announce_step()
        self._set_timer(steps.due_ms())

    def _end_round(self) -> None:
        """Count a round that has succeeded, clear the problems that `_pause` has reported, and wake those who wait."""
        self._round_count += 1
        self._on_round()
        while self._troubled:
            self._troubled.pop().problems.pop(_PROBLEM, None)
        self.announce_step()

    def _set_timer(self, due_ms: int) -> None:
        """Start the work again at the date `due_ms`, or within `_TIMER_MAX_S`. With NEVER, only cancel the timer."""
        if self._timer is not None:
            self._timer.cancel()
        if due_ms != NEVER:
            delay_s = min(_TIMER_MAX_S, (due_ms - self._clock.now_ms()) / 1000)
            self._timer = asyncio.get_running_loop().call_later(delay_s, self.start)

    async def _pause(self, error: LogMQError) -> None:
        """Report a problem on each queue with gated jobs, and wait before the conditions are checked again."""
        for served in self._queues():
            queue = served.queue
            # A queue whose topic is missing takes no part in the gate.
            if not queue.awaits_topic and any(jobs.gated.count for jobs in queue.state.partitions.values()):
                queue.report_problem(_PROBLEM, f"jobs wait, since their conditions cannot be checked: {error}")
                self._troubled.add(queue)

        self._is_pausing = True
        self.announce_step()
        await asyncio.sleep(QUEUE_RETRY_S)
        self._is_pausing = False

    # -- waiting for it ------------------------------------------------------------------------------------------------

    async def settle(self, until: Callable[[], object]) -> None:
        """Wait until the steps have acted on all news or `until()` is true, for `QUEUE_CATCH_UP_S` at most.

        If jobs wait for trees that may just have ended, those trees are checked too.
        """
        if self._steps().due_ms() <= self._clock.now_ms():
            self.start()
        if not (self._work.is_running or self._unchecked_trees()):  # there is nothing to wait for
            return

        with suppress(TimeoutError, LogMQError):  # the caller then goes on with the jobs as they are
            async with asyncio.timeout(QUEUE_CATCH_UP_S):
                await self._wait_for_round(until)
                for _ in range(_TREE_CHECKS_MAX):
                    roots = [] if until() else self._unchecked_trees()
                    if not roots:
                        return
                    await self._trees.endings.check(roots)
                    await self._wait_for_round(until)

    async def _wait_for_round(self, until: Callable[[], object]) -> None:
        """Wait until the background work has done a whole round or has ended, or `until()` is true."""
        wanted_count = self._round_count + 2  # the round in progress may have begun too early
        while self._work.is_running and not (self._is_pausing or until()):
            if self._round_count >= wanted_count and not self._steps().has_unexamined_jobs:
                return
            await self._has_stepped.wait()

    def _unchecked_trees(self) -> list[str]:
        """The roots of the trees for which jobs wait, and which may have ended a moment ago."""
        awaited = self._steps().dependencies.tree_children
        if not awaited:
            return []
        return [root for root in self._trees.endings.unchecked() if root in awaited]
