"""Workers that wait at their queues, each with *credit*: the number of jobs that it has room for.

A queue sends ordinary jobs whose messages are in memory to a demand at once (`receive`). For any other job the demand
is woken, and its owner takes the job from the log. A long poll (`serving/polls.py`) is
demand that ends with its first jobs, and a stream (`protocols/kafka/job_stream.py`) is demand that stays.
That poll or stream is the demand's *owner*.
"""

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Sequence
from itertools import count
from typing import Protocol

from logmq.errors import LogMQError
from logmq.storage.waiters import set_outcome
from logmq.wire.jobs import Taken, TakeRequest

_turns = count()

type RegisteredDemands = dict["Demand", None]
"""The demands that stay at a queue, including those of busy workers."""


class DemandQueue(Protocol):
    """A queue, as a demand sees it."""

    def add_demand(self, demand: Demand) -> None:
        """Let a demand wait for this queue's jobs. Raises: the reason why the queue has ended."""

    def remove_demand(self, demand: Demand) -> None:
        """Remove a demand from those that wait at this queue, if it is there."""


class Demand(ABC):
    """One worker's wish for jobs. Its queues know it only while it waits and has credit. Not thread-safe."""

    def __init__(self, request: TakeRequest) -> None:
        self.request = request
        """What the worker wants. `credit` and `request_id` are the present values of its `count_max` and `id`."""
        self.credit = request.count_max
        self.request_id = request.id
        self.turn = next(_turns)
        """The demand with the lowest turn is served first. Heartbeats do not change it."""

        self.is_take_due = False
        """Whether a queue has asked for a take at its next heartbeat or poll, which otherwise looks at no queue."""
        self.is_between_polls = False
        """Whether this is an empty poll that waits to be repeated. It keeps its turn, but counts as no worker."""
        self.unknown_tasks: dict[str, Sequence[str]] = {}
        """By topic, the tasks that all workers lack, until its owner has passed them on."""

        self.is_waiting = False
        """Whether the demand is in a call of `wait`, and has not been woken."""
        self._queues: dict[DemandQueue, None] = {}
        """The queues at which it waits."""
        self._registrations: dict[str, RegisteredDemands] = {}
        """By topic, the `Workers.registered` of each queue that counts it among its workers."""
        self._woken: asyncio.Future[None] | None = None
        """Completing this makes `wait` return."""

    def register(self, topic: str, registered: RegisteredDemands) -> None:
        """Add this demand to the workers of a queue until `unregister` is called, even while it has no credit."""
        self._registrations[topic] = registered
        registered[self] = None

    def drop_registration(self, topic: str) -> None:
        """Remove this demand from the workers of a queue that has ended."""
        registered = self._registrations.pop(topic)
        del registered[self]

    @property
    def is_registered(self) -> bool:
        """Whether the demand is registered with all its queues, so that a sleeping one calls it back on waking up."""
        return len(self._registrations) == len(self.request.topics)

    def unregister(self) -> None:
        """Remove this demand from the workers of all queues with which it is registered."""
        while self._registrations:
            _, registered = self._registrations.popitem()
            del registered[self]

    def end(self) -> None:
        """Withdraw the worker's credit and unregister it, so that it gets no more jobs."""
        self.set_credit(0)
        self.unregister()

    def take_last_turn(self) -> None:
        """Give this demand the last turn, because its worker has just got jobs or has only now become free."""
        self.turn = next(_turns)

    def may_receive(self, topic: str, index: int) -> bool:
        """Whether `receive` may be called with jobs of this partition now. If not, the queue wakes a worker to take."""
        return True

    @abstractmethod
    def receive(self, taken: Taken) -> None:
        """Accept jobs that a queue has locked for this worker, and reduce the credit."""

    async def wait(self, queues: Sequence[DemandQueue]) -> None:
        """Wait at these queues until `wake` is called. Meanwhile, ordinary jobs are passed to `receive`."""
        has_joined = self.is_between_polls  # an empty poll that its worker repeats is still at its queues
        self.is_between_polls = False
        self.is_waiting = True
        self._queues = dict.fromkeys(queues)
        woken = asyncio.get_running_loop().create_future()
        self._woken = woken

        try:
            if self.credit and not has_joined:
                self._join()
            await woken
        finally:
            # `wake` leaves the queues. A poll that has ended empty stays there for the worker's next request.
            if not self.is_between_polls:
                self.wake()

    def add_queue(self, queue: DemandQueue) -> bool:
        """Let the current wait include a queue that has woken up. Returns whether the queue should add the demand."""
        if self.is_waiting:
            self._queues[queue] = None
        return self.is_waiting and self.credit > 0

    def remove_queue(self, queue: DemandQueue) -> None:
        """Leave a queue that falls asleep, and go on waiting."""
        self._queues.pop(queue, None)
        queue.remove_demand(self)

    def wake(self) -> None:
        """Leave all queues and make `wait` return, so that the demand's owner can make a take."""
        self._leave()
        self.is_waiting = False
        self._queues = {}
        self._end_wait()

    def _end_wait(self) -> None:
        """Make `wait` return, without leaving the queues."""
        if self._woken is not None:
            set_outcome(self._woken, None, None)

    def set_credit(self, credit: int) -> None:
        """Set how many jobs the worker may get.

        A demand without credit leaves its queues. When it gets credit again, it joins them with the last turn.
        """
        had_credit = self.credit > 0
        self.credit = credit
        if not credit:
            self._leave()
        elif not had_credit:
            self.take_last_turn()
            self._join()

    def _join(self) -> None:
        """Join each queue that the demand waits for. If a queue has ended, wake the demand instead."""
        try:
            for queue in list(self._queues):
                if self.is_waiting:  # otherwise an earlier queue has woken it
                    queue.add_demand(self)
        except LogMQError:
            self.wake()  # the next take gets the error

    def _leave(self) -> None:
        """Leave each queue that the demand waits for."""
        for queue in self._queues:
            queue.remove_demand(self)
