"""Slots that are threads.

The caller's thread starts them, so that under gevent they are greenlets of the caller. They are daemons, since a stuck
one must not keep the process alive.
"""

import sys
import threading
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from types import FrameType
from typing import Any

from logmq.api.jobs.attempt import Attempt
from logmq.api.jobs.blocking import Job
from logmq.api.session.runner import SessionThread
from logmq.api.waiting import Changes
from logmq.api.worker import databases
from logmq.api.worker.commands import JOB_CANCELLED, Interruption
from logmq.api.worker.contexts import JobContexts, Variables, living
from logmq.api.worker.options import WorkOptions
from logmq.api.worker.rules import JobRules
from logmq.api.worker.runner import Runner, call_handler
from logmq.api.worker.slots import pools
from logmq.api.worker.slots.contract import SlotOwner, SupervisedSlots
from logmq.api.worker.slots.handoff import Handoff
from logmq.api.worker.stacks import Stack, thread_stack
from logmq.client.errors import ClientClosed


class ThreadSlots(SupervisedSlots):
    """Runs jobs on threads, one for each running or abandoned job. The driver is on the event loop of `client`."""

    def __init__(
        self, handler: Callable[[Job[Any]], object], options: WorkOptions, client: SessionThread, owner: SlotOwner
    ) -> None:
        super().__init__()
        self.clean_up_s = options.clean_up_s
        self._options = options
        self._client = client
        self._owner = owner
        self._runner = Runner.in_worker(owner, options)
        self._django = databases.JobThreads()
        self._call_handler = partial(call_handler, handler, self._django)
        self._variables: Variables = {}
        """The context variables that the program's set-up has set."""
        self._thread_count = 0
        self._needed_count = 0
        """One thread for each call of the handler, and one in place of each that has ended before the worker."""
        self._handoff = Handoff[Attempt](client.new_signal)
        self._callers: dict[Attempt, tuple[int, FrameType]] = {}
        """For each running job, its thread and the frame that has called the runner."""
        self._timeout_calls: deque[Callable[[], None]] = deque()
        """The calls of `InterruptHooks.time_out` that wait for a thread."""
        self._changes = Changes()
        self._has_ended = False

    # -- the caller's thread -----------------------------------------------------------------------------------------

    @contextmanager
    def opened(self) -> Iterator[None]:
        """Run the program's lifespan around a block, and clean up after the jobs' threads at the block's end."""
        with living(self._options.lifespan) as self._variables:
            try:
                yield
            finally:
                self._django.close()
                if self._options.abandon_pools and self._callers:
                    pools.leave_at_exit()

    def supervise(self) -> None:
        """On the caller's thread, start threads for jobs and for timeout hooks as they are needed, until `end`."""
        while (wanted_count := self._client.call(self._wait_for_shortage())) is not None:
            while self._thread_count < wanted_count:
                threading.Thread(target=self._serve, name=f"job-{self._thread_count}", daemon=True).start()
                self._thread_count += 1
            while self._timeout_calls:
                threading.Thread(target=self._timeout_calls.popleft(), name="job-timeout", daemon=True).start()

    # -- the event loop ----------------------------------------------------------------------------------------------

    async def _wait_for_shortage(self) -> int | None:
        """Wait until a thread has to be started, and return how many threads the jobs need; None after `end`."""
        while not (self._has_ended or self._timeout_calls or self._needed_count > self._thread_count):
            await self._changes.wait()
        return None if self._has_ended else self._needed_count

    def _need_another_thread(self) -> None:
        """Count one more job that needs a thread, and ask for a new thread if there are too few."""
        self._needed_count += 1
        if self._needed_count > self._thread_count:
            self._changes.notify()

    def start(self, attempt: Attempt, rules: JobRules) -> None:
        """Leave a job to an idle thread, or to the next one that is started."""
        self._handoff.put(attempt)
        self._need_another_thread()

    def interrupt(self, attempt: Attempt, interruption: Interruption) -> None:
        """Call the job's hooks, if it has any. Python has no safe way to stop a thread."""
        if (hooks := self.hooks.get(attempt)) is None:
            return
        if interruption.error is not None:
            self._timeout_calls.append(partial(hooks.time_out, interruption.error))
            self._changes.notify()
        elif interruption is JOB_CANCELLED:
            hooks.cancel()

    def abandon(self, attempt: Attempt) -> None:
        """Call the `cancel` hook of a job that the worker has given up, if it has hooks. Its thread keeps running."""
        if (hooks := self.hooks.get(attempt)) is not None:
            hooks.cancel()

    def stack(self, attempt: Attempt) -> Stack:
        """The frames of the job's thread. There are none for a greenlet."""
        thread, caller = self._callers.get(attempt, (0, None))
        return thread_stack(thread, caller)

    def runs_in_parallel(self, attempt: Attempt) -> bool:
        """Return True, since each job has a thread of its own."""
        return True

    def _on_ended(self, attempt: Attempt) -> None:
        """Note that a job no longer needs its thread, and tell the driver that the job has ended."""
        self.hooks.pop(attempt, None)
        self._needed_count -= 1
        self._owner.on_ended(attempt)

    def end(self) -> None:
        """Let the idle threads end."""
        self._has_ended = True
        self._changes.notify()
        self._handoff.close()

    # -- the threads of the jobs -------------------------------------------------------------------------------------

    def _serve(self) -> None:
        """The loop of a job's thread: run one job after another, and report the end of each to the event loop."""
        contexts = JobContexts(self._options.kept, self._variables)
        with suppress(ClientClosed):
            while (attempt := self._next()) is not None:
                if not attempt.given_up_because:
                    contexts.run(partial(self._call, attempt))
                self._client.call_soon(partial(self._on_ended, attempt))

    def _next(self) -> Attempt | None:
        """On a job's thread, wait for the next job. Returns None once the slots are closed."""
        try:
            return self._handoff.take()
        except BaseException:  # as from a `gevent.Timeout` that an earlier job has left running
            self._client.call_soon(self._need_another_thread)
            raise

    def _call(self, attempt: Attempt) -> None:
        """Run one job on this thread, and record meanwhile which thread and frame are running it."""
        self._callers[attempt] = threading.get_ident(), sys._getframe()
        try:
            self._runner.run(attempt, self._owner.handles[attempt.group], Job, self._call_handler)
        finally:
            del self._callers[attempt]
