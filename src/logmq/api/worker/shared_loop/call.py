"""Calls a blocking or an async function from a blocking slot, and reports its end exactly once."""

import asyncio
import sys
import threading
from collections.abc import Awaitable, Callable
from contextlib import suppress
from itertools import dropwhile
from types import FrameType
from typing import Any, NamedTuple, Protocol, cast

from asgiref.sync import async_to_sync

from logmq.api.jobs import observing
from logmq.api.jobs.handles import HeldJob
from logmq.api.worker import databases
from logmq.api.worker.runner import JobInterrupted, Reaction, host_of, log_failed_clean_up
from logmq.api.worker.shared_loop.loops import Caller, Router
from logmq.api.worker.stacks import Stack, task_stack, thread_stack, with_stack
from logmq.api.worker.steps import end_steps, starting_run
from logmq.runtime.threads import gevent_monkey, unpatched

_BRIDGE_PACKAGES = ("asgiref", "threading")
"""An async function's thread waits in these, and runs the functions of `sync_to_async` from there."""


class Adapter(Protocol):
    """What a framework does around the call. Unless the job is released, one of the `on_` methods gets its end."""

    def prepare(self) -> None:
        """Called first. On a thread, the time limit starts again afterwards."""

    def call(self, call: SharedLoopCall) -> object:
        """Pass the function to `call.invoke`."""

    def on_returned(self, value: object) -> None:
        """It has returned in time."""

    def on_raised(self, error: BaseException) -> None:
        """It has raised in time. The exception is still being handled."""

    def on_interrupted(self, error: BaseException) -> None:
        """Its child process has ended it at its time limit."""

    def on_timed_out(self, error: Exception, *, was_held_up: bool) -> None:
        """On a new thread: it has reached its time limit, perhaps since another job blocks the loop, and may go on."""

    def report_late_end(self) -> None:
        """It has ended after `on_timed_out`."""


class _CallSite(NamedTuple):
    """A frame that has called the function."""

    thread_id: int
    frame: FrameType

    @classmethod
    def here(cls) -> _CallSite:
        return cls(unpatched("get_ident")(), sys._getframe(1))

    def stack(self) -> Stack:
        """Where the function is, if it occupies that thread."""
        return thread_stack(self.thread_id, self.frame)


class SharedLoopCall:
    """One call, and its job's `InterruptHooks`."""

    def __init__(self, job: HeldJob[Any], caller: Caller, adapter: Adapter) -> None:
        self._attempt = job._attempt
        self._host = host_of(job)
        self._caller = caller
        self._adapter = adapter
        self._on_thread: _CallSite | None = None
        self._on_loop: _CallSite | None = None
        self._task: asyncio.Task[Any] | None = None
        self._was_cancelled = False
        self._is_over = False
        self._ending = threading.Lock()
        """Guards `_is_over`. A timeout holds it until the job has its outcome, or the job could count as done."""

    def run(self) -> None:
        """Block until the function has ended."""
        if gevent_monkey() is not None:  # all greenlets would see a running loop, and Django would refuse their queries
            self._run()
        else:
            Router.of_this_process().call(self._caller, self._run)

    def _run(self) -> None:
        adapter = self._adapter
        try:
            adapter.prepare()
            self._host.set_hooks(self._attempt, self)
            value = adapter.call(self)
        except KeyboardInterrupt:
            raise
        except BaseException as error:  # as in Django's own backend, SystemExit only fails the task
            interruption = self._host.raised_interruption()
            if interruption is None:
                if self._may_end(was_cancelled=isinstance(error, asyncio.CancelledError)):
                    adapter.on_raised(error)
                return
            log_failed_clean_up(self._attempt, error)
            if not isinstance(interruption, JobInterrupted):
                adapter.on_interrupted(interruption)
        else:
            if self._may_end():
                adapter.on_returned(value)

    def invoke(self, function: Callable[[], Any], *, is_async: bool) -> object:
        """Call the function, and return its value."""
        self._on_thread = _CallSite.here()
        return async_to_sync(self._await)(function) if is_async else function()

    async def _await[T](self, function: Callable[[], Awaitable[T]]) -> T:
        self._on_loop = _CallSite.here()
        databases.watch_running_loop()
        self._task = cast("asyncio.Task[Any]", asyncio.current_task())
        if self._is_over:  # another job has blocked the loop for all of this one's time
            raise asyncio.CancelledError
        if self._attempt.is_unwanted:  # the slot's call of `cancel` came too early
            self.cancel()

        starting_run.set((self._attempt.token, self._attempt.record.offset))
        try:
            return await function()
        finally:
            if self._attempt.stop_at_bookmark is not None:
                await end_steps(self._attempt)

    def _may_end(self, *, was_cancelled: bool = False) -> bool:
        with self._ending:
            has_timed_out = self._is_over
            self._is_over = True
        if has_timed_out and not was_cancelled:
            self._adapter.report_late_end()
        return not has_timed_out

    # -- the hooks ---------------------------------------------------------------------------------------------------

    def take_held_up_s(self) -> float:
        """The seconds for which others have blocked the loop since the last call."""
        return self._caller.take_held_up_s()

    def cancel(self) -> None:
        """Cancel an async function, but only once: a second time would interrupt its clean-up."""
        if (task := self._task) is not None and not self._was_cancelled:
            self._was_cancelled = True
            with suppress(RuntimeError):  # its loop has ended with it
                task.get_loop().call_soon_threadsafe(task.cancel)

    def time_out(self, error: Exception) -> None:
        """Fail the job now, since its thread may never end."""
        stack = self._stack()
        loop = self._caller.loop
        with self._ending, observing.job_scope(self._attempt):
            if self._is_over:
                return
            self._is_over = True
            self.cancel()

            was_held_up = loop is not None and loop.replace_if_blocked() and loop.is_blocked_for(self._caller)
            if was_held_up:
                error = type(error)(f"{error} while another one blocked the event loop")
            self._adapter.on_timed_out(with_stack(error, stack), was_held_up=was_held_up)

    def react(self) -> Reaction:
        """Cancel an async function. Code that blocks gets the exception too."""
        stack = self._stack()
        is_awaiting = self._task is not None and not self._task.done()
        is_cancelled = is_awaiting and not (self._blocking_stack() or self._thread_stack())
        self.cancel()
        return Reaction(stack, is_cancelled)

    def _stack(self) -> Stack:
        awaited = [] if self._task is None else task_stack(self._task)
        return self._blocking_stack() or [*awaited, *self._thread_stack()]

    def _blocking_stack(self) -> Stack:
        return [] if self._on_loop is None else self._on_loop.stack()

    def _thread_stack(self) -> Stack:
        """The program's code on the slot's thread. For an async function, that only runs `sync_to_async`."""
        stack = [] if self._on_thread is None else self._on_thread.stack()
        return list(dropwhile(lambda place: _package_of(place.frame) in _BRIDGE_PACKAGES, stack))


def _package_of(frame: FrameType) -> str:
    return str(frame.f_globals.get("__name__")).partition(".")[0]
