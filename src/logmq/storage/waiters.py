"""Waiting until one of several partitions grows, once or again and again."""

import asyncio
from collections.abc import Callable, Iterator, Mapping
from typing import Any

from logmq.diagnostics.callbacks import call_each
from logmq.errors import LogMQError
from logmq.model import TopicPartition

type Watcher = Callable[[TopicPartition], None]


class Waiters:
    """Futures by partition, each completed when one of its partitions grows beyond the offset given for it.

    Watchers are called for every change of their partition instead, until they are removed.
    """

    def __init__(self) -> None:
        self._by_partition: dict[TopicPartition, dict[asyncio.Future[bool], int]] = {}
        self.partitions = self._by_partition.keys()
        """The partitions that somebody waits for, as a live view."""
        self._uncommitted: set[asyncio.Future[bool]] = set()
        """The waiters that count records of undecided transactions."""
        self._watchers: dict[TopicPartition, dict[Watcher, None]] = {}

    def __bool__(self) -> bool:
        return bool(self._by_partition)

    def __iter__(self) -> Iterator[TopicPartition]:
        return iter(list(self._by_partition))

    async def wait_any(
        self, offsets: Mapping[TopicPartition, int], timeout_s: float | None, *, uncommitted: bool = False
    ) -> bool:
        """Wait for records beyond the offset of any of these partitions; returns False if the time runs out.

        Raises: the error with which `fail` is called for any of them.
        """
        loop = asyncio.get_running_loop()
        future: asyncio.Future[bool] = loop.create_future()
        for partition, offset in offsets.items():
            self._by_partition.setdefault(partition, {})[future] = offset
        if uncommitted:
            self._uncommitted.add(future)
        timer = None
        if timeout_s is not None:
            timer = loop.call_later(timeout_s, set_outcome, future, False, None)

        try:
            return await future
        finally:
            if timer is not None:
                timer.cancel()
            self._uncommitted.discard(future)
            for partition in offsets:
                self._forget(partition, future)

    def _forget(self, partition: TopicPartition, future: asyncio.Future[bool]) -> None:
        waiting = self._by_partition.get(partition, {})
        waiting.pop(future, None)
        if not waiting and partition not in self._watchers:
            self._by_partition.pop(partition, None)

    def watch(self, partition: TopicPartition, watcher: Watcher) -> None:
        """Call `watcher` each time that this partition is woken, until `unwatch`."""
        self._by_partition.setdefault(partition, {})
        self._watchers.setdefault(partition, {})[watcher] = None

    def unwatch(self, partition: TopicPartition, watcher: Watcher) -> None:
        """Stop calling a watcher for this partition, if it was watching."""
        watchers = self._watchers.get(partition, {})
        watchers.pop(watcher, None)
        if not watchers:
            self._watchers.pop(partition, None)
            if not self._by_partition.get(partition):
                self._by_partition.pop(partition, None)

    def wake(self, partition: TopicPartition, stable_end: int, high_watermark: int) -> None:
        """Complete the futures that waited for the partition to grow to `stable_end` or, uncommitted, further."""
        for future, offset in self._by_partition.get(partition, {}).items():
            if stable_end > offset or (high_watermark > offset and future in self._uncommitted):
                set_outcome(future, True, None)
        self._call_watchers(partition)

    def fail(self, partition: TopicPartition, error: LogMQError) -> None:
        """Fail all futures that wait for the partition: it will never grow again."""
        for future in self._by_partition.get(partition, ()):
            set_outcome(future, None, error)
        self._call_watchers(partition)

    def _call_watchers(self, partition: TopicPartition) -> None:
        """Call each watcher of a partition. An exception in a watcher is logged, and does not stop the others."""
        call_each(list(self._watchers.get(partition, ())), partition)


def set_outcome(future: asyncio.Future[Any], result: object, error: BaseException | None) -> None:
    """Give a future its result or error, unless it was cancelled in the meantime."""
    if future.done():
        return
    if error is None:
        future.set_result(result)
    else:
        future.set_exception(error)
