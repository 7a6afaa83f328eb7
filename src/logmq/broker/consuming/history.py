"""Reads the records of one key, oldest first: by the index, and by scanning what that does not cover.

A scan is many times faster than indexing. So the first read of a large topic scans it, while the index is built in the
background.
"""

import asyncio
from collections.abc import AsyncGenerator, Sequence
from contextlib import aclosing
from typing import NamedTuple

from logmq.broker.consuming.chunks import read
from logmq.broker.consuming.index.entries import Hit
from logmq.broker.consuming.key_index import KeyIndexes
from logmq.broker.consuming.keys import keys_of, records_at
from logmq.broker.consuming.records import size_of
from logmq.broker.generations import Place
from logmq.broker.topic_logs import TopicLogs
from logmq.errors import OffsetOutOfRange, UnreadableBatch
from logmq.model import TopicMetadata, TopicPartition
from logmq.records.records import BatchRecord
from logmq.runtime.turns import Turns

_HITS_MAX = 1_000
"""Entries that the index is asked for at a time."""


class HistoryPage(NamedTuple):
    """Records of a key by partition, and where to continue; None at the end."""

    records: dict[int, list[BatchRecord]]
    next: Place | None


class KeyHistory:
    """The records of one key in a batch topic."""

    def __init__(self, logs: TopicLogs, indexes: KeyIndexes, topic: TopicMetadata, key: bytes) -> None:
        self._logs = logs
        self._topic = topic
        self._key = key
        self._index = indexes.ensure(topic)

    async def page(self, start: Place, last_partition: int, count_max: int, size_max: int) -> HistoryPage:
        """The records from `start` on: at most `count_max`, and about `size_max` bytes.

        Raises: Damaged, UnreadableBatch, UnknownTopic, UnknownPartition, NotLeader, Unavailable.
        """
        partitions = self._topic.partitions()[start.partition : last_partition + 1]
        await self._logs.refresh_bounds(partitions)
        return await self._fill(partitions, start, count_max, size_max)

    async def _fill(
        self, partitions: Sequence[TopicPartition], start: Place, count_left: int, size_left: int
    ) -> HistoryPage:
        found: dict[int, list[BatchRecord]] = {}
        async for partition in Turns().over(partitions):
            offset = start.offset if partition.index == start.partition else 0
            async with aclosing(self._records(partition, offset, count_left + 1)) as records:
                async for record in records:
                    if count_left <= 0 or size_left <= 0:
                        return HistoryPage(found, Place(partition.index, record.offset))
                    found.setdefault(partition.index, []).append(record)
                    count_left -= 1
                    size_left -= size_of(record)
        return HistoryPage(found, None)

    async def _records(self, partition: TopicPartition, offset: int, count: int) -> AsyncGenerator[BatchRecord]:
        """The records from `offset` up to the end that the partition has now. The caller needs at most `count`.

        Compaction may meanwhile remove the newest one in favour of a later one. So there is a second pass, over what
        has arrived during the first. The topic's policy does not tell: a compaction that has begun outlasts it.
        """
        count = min(count, _HITS_MAX)
        for _ in range(2):
            end = self._logs.records.bounds(partition).last_stable_offset
            while offset < end:
                found = await self._index.find(partition, self._key, offset, count)
                known_end = found.hits[-1].offset + 1 if len(found.hits) == count else found.end
                scanned = range(*found.uncovered[0]) if found.uncovered else range(found.end, found.end)

                offset = min(known_end, scanned.start)
                async for record in self._fetch(partition, [hit for hit in found.hits if hit.offset < offset]):
                    yield record
                if scanned.start < known_end:
                    async with self._index.scanning(found) as size_max:
                        async for record in self._scan(partition, scanned, size_max):
                            yield record
                    offset = scanned.stop
                end = min(end, found.end)  # the topic may have been replaced by a shorter one
                count = min(2 * count, _HITS_MAX)  # the records of many entries may have been compacted away

    async def _fetch(self, partition: TopicPartition, hits: list[Hit]) -> AsyncGenerator[BatchRecord]:
        while hits:
            fetched = await self._index.fetch(partition, self._key, hits)
            for record in fetched.records:
                yield record
            hits = hits[fetched.count :]
            await asyncio.sleep(0)

    async def _scan(self, partition: TopicPartition, span: range, size_max: int) -> AsyncGenerator[BatchRecord]:
        offset = span.start
        while offset < span.stop:
            try:
                chunk = await read(self._logs, partition, offset, size_max)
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
