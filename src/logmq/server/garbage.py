"""Short pauses of the garbage collector, and freed memory that stays for the next request.

Nobody is served while Python looks for garbage in reference cycles, and a full collection looks at every object: 0.15 s
for 10,000 partitions. So when one has taken long, its survivors are kept away from the next ones. Reference counts free
most of them in the end. Only cycles stay, such as connections that were closed, until there are enough of them for a
collection that looks at everything.
"""

from __future__ import annotations

import asyncio
import gc
from collections.abc import Awaitable, Callable, Mapping
from time import thread_time

_FULL = 2
"""The oldest generation, which a full collection looks at."""

_LONG_S = 0.01
"""Processor time after which a collection is a long one: it has looked at some 100,000 objects."""

_INTERVAL_S = 60.0
_GROWN_COUNT = 500_000
"""Objects kept, some 50 MB, that do not justify a long pause."""
_FREED_SIZE = 2 << 20


class Pauses:
    """Watches the full collections; `gc.callbacks` holds it."""

    def __init__(self) -> None:
        self._began_s = 0.0

    def __call__(self, phase: str, facts: Mapping[str, int]) -> None:
        """Called before and after each collection."""
        if facts["generation"] != _FULL:
            return
        if phase == "start":
            self._began_s = thread_time()
        elif thread_time() - self._began_s >= _LONG_S:
            gc.freeze()


_PAUSES = Pauses()


def shorten_pauses() -> None:
    """Keep what is there, which lives until the end, and do so again after each long collection."""
    gc.freeze()
    gc.enable()
    if _PAUSES not in gc.callbacks:  # another broker may have run in this process
        gc.callbacks.append(_PAUSES)


def keep_freed_memory() -> None:
    """Keep glibc from returning the buffers of each large request to the system, to fault them in again for the next.

    It keeps up to twice the size of the largest block that was ever freed (mallopt(3)). This one is never touched.
    """
    bytes(_FREED_SIZE)


async def collect_when_grown(sleep: Callable[[float], Awaitable[object]] = asyncio.sleep) -> None:
    """Look at everything each time that the number of objects kept has doubled, until cancelled.

    It looks once a minute, so that the objects of a single large request hardly count.
    """
    count = gc.get_freeze_count()
    while True:
        await sleep(_INTERVAL_S)
        if gc.get_freeze_count() > 2 * count + _GROWN_COUNT:
            gc.unfreeze()
            gc.collect()
            gc.freeze()
            count = gc.get_freeze_count()
