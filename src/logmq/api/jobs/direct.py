"""The first attempt at taking or acknowledging a job, made by the caller's own thread or task.

That saves the switches to the worker's tasks and back, which cost more than the rest of a request. A take here never
waits for jobs. That is left to the worker, as are concurrent calls and whatever follows a failure or an interruption.
"""

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from threading import get_ident

from logmq.api.jobs.attempt import CONCLUDED, SUBMITTED, Attempt
from logmq.api.jobs.worker import JobWorker
from logmq.api.kafka.direct_link import DirectLink
from logmq.client.errors import ClientClosed
from logmq.errors import LogMQError
from logmq.runtime.turns import run_now
from logmq.wire.job_messages import JobsRequest, JobsResponse

type _Ask = Callable[[JobsRequest], Awaitable[JobsResponse]]

_TAKES_AFTER_NOTHING = 16
"""Takes that go straight to the worker after one has found no job, since they will probably have to wait too."""


class DirectWorker(ABC):
    """Makes a worker's requests while it has no other under way. `call_soon` reaches the worker's event loop."""

    def __init__(self, worker: JobWorker, call_soon: Callable[[Callable[[], object]], object]) -> None:
        self._worker = worker
        self._state = worker.state
        self._links = worker.links
        self._call_soon = call_soon
        self._skipped_takes = 0
        self._taker = 0

    async def refill(self) -> bool:
        """Try to put a ready job into the worker's buffer; returns whether there is one."""
        worker = self._worker
        self._taker = self._caller()
        if self._skipped_takes:
            self._skipped_takes -= 1
            return False
        if worker.plan.prefetch:  # acknowledgements do the prefetching
            return False
        return worker.may_take and await self._attempt([], 1) and bool(worker.state.buffer)

    async def acknowledge(self, attempt: Attempt) -> None:
        """Send a job's outcome and note the answer, or else `submit` it. Raises: ClientClosed."""
        prefetch = self._worker.plan.prefetch
        # Only the caller that takes jobs may prefetch here. Otherwise it could be waiting, and not notice the buffer.
        is_possible = attempt.state < SUBMITTED and (not prefetch or self._taker == self._caller())
        try:
            if is_possible:
                await self._attempt([attempt], prefetch if prefetch and self._worker.may_take else 0)
        except BaseException:  # an interruption does not change the outcome
            attempt.set_awaited(False)
            with suppress(ClientClosed):
                self.submit(attempt)
            raise
        if attempt.state is not CONCLUDED:
            self.submit(attempt)

    async def _exchange(self, ask: _Ask, outcomes: list[Attempt], count: int) -> bool:
        """Send outcomes, and take up to `count` jobs into the buffer. False if the worker has to try again."""
        state = self._state
        take = state.new_take(state.plan.topics, count) if count else None
        exchange = state.begin(outcomes, take, is_direct=True)
        try:
            attempts = state.answered(exchange, await ask(exchange.request))
        except BaseException as error:
            state.failed(exchange, error)
            if isinstance(error, LogMQError):
                return False
            if count:  # an interruption, after which no other take may follow
                self._tell_worker(self._worker.return_lost_takes)
            raise

        if attempts:
            state.add_to_buffer(attempts)
            self._skipped_takes = 0
        elif count:
            self._skipped_takes = _TAKES_AFTER_NOTHING
        if state.needs_settling:  # last, since another thread may stop the worker at any moment
            self._tell_worker(self._worker.advance)
        return True

    def _tell_worker(self, work: Callable[[], object]) -> None:
        with suppress(ClientClosed):
            self._call_soon(work)

    @abstractmethod
    def submit(self, attempt: Attempt) -> None:
        """Let the worker send a job's outcome in the background. Raises: ClientClosed."""

    @abstractmethod
    def _caller(self) -> int:
        """A number that identifies the current thread or task."""

    @abstractmethod
    async def _attempt(self, outcomes: list[Attempt], count: int) -> bool:
        """Run `_exchange` if the caller has the worker to itself. False if the worker has to make the request."""


class DirectThreadWorker(DirectWorker):
    """Takes and acknowledges for blocking callers. Its coroutines never suspend: use `run_now`. Thread-safe."""

    _last_submitted: Attempt | None = None
    """The last job whose outcome was left to the worker, whose loop may not have heard of it yet."""

    def submit(self, attempt: Attempt) -> None:
        """Let the worker send a job's outcome in the background. Raises: ClientClosed."""
        self._last_submitted = attempt
        self._call_soon(partial(self._worker.submit, attempt))

    _caller = staticmethod(get_ident)

    async def _attempt(self, outcomes: list[Attempt], count: int) -> bool:
        earlier = self._last_submitted
        if not self._state.is_idle or (earlier is not None and earlier.state is not CONCLUDED):
            return False

        def exchange_on(link: DirectLink) -> bool:
            return run_now(self._exchange(partial(self._ask, link), outcomes, count))

        twin = self._links.reached.get(self._worker.plan.group)
        return bool(self._links.direct.attempt(twin, exchange_on, keeps_locks=len(self._state.held) > len(outcomes)))

    async def _ask(self, link: DirectLink, request: JobsRequest) -> JobsResponse:
        return self._links.ask_directly(link, request)


class DirectTaskWorker(DirectWorker):
    """Takes and acknowledges for the tasks of the worker's own event loop. Not thread-safe."""

    _is_busy = False

    def submit(self, attempt: Attempt) -> None:
        """Let the worker send a job's outcome in the background."""
        self._worker.submit(attempt)

    def _caller(self) -> int:
        return id(asyncio.current_task())

    async def _attempt(self, outcomes: list[Attempt], count: int) -> bool:
        link = self._links.reached.get(self._worker.plan.group)
        if self._is_busy or not self._state.is_idle or link is None or not link.is_open or link.is_stale:
            return False
        self._is_busy = True
        try:
            return await self._exchange(self._ask, outcomes, count)
        finally:
            self._is_busy = False

    def _ask(self, request: JobsRequest) -> Awaitable[JobsResponse]:
        return self._links.ask(request, self._links.attempt_s)
