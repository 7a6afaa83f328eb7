"""`AsyncTopic.work`: calls a coroutine function for each job, in tasks of the program's event loop."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextvars import copy_context
from typing import TYPE_CHECKING, Any, NoReturn

from logmq.api.jobs.asynchronous import AsyncJob, TaskHandle
from logmq.api.jobs.attempt import Attempt
from logmq.api.worker.contexts import Kept, living_async
from logmq.api.worker.dispatcher import Dispatcher, Executor
from logmq.api.worker.options import WorkOptions, WrongHandler, check_handler
from logmq.api.worker.signals import listening_for_signals
from logmq.api.worker.slots import to_thread
from logmq.api.worker.slots.coroutines import JobTasks
from logmq.api.worker.stacks import Stack
from logmq.diagnostics.log_relay import logger
from logmq.errors import LogMQError
from logmq.wire.jobs import Outcome

if TYPE_CHECKING:
    from logmq.api.session.session import ClientSession

_log = logger("logmq.jobs")


def task_handles(session: Callable[[], ClientSession], options: WorkOptions) -> dict[str, TaskHandle]:
    """A new worker of a client for each group, for an executor on the running event loop."""
    return {plan.group: TaskHandle(plan, session, raise_errors=options.raise_errors) for plan in options.plans}


def raise_logged(error: BaseException, group: str) -> NoReturn:
    """Raise what has stopped a worker. It is logged too, since a background task is often awaited only at shutdown."""
    if isinstance(error, LogMQError | WrongHandler | RuntimeError):
        _log.error("the worker of group %s has stopped: %s", group, error)
    raise error


class TaskExecutor(Executor):
    """One call of `AsyncTopic.work`. Not thread-safe."""

    def __init__(
        self,
        handler: Callable[[AsyncJob[Any]], Awaitable[object]],
        options: WorkOptions,
        session: Callable[[], ClientSession],
    ) -> None:
        check_handler(handler, is_async_wanted=True)
        if options.kept is Kept.EVERYTHING:
            raise ValueError("keep_context needs threads or processes; to share variables, set them in lifespan")
        self._options = options
        handles = task_handles(session, options)
        self._dispatcher = Dispatcher(handles.values(), options, self)
        self._tasks = JobTasks(handler, options, handles, self._dispatcher, self._dispatcher.finish)
        self._tasks.on_exit = self._give_back

    async def run(self) -> None:
        """Work until the dispatcher ends."""
        self._tasks.pool = to_thread.default_pool()
        async with living_async(self._options.lifespan):
            self._dispatcher.context = copy_context()  # with the variables that the set-up has set
            await self._work()

    async def _work(self) -> None:
        with listening_for_signals(self._dispatcher.interrupt):
            try:
                await self._dispatcher.run()
            finally:
                await self._tasks.wait()
        if (error := self._dispatcher.error) is not None:
            raise_logged(error, self._options.plan.group)

    def start(self, attempt: Attempt) -> None:
        """Call the handler in a new task."""
        self._dispatcher.start_time_limit(attempt)
        self._tasks.start(attempt, self._dispatcher.context)

    def stack(self, attempt: Attempt) -> Stack:
        """The frames of the coroutines that the job's task awaits."""
        return self._tasks.stack(attempt) or []

    def cancel(self, attempt: Attempt) -> None:
        """Cancel the job's task."""
        self._tasks.cancel(attempt)

    def stop_cancelled(self, attempt: Attempt) -> None:
        """Cancel the job's task. The job keeps its slot until that has ended."""
        self.cancel(attempt)

    def _give_back(self, attempt: Attempt) -> None:
        attempt.decide(Outcome.RETURN)
        self._tasks.abandon_calls(attempt)
