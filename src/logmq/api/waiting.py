"""Waiting for state that other tasks change, and finding out why a task was cancelled."""

import asyncio
import signal
from collections.abc import Callable
from contextlib import suppress


class Changes:
    """Wakes everybody who waits for a condition, whenever it may have changed."""

    def __init__(self) -> None:
        self._waiting: list[asyncio.Future[None]] = []

    def notify(self) -> None:
        """Wake all waiters, so that they check their conditions again."""
        waiting = self._waiting
        self._waiting = []
        for waiter in waiting:
            if not waiter.done():
                waiter.set_result(None)

    async def wait(self, timeout_s: float | None = None) -> None:
        """Wait for the next `notify`, or for `timeout_s`."""
        loop = asyncio.get_running_loop()
        waiter = loop.create_future()
        self._waiting.append(waiter)
        timer = None if timeout_s is None else loop.call_later(timeout_s, self.notify)
        try:
            await waiter
        finally:
            if timer is not None:
                timer.cancel()

    async def until(self, is_so: Callable[[], object]) -> None:
        """Wait until a condition holds."""
        while not is_so():
            await self.wait()


def resolve(future: asyncio.Future[None]) -> None:
    """End the wait for a future, unless that has been done."""
    if not future.done():
        future.set_result(None)


def ignore_outcome[T](future: asyncio.Future[T]) -> None:
    """Keep asyncio from logging an error that nobody has asked for."""
    if not future.cancelled():
        future.exception()


def abandonable[T](task: asyncio.Task[T]) -> asyncio.Task[T]:
    """Mark a task that may still be pending after a bare `loop.close()`, which asyncio would otherwise log."""
    with suppress(AttributeError):
        task._log_destroy_pending = False  # type: ignore[attr-defined]
    return task


def watch_for_ctrl_c() -> Callable[[], bool]:
    """A function that tells whether Ctrl-C has interrupted the `asyncio.run` that is running now.

    Tasks only see a cancellation, as they do after a timeout. The difference is kept by the runner that handles SIGINT.
    """
    runner = getattr(getattr(signal.getsignal(signal.SIGINT), "func", None), "__self__", None)
    return lambda: bool(getattr(runner, "_interrupt_count", 0))
