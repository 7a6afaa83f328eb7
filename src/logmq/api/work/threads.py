"""`Topic.work`: calls a function for each job, on threads.

The dispatcher runs on the client's event loop. The caller's thread starts the threads that it needs, so that under
gevent they are greenlets of the caller. They are daemons, since a stuck one must not keep the process alive.
"""

from __future__ import annotations

import asyncio
import inspect
import sys
import threading
import traceback
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from types import FrameType
from typing import Any

from logmq.api.jobs.blocking import Job, ThreadHandle
from logmq.api.jobs.worker import Hold
from logmq.api.session.runner import SessionThread
from logmq.api.tasks import Changes
from logmq.api.work.dispatcher import Dispatcher
from logmq.api.work.options import WorkOptions, check_handler, wrong_handler
from logmq.api.work.signals import listening_for_signals
from logmq.client.errors import ClientClosed

_IDLE_CHECK_S = 30.0
"""How often an idle thread checks for the end, in case the event loop has ended without waking it."""


class ThreadExecutor:
    """One call of `Topic.work`."""

    def __init__(
        self, handler: Callable[[Job[Any]], object], options: WorkOptions, runner: Callable[[], SessionThread]
    ) -> None:
        check_handler(handler, is_async_wanted=False)
        self._handler = handler
        self._codecs = options.codecs
        self._handle = ThreadHandle(options.plan, runner, raise_errors=options.raise_errors)
        self._runner = self._handle.runner
        self._dispatcher = Dispatcher(self._handle, options, self)
        self._dispatching: asyncio.Task[None] | None = None
        self._changes = Changes()
        self._is_over = False
        self._thread_count = 0
        self._unassigned: deque[Hold] = deque()
        """The jobs that wait for a new thread."""
        self._idle: list[Callable[[Hold | None], None]] = []
        """For each idle thread, the function that gives it a job, or None to end it."""
        self._callers: dict[Hold, tuple[int, FrameType]] = {}
        """For each running job, its thread and the frame that has called the handler."""

    # -- the caller's thread -----------------------------------------------------------------------------------------

    def run(self) -> None:
        """Work until the dispatcher ends. An exception from the program's signal handler counts as a signal."""
        interruption: BaseException | None = None
        with listening_for_signals(self._dispatcher.interrupt):
            for interruptions_left in (2, 1, 0):
                try:
                    self._start_threads()
                    break
                except BaseException as error:
                    interruption = interruption or error
                    self._dispatcher.interrupt()
                    if not interruptions_left:
                        raise
        if (failure := interruption or self._dispatcher.error) is not None:
            raise failure

    def _start_threads(self) -> None:
        with suppress(ClientClosed):
            while wanted_count := self._runner.call(self._wait_for_shortage()):
                while self._thread_count < wanted_count:
                    threading.Thread(target=self._serve, name=f"job-{self._thread_count}", daemon=True).start()
                    self._thread_count += 1

    # -- the event loop ----------------------------------------------------------------------------------------------

    async def _wait_for_shortage(self) -> int:
        """The number of threads that are needed, once there are too few; 0 at the end."""
        if self._dispatching is None:
            self._dispatching = asyncio.create_task(self._dispatcher.run())
            self._dispatching.add_done_callback(self._end)
        await self._changes.until(lambda: self._is_over or self._dispatcher.call_count > self._thread_count)
        if self._is_over:
            self._dispatching.result()
            return 0
        return self._dispatcher.call_count

    def _end(self, _: object) -> None:
        self._is_over = True
        self._changes.notify()
        while self._idle:
            self._idle.pop()(None)

    def start(self, hold: Hold) -> None:
        """Give a job to an idle thread, or to the next one that is started."""
        if self._idle:
            self._idle.pop()(hold)
        else:
            self._unassigned.append(hold)
            self._changes.notify()

    def stack(self, hold: Hold) -> list[str]:
        """The frames of the job's thread. There are none for a greenlet."""
        thread, caller = self._callers.get(hold, (0, None))
        frames = list(traceback.walk_stack(top)) if (top := sys._current_frames().get(thread)) is not None else []
        depth = next((depth for depth, (frame, _) in enumerate(frames) if frame is caller), 0)
        return traceback.StackSummary.extract(reversed(frames[:depth])).format()

    def cancel(self, hold: Hold) -> None:
        """Do nothing, since Python has no safe way to stop a thread."""

    def _on_idle(self, give: Callable[[Hold | None], None], finished: Hold | None) -> None:
        if self._is_over:
            give(None)
        elif self._unassigned:
            give(self._unassigned.popleft())
        else:
            self._idle.append(give)
        if finished is not None:
            self._dispatcher.finish(finished)

    # -- the threads of the jobs -------------------------------------------------------------------------------------

    def _serve(self) -> None:
        hold = None
        with suppress(ClientClosed):
            while (hold := self._next(hold)) is not None:
                if not hold.given_up_because:
                    self._call(hold)

    def _next(self, finished: Hold | None) -> Hold | None:
        """Report the end of a job, and wait for the next one."""
        given: list[Hold | None] = [None]
        signal = self._runner.new_signal()

        def give(hold: Hold | None) -> None:
            given[0] = hold
            signal.set()

        self._runner.call_soon(partial(self._on_idle, give, finished))
        while not signal.wait(_IDLE_CHECK_S) and not self._is_over:
            pass
        return given[0]

    def _call(self, hold: Hold) -> None:
        self._callers[hold] = threading.get_ident(), sys._getframe()
        try:
            job = self._handle.job(Job, hold, self._codecs[hold.topic])
            if job is not None and inspect.iscoroutine(result := self._handler(job)):
                result.close()
                raise wrong_handler(self._handler, is_async_wanted=False)
        except BaseException as error:
            self._dispatcher.decide(hold, error)
        else:
            self._dispatcher.decide(hold, None)
        finally:
            del self._callers[hold]
