"""What the executors of the blocking `Topic.work` share: the dispatcher runs on the client's event loop."""

from __future__ import annotations

import asyncio
import threading
from abc import abstractmethod
from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING

from logmq.api.jobs.blocking import ThreadHandle
from logmq.api.jobs.state import WorkPlan
from logmq.api.waiting import Changes
from logmq.api.worker.dispatcher import Dispatcher, Executor
from logmq.api.worker.options import WorkOptions
from logmq.api.worker.quick_jobs import QuickJobs
from logmq.api.worker.signals import listening_for_signals
from logmq.client.errors import ClientClosed

if TYPE_CHECKING:
    from logmq.api.session.runner import SessionThread


class ExecutorHandle(ThreadHandle):
    """Leads from a job to the executor that runs it."""

    def __init__(
        self, executor: BlockingExecutor, plan: WorkPlan, runner: Callable[[], SessionThread], *, raise_errors: bool
    ) -> None:
        super().__init__(plan, runner, raise_errors=raise_errors)
        self.executor = executor


class BlockingExecutor(Executor):
    """An executor whose caller's thread receives the signals, and starts the threads or processes for the jobs."""

    def __init__(self, options: WorkOptions, runner: Callable[[], SessionThread]) -> None:
        self.has_begun = threading.Event()
        """Set once `run` listens for signals. Child processes inherit nothing that is newer."""
        self._companion = options.companion
        self._handles = {
            plan.group: ExecutorHandle(self, plan, runner, raise_errors=options.raise_errors) for plan in options.plans
        }
        self._runner = self._handles[options.plan.group].runner
        self._dispatcher = Dispatcher(self._handles.values(), options, self)
        self._dispatching: asyncio.Task[None] | None = None
        self._changes = Changes()
        self._is_over = False
        self._quick_jobs = QuickJobs()
        for handle in self._handles.values():
            handle.worker.expects_outcome = self._quick_jobs.expects_outcome

    @property
    def was_signalled(self) -> bool:
        """Whether a signal has told the worker to stop."""
        return self._dispatcher.was_signalled

    def run(self) -> None:
        """Work until the dispatcher ends. An exception from the program's signal handler counts as a signal."""
        with listening_for_signals(self._dispatcher.interrupt):
            self.has_begun.set()
            with self._companion():
                interruption = self._supervise_to_the_end()
        if (failure := interruption or self._dispatcher.error) is not None:
            raise failure

    def abort(self) -> None:
        """Stop without a grace period. For any thread."""
        self._dispatcher.interrupt()
        self._dispatcher.interrupt()

    def _supervise_to_the_end(self) -> BaseException | None:
        """Returns the first exception that has interrupted it."""
        interruption: BaseException | None = None
        for interruptions_left in (2, 1, 0):
            try:
                with suppress(ClientClosed):
                    self._supervise()
                break
            except BaseException as error:
                interruption = interruption or error
                self._dispatcher.interrupt()
                if not interruptions_left:
                    raise
        return interruption

    @abstractmethod
    def _supervise(self) -> None:
        """Do the part of the caller's thread until the dispatcher ends. It is called again after an interruption."""

    @abstractmethod
    def _end(self) -> None:
        """On the event loop: tell the threads or processes that there are no more jobs."""

    def _dispatch(self) -> asyncio.Task[None]:
        """On the event loop: the dispatcher's task, which the first call starts."""
        if self._dispatching is None:
            self._dispatching = asyncio.create_task(self._dispatcher.run())
            self._dispatching.add_done_callback(self._on_dispatched)
        return self._dispatching

    def _on_dispatched(self, _: object) -> None:
        self._is_over = True
        self._changes.notify()
        self._end()
