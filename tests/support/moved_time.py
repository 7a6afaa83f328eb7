"""Moves the time of ordinary event loops, for tests whose sockets, threads or processes rule out virtual time."""

import asyncio
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from itertools import count

import pytest
from tests.support.waiting import attempts

from logmq.embedded.loop import StandardLoop


class _LoopTime:
    """Takes the place of a loop's `time`."""

    def __init__(self, source: Callable[[], float]) -> None:
        self.source = source
        self.ahead_s = 0.0
        self.is_standing = False

    def __call__(self) -> float:
        return self.source() + self.ahead_s


def _loop_time() -> _LoopTime:
    loop = asyncio.get_running_loop()
    if not isinstance(loop.time, _LoopTime):
        loop.time = _LoopTime(loop.time)
    return loop.time


def skip_time(seconds: float) -> None:
    """Move the running loop's time forward. The timers that are due by then run in its next turn."""
    _loop_time().ahead_s += seconds


@contextmanager
def standing_time() -> Iterator[None]:
    """Within this block, the running loop's time passes only when it is skipped, however busy the machine is."""
    clock = _loop_time()
    source = clock.source
    stopped_s = source()
    clock.source = lambda: stopped_s
    clock.is_standing = True
    try:
        yield
    finally:
        clock.source = source
        clock.is_standing = False
        clock.ahead_s -= source() - stopped_s


async def skip_until(condition: Callable[[], object], step_s: float) -> None:
    """Skip time in steps until a condition holds."""
    for _ in attempts(pause_s=0):
        await asyncio.to_thread(time.sleep, 0.001)
        if condition():
            return
        skip_time(step_s)


async def skipping[T](call: Awaitable[T], step_s: float) -> T:
    """Await a call that waits for timers, and skip time in steps meanwhile."""
    task = asyncio.ensure_future(call)
    await skip_until(task.done, step_s)
    return task.result()


class ClientLoops:
    """The event loops on the threads of the clients that connect from now on."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self._loops: list[StandardLoop] = []
        monkeypatch.setattr("logmq.api.session.runner.new_loop", self._new_loop)

    def _new_loop(self) -> StandardLoop:
        loop = StandardLoop()  # the time of uvloop cannot be moved
        self._loops.append(loop)
        return loop

    def skip(self, seconds: float) -> None:
        """Move their time forward. For any thread."""
        for loop in self._loops:
            with suppress(RuntimeError):  # its client has been closed
                loop.call_soon_threadsafe(skip_time, seconds)


def stepping(step_s: float) -> Callable[[], float]:
    """A clock that is so much later each time that it is read."""
    return partial(next, count(0.0, step_s))
