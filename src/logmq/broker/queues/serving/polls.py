"""Long polls for jobs.

When a poll of several queues ends empty, it keeps waiting at those queues for a moment. If its worker repeats the
request, the poll goes on without visiting any queue. That loses no wake-up: a queue with a job wakes the poll as usual,
and the poll then leaves all its queues and passes the wake-up on. The worker's next request starts afresh.

`is_between_polls` is True during that moment. `is_take_due` says that a queue wants the next request to make a take.
"""

import asyncio

from msgspec.structs import replace

from logmq.broker.queues.core.demand import Demand
from logmq.broker.queues.serving.served import ServedQueue
from logmq.wire.jobs import Taken, TakeRequest, credit_used

_KEPT_S = 1.0
"""How long an empty poll waits to be repeated."""
_LONG_WAIT_MS = 500
"""A request with a shorter wait is never kept: it visits its queues, which may not know the latest messages yet."""


class Poll(Demand):
    """A request that waits for its first jobs. Not thread-safe."""

    def __init__(self, request: TakeRequest, queues: list[ServedQueue]) -> None:
        super().__init__(request)
        self.queues = queues
        self.taken: list[Taken] = []
        """The jobs that it has received for its response."""
        self.is_over = False
        """Whether the request can be answered, because it has received jobs or its time is up."""

    def may_receive(self, topic: str, index: int) -> bool:
        """Whether a request is there to be answered, and its response has room for jobs of this partition.

        The response to a Kafka share consumer can carry only one lock of each partition.
        """
        if self.request.is_kafka and any(one.topic == topic and one.partition == index for one in self.taken):
            return False
        return not self.is_between_polls

    def receive(self, taken: Taken) -> None:
        """Add jobs to the response, and end the wait.

        `wait` returns only in the next turn of the event loop, so other partitions of the same commit can add theirs.
        """
        self.taken.append(taken)
        size_left = self.request.size_max - len(taken.data)
        self.request = replace(self.request, size_max=size_left)
        self.set_credit(self.credit - credit_used([taken]))
        self.is_over = True
        self._end_wait()

    def time_out(self) -> None:
        """End the request, since its time is up.

        An empty long poll of several queues stays at those queues, so that the worker's next request need not visit
        them.
        """
        self.is_over = True
        is_undisturbed = self.is_waiting and self.credit > 0 and not (self.taken or self.is_take_due)
        if is_undisturbed and len(self.queues) > 1 and self.request.wait_ms >= _LONG_WAIT_MS:
            self.is_between_polls = True
            self._end_wait()
        else:
            self.wake()

    def wake(self) -> None:
        """End the poll's wait. If its worker is between two polls, wake other workers in its place."""
        super().wake()
        if self.is_between_polls:
            self.is_between_polls = False
            asyncio.get_running_loop().call_soon(self.wake_others)  # later: a queue is iterating over its workers

    def wake_others(self) -> None:
        """Wake other workers for any jobs for which this poll was woken, since it will not take those jobs."""
        for served in self.queues:
            served.queue.wake()

    def repeat(self, request: TakeRequest) -> bool:
        """Continue as the worker's next request. Returns False if that request differs, or must visit the queues."""
        # A request that names unanswered ones has to give their jobs back, which a take does.
        needs_take = self.is_take_due or request.names_unanswered or request.wait_ms < _LONG_WAIT_MS
        if needs_take or not self.is_between_polls:
            return False
        # Only the id and the waiting time may differ.
        if request != replace(self.request, id=request.id, wait_ms=request.wait_ms):
            return False

        self.request = request
        self.request_id = request.id
        self.is_over = False
        return True


class KeptPolls:
    """The polls that have just ended empty, at most one for each worker of a group. Not thread-safe."""

    def __init__(self) -> None:
        self._kept: dict[tuple[str, str], tuple[Poll, asyncio.TimerHandle]] = {}
        """By group and worker, each poll with the timer that drops it."""

    def keep(self, group: str, poll: Poll) -> None:
        """Keep a poll that still waits at its queues until its worker's next request, if that comes soon."""
        key = group, poll.request.worker
        if key in self._kept:
            self._drop(key)
        timer = asyncio.get_running_loop().call_later(_KEPT_S, self._drop, key)
        self._kept[key] = poll, timer

    def resume(self, group: str, request: TakeRequest) -> Poll | None:
        """The poll that a request repeats, if any. The caller must let it wait at once."""
        key = group, request.worker
        if key not in self._kept:
            return None
        poll = self._pop(key)
        if poll.repeat(request):
            return poll
        poll.wake()  # so that it leaves its queues
        return None

    def _drop(self, key: tuple[str, str]) -> None:
        """Forget a kept poll, and make it leave its queues."""
        self._pop(key).wake()

    def _pop(self, key: tuple[str, str]) -> Poll:
        """Remove and return a kept poll, which still waits at its queues."""
        poll, timer = self._kept.pop(key)
        timer.cancel()
        return poll
