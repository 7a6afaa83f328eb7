"""`Topic.work`: calls a function for each job, on threads.

The dispatcher runs on the client's event loop. The caller's thread starts the threads that it needs, so that under
gevent they are greenlets of the caller. They are daemons, since a stuck one must not keep the process alive.
"""

from __future__ import annotations

import sys
import threading
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from types import FrameType
from typing import TYPE_CHECKING, Any, NamedTuple

from logmq.api.jobs.attempt import Attempt
from logmq.api.jobs.blocking import Job
from logmq.api.jobs.observing import job_scope
from logmq.api.worker import runner as calls
from logmq.api.worker.blocking import BlockingExecutor
from logmq.api.worker.contexts import JobContexts, Variables, living
from logmq.api.worker.databases import django
from logmq.api.worker.options import WorkOptions, check_handler
from logmq.api.worker.slots import pools
from logmq.api.worker.slots.handoff import Handoff
from logmq.api.worker.stacks import Stack, thread_stack
from logmq.client.errors import ClientClosed

if TYPE_CHECKING:
    from logmq.api.session.runner import SessionThread


class TimeoutHooks(NamedTuple):
    """What a job wants to have called at its time limit."""

    take_held_up_s: Callable[[], float]
    """See `Executor.take_held_up_s`. It is called on the client's event loop."""
    handle: Callable[[Exception, Stack], None]
    """Another thread calls this with the error and the job's stack, if the job is interrupted."""


class ThreadExecutor(BlockingExecutor):
    """One call of `Topic.work`. It works on all topics in `options`."""

    def __init__(
        self, handler: Callable[[Job[Any]], object], options: WorkOptions, runner: Callable[[], SessionThread]
    ) -> None:
        check_handler(handler, is_async_wanted=False)
        super().__init__(options, runner)
        self._handler = handler
        self._options = options
        self._variables: Variables = {}
        """Those that the program's set-up has set."""
        self._django = django.JobThreads()
        self._thread_count = 0
        self._lost_count = 0
        """How many of those have ended before the worker."""
        self._handoff = Handoff[Attempt](self._runner.new_signal)
        self._callers: dict[Attempt, tuple[int, FrameType]] = {}
        """For each running job, its thread and the frame that has called the handler."""
        self._timeout_hooks: dict[Attempt, TimeoutHooks] = {}
        self._timeout_calls: deque[Callable[[], None]] = deque()
        """The calls of their handlers that wait for a thread."""

    # -- the caller's thread -----------------------------------------------------------------------------------------

    def run(self) -> None:
        """Work until the dispatcher ends."""
        with living(self._options.lifespan) as self._variables:
            try:
                super().run()
            finally:
                self._django.close()
                if self._options.abandon_pools and self._callers:
                    pools.leave_at_exit()

    def _supervise(self) -> None:
        while (wanted_count := self._runner.call(self._wait_for_shortage())) is not None:
            while self._thread_count < wanted_count:
                threading.Thread(target=self._serve, name=f"job-{self._thread_count}", daemon=True).start()
                self._thread_count += 1
            while self._timeout_calls:
                threading.Thread(target=self._timeout_calls.popleft(), name="job-timeout", daemon=True).start()

    # -- the event loop ----------------------------------------------------------------------------------------------

    async def _wait_for_shortage(self) -> int | None:
        """The number of threads that are needed, once there are too few; None at the end."""
        dispatching = self._dispatch()
        while not (self._is_over or self._timeout_calls or self._needed_count() > self._thread_count):
            await self._changes.wait()
        if self._is_over:
            dispatching.result()
            return None
        return self._needed_count()

    def _needed_count(self) -> int:
        return self._dispatcher.call_count + self._lost_count

    def _replace_thread(self) -> None:
        self._lost_count += 1
        self._changes.notify()

    def _end(self) -> None:
        self._handoff.close()

    def start(self, attempt: Attempt) -> None:
        """Leave a job to an idle thread, or to the next one that is started."""
        self._dispatcher.start_time_limit(attempt)
        self._quick_jobs.note_start(attempt)
        self._handoff.put(attempt)
        if self._needed_count() > self._thread_count:
            self._changes.notify()

    def stack(self, attempt: Attempt) -> Stack:
        """The frames of the job's thread. There are none for a greenlet."""
        thread, caller = self._callers.get(attempt, (0, None))
        return thread_stack(thread, caller)

    def take_held_up_s(self, attempt: Attempt) -> float:
        """Ask the job, if it has hooks."""
        hooks = self._timeout_hooks.get(attempt)
        return 0 if hooks is None else hooks.take_held_up_s()

    def interrupt(self, attempt: Attempt, error: Exception) -> float:
        """Call the job's timeout handler, if it has one. Python has no safe way to stop a thread."""
        if hooks := self._timeout_hooks.get(attempt):
            self._timeout_calls.append(partial(hooks.handle, error, self.stack(attempt)))
            self._changes.notify()
        return self._options.clean_up_s

    def _on_ended(self, attempt: Attempt) -> None:
        self._timeout_hooks.pop(attempt, None)
        self._quick_jobs.note_end(attempt)
        self._dispatcher.finish(attempt)

    # -- the threads of the jobs -------------------------------------------------------------------------------------

    def on_timeout(self, job: Job[Any], hooks: TimeoutHooks) -> None:
        """Give a job its hooks, and restart its time limit."""
        with self.untimed(job._attempt):
            self._timeout_hooks[job._attempt] = hooks

    @contextmanager
    def untimed(self, attempt: Attempt) -> Iterator[None]:
        """A block in which a job has no time limit. The limit starts again at its end."""
        self._runner.call_soon(partial(self._dispatcher.suspend_time_limit, attempt))
        try:
            yield
        finally:
            self._runner.call_soon(partial(self._dispatcher.start_time_limit, attempt))

    def is_due_to_signal(self, error: BaseException) -> bool:
        """Whether a job has failed because all processes of its worker were told to stop."""
        return self._dispatcher.is_due_to_signal(error)

    def has_given_up(self, job: Job[Any]) -> bool:
        """Whether the worker has released or retried a running job, so that another attempt may have started."""
        return bool(job._attempt.given_up_because)

    def _serve(self) -> None:
        contexts = JobContexts(self._options.kept, self._variables)
        with suppress(ClientClosed):
            while (attempt := self._next()) is not None:
                if not attempt.given_up_because:
                    contexts.run(partial(self._call, attempt))
                self._runner.call_soon(partial(self._on_ended, attempt))

    def _next(self) -> Attempt | None:
        try:
            return self._handoff.take()
        except BaseException:  # as from a `gevent.Timeout` that an earlier job has left running
            self._runner.call_soon(self._replace_thread)
            raise

    def _call(self, attempt: Attempt) -> None:
        self._callers[attempt] = threading.get_ident(), sys._getframe()
        with job_scope(attempt):
            try:
                if (
                    job := self._handles[attempt.group].job(Job, attempt, self._options.codecs[attempt.topic])
                ) is not None:
                    calls.call_handler(self._handler, job, self._django)
            except BaseException as error:
                self._dispatcher.decide(attempt, error)
            else:
                self._dispatcher.decide(attempt, None)
            finally:
                del self._callers[attempt]
