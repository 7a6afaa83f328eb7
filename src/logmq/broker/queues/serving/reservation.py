"""Jobs that are locked for a worker together with its outcomes, and are sent once both are stored.

A job that has passed the gate, or has a single attempt, is sent only when its lock is durable. A single broker gives a
worker credit only when its outcomes are durable. So each such job would wait for two commits, one after the other, and
not share one.
"""

from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.state.values import Lock
from logmq.wire.jobs import Taken


class Reservation:
    """Some jobs of one queue for one worker. Its owner must call either `deliver` or `give_back`."""

    __slots__ = ("_locks", "_queue", "_taken", "count")

    def __init__(self, queue: Queue) -> None:
        self.count = 0
        """How many jobs it has."""
        self._queue = queue
        self._locks: list[Lock] = []
        self._taken: list[Taken] = []

    def add(self, lock: Lock, taken: Taken) -> None:
        """Add the jobs of a new lock."""
        self.count += len(taken.offsets)
        self._locks.append(lock)
        self._taken.append(taken)

    def is_too_late(self) -> bool:
        """Whether one of the jobs has expired while its lock was being stored."""
        return any(map(self._queue.locks.is_too_late, self._locks))

    def deliver(self) -> list[Taken]:
        """Start the timers of the locks, and return the jobs, which the caller sends now."""
        for lock in self._locks:
            self._queue.locks.deliver(lock)
        return self._taken

    def give_back(self) -> None:
        """Make the jobs ready again, because the worker will not get them. Those that have expired are dropped."""
        queue = self._queue
        if queue.closed is None:
            for lock in self._locks:
                queue.locks.withdraw(lock)
            queue.wake()
        self.deliver()  # nothing is sent, but the queue counts each lock as undelivered until this call
