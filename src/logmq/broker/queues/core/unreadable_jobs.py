"""Sets the jobs aside whose messages cannot be read, and takes them back once the messages can be read again."""

from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.core.steps import JOBS_PER_STEP
from logmq.broker.queues.state.values import Range


def set_aside(queue: Queue, index: int, offsets: list[int]) -> None:
    """Stop handing out these ready or blocked jobs. They leave their chains, so later jobs of their keys go on."""
    queue.state.partitions[index].set_aside(offsets)
    queue.chains.leave(index, offsets)


def set_some_aside(queue: Queue, index: int, span: Range) -> bool:
    """Set aside the ready and the blocked jobs in a range, up to `JOBS_PER_STEP` of each.

    A revived job is skipped, since its dead letter can stand in for its message. Returns whether any job was set aside.
    """
    jobs = queue.state.partitions[index]
    ready = jobs.ready.offsets_in(span.start, span.end, JOBS_PER_STEP)
    blocked = jobs.blocked.offsets_in(span.start, span.end, JOBS_PER_STEP)
    offsets = sorted(ready + blocked)
    for revived in jobs.revived.values():
        offsets = [offset for offset in offsets if revived.get(offset) is None]

    set_aside(queue, index, offsets)
    return bool(offsets)


def take_back(queue: Queue, index: int, span: Range) -> None:
    """Make the jobs of a range ready again that were set aside."""
    offsets = queue.state.partitions[index].take_back(span)
    if offsets:
        queue.chains.rejoin(index, offsets)
        queue.wake()
