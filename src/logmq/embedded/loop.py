"""The event loop of a broker inside a program, which depends on nothing that the program may change or shut down."""

import asyncio
import os
import selectors
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Executor
from contextlib import contextmanager, nullcontext
from functools import cache, cached_property
from importlib import import_module
from typing import Any

from logmq.runtime.clock import monotonic
from logmq.runtime.loops import running_loop, running_task
from logmq.runtime.threads import ThreadPool, gevent_monkey


class _OwnThreads:
    """Lets `asyncio.to_thread` use a `ThreadPool`."""

    @cached_property
    def _threads(self) -> ThreadPool:
        return ThreadPool(min(32, (os.cpu_count() or 1) + 4), "logmq-loop")

    def run_in_executor(self, executor: Executor | None, function: Callable[..., Any], *arguments: Any) -> Any:
        """Run a function in `executor`, or by default on the loop's own threads instead of asyncio's."""
        return super().run_in_executor(executor or self._threads, function, *arguments)  # type: ignore[misc]

    def close(self) -> None:
        """Shut down the loop's own threads, and close the loop."""
        self._threads.shutdown()
        super().close()  # type: ignore[misc]


def has_greenlets() -> bool:
    """Whether gevent has made threads greenlets, so that the broker shares the program's thread."""
    return gevent_monkey() is not None


class _SharedThread(selectors.SelectSelector):
    """Waits by letting other greenlets run.

    asyncio notes one running loop and one current task for each thread. The greenlets must not see ours, and our loop
    must not see theirs. Greenlets survive a fork, so this selector also stops the loop in the child.
    """

    def __init__(self) -> None:
        self._selector: selectors.BaseSelector = import_module("gevent.selectors").GeventSelector()
        self._process = os.getpid()
        self._hidden_loop: asyncio.AbstractEventLoop | None = None
        self._hidden_task: asyncio.Task[Any] | None = None
        for name in ("register", "unregister", "modify", "get_key", "get_map", "close"):
            setattr(self, name, getattr(self._selector, name))

    @contextmanager
    def exchanged(self) -> Iterator[None]:
        """Hide the thread's running loop and current task during the block, and show the hidden ones instead."""
        self._exchange()
        try:
            yield
        finally:
            self._exchange()

    def _exchange(self) -> None:
        loop, task = running_loop(), running_task()
        if task is not None:
            asyncio.tasks._leave_task(task.get_loop(), task)
        asyncio.events._set_running_loop(self._hidden_loop)
        if self._hidden_task is not None:
            asyncio.tasks._enter_task(self._hidden_task.get_loop(), self._hidden_task)
        self._hidden_loop, self._hidden_task = loop, task

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        """Wait for ready sockets, hiding this loop from other greenlets meanwhile.

        In a forked child it never returns.
        """
        with self.exchanged():
            ready = self._selector.select(timeout)
            if os.getpid() != self._process:
                self._selector.close()
                threading.Event().wait()
            return ready


class StandardLoop(_OwnThreads, asyncio.SelectorEventLoop):
    """asyncio's own loop, on the real clock."""

    def __init__(self) -> None:
        self._shared = _SharedThread() if has_greenlets() else None
        super().__init__(self._shared)

    def run_forever(self) -> None:
        """Run the loop until it is stopped. On a thread that greenlets share, the loop is hidden from the others."""
        with nullcontext() if self._shared is None else self._shared.exchanged():
            super().run_forever()

    def run_in_executor(self, executor: Executor | None, function: Callable[..., Any], *arguments: Any) -> Any:  # type: ignore[override]
        """Run a function on a thread. Under gevent, starting a thread lets other greenlets run, so hide the loop."""
        if self._shared is None or running_loop() is not self:
            return super().run_in_executor(executor, function, *arguments)
        with self._shared.exchanged():
            return super().run_in_executor(executor, function, *arguments)

    def time(self) -> float:
        """The loop's time in seconds, from `monotonic`."""
        return monotonic()


def new_loop() -> asyncio.AbstractEventLoop:
    """uvloop's event loop if it is installed, else asyncio's own, whatever policy the program has set."""
    return StandardLoop() if has_greenlets() else _loop_class()()  # uvloop would block all other greenlets


@cache
def _loop_class() -> Callable[[], asyncio.AbstractEventLoop]:
    try:
        import uvloop  # noqa: PLC0415
    except ImportError, RuntimeError:  # it cannot be imported once the main thread has returned
        return StandardLoop
    return type("FastLoop", (_OwnThreads, uvloop.Loop), {})
