"""Reads the records of one key, oldest first: along the links of the index, and by scanning what those do not cover.

    partition    |--- scanned ---|------- linked -------|--- scanned ---|
                  links dropped                           not indexed yet

A scan is many times faster than indexing. So the first read of a large topic scans it, and the index is built after
that, in the background.
"""

from __future__ import annotations

import asyncio
from bisect import bisect_left
from collections.abc import AsyncGenerator, Sequence
from contextlib import aclosing
from typing import NamedTuple

from logmq.broker.consuming.chunks import read
from logmq.broker.consuming.key_index import KeyIndexes
from logmq.broker.consuming.key_links import KeyLinks
from logmq.broker.consuming.keys import keys_of, records_at
from logmq.broker.consuming.records import size_of
from logmq.broker.topic_logs import TopicLogs
from logmq.errors import OffsetOutOfRange, UnreadableBatch
from logmq.limits import READ_SIZE
from logmq.model import TopicMetadata, TopicPartition
from logmq.records.records import BatchRecord
from logmq.runtime.turns import Turns

_LINKS_MAX = 50_000
"""A key with more records is found by scanning, since every page would follow all of their links again."""
_LINKS_IN_TURN = 2_000
_READS_IN_TURN = 10


class Place(NamedTuple):
    """A position in a topic. A history goes through the partitions in order."""

    partition: int
    offset: int


class HistoryPage(NamedTuple):
    """Records of a key by partition, and where to continue; None at the end."""

    records: dict[int, list[BatchRecord]]
    next: Place | None


class _Plan(NamedTuple):
    """Where the records of a key are in a partition, in the order of the log."""

    before: range
    linked: Sequence[int] = ()
    after: range = range(0)


class KeyHistory:
    """The records of one key in a batch topic."""

    def __init__(self, logs: TopicLogs, indexes: KeyIndexes, topic: TopicMetadata, key: bytes) -> None:
        self._logs = logs
        self._topic = topic
        self._key = key
        self._index = indexes.with_links(topic)

    async def page(self, start: Place, last_partition: int, count_max: int, size_max: int) -> HistoryPage:
        """The records from `start` on: at most `count_max`, and about `size_max` bytes.

        Raises: Damaged, UnreadableBatch, UnknownTopic, UnknownPartition, NotLeader, Unavailable.
        """
        partitions = self._topic.partitions()[start.partition : last_partition + 1]
        await self._logs.refresh_bounds(partitions)

        index = self._index
        if index is None or not (behind := list(filter(index.is_far_behind, partitions))):
            return await self._fill(partitions, start, count_max, size_max)

        try:
            async with index.scanning:
                return await self._fill(partitions, start, count_max, size_max)
        finally:
            for partition in behind:
                index.build_in_background(partition)

    async def _fill(
        self, partitions: Sequence[TopicPartition], start: Place, count_left: int, size_left: int
    ) -> HistoryPage:
        found: dict[int, list[BatchRecord]] = {}
        async for partition in Turns().over(partitions):
            offset = start.offset if partition.index == start.partition else 0
            async with aclosing(self._records(partition, offset)) as records:
                async for record in records:
                    if count_left <= 0 or size_left <= 0:
                        return HistoryPage(found, Place(partition.index, record.offset))
                    found.setdefault(partition.index, []).append(record)
                    count_left -= 1
                    size_left -= size_of(record)
        return HistoryPage(found, None)

    async def _records(self, partition: TopicPartition, offset: int) -> AsyncGenerator[BatchRecord, None]:
        """Those from `offset` up to the end that the partition has now.

        Compaction may meanwhile remove the newest one in favour of a later one. So there is a second pass, over what
        has arrived during the first. The topic's policy does not tell: a compaction that has begun outlasts it.
        """
        for _ in range(2):
            bounds = self._logs.records.bounds(partition)
            end = bounds.last_stable_offset
            plan = await self._plan(partition, max(offset, bounds.log_start_offset), end)

            async for record in self._scan(partition, plan.before):
                yield record
            async for record in self._read_linked(partition, plan.linked):
                yield record
            async for record in self._scan(partition, plan.after):
                yield record
            offset = max(offset, end)

    async def _plan(self, partition: TopicPartition, start: int, end: int) -> _Plan:
        everything = _Plan(range(start, end))
        index = self._index
        if index is None or start >= end:
            return everything

        uncovered = index.uncovered(partition, end) if index.is_far_behind(partition) else await index.update(partition)
        indexed_end = index.end_of(partition)
        if any(offsets.start < indexed_end and offsets.stop > start for offsets in uncovered):
            return everything  # the scan reports what is unreadable

        last = index.offset_of(partition, self._key)
        followed = await _follow(index.links_of(partition), last, start)
        if followed is None:
            return everything
        linked = [offset for offset in followed.linked if offset < end]
        return _Plan(range(start, min(followed.before.stop, end)), linked, range(max(start, indexed_end), end))

    async def _read_linked(
        self, partition: TopicPartition, offsets: Sequence[int]
    ) -> AsyncGenerator[BatchRecord, None]:
        turns = Turns(_READS_IN_TURN)
        number = 0
        while number < len(offsets):
            await turns.next()
            try:
                chunk = await read(self._logs, partition, offsets[number], 1)
            except OffsetOutOfRange as error:  # retention has deleted it meanwhile
                number = bisect_left(offsets, error.log_start_offset, number + 1)
                continue
            following = bisect_left(offsets, chunk.next_offset, number + 1)
            for record in await records_at(chunk.data, offsets[number:following], self._key):
                if record.key == self._key:
                    yield record
            number = following

    async def _scan(self, partition: TopicPartition, span: range) -> AsyncGenerator[BatchRecord, None]:
        offset = span.start
        while offset < span.stop:
            try:
                chunk = await read(
                    self._logs, partition, offset, READ_SIZE if self._index is None else self._index.scan_size
                )
            except OffsetOutOfRange as error:  # retention has deleted these records meanwhile
                offset = max(error.log_start_offset, offset + 1)
                continue
            if not chunk.data:
                return

            offsets: list[int] = []
            async for keys in keys_of(chunk.data, only=self._key):
                if not isinstance(keys, UnreadableBatch):
                    offsets += [each for each, _ in keys if offset <= each < span.stop]
                elif keys.first_offset < span.stop:
                    raise keys
            for record in await records_at(chunk.data, offsets, self._key):
                yield record
            offset = chunk.next_offset


async def _follow(links: KeyLinks, offset: int | None, start: int) -> _Plan | None:
    """Follow the links from a key's last record back to `start`; None if there are too many."""
    found: list[int] = []
    while offset is not None and offset >= max(start, links.start):
        found.append(offset)
        offset = links.previous(offset)
        if len(found) > _LINKS_MAX:
            return None
        if not len(found) % _LINKS_IN_TURN:
            await asyncio.sleep(0)
    found.reverse()
    return _Plan(range(start, start if offset is None else offset + 1), found)
