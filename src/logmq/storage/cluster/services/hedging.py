"""Hedged requests: a read or write that takes much longer than usual is sent a second time, and the first answer wins.

An object store now and then leaves a single request unanswered, and all later commits of a broker wait behind a write.
Repeating one is safe, since a name always gets the same bytes. If the slower copy arrives after the object has been
collected as garbage, the next collection removes it again.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Coroutine, Iterable
from functools import partial
from statistics import median
from typing import Any

from logmq.limits import KIB, MIB
from logmq.model import Octets
from logmq.storage.cluster.services.services import RETRY_MAX_S, Objects, ServiceTimeout

HEDGE_AFTER_MIN_S = 0.5
"""No request is repeated sooner."""
_SLOWDOWN = 4
"""A request is overdue when it takes this many times as long as recent ones of its size."""
_LISTING_DUE_S = 2.0
_SAMPLES = 16
_SMALL_SIZE = 256 * KIB
"""Requests up to this size take about equally long. Larger ones are compared with those within a factor of two."""
_ASSUMED_RATE = 4 * MIB
"""Bytes per second, until a request of that size has been measured."""


class HedgedObjects:
    """`Objects` that repeats overdue reads and writes, and notes whether the store answers."""

    def __init__(self, objects: Objects, on_repeated_put: Callable[[], None]) -> None:
        self.in_doubt = asyncio.Event()
        """Set whenever a read, a write or a listing has failed or is overdue."""
        self.put_count = self.get_count = 0
        """The numbers of writes and reads that have succeeded."""
        self._objects = objects
        self._on_repeated_put = on_repeated_put
        self._put_times = _Times()
        self._get_times = _Times()

    async def put(self, name: str, *parts: Octets) -> None:
        """Write an object, and send the request a second time if it takes much longer than usual for its size."""
        recent_s = self._put_times.of_size(sum(map(len, parts)))
        await self._hedge(partial(self._objects.put, name, *parts), recent_s, self._on_repeated_put)
        self.put_count += 1

    async def get(self, name: str, start: int, size: int) -> bytes:
        """Read a range of an object, and send the request a second time if it takes much longer than usual."""
        data = await self._hedge(partial(self._objects.get, name, start, size), self._get_times.of_size(size))
        self.get_count += 1
        return data

    async def names(self, prefix: str) -> list[str]:
        """List the objects with this prefix, and set `in_doubt` if that fails or is overdue.

        A listing is not repeated, since it may rightly take long.
        """
        overdue = asyncio.get_running_loop().call_later(_LISTING_DUE_S, self.in_doubt.set)
        try:
            return await self._objects.names(prefix)
        except ServiceTimeout:
            self.in_doubt.set()
            raise
        finally:
            overdue.cancel()

    async def delete(self, names: Iterable[str]) -> None:
        """Delete objects. The request is sent only once."""
        await self._objects.delete(names)

    async def _hedge[T](
        self,
        request: Callable[[], Coroutine[Any, Any, T]],
        recent_s: deque[float],
        on_repeat: Callable[[], None] = lambda: None,
    ) -> T:
        """The outcome of the first attempt, or the answer to a copy if that comes sooner.

        The first attempt is never cancelled for being slow, so that a slow link makes progress. Nor is it cancelled
        because a copy fails: some stores refuse a second write to a name while one is in progress. A copy that has
        failed or is overdue as well is replaced by another.
        """
        wait_s = max(HEDGE_AFTER_MIN_S, _SLOWDOWN * median(recent_s))
        wait_max_s = max(wait_s, RETRY_MAX_S)
        attempts = [_start(request, recent_s)]
        try:
            while True:
                await asyncio.wait(attempts, timeout=wait_s, return_when=asyncio.FIRST_COMPLETED)
                if len(attempts) > 1 and attempts[1].done() and isinstance(attempts[1].exception(), ServiceTimeout):
                    attempts.pop()
                    continue
                if ended := [attempt for attempt in attempts if attempt.done()]:
                    return ended[0].result()
                self.in_doubt.set()
                on_repeat()
                if len(attempts) > 1:
                    attempts.pop().cancel()
                attempts.append(_start(request, recent_s))
                wait_s = min(2 * wait_s, wait_max_s)
        except ServiceTimeout:
            self.in_doubt.set()
            raise
        finally:
            for attempt in attempts:
                attempt.cancel()


def _start[T](request: Callable[[], Coroutine[Any, Any, T]], recent_s: deque[float]) -> asyncio.Task[T]:
    """Start one attempt. If it succeeds, its duration is added to `recent_s`."""
    loop = asyncio.get_running_loop()
    began_s = loop.time()

    def measure(attempt: asyncio.Task[T]) -> None:
        if not attempt.cancelled() and attempt.exception() is None:
            recent_s.append(loop.time() - began_s)

    attempt = loop.create_task(request())
    attempt.add_done_callback(measure)
    return attempt


class _Times:
    """How long the last requests of each size took."""

    def __init__(self) -> None:
        self._by_class: dict[int, deque[float]] = {}

    def of_size(self, size: int) -> deque[float]:
        size_class = (size // _SMALL_SIZE).bit_length()
        if size_class not in self._by_class:
            self._by_class[size_class] = deque([size / _ASSUMED_RATE], _SAMPLES)
        return self._by_class[size_class]
