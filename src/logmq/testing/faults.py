"""A store that refuses, or takes long, when a test wants it to."""

import asyncio
from collections.abc import Sequence
from typing import Any, cast

from logmq.errors import DiskFull, LogMQError, Throttled
from logmq.model import INTERNAL_TOPICS, TopicPartition
from logmq.storage.calls import PendingCall
from logmq.storage.engine import Append, Appending, Chunk, LogStore


class Faults:
    """The faults that are currently injected. Used only on the broker's event loop."""

    def __init__(self) -> None:
        self.refusals = 0
        """How many of the next appends are refused."""
        self.is_full = False
        self.delay_s = 0.0

    def refusal_of(self, appends: Sequence[Append]) -> LogMQError | None:
        """The error for these appends; None if they are to be stored. Only `is_full` affects internal topics."""
        if self.is_full:
            return DiskFull("simulated by fill()")
        if self.refusals and all(append.partition.topic not in INTERNAL_TOPICS for append in appends):
            self.refusals -= 1
            return Throttled("rejected by refuse_next()")
        return None


class FaultyStore:
    """A store with these faults."""

    def __init__(self, store: LogStore, faults: Faults) -> None:
        self._store = store
        self._faults = faults

    def __getattr__(self, name: str) -> Any:
        return getattr(self._store, name)

    def append(self, appends: Sequence[Append], *, atomic: bool = False, at_once: bool = False) -> Appending:
        """Append to the wrapped store, unless the test refuses the appends.

        A delay that the test has set holds up the result.
        """
        call = PendingCall(appends, 0, atomic=atomic)
        refusal = self._faults.refusal_of(appends)
        if refusal is not None:
            call.complete([refusal] * len(appends))
            return call
        appending = self._store.append(appends, atomic=atomic, at_once=at_once)
        if not self._faults.delay_s:
            return appending
        loop, delay_s = asyncio.get_running_loop(), self._faults.delay_s
        appending.add_done_callback(lambda done: loop.call_later(delay_s, call.complete, done.result()))
        return call

    def read_nowait(
        self, partition: TopicPartition, offset: int, size_max: int, *, uncommitted: bool = False
    ) -> Chunk | None:
        """Read from the wrapped store without waiting. Returns None while the test has set a delay."""
        if self._faults.delay_s:
            return None
        return self._store.read_nowait(partition, offset, size_max, uncommitted=uncommitted)

    async def read(self, partition: TopicPartition, offset: int, size_max: int, *, uncommitted: bool = False) -> Chunk:
        """Read from the wrapped store, after the delay that the test has set."""
        if self._faults.delay_s:
            await asyncio.sleep(self._faults.delay_s)
        return await self._store.read(partition, offset, size_max, uncommitted=uncommitted)


def with_faults(store: LogStore, faults: Faults) -> LogStore:
    """The store with these faults."""
    return cast(LogStore, FaultyStore(store, faults))
