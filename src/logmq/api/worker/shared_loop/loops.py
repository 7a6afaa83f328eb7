"""The event loop on which the coroutines of a process's tasks run.

Tasks share one loop, as under an ASGI server, because clients and locks work only on the loop that has first used them.
A task that blocks this loop holds up all others. So the loop measures each step of a coroutine: a long one is logged,
and does not count against the time limits of the other tasks.

`async_to_sync` sends its coroutine to the loop from which the calling code was started with `sync_to_async`. So each
task is started from a second loop, the router. That runs none of the program's code, and only passes the coroutines on:

    task's thread  --async_to_sync-->  router  -->  the shared loop, or with `--event-loop own` a new one
"""

import asyncio
import os
import sys
import threading
from collections.abc import Callable, Coroutine
from concurrent.futures import Executor, Future
from contextlib import closing, suppress
from contextvars import Context, ContextVar, copy_context
from functools import partial
from math import inf
from queue import SimpleQueue
from typing import Any, NamedTuple, cast
from weakref import WeakKeyDictionary

from asgiref.sync import sync_to_async

from logmq.api.worker.contexts import adopt_variables
from logmq.api.worker.runner import reporting
from logmq.diagnostics.log_relay import logger
from logmq.runtime.clock import monotonic

_log = logger("logmq.django")

_BLOCKING_S = 0.001
"""A step counts as blocking from this length on. A task must still reach its limit on a loop that is only busy."""
_LOGGED_S = 0.25
"""A task is logged for a step of this length."""
_CHECK_S = 0.1
"""How often the router looks at the shared loop while a coroutine is there."""
_BLOCKED_S = 2.0
"""A loop that stays in one step for this long after a task's time limit is replaced."""
_OVERRUN_MAX_S = 30.0
"""Other tasks wait for one step until it has exceeded the time limit by this much. It may never end."""

if sys.platform == "win32":
    _EventLoop = asyncio.ProactorEventLoop
else:
    _EventLoop = asyncio.SelectorEventLoop


class LoopOptions(NamedTuple):
    """How a worker runs coroutines."""

    is_shared: bool = True
    is_concurrent: bool = False
    """Whether other tasks may run in the same process at the same time."""
    time_limit_s: float = inf


class Caller:
    """An attempt at a task, whose code may call `async_to_sync`. Thread-safe."""

    def __init__(self, task_path: str, options: LoopOptions) -> None:
        self.task_path = task_path
        self.options = options
        self.loop: SharedLoop | None = None
        """The shared loop, from the attempt's first coroutine on."""
        self._counted_s = 0.0
        """How much of that loop's `blocked_s` is older than the attempt, or has been taken."""
        self._earlier_s = 0.0
        """What has not been taken of the time on a loop that was replaced."""
        self._lock = threading.Lock()

    def use(self, loop: SharedLoop) -> None:
        """Note that the attempt depends on this loop from now on."""
        with self._lock:
            if loop is not self.loop:
                self._earlier_s = self._take_held_up_s()
                self._counted_s = loop.blocked_s(self)
                self.loop = loop

    def take_held_up_s(self) -> float:
        """The seconds for which others have blocked its loop since the last call."""
        with self._lock:
            return self._take_held_up_s()

    def _take_held_up_s(self) -> float:
        if self.loop is None:
            return 0.0
        blocked_s = self.loop.blocked_s(self)
        held_up_s = self._earlier_s + blocked_s - self._counted_s
        self._earlier_s = 0.0
        self._counted_s = blocked_s
        return held_up_s


class _Step(NamedTuple):
    """A callback of the loop, usually a coroutine's code from one `await` to the next."""

    caller: Caller | None
    began_s: float


_caller: ContextVar[Caller] = ContextVar("logmq task")
_routers: dict[int, Router] = {}
"""By process id, since a forked child does not have its parent's threads."""
_creating: dict[int, threading.Lock] = {}


class SharedLoop(_EventLoop):
    """An event loop with a thread of its own, which knows who blocks it. Its own methods are for any thread."""

    def __init__(self) -> None:
        super().__init__()
        self.is_replaced = False
        self._step: _Step | None = None
        self._step_count = 0
        self._stuck_step_count: int | None = None
        self._blocked_s = 0.0
        """The total of the blocking steps that have ended."""
        self._blocked_s_by_caller: WeakKeyDictionary[Caller, float] = WeakKeyDictionary()
        self._logged_paths: set[str] = set()
        self._counting = threading.Lock()
        self._replacing = threading.Lock()
        threading.Thread(target=self._serve, name="async-tasks", daemon=True).start()

    def call_soon[*Ts](
        self, callback: Callable[[*Ts], object], *arguments: *Ts, context: Context | None = None
    ) -> asyncio.Handle:
        """Schedule a callback. Each step of a task comes through here."""
        return super().call_soon(self._run_step, callback, arguments, context=context)

    def _run_step(self, callback: Callable[..., object], arguments: tuple[Any, ...]) -> None:
        step = self._step = _Step(_caller.get(None), monotonic())
        self._step_count += 1
        try:
            callback(*arguments)
        finally:
            self.log_blocking_task()
            self._end_step(step)

    def _end_step(self, step: _Step) -> None:
        with self._counting:
            self._step = None
            if (took_s := monotonic() - step.began_s) < _BLOCKING_S:
                return
            self._blocked_s += took_s
            if step.caller is not None:
                self._blocked_s_by_caller[step.caller] = self._blocked_s_by_caller.get(step.caller, 0.0) + took_s

    def blocked_s(self, caller: Caller) -> float:
        """For how many seconds in all anything but this attempt has blocked the loop."""
        with self._counting:
            ended_s = self._blocked_s - self._blocked_s_by_caller.get(caller, 0.0)
            step = self._step
            if step is None or step.caller is caller or (running_s := monotonic() - step.began_s) < _BLOCKING_S:
                return ended_s
            return ended_s + min(running_s, caller.options.time_limit_s + _OVERRUN_MAX_S)

    def log_blocking_task(self) -> None:
        """Log the task of the running step if that is long, but each task only once."""
        step = self._step
        if step is None or step.caller is None or not step.caller.options.is_concurrent:
            return
        if monotonic() - step.began_s < _LOGGED_S:
            return
        with self._counting:
            if (path := step.caller.task_path) in self._logged_paths:
                return
            self._logged_paths.add(path)
        advice = "use sync_to_async for its blocking calls, or --event-loop own if tasks share no clients or locks"
        with reporting():
            _log.warning("task %s blocks the event loop, and holds up other tasks; %s", path, advice)

    def is_blocked_for(self, caller: Caller) -> bool:
        """Whether the step that has made this loop be replaced is still running, and is not this attempt's."""
        step = self._step
        return self._step_count == self._stuck_step_count and (step is None or step.caller is not caller)

    def replace_if_blocked(self) -> bool:
        """Give later tasks a new loop if this one is stuck. Returns whether it is replaced, now or earlier."""
        with self._replacing:
            if not self.is_replaced and self.is_stuck():
                _log.warning("a task blocks the event loop, so later async tasks get a new one")
                self._stuck_step_count = self._step_count
                self.is_replaced = True
                self.call_soon_threadsafe(self.stop)
            return self.is_replaced

    def is_stuck(self) -> bool:
        """Wait for the loop to answer. One that goes from one blocking step to the next is only slow."""
        step_count = self._step_count
        answered = threading.Event()
        self.call_soon_threadsafe(answered.set)
        return not answered.wait(_BLOCKED_S) and self._step_count == step_count

    def _serve(self) -> None:
        exits = suppress(SystemExit, KeyboardInterrupt)  # asyncio lets these escape from any of its tasks
        with closing(self):
            while not self.is_replaced:
                with exits:
                    self.run_forever()
            while tasks := asyncio.all_tasks(self):
                with exits:
                    self.run_until_complete(asyncio.wait(tasks))


class Router:
    """The event loops of one process. The public methods are for any thread."""

    def __init__(self) -> None:
        self._shared = SharedLoop()
        self._replacing = threading.Lock()
        self._tasks: set[asyncio.Task[None]] = set()
        self._loop = asyncio.new_event_loop()
        self._loop.set_task_factory(self._pass_on)
        threading.Thread(target=self._loop.run_forever, name="async-router", daemon=True).start()

    @staticmethod
    def of_this_process() -> Router:
        """The router, which the first call starts."""
        pid = os.getpid()
        with _creating.setdefault(pid, threading.Lock()):
            if pid not in _routers:
                _routers[pid] = Router()
            return _routers[pid]

    def call(self, caller: Caller, function: Callable[[], None]) -> None:
        """Call a function on this thread, in such a way that its `async_to_sync` comes to the router."""
        contexts: list[Context] = []

        def call_as_caller() -> None:
            token = _caller.set(caller)
            try:
                function()
            finally:
                _caller.reset(token)
                contexts.append(copy_context())

        this_thread = _WaitingThread()
        started = sync_to_async(call_as_caller, thread_sensitive=False, executor=cast(Any, this_thread))
        self._loop.call_soon_threadsafe(self._start, started())
        try:
            this_thread.run_one()
        finally:
            for context in contexts:
                adopt_variables(context)

    def shared_loop(self) -> SharedLoop:
        """The loop for coroutines that start now."""
        with self._replacing:
            if self._shared.is_replaced:
                self._shared = SharedLoop()
            return self._shared

    # -- the router's thread -----------------------------------------------------------------------------------------

    def _start(self, coroutine: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = asyncio.Task(coroutine, loop=self._loop)  # `create_task` would pass it on
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    def _pass_on(self, _: object, coroutine: Any, **__: Any) -> asyncio.Task[Any]:
        return self._start(self._route(coroutine))

    async def _route(self, coroutine: Any) -> None:
        """Pass on a coroutine of `async_to_sync`, which reports its own result."""
        caller = _caller.get(None) or Caller("", LoopOptions())
        if caller.options.is_shared:
            while not await self._try_shared_loop(caller, coroutine):
                pass
        else:
            run_on_new_loop = partial(copy_context().run, asyncio.run, coroutine)
            threading.Thread(target=run_on_new_loop, name="async-task", daemon=True).start()

    async def _try_shared_loop(self, caller: Caller, coroutine: Coroutine[Any, Any, None]) -> bool:
        """Run a coroutine there. Returns False if the loop was replaced before the coroutine had started."""
        shared = self.shared_loop()
        caller.use(shared)

        run: Future[None] = Future()
        ended = asyncio.wrap_future(run)
        with suppress(RuntimeError):  # it has just been replaced, and has ended
            shared.call_soon_threadsafe(lambda: shared.create_task(_run_unless_withdrawn(run, coroutine)))
        while not ended.done():
            await asyncio.wait([ended], timeout=_CHECK_S)
            shared.log_blocking_task()  # its step may never end
            if shared.is_replaced and run.cancel():
                return False
        return True


async def _run_unless_withdrawn(run: Future[None], coroutine: Coroutine[Any, Any, None]) -> None:
    if run.set_running_or_notify_cancel():
        try:
            await coroutine
        finally:
            run.set_result(None)


class _WaitingThread(Executor):
    """Runs one call on the thread that waits for it."""

    def __init__(self) -> None:
        self._calls: SimpleQueue[Callable[[], object]] = SimpleQueue()
        self._ended: Future[Any] = Future()

    def submit[T](self, function: Callable[..., T], /, *arguments: Any, **keywords: Any) -> Future[T]:
        self._calls.put(partial(function, *arguments, **keywords))
        return self._ended

    def run_one(self) -> None:
        """Wait for the next call, and run it on this thread.

        Raises: what the call raises. The event loop does not see that, since SystemExit would end it.
        """
        try:
            self._calls.get()()
        finally:
            self._ended.set_result(None)
