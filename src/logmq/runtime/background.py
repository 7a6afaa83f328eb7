"""Background tasks that belong to one owner and end with it, and waiting for one that others share."""

import asyncio
from collections.abc import Coroutine, Iterator
from typing import Any


async def shielded[T](future: asyncio.Future[T]) -> T:
    """Await a future that goes on if the caller is cancelled.

    `asyncio.shield` then logs the future's error, even if its owner or another caller handles that.
    """
    if not future.done():
        await asyncio.wait([future])
    return future.result()


class Tasks:
    """Holds tasks while they run, because the event loop keeps only weak references to them. Not thread-safe."""

    def __init__(self) -> None:
        self._running: set[asyncio.Task[Any]] = set()

    def __len__(self) -> int:
        return len(self._running)

    def __iter__(self) -> Iterator[asyncio.Task[Any]]:
        return iter(self._running)

    def __contains__(self, task: object) -> bool:
        return task in self._running

    def start[T](self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        """Run `work` in the background."""
        task = asyncio.create_task(work)
        self._running.add(task)
        task.add_done_callback(self._running.discard)
        return task

    async def wait(self) -> None:
        """Wait for the tasks that run now."""
        if self._running:
            await asyncio.wait(self._running)

    def cancel_nowait(self) -> None:
        """Cancel all tasks."""
        for task in self._running:
            task.cancel()

    async def cancel(self) -> None:
        """Cancel all tasks, also those that they start meanwhile, and wait until they have ended."""
        while self._running:
            self.cancel_nowait()
            await self.wait()
