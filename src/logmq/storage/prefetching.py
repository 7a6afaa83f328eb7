"""Reading many partitions without waiting for the object store once for each.

Records in memory are read fastest one after another. So these helpers do nothing until a read has been slow.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence

from logmq.limits import COLD_READ_S, COLD_READS_AT_ONCE, PREFETCH_PARTITIONS_MAX, PREFETCH_SIZE_MAX
from logmq.runtime.turns import Turns
from logmq.storage.engine import PlannedRead, RecordStore


class Prefetcher[T]:
    """Accompanies a loop that reads one partition for each of `items`, in order."""

    def __init__(self, records: RecordStore, items: Sequence[T], plan: Callable[[T], PlannedRead | None]) -> None:
        """`plan` returns the read that the loop will make for an item, if any."""
        self._records = records
        self._items = items
        self._plan = plan
        self._time = asyncio.get_running_loop().time
        self._last_s = self._time()
        self._is_cold = False
        self._prefetched_count = 0

    async def before(self, number: int, size_max: int = PREFETCH_SIZE_MAX) -> None:
        """To be called before each item, with the bytes after which the loop will stop reading."""
        if not self._is_cold:
            now_s = self._time()
            self._is_cold = now_s - self._last_s >= COLD_READ_S and self._records.is_remote
            self._last_s = now_s
        if not self._is_cold or number < self._prefetched_count or size_max <= 0:
            return
        end = min(number + PREFETCH_PARTITIONS_MAX, len(self._items))
        reads = {later: read for later in range(number, end) if (read := self._plan(self._items[later]))}
        count = await self._records.prefetch(list(reads.values()), size_max)
        self._prefetched_count = [*reads, end][count]


async def look_up_all[T, R](records: RecordStore, items: Sequence[T], look_up: Callable[[T], Awaitable[R]]) -> list[R]:
    """The result for each item, in order. After a slow lookup, the others run concurrently. Raises: the first error."""
    time = asyncio.get_running_loop().time
    results: list[R] = []
    turns = Turns()
    for item in items:
        await turns.next()
        began_s = time()
        results.append(await look_up(item))
        if time() - began_s >= COLD_READ_S and records.is_remote:
            break
    for start in range(len(results), len(items), COLD_READS_AT_ONCE):
        lookups = map(look_up, items[start : start + COLD_READS_AT_ONCE])
        for result in await asyncio.gather(*lookups, return_exceptions=True):
            if isinstance(result, BaseException):
                raise result
            results.append(result)
    return results
