"""When the ready jobs of a queue go to a handler that takes batches."""

from __future__ import annotations

from typing import TYPE_CHECKING

from logmq.broker.queues.core.batches import ceiling_of
from logmq.wire.jobs import Batching, TakeRequest

if TYPE_CHECKING:
    from logmq.broker.queues.core.queue import Queue


def batching_of(queue: Queue, request: TakeRequest) -> Batching | None:
    """The batches that a worker wants from this queue; None if it gets single jobs."""
    return request.batching.get(queue.state.topic)


def full_batch_count(queue: Queue, index: int, request: TakeRequest, batching: Batching) -> int:
    """How many jobs make a full batch in a partition, given the worker's wish and the limits on count and size."""
    size_max = min(request.size_max, queue.context.logs.transit.answer_size_max)
    fitting_count = queue.batches.filling.count_within(index, size_max)
    return min(batching.size, ceiling_of(queue.settings).job_count, fitting_count)


def may_delay(queue: Queue, batching: Batching) -> bool:
    """Whether anything can keep ready jobs from the free slot of a handler that takes batches."""
    return bool(batching.wait_ms or queue.capacity.rate is not None or queue.batches.failures.is_pacing)


def batch_wait_s(queue: Queue, index: int, request: TakeRequest, batching: Batching) -> float:
    """For how much longer the ready jobs of a partition have to wait before they go to this worker.

    A batch may wait to get fuller, for the queue's rate limit, or for the pause after failed calls.
    """
    if not may_delay(queue, batching):
        return 0
    capacity = queue.capacity
    # How many more jobs the limits on running jobs allow: that of the partition, and that of the whole queue.
    free_count = capacity.of_partition(queue.state.partitions[index])
    if queue.settings.running_max is not None:
        free_count = min(free_count, queue.settings.running_max - capacity.running_count())

    full_count = full_batch_count(queue, index, request, batching)
    wait_s = queue.batches.wait_s(index, batching, full_count, free_count)
    if capacity.rate is None:
        return wait_s
    return max(wait_s, capacity.rate.batch_wait_s(queue.context.clock.monotonic()))


def next_batch_wait_s(queue: Queue, request: TakeRequest) -> float:
    """How long a worker has to wait for the first batch from any partition; 0 if it should make a take now."""
    batching = batching_of(queue, request)
    if batching is None or not may_delay(queue, batching):
        return 0
    partitions = request.topics[queue.state.topic]  # None for all
    if queue.needs_keys(partitions):  # the keys of its jobs are unread, and only a take reads them
        return 0

    waits_s = []
    for index, jobs in queue.state.occupied.items():
        is_wanted = partitions is None or index in partitions
        has_startable_job = is_wanted and jobs.ready.count and queue.capacity.of_partition(jobs)
        if has_startable_job:
            waits_s.append(batch_wait_s(queue, index, request, batching))
    return max(0, min(waits_s, default=0))
