"""Reads a whole topic in the order of each key: all partitions up to where the topic grew, and then on from there."""

from __future__ import annotations

from collections import deque
from collections.abc import Awaitable, Callable, Mapping, Sequence

from logmq.api.kafka.cluster import ClusterClient
from logmq.api.reading.feed import PartitionCursor, ReadPlan, RecordFeed
from logmq.runtime.background import Tasks

ReadBoundaries = Callable[[], Awaitable[Sequence[Sequence[int]]]]


class GenerationFeed(RecordFeed):
    """Gives its base class one cursor at a time, for one generation of one partition (decision 44)."""

    def __init__(
        self, cluster: ClusterClient, plan: ReadPlan, opening: Tasks, open_feeds: set[RecordFeed], read: ReadBoundaries
    ) -> None:
        self._read_boundaries = read
        self._later: deque[PartitionCursor] = deque()
        super().__init__(cluster, plan, opening, open_feeds)

    async def _open(self) -> None:
        await super()._open()  # first, so that no boundary before the ends can be missed
        boundaries = await self._read_boundaries()

        left = self._cursors
        self._cursors = {}
        for ends in boundaries:
            for index, end in enumerate(ends):
                if (rest := left.get(index)) is not None and rest.fetched < end:
                    self._later.append(PartitionCursor(index, rest.fetched, min(end, rest.end)))
                    left[index] = PartitionCursor(index, end, rest.end)
        self._later.extend(left.values())

    def _unread(self) -> list[PartitionCursor]:
        while self._later and not self._cursors:
            cursor = self._later.popleft()
            if cursor.fetched < cursor.end:
                self._cursors[cursor.partition] = cursor
        return super()._unread()

    def _go_back_to(self, ends: Mapping[int, int], partition_count: int) -> None:
        super()._go_back_to(ends, partition_count)
        for cursor in self._later:
            cursor.end = min(cursor.end, ends.get(cursor.partition, 0))
