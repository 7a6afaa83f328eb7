"""The asyncio tasks in which an executor awaits a coroutine function, one for each running job."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from contextvars import Context
from functools import partial
from typing import Any

from logmq.api.jobs.asynchronous import AsyncJob
from logmq.api.jobs.attempt import Attempt
from logmq.api.jobs.handles import WorkerHandle
from logmq.api.jobs.observing import job_scope
from logmq.api.worker import runner as calls
from logmq.api.worker.dispatcher import Dispatcher
from logmq.api.worker.options import WorkOptions
from logmq.api.worker.slots import pools, to_thread
from logmq.api.worker.stacks import Stack, task_stack
from logmq.wire.jobs import Outcome

_CLEAN_UP_S = 1.0
"""How long `work` waits at its end for the tasks that it has cancelled. One may ignore that, and never end."""


class JobTasks:
    """Create it in the task that has called `work`, and use it on that event loop. Any thread may call `stack`."""

    def __init__(
        self,
        handler: Callable[[AsyncJob[Any]], Awaitable[object]],
        options: WorkOptions,
        handles: Mapping[str, WorkerHandle],
        dispatcher: Dispatcher,
        on_ended: Callable[[Attempt], None],
    ) -> None:
        """`handles` has one for each group. `on_ended` gets each job, with its outcome, once its task has ended."""
        self.pool: to_thread.DefaultPool | None = None
        """The threads on which the jobs run blocking calls, if the worker has provided them."""
        self.on_exit: Callable[[Attempt], None] = lambda _: None
        """Gets each job whose task is cancelled together with the caller of `work`."""
        self._handler = handler
        self._options = options
        self._handles = handles
        self._dispatcher = dispatcher
        self._on_ended = on_ended
        self._loop = asyncio.get_running_loop()
        self._caller = asyncio.current_task()
        self._tasks: dict[Attempt, asyncio.Task[None]] = {}
        self._has_abandoned = False

    def start(self, attempt: Attempt, context: Context) -> None:
        """Call the handler in a new task, with a copy of `context`."""
        task = self._tasks[attempt] = self._loop.create_task(self._call(attempt), context=context.copy())
        task.add_done_callback(partial(self._on_done, attempt))

    def stack(self, attempt: Attempt) -> Stack | None:
        """The frames of the coroutines that the job's task awaits; None if it has no task."""
        task = self._tasks.get(attempt)
        return None if task is None else task_stack(task)

    def is_current(self, attempt: Attempt) -> bool:
        """Whether the caller runs in the job's own task, and not in one that the job has started."""
        return self._tasks.get(attempt) is asyncio.current_task()

    def cancel(self, attempt: Attempt) -> None:
        """Cancel the job's task, unless it has ended."""
        if (task := self._tasks.get(attempt)) is not None:
            task.cancel()
            self.abandon_calls(attempt)

    def abandon_calls(self, attempt: Attempt) -> None:
        """If the job is waiting for a thread, let nothing else wait for that thread."""
        self._has_abandoned = True
        if self.pool is not None:
            self.pool.abandon(attempt)

    async def wait(self) -> None:
        """At the worker's end, give the tasks that were cancelled a moment to clean up."""
        if self._tasks:
            await asyncio.wait(self._tasks.values(), timeout=_CLEAN_UP_S)
        if self._options.abandon_pools and self._has_abandoned:
            pools.leave_at_exit()

    async def _call(self, attempt: Attempt) -> None:
        if attempt.given_up_because:
            return
        to_thread.calling_job.set(attempt)
        with job_scope(attempt):
            try:
                if (
                    job := self._handles[attempt.group].job(AsyncJob, attempt, self._options.codecs[attempt.topic])
                ) is not None:
                    await calls.await_handler(self._handler, job)
            except GeneratorExit:  # the event loop has gone
                raise
            except BaseException as error:
                is_ending = self._caller is not None and self._caller.cancelling()  # `asyncio.run` cancels all tasks
                if is_ending and isinstance(error, asyncio.CancelledError):
                    self.on_exit(attempt)
                else:
                    self._dispatcher.decide(attempt, error)
            else:
                self._dispatcher.decide(attempt, None)

    def _on_done(self, attempt: Attempt, _: object) -> None:
        """A job that is still undecided was cancelled before it started, or together with its worker."""
        del self._tasks[attempt]
        self._on_ended(attempt.decide(Outcome.RETURN))
