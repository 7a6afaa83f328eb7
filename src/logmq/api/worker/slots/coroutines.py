"""Slots that are asyncio tasks on the program's event loop, one for each running job."""

import asyncio
from collections.abc import Awaitable, Callable
from concurrent.futures import Future
from contextlib import suppress
from contextvars import copy_context
from functools import partial
from typing import Any

from logmq.api.jobs.asynchronous import AsyncJob
from logmq.api.jobs.attempt import Attempt
from logmq.api.worker.commands import JOB_CANCELLED, Interruption
from logmq.api.worker.options import WorkOptions
from logmq.api.worker.rules import JobRules
from logmq.api.worker.runner import Runner
from logmq.api.worker.slots import pools, to_thread
from logmq.api.worker.slots.contract import SlotOwner, Slots
from logmq.api.worker.stacks import Stack, task_stack
from logmq.wire.jobs import Outcome

_CLEAN_UP_S = 1.0
"""How long `work` waits at its end for the tasks that it has cancelled. One may ignore that, and never end."""


class CoroutineSlots(Slots):
    """Runs each job in an asyncio task of its own.

    Create the slots in the task that has called `work`, and use them on its event loop. Any thread may call `stack`.
    """

    def __init__(
        self,
        handler: Callable[[AsyncJob[Any]], Awaitable[object]],
        options: WorkOptions,
        pool: to_thread.DefaultPool | None,
        owner: SlotOwner,
    ) -> None:
        """Make slots that await `handler` for each job.

        `pool` has the threads on which the jobs run blocking calls, unless the program has chosen its own.
        """
        super().__init__()
        self.context = copy_context()
        """Each job gets a copy."""
        self.handles = owner.handles
        self.on_ended: Callable[..., None] = owner.on_ended
        """Called at a job's end. Like `handles`, it is replaced if the driver is on another event loop."""
        self._handler = handler
        self._options = options
        self._pool = pool
        self._runner = Runner.in_worker(owner, options)
        self._loop = asyncio.get_running_loop()
        self._caller = asyncio.current_task()
        self._tasks: dict[Attempt, asyncio.Task[None]] = {}
        self._ended: list[Attempt] = []
        """The jobs whose handlers have ended, until the first of their tasks reports them all."""
        self._has_abandoned = False
        self._stuck_calls: dict[Attempt, list[Future[Any]]] = {}
        """The calls on threads that go on for jobs which keep their keys. Such a job ends with the last of them."""

    def start(self, attempt: Attempt, rules: JobRules) -> None:
        """Call the handler in a new task."""
        task = self._tasks[attempt] = self._loop.create_task(self._call(attempt), context=self.context.copy())
        task.add_done_callback(partial(self._on_done, attempt))

    def interrupt(self, attempt: Attempt, interruption: Interruption) -> None:
        """Cancel the asyncio task of a job that a user has cancelled.

        Other interruptions need nothing here, since the machine then abandons the job at once.
        """
        if interruption is JOB_CANCELLED:
            self.abandon(attempt)

    def abandon(self, attempt: Attempt) -> None:
        """Cancel the job's task, unless it has ended."""
        if (task := self._tasks.get(attempt)) is not None:
            task.cancel()
            self.abandon_calls(attempt)

    def abandon_calls(self, attempt: Attempt) -> None:
        """If the job is waiting for a thread, let nothing else wait for that thread."""
        self._has_abandoned = True
        if self._pool is not None and (calls := self._pool.abandon(attempt)) and attempt.keeps_key:
            self._stuck_calls.setdefault(attempt, []).extend(calls)

    def stack(self, attempt: Attempt) -> Stack:
        """The frames of the coroutines that the job's task awaits."""
        task = self._tasks.get(attempt)
        return [] if task is None else task_stack(task)

    def is_current(self, attempt: Attempt) -> bool:
        """Whether the caller runs in the job's own task, and not in one that the job has started."""
        return self._tasks.get(attempt) is asyncio.current_task()

    async def wait(self) -> None:
        """At the worker's end, give the tasks that were cancelled a moment to clean up."""
        if self._tasks:
            await asyncio.wait(self._tasks.values(), timeout=_CLEAN_UP_S)
        if self._options.abandon_pools and self._has_abandoned:
            pools.leave_at_exit()

    async def _call(self, attempt: Attempt) -> None:
        """Run one job in this task, and note that it has ended. If the worker is cancelled, the job is released."""
        if attempt.given_up_because:
            return
        to_thread.calling_job.set(attempt)
        try:
            await self._runner.run_async(attempt, self.handles[attempt.group], self._handler, self._is_worker_cancelled)
        except asyncio.CancelledError:
            attempt.interrupted().decide(Outcome.RETURN)
            self.abandon_calls(attempt)
        self._ended.append(attempt)

    def _is_worker_cancelled(self) -> bool:
        """Whether the task that has called `work` is being cancelled."""
        return self._caller is not None and self._caller.cancelling() > 0

    def _on_done(self, attempt: Attempt, _: object) -> None:
        """When a job's task is done, report that job to the driver, together with all others that have ended since.

        A job whose task was cancelled before it started has no outcome yet, and is released.
        """
        if attempt not in self._tasks:
            return
        ended, self._ended = self._ended, []
        if attempt not in ended:
            ended.append(attempt.decide(Outcome.RETURN))
        for one in ended:
            del self._tasks[one]
        if self._stuck_calls:
            for one in self._stuck_calls.keys() & ended:
                ended.remove(one)
                self._end_after_calls(one)
        self.on_ended(*ended)

    def _end_after_calls(self, attempt: Attempt) -> None:
        """Report the end of a job whose task is done, once the calls that it has left on threads have ended too."""
        if (call := next((one for one in self._stuck_calls[attempt] if not one.done()), None)) is None:
            del self._stuck_calls[attempt]
            self.on_ended(attempt)
            return

        def check_again(_: object) -> None:
            with suppress(RuntimeError):  # the event loop has been closed
                self._loop.call_soon_threadsafe(self._end_after_calls, attempt)

        call.add_done_callback(check_again)
