"""The event loop of a broker inside a program, which depends on nothing that the program may change or shut down."""

import asyncio
import os
import selectors
import threading
from collections.abc import Callable
from concurrent.futures import Executor
from functools import cache, cached_property
from importlib import import_module
from typing import Any

from logmq.runtime.clock import monotonic
from logmq.runtime.loops import running_loop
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
    """Waits by letting other greenlets run. asyncio has one running loop for each thread, and they must not see ours.

    Greenlets survive a fork, so it also stops the loop in the child.
    """

    def __init__(self) -> None:
        self._selector: selectors.BaseSelector = import_module("gevent.selectors").GeventSelector()
        self._process = os.getpid()
        self._others_loop: asyncio.AbstractEventLoop | None = None
        for name in ("register", "unregister", "modify", "get_key", "get_map", "close"):
            setattr(self, name, getattr(self._selector, name))

    def enter(self, loop: asyncio.AbstractEventLoop | None) -> None:
        """Make this the running loop."""
        self._others_loop = running_loop()
        asyncio.events._set_running_loop(loop)

    def leave(self) -> None:
        """Hide our event loop from asyncio, and restore the running loop of the other greenlets."""
        asyncio.events._set_running_loop(self._others_loop)

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        """Wait for ready sockets, hiding this loop from other greenlets meanwhile.

        In a forked child it never returns.
        """
        loop = asyncio.get_running_loop()
        self.leave()
        try:
            ready = self._selector.select(timeout)
            if os.getpid() != self._process:
                self._selector.close()
                threading.Event().wait()
            return ready
        finally:
            self.enter(loop)


class StandardLoop(_OwnThreads, asyncio.SelectorEventLoop):
    """asyncio's own loop, on the real clock."""

    def __init__(self) -> None:
        self._shared = _SharedThread() if has_greenlets() else None
        super().__init__(self._shared)

    def run_forever(self) -> None:
        """Run the loop until it is stopped. On a thread that greenlets share, the loop is hidden from the others."""
        if self._shared is None:
            super().run_forever()
            return
        self._shared.enter(None)
        try:
            super().run_forever()
        finally:
            self._shared.leave()

    def run_in_executor(self, executor: Executor | None, function: Callable[..., Any], *arguments: Any) -> Any:  # type: ignore[override]
        """Run a function on a thread. Under gevent, starting a thread lets other greenlets run, so hide the loop."""
        if self._shared is None or running_loop() is not self:
            return super().run_in_executor(executor, function, *arguments)
        self._shared.leave()
        try:
            return super().run_in_executor(executor, function, *arguments)
        finally:
            self._shared.enter(self)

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
