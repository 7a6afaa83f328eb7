"""An event loop in virtual time: two runs with the same seed are identical."""

import asyncio
import selectors
from collections.abc import Coroutine
from itertools import count
from typing import Any

_LAST_TURNS = 10
"""Turns of the loop for cancelled tasks to end; nested task groups need several."""
_BUSY_TURNS_MAX = 1000
_BUSY_TURN_S = 0.001
"""After so many turns without a pause, each takes this long. anyio spins until a cancelled task's timer has fired."""


class _Selector(selectors.SelectSelector):
    """Advances the loop's time instead of waiting."""

    def __init__(self) -> None:
        super().__init__()
        self.now = 0.0
        self._busy_turns = 0

    def select(self, timeout: float | None = None) -> list[Any]:
        if timeout is None:
            raise RuntimeError("nothing will ever happen: every task waits for another")
        if timeout > 0:
            self._busy_turns = 0
            self.now += timeout
        else:
            self._busy_turns += 1
            if self._busy_turns >= _BUSY_TURNS_MAX:
                self.now += _BUSY_TURN_S
        return []


class _NumberedTask(asyncio.Task[Any]):
    """A task whose hash is not its address. asyncio keeps tasks in sets, and cancels them in the order of those."""

    def __init__(self, loop: VirtualLoop, coroutine: Coroutine[Any, Any, Any], **options: Any) -> None:
        self._number = next(loop.task_numbers)
        super().__init__(coroutine, loop=loop, **options)

    def __hash__(self) -> int:
        return self._number


class _NumberedFuture(asyncio.Future[Any]):
    """The same for a future."""

    def __init__(self, loop: VirtualLoop) -> None:
        self._number = next(loop.future_numbers)
        super().__init__(loop=loop)

    def __hash__(self) -> int:
        return self._number


class VirtualLoop(asyncio.SelectorEventLoop):
    """An event loop without sockets and threads, on which a sleep takes no real time."""

    def __init__(self) -> None:
        self._virtual = _Selector()
        super().__init__(self._virtual)
        self.task_numbers = count()
        self.future_numbers = count()
        self.set_task_factory(_NumberedTask)

    def create_future(self) -> asyncio.Future[Any]:
        return _NumberedFuture(self)

    def time(self) -> float:
        return self._virtual.now

    def skip(self, seconds: float) -> None:
        """Jump ahead. Every timer that is due by then runs late."""
        self._virtual.now += seconds


def run[T](main: Coroutine[Any, Any, T]) -> T:
    """Run to the end in virtual time."""
    loop = VirtualLoop()
    try:
        return loop.run_until_complete(main)
    finally:
        for task in asyncio.all_tasks(loop):
            task.cancel()
        for _ in range(_LAST_TURNS):
            loop.run_until_complete(asyncio.sleep(0))
        loop.close()
