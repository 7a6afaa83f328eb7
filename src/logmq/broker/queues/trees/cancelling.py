"""Cancels the unfinished members of cancelled trees, in small steps. Members that have failed stay as they are."""

import asyncio
from collections.abc import Callable, Mapping

from logmq.broker.queues.core.background import BackgroundWork
from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.core.steps import JOBS_PER_STEP
from logmq.broker.queues.state.values import TreePart
from logmq.diagnostics.problems import Problems
from logmq.errors import WrongJobState
from logmq.wire.trees import TreeReport


class Cancelling:
    """The cancellations in progress of one group. Not thread-safe."""

    def __init__(self, group: str, problems: Problems, tell_workers: Callable[[], None]) -> None:
        """`tell_workers` is called when running jobs may have been cancelled."""
        self._tell_workers = tell_workers
        self._wanted: dict[Queue, set[str]] = {}
        """The roots of the trees whose members have yet to be looked for."""
        self._sweeping = BackgroundWork(f"cancelling the members of trees in group {group}", self._run, problems)

    def close(self) -> None:
        """Stop the background work. Cancellations of trees are stored, so whoever loads the queues continues it."""
        self._sweeping.cancel()

    def sweep(self, parts: Mapping[Queue, TreePart]) -> None:
        """Start to cancel the unfinished members of a tree in the background. `parts` has its part in each queue."""
        for queue, part in parts.items():
            if part.unfinished:
                self._wanted.setdefault(queue, set()).add(part.root)
                self._sweeping.start()

    def cancel(self, queue: Queue, index: int, offsets: list[int]) -> None:
        """Cancel those of the members at these ascending offsets that are unfinished, and not cancelled already."""
        jobs = queue.state.partitions[index]
        unfinished = [offset for offset in jobs.members.get_many(offsets).offsets if offset not in jobs.failed]
        # A cancelled job that is running stays in its queue until its worker has stopped it.
        running = sorted(jobs.running.keys() & unfinished)
        already_cancelled = set(jobs.cancellations.get_many(running).offsets)
        new = [offset for offset in unfinished if offset not in already_cancelled]
        if new:
            queue.outcomes.cancel(index, new)
            queue.wake()
            self._tell_workers()

    async def _run(self) -> None:
        """Cancel the members of the trees that `sweep` has noted, until none is left.

        All queues are handled at the same time, since any of them may be handing members out meanwhile.
        """
        while wanted := self._wanted:
            self._wanted = {}
            await asyncio.gather(*[self._sweep_queue(queue, roots) for queue, roots in wanted.items()])

    async def _sweep_queue(self, queue: Queue, roots: set[str]) -> None:
        """Cancel the unfinished members of these trees in one queue, in steps.

        The running members come first, so that they stop adding others. Each part's first member is next, since a tree
        that has not begun then needs no search. The rest follow in the order of offsets.
        """
        trees = queue.state.trees

        parts = list(filter(None, map(trees.part_of, sorted(roots))))
        numbers = {part.number for part in parts}
        for index, jobs in list(queue.state.partitions.items()):
            running = jobs.members.get_many(sorted(jobs.running)).entries()
            self.cancel(queue, index, [offset for offset, number, _ in running if number in numbers])
        for part in parts:
            self._cancel_first_member(queue, part)

        for index, jobs in list(queue.state.partitions.items()):
            for offsets in jobs.members.steps_with(numbers, JOBS_PER_STEP):
                has_unfinished = any(part.unfinished for part in filter(None, map(trees.part_of, roots)))
                if queue.closed is not None or not has_unfinished:
                    return
                self.cancel(queue, index, offsets)
                await asyncio.sleep(0)

    def _cancel_first_member(self, queue: Queue, part: TreePart) -> None:
        """Cancel the first member that a queue has read of a tree, if it is unfinished."""
        if part.first_member is None:
            return
        index, offset = part.first_member
        jobs = queue.state.partitions.get(index)
        if jobs is not None and jobs.members.number_of(offset) == part.number:  # a lost message's id may be reused
            self.cancel(queue, index, [offset])


def check_state(tree: TreeReport, if_state: str | None) -> None:
    """Raise WrongJobState if a cancellation would change a tree that is not in `if_state`. None allows every state."""
    state = tree.outcome or "running"
    if if_state not in {None, state} and state != "done" and not tree.is_cancelled:
        raise WrongJobState(f"the tree {tree.root}", f"{state} instead of {if_state}", "cancelled")
