"""Slots for jobs of which some are coroutines, which run in tasks, while the others run on threads.

The driver stays on the client's own event loop, so a coroutine that blocks the program's loop loses no locks.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from contextvars import Context, copy_context
from functools import partial
from typing import TYPE_CHECKING, Any, cast

from logmq.api.jobs.attempt import SUBMITTED, Attempt
from logmq.api.jobs.blocking_waits import job_loop
from logmq.api.jobs.handles import JobHandle, WorkerHandle
from logmq.api.worker.commands import JOB_CANCELLED, Interruption
from logmq.api.worker.contexts import adopt_variables
from logmq.api.worker.options import WorkOptions
from logmq.api.worker.rules import JobRules
from logmq.api.worker.slots import to_thread
from logmq.api.worker.slots.contract import SlotOwner
from logmq.api.worker.slots.coroutines import CoroutineSlots
from logmq.api.worker.slots.threads import ThreadSlots
from logmq.api.worker.stacks import Stack
from logmq.client.errors import ClientClosed

if TYPE_CHECKING:
    from logmq.api.session.runner import SessionThread

_CALLS_PER_TURN = 16
"""Jobs start in several turns, so that the broker can store the outcomes of the first while the others run."""


@contextmanager
def _adopting(context: Context) -> Iterator[None]:
    adopt_variables(context)
    yield


class _OtherLoopHandle(WorkerHandle):
    """A worker, for use by the tasks of another event loop than its own."""

    def __init__(self, handle: JobHandle) -> None:
        assert isinstance(handle, WorkerHandle)
        super().__init__(handle.worker, handle.call_soon, raise_errors=handle.raise_errors)
        self.host = handle.host

    def submit(self, attempt: Attempt) -> None:
        self.call_soon(partial(self.worker.submit, attempt))

    acknowledge = submit

    async def confirm(self, attempt: Attempt) -> None:
        await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(self.worker.confirm(attempt), self.worker.loop))


class MixedSlots(ThreadSlots):
    """Create them on the program's event loop, within the `lifespan`, and supervise them on another thread."""

    def __init__(
        self,
        handler: Callable[[Any], Any],
        options: WorkOptions,
        client: SessionThread,
        pool: to_thread.DefaultPool | None,
        owner: SlotOwner,
    ) -> None:
        super().__init__(handler, options._replace(lifespan=partial(_adopting, copy_context())), client, owner)
        self.coroutines = CoroutineSlots(handler, options, pool, owner)
        self.coroutines.handles = {group: _OtherLoopHandle(handle) for group, handle in owner.handles.items()}
        self.coroutines.on_ended = self._on_task_ended
        self.coroutines.context.run(job_loop.set, self)

        self._program_loop = asyncio.get_running_loop()
        self._async_attempts: set[Attempt] = set()
        """Only the client's event loop changes this."""
        self._due_cancellations: set[Attempt] = set()
        """The jobs whose tasks the program's event loop has yet to cancel."""
        self._program_calls: deque[Callable[[], None]] = deque()
        self._is_wake_due = False
        self._ended: deque[Attempt] = deque()
        """The jobs whose tasks have ended, until the client's event loop takes them."""
        self._is_finish_due = False

    # -- the client's event loop -------------------------------------------------------------------------------------

    def start(self, attempt: Attempt, rules: JobRules) -> None:
        """Start a task or use a thread, whichever the job needs."""
        if not rules.is_async:
            super().start(attempt, rules)
            return
        self._async_attempts.add(attempt)
        self._call_in_program(partial(self.coroutines.start, attempt, rules))

    def _call_in_program(self, call: Callable[[], None]) -> None:
        """The calls of one turn are passed on together. Waking the program's loop for each would switch threads."""
        self._program_calls.append(call)
        if not self._is_wake_due:
            self._is_wake_due = True
            asyncio.get_running_loop().call_soon(self._wake_program)

    def _wake_program(self) -> None:
        self._is_wake_due = False
        with suppress(RuntimeError):  # the program's loop has been closed, which ends the worker
            self._program_loop.call_soon_threadsafe(self._make_calls)

    def stack(self, attempt: Attempt) -> Stack:
        """The frames of the job's coroutines, or of its thread."""
        return self.coroutines.stack(attempt) or super().stack(attempt)

    def runs_in_parallel(self, attempt: Attempt) -> bool:
        """Whether it is on a thread."""
        return attempt not in self._async_attempts

    def interrupt(self, attempt: Attempt, interruption: Interruption) -> None:
        """Interrupt a job that runs on a thread.

        An async job is abandoned if it was cancelled, and otherwise left alone.
        """
        if attempt not in self._async_attempts:
            super().interrupt(attempt, interruption)
        elif interruption is JOB_CANCELLED:
            self.abandon(attempt)

    def abandon(self, attempt: Attempt) -> None:
        """Cancel the job's task, if it has one."""
        if attempt in self._async_attempts:
            self._due_cancellations.add(attempt)
            self._call_in_program(partial(self._cancel_task, attempt))
        else:
            super().abandon(attempt)

    def _finish(self) -> None:
        self._is_finish_due = False  # first, so that a job which ends meanwhile is not left behind
        attempts = [self._ended.popleft() for _ in range(len(self._ended))]
        self._async_attempts.difference_update(attempts)
        self._owner.on_ended(*attempts)

    # -- any thread --------------------------------------------------------------------------------------------------

    def calling_job(self) -> Attempt | None:
        """The job whose code is calling this on the program's event loop; None on other threads."""
        with suppress(RuntimeError):  # this thread has no loop
            if asyncio.get_running_loop() is self._program_loop:
                return cast("Attempt | None", to_thread.calling_job.get(None))
        return None

    def is_cancellation_due(self, attempt: Attempt) -> bool:
        """Whether the program's event loop will cancel a job as soon as it can."""
        return attempt in self._due_cancellations

    def has_job(self, uuid: str) -> bool:
        """Whether a job needs the program's event loop in order to end."""
        unfinished = [attempt for attempt in self._async_attempts.copy() if attempt.state < SUBMITTED]
        return any(attempt.log_fields().get("job") == uuid for attempt in unfinished)

    # -- the program's event loop ------------------------------------------------------------------------------------

    def _make_calls(self) -> None:
        for _ in range(min(len(self._program_calls), _CALLS_PER_TURN)):
            self._program_calls.popleft()()
        if self._program_calls:
            self._program_loop.call_soon(self._make_calls)

    def note_cancelled(self, attempt: Attempt) -> None:
        """Spare the job's own task a second cancellation, which would interrupt its clean-up."""
        if self.coroutines.is_current(attempt):
            self._due_cancellations.discard(attempt)
            self.coroutines.abandon_calls(attempt)

    def _cancel_task(self, attempt: Attempt) -> None:
        if attempt in self._due_cancellations:
            self._due_cancellations.remove(attempt)
            self.coroutines.abandon(attempt)

    def _on_task_ended(self, *attempts: Attempt) -> None:
        self._ended.extend(attempts)
        if not self._is_finish_due:
            self._is_finish_due = True
            with suppress(ClientClosed):
                self._client.call_soon(self._finish)
