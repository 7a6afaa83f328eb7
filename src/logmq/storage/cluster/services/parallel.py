"""Background work on many logs or objects, a few at a time, which hides the latency of the object store."""

import asyncio
from collections.abc import Awaitable, Callable, Collection

_AT_ONCE = 16


async def for_each[T](items: Collection[T], work: Callable[[T], Awaitable[None]]) -> None:
    """Call `work` for each item. An error is raised only when no call is running any more, so none outlives a lock."""
    remaining = iter(items)

    async def worker() -> None:
        for item in remaining:
            await work(item)
            await asyncio.sleep(0)  # work that finds everything in a cache never waits

    workers = [worker() for _ in range(min(_AT_ONCE, len(items)))]
    for error in await asyncio.gather(*workers, return_exceptions=True):
        if error is not None:
            raise error
