"""Cooperative scheduling: long work that yields to the event loop so that other clients are served, and changes that
are shielded from cancellation."""

import asyncio
import time
from collections.abc import AsyncIterator, Coroutine, Iterable, Iterator
from typing import Any

from logmq.errors import LogMQError
from logmq.runtime.background import Tasks, shielded

TURN_ITEM_COUNT = 50
"""Items that are processed in one turn, in some 2 ms: refusing one takes 20 us, describing one up to 50."""


_RELEASED_COUNT = 2_000
_THREAD_TURN_S = 0.02

_uninterrupted = Tasks()


def in_turns[T](items: Iterable[T], count: int = TURN_ITEM_COUNT) -> AsyncIterator[T]:
    """Yield the items, and let the event loop serve other clients after every `count` of them."""
    return Turns(count).over(items)


async def in_thread[T](steps: Iterator[T]) -> list[T]:
    """Run an iterator on a thread for some milliseconds, and return its results; empty once it is exhausted.

    A thread cannot be cancelled, so short portions let the work end soon after its caller was cancelled.
    """

    def some() -> list[T]:
        results: list[T] = []
        # Reading the thread's clock is a system call, so that waits until as much real time has passed.
        earliest_end = time.perf_counter() + _THREAD_TURN_S
        deadline = time.thread_time() + _THREAD_TURN_S
        for result in steps:
            results.append(result)
            if time.perf_counter() >= earliest_end and time.thread_time() >= deadline:
                break
        return results

    return await asyncio.to_thread(some)


def run_now[T](work: Coroutine[Any, Any, T]) -> T:
    """The result of a coroutine that is known not to suspend. It needs no task, and no event loop."""
    try:
        work.send(None)
    except StopIteration as end:
        result: T = end.value
        return result
    work.close()
    raise AssertionError("a coroutine was suspended that must not wait")


async def release(*lists: list[Any]) -> None:
    """Empty long lists in steps, yielding to the event loop: freeing a million objects at once takes 0.2 s."""
    for items in lists:
        while items:
            del items[-_RELEASED_COUNT:]
            await asyncio.sleep(0)


async def uninterrupted[T](work: Coroutine[Any, Any, T]) -> T:
    """Await `work`, which runs to its end even if the caller is cancelled.

    For a change that is stored and then applied in memory: a client that disconnects must not separate the two.
    """
    if asyncio.current_task() in _uninterrupted:
        return await work
    task = _uninterrupted.start(work)
    try:
        return await shielded(task)
    except asyncio.CancelledError:
        task.add_done_callback(_drop_outcome)
        raise


def _drop_outcome(task: asyncio.Task[Any]) -> None:
    """Ignore a result or a LogMQError that nobody awaits any more. The event loop logs any other error as a bug."""
    if not task.cancelled() and not isinstance(task.exception(), LogMQError):
        task.result()


class Turns:
    """Lets the event loop serve other clients after every `count` items, counted together across nested loops."""

    __slots__ = ("_count", "_left")

    def __init__(self, count: int = TURN_ITEM_COUNT) -> None:
        self._count = self._left = count

    async def next(self) -> None:
        """Count one item, and first let the event loop run if the turn is used up. Call this before each item."""
        if not self._left:
            self._left = self._count
            await asyncio.sleep(0)
        self._left -= 1

    async def over[T](self, items: Iterable[T]) -> AsyncIterator[T]:
        """Yield the items, calling `next` before each."""
        for item in items:
            await self.next()
            yield item
