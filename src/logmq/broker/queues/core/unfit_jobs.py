"""Parks the jobs that a worker's code cannot run, and makes them ready again for a worker whose code can."""

from logmq.broker.queues.core.parking import JobsByKey
from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.state.values import Lock
from logmq.wire.jobs import TakeRequest


def park(queue: Queue, index: int, unfit: JobsByKey) -> bool:
    """Park those of these jobs that are ready. Returns whether any has given up its place behind its key."""
    return queue.parking.park(index, unfit, queue.workers.connected())


def park_locked(queue: Queue, lock: Lock, unfit: JobsByKey) -> bool:
    """Undo a lock from `lock_jobs`, and park those of its jobs that its worker cannot run. Returns as `park`."""
    queue.capacity.refund_starts(len(lock.attempts))
    queue.gate.rates.refund(queue.state.partitions[lock.partition], lock.attempts)
    queue.outcomes.give_back(lock, list(lock.attempts))
    return park(queue, lock.partition, unfit)


def unpark_for(queue: Queue, request: TakeRequest, count: int) -> None:
    """Make those parked jobs ready that may be among the next `count` of a worker."""
    count = min(count, queue.capacity.of_queue())
    if count <= 0:
        return

    partitions = request.topics[queue.state.topic]
    for index, jobs in queue.state.partitions.items():
        if partitions is None or index in partitions:
            for key in queue.parking.keys_for(request.profile, index):
                queue.parking.unpark(index, key, min(count, queue.capacity.of_partition(jobs)))
