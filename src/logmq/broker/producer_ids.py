"""Ids for idempotent producers. An id must never be handed out twice: a partition would mistake the second
producer's batches for retries of the first one's, and acknowledge them without storing them.

The counter in `Meta` alone cannot promise that, because it may be lost or restored from an old copy. So the counter is
also kept ahead of the clock, and ids that the logs already know are skipped in case the clock was set back.
"""

import asyncio
from collections.abc import Awaitable, Callable

from logmq.limits import PRODUCER_ID_BLOCK_SIZE
from logmq.runtime.clock import Clock
from logmq.storage.engine import Meta

_EPOCH_MAX = 32_000


class ProducerIds:
    """Hands out ids from a block reserved in Meta, so that most need no transaction."""

    def __init__(self, meta: Meta, clock: Clock, find_known: Callable[[], Awaitable[set[int]]]) -> None:
        """`find_known` returns the ids that stored data mentions. It is called once, before the first id."""
        self._meta = meta
        self._clock = clock
        self._find_known = find_known
        self._known: set[int] | None = None
        self._next = self._end = 0
        self._taking = asyncio.Lock()

    async def next(self) -> int:
        """An id that was never handed out, even before a restart or a restore. Raises: DiskFull, Unavailable."""
        async with self._taking:
            if self._known is None:
                self._known = await self._find_known()
            while (producer_id := await self._take()) in self._known:
                pass
            return producer_id

    async def _take(self) -> int:
        if self._next == self._end:
            # One block for each millisecond. Ids stay below 2^53, so that they are exact in JavaScript.
            at_least = self._clock.now_ms() * PRODUCER_ID_BLOCK_SIZE
            self._next = await self._meta.take_producer_ids(PRODUCER_ID_BLOCK_SIZE, at_least)
            self._end = self._next + PRODUCER_ID_BLOCK_SIZE
        self._next += 1
        return self._next - 1


class OutboxProducer:
    """The identity under which the broker itself appends batches exactly once, such as dead letters and ticks.

    Each batch has an epoch of its own, which starts at sequence 0 and fences late copies of earlier batches. The caller
    stores the id and the epoch before it appends, and uses them again if it has to repeat the append.
    """

    def __init__(self, new_producer_id: Callable[[], Awaitable[int]]) -> None:
        self._new_producer_id = new_producer_id
        self._id = -1
        self._epoch = _EPOCH_MAX  # so that the first batch takes an id

    async def next(self) -> tuple[int, int]:
        """The producer id and the epoch for one batch. Raises: DiskFull, Unavailable."""
        if self._epoch < _EPOCH_MAX:
            self._epoch += 1
        else:
            self._id = await self._new_producer_id()
            self._epoch = 0
        return self._id, self._epoch
