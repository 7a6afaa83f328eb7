"""Parks the jobs that a worker's code cannot run, and makes them ready again for a worker whose code can."""

from logmq.broker.queues.core.parking import JobsByKey
from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.state.values import Lock
from logmq.wire.jobs import TakeRequest


def park(queue: Queue, index: int, unfit: JobsByKey) -> bool:
    """Park those of these jobs that are ready. Returns whether any has given up its place in a limit."""
    return queue.parking.park(index, unfit, queue.workers.connected())


def park_locked(queue: Queue, lock: Lock, unfit: JobsByKey) -> bool:
    """Give back all jobs of a new lock, and park those that its worker cannot run.

    Returns whether any parked job has given up its place in a limit.
    """
    # The jobs will not start, so they count towards neither the queue's rate nor the rates of their keys.
    queue.capacity.refund_starts(len(lock.attempts))
    queue.gate.rates.refund(queue.state.partitions[lock.partition], lock.attempts)
    queue.outcomes.give_back(lock, list(lock.attempts))
    return park(queue, lock.partition, unfit)


def unpark_for(queue: Queue, request: TakeRequest, count: int) -> None:
    """Unpark the jobs that a worker can run, up to `count` for each parking key, so that its take can choose them."""
    count = min(count, queue.capacity.of_queue())
    if count <= 0:
        return

    partitions = request.topics[queue.state.topic]  # None for all
    for index, jobs in queue.state.partitions.items():
        if partitions is None or index in partitions:
            for key in queue.parking.keys_for(request.profile, index):
                queue.parking.unpark(index, key, min(count, queue.capacity.of_partition(jobs)))
