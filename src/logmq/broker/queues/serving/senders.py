"""Decides whether the acknowledgement of a task should wait for its sender's next commit (decision 17).

Celery acknowledges each task with a request of its own. If that gets its own commit, a sender in a loop waits for two
syncs instead of one. But waiting slows the workers down, so it stops when they fall behind.

A *sender* is a client that enqueues tasks. A wait is *in vain* if no task arrives during it.
"""

from contextlib import suppress
from math import inf

from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.storing.state_log import QUEUE_SHARING_DELAY_S
from logmq.config.groups import is_task_queue
from logmq.errors import LogMQError
from logmq.model import TopicPartition
from logmq.wire.jobs import Ack, Outcome

_IN_VAIN_S = 0.8 * QUEUE_SHARING_DELAY_S
"""A wait that has taken so long has lasted nearly its full time, so no other commit has ended it early."""
_PAUSE_S = 0.25
"""For how long nothing waits after a wait in vain. A sender of short bursts would otherwise lose time at each."""


class Senders:
    """The senders of one queue, as seen at each acknowledgement. Not thread-safe."""

    def __init__(self, queue: Queue) -> None:
        self._queue = queue
        self._seen: dict[int, tuple[int, float]] = {}
        """For each partition, its end, and the time of the last check before that end grew."""
        self._checked_s = -inf
        """When `will_commit_soon` last looked at the end of any partition."""
        self._paused_until_s = -inf
        """Until then, no acknowledgement waits, because the last wait was in vain."""

    def will_commit_soon(self, ack: Ack) -> bool:
        """Whether an acknowledgement that has just been applied should wait for the commit of the next task.

        It should if tasks have arrived a moment ago, the workers keep up, and no sender seems to wait for this task's
        result. Each call also notes whether the partition has grown.
        """
        queue = self._queue
        state = queue.state
        logs = queue.context.logs
        finishes_jobs = ack.outcome is Outcome.DONE and ack.offsets
        if not (logs.alone and finishes_jobs and is_task_queue(state.group, state.topic)):
            return False

        now_s = queue.context.clock.monotonic()
        end = self._end_of(ack.partition)
        seen_end, last_growth_s = self._seen.get(ack.partition, (end, -inf))
        if end != seen_end:
            last_growth_s = self._checked_s  # it has grown at some time since the last check
        self._seen[ack.partition] = end, last_growth_s
        self._checked_s = now_s

        jobs = state.partitions[ack.partition]
        are_tasks_arriving = now_s - last_growth_s < 2 * QUEUE_SHARING_DELAY_S
        may_await_result = end <= ack.offsets[-1] + 1  # nothing was sent after this task, so its sender may be waiting
        backlog_count = jobs.ready.count + end - jobs.cursor  # the ready jobs and the unread messages
        workers_keep_up = backlog_count <= len(jobs.running) + 1
        return are_tasks_arriving and workers_keep_up and not may_await_result and now_s >= self._paused_until_s

    async def share_commit(self, index: int) -> None:
        """Store the queue's changes with the next task of a partition, or after a moment. Raises: Unavailable.

        If no task arrives, acknowledgements stop waiting for `_PAUSE_S`.
        """
        clock = self._queue.context.clock
        began_s = clock.monotonic()
        end = self._end_of(index)
        await self._queue.log.flush(may_wait=True)
        with suppress(LogMQError):  # the topic has been deleted meanwhile
            has_waited_in_vain = clock.monotonic() - began_s >= _IN_VAIN_S and self._end_of(index) == end
            if has_waited_in_vain:
                self._paused_until_s = clock.monotonic() + _PAUSE_S

    def _end_of(self, index: int) -> int:
        """The offset at which a partition of the queue's topic ends."""
        return self._queue.context.logs.records.bounds(TopicPartition(self._queue.state.topic, index)).high_watermark
