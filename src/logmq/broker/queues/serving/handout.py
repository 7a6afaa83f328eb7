"""The jobs that one take collects for a worker, and how many more jobs and bytes the response has room for."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Iterator
from contextlib import contextmanager
from math import inf
from typing import TYPE_CHECKING

from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.intake.chunks import READ_FAILURES
from logmq.broker.queues.messages.selection import Selection
from logmq.broker.queues.state.values import Lock
from logmq.errors import LogMQError
from logmq.limits import TRANSIT_SMALL_SIZE
from logmq.runtime.transit import Share, Transit
from logmq.wire.jobs import Prefetch, Taken, TakeRequest

if TYPE_CHECKING:
    from logmq.broker.queues.serving.served import ServedQueue


class Handout:
    """The jobs that one request has collected so far, from any number of queues."""

    __slots__ = (
        "commit",
        "count_left",
        "failure",
        "has_parked",
        "has_single_attempt",
        "locks",
        "refreshed",
        "request",
        "share",
        "size_left",
        "slow_count",
        "taken",
    )

    def __init__(self, request: TakeRequest, transit: Transit) -> None:
        self.request = request

        # The room that the response has left.
        self.share = Share(transit.answers)
        """The part of the broker's memory for answers that this response uses."""
        self.count_left = request.count_max
        self.size_left = min(request.size_max, transit.answer_size_max)

        # What has been collected.
        self.taken: list[Taken] = []
        """What the worker will receive."""
        self.locks: list[tuple[Queue, Lock]] = []
        """All locks that were made for the request, including those whose jobs have gone back since."""
        self.commit: asyncio.Future[LogMQError | None] | None = None
        """The outcome of a commit that began during the last read, if that commit has all the locks as they are now."""
        self.has_single_attempt = False
        """Whether any of the jobs has only one attempt, and so may be sent only once its lock is stored."""

        # What the take has found out on its way.
        self.failure: LogMQError | None = None
        """Why a partition could not be read. The worker gets this error only if there is no job for it elsewhere."""
        self.refreshed: Collection[ServedQueue] = ()
        """The queues whose leaders have been asked for new messages already."""
        self.has_parked = False
        """Whether jobs have just been parked, so that the most urgent one has to be looked for again."""
        self.slow_count = 0
        """For a request with `prefetch`: how many of the worker's slots these jobs will keep busy."""

    def turn_to_prefetch(self, prefetch: Prefetch) -> None:
        """Switch from collecting jobs for free slots to collecting prefetched jobs, which wait at the worker.

        The number of jobs is reduced by the share of the worker's slots that slow jobs will keep busy.
        """
        quick_slots = max(0, prefetch.slots - self.slow_count)
        self.count_left = prefetch.count * quick_slots // prefetch.slots
        self.size_left = min(self.size_left, prefetch.size_max)

    @property
    def is_full(self) -> bool:
        """Whether the request can take no more jobs."""
        return self.count_left <= 0 or self.size_left <= 0

    @contextmanager
    def noting_failure(self) -> Iterator[None]:
        """A block in which an error from an unreadable partition is kept in `failure` instead of being raised."""
        try:
            yield
        except READ_FAILURES as error:
            self.failure = error

    async def load(self, select: Callable[[int], Awaitable[Selection]], *, is_first: bool, is_batch: bool) -> Selection:
        """Read the messages of a lock by calling `select` with a size limit that fits the broker's memory for answers.

        Only the handout's first lock may wait for memory. A later lock gets a smaller limit instead. `is_batch` says
        that the jobs are for a handler that takes batches.
        """

        def size_of(selection: Selection) -> float:
            """The memory that a selection needs; infinite for a batch of jobs that was cut short."""
            # With an infinite size, the batch waits for memory, and is then read whole.
            return inf if is_batch and selection.is_full else selection.size

        if is_first:
            return await self.share.load(select, size_of, self.size_left)
        if self.share.take_for_answer(self.size_left) is None:  # no memory is free, which a small answer does not need
            return await select(min(self.size_left, TRANSIT_SMALL_SIZE - self._size()))
        return await select(self.size_left)

    def _size(self) -> int:
        """The size in bytes of the messages that have been collected so far."""
        return sum([len(one.data) for one in self.taken])

    def note_size(self) -> None:
        """Reduce the handout's share of the broker's memory to the size of the messages that it has collected."""
        self.share.hold(self._size())

    def is_too_late(self) -> bool:
        """Whether one of the jobs has expired while its lock was being stored, or its message read."""
        return any(queue.locks.is_too_late(lock) for queue, lock in self.locks)

    def deliver(self) -> None:
        """Start the timers of all locks and release the handout's memory, as the jobs are now being sent."""
        self.share.release()
        for queue, lock in self.locks:
            queue.locks.deliver(lock)

    def give_back(self) -> None:
        """Make the jobs ready again, because the worker will not get them. Those that have expired are dropped."""
        for queue, lock in self.locks:
            queue.locks.withdraw(lock)
