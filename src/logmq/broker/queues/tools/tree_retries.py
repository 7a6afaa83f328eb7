"""Retries the failed members of a tree, and the jobs that have failed because the tree has."""

from collections.abc import Iterator, Sequence
from contextlib import AsyncExitStack

from logmq.broker.queues.core.steps import JOBS_PER_STEP
from logmq.broker.queues.serving.served import ServedQueue
from logmq.broker.queues.tools.changing import make_ready
from logmq.runtime.turns import in_turns


async def retry_tree(queues: Sequence[ServedQueue], root: str) -> int:
    """Retry those jobs in the queues that have parts of a tree, and return their number. Raises: UnknownTopic.

    The gate sees none of the jobs before all are back. A job would otherwise fail again with its parent or its tree.
    """
    async with AsyncExitStack() as stack:
        for served in queues:
            await stack.enter_async_context(served.intake.lock)
            await stack.enter_async_context(served.dead_letters.lock)
            stack.enter_context(served.queue.gate.gathering(served.queue))

        count = 0
        for served in queues:
            async for index, offsets in in_turns(_failed_jobs(served, root), 1):
                served.queue.topic()
                make_ready(served, index, offsets)
                count += len(offsets)
    for served in queues:
        served.queue.wake()
    return count


def _failed_jobs(served: ServedQueue, root: str) -> Iterator[tuple[int, list[int]]]:
    """Yield a queue's failed jobs of a tree in steps, each as a partition and offsets. A step may have no offsets."""
    state = served.queue.state
    part = state.trees.part_of(root)
    if part is None:
        return
    for index, jobs in list(state.partitions.items()):
        # First the buried members and the jobs that have failed with the tree (`last_steps`), then the members without
        # letters. A job cannot be retried while it `is_moving` to the dead-letter topic.
        for tree_numbers in (jobs.dead_members, jobs.last_steps):
            for offsets in tree_numbers.steps_with({part.number}, JOBS_PER_STEP):
                yield index, [offset for offset in offsets if not state.is_moving(index, offset)]
        failed = [offset for offset in sorted(jobs.failed) if jobs.members.number_of(offset) == part.number]
        yield index, [offset for offset in failed if not state.is_moving(index, offset)]
