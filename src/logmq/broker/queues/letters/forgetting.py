"""Since when a queue is known to have forgotten no failed job. Only later letters may be erased.

After a loss of the queue's state, a forgotten job looks like a job that has ended. So the queue's entry keeps the time
of the loss, in `forgot_ms`. A queue of tasks does so from its creation on. The queue of an event handler begins just
before its first letter, by storing the present time. Its letters from brokers that noted no losses therefore stay.
Other queues store no time, and keep all their letters.
"""

from contextlib import suppress

from logmq.broker.queues.core.queue import Queue
from logmq.config.groups import is_task_queue
from logmq.errors import LogMQError


def forgot_ms(queue: Queue) -> int:
    """When a queue may last have forgotten jobs, according to its entry; 0 if the entry has no such time."""
    entry = queue.context.registry.of_group(queue.state.group).get(queue.state.topic)
    return 0 if entry is None else entry.forgot_ms


def notes_losses(queue: Queue) -> bool:
    """Whether a queue stores the times at which it may have forgotten jobs, so that its letters may be erased."""
    return is_task_queue(queue.state.group, queue.state.topic) or forgot_ms(queue) > 0


async def begin_noting_losses(queue: Queue) -> None:
    """Let the queue of an event handler note its losses from now on. To be called before letters are written."""
    context = queue.context
    state = queue.state
    if state.summary.handler is None or notes_losses(queue):
        return
    if context.logs.cluster.membership.has_previous_protocol:  # the next coordinator might not note a loss
        return
    with suppress(LogMQError):  # a full disk must not hold the letters up, which then are never erased
        await context.registry.update(state.group, state.topic, forgot_ms=context.clock.now_ms())
