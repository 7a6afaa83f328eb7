"""Places keys where a topic's other producers do, for records whose partition the broker chooses.

A key in two partitions loses its order, and in a compacted topic its old value may never go. So the broker looks at
the last records of some partitions. If most of them lie where CRC32 places them, it uses that, and otherwise murmur2.
In a compacted topic that has records of librdkafka, a key that exists stays in its partition, whichever hash chose it.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Collection
from contextlib import suppress
from dataclasses import dataclass, field

from logmq.broker.consuming.chunks import read
from logmq.broker.consuming.key_index import KeyIndexes
from logmq.broker.consuming.keys import keys_of
from logmq.broker.topic_logs import TopicLogs
from logmq.errors import LogMQError, UnreadableBatch
from logmq.limits import KIB, PARTITIONER_TOPICS_MAX
from logmq.model import Format, TopicMetadata, TopicPartition
from logmq.runtime.clock import Clock
from logmq.runtime.turns import in_turns
from logmq.wire.partitioner import PARTITIONERS, KeyHash, crc32_partition_of, has_placed, partition_of

_PARTITION_COUNT = 8
_RECORD_COUNT = 32
_READ_SIZE = 64 * KIB
"""A sample has up to so many records, or about so many bytes, from each of so many partitions."""

_KEY_SIZE_MAX = KIB
"""Longer keys are not sampled: murmur2 takes 0.1 ms for so many bytes."""

_KEPT_S = 10.0
"""How long a sample is cached. A topic that is still almost empty is sampled again each time."""

_SAMPLING_TIME_MAX_S = 2.0
"""A partition without a leader must not hold up records for the others for longer."""


@dataclass(slots=True)
class _Sample:
    """Where some keys of a topic are."""

    partition_counts: list[int]
    """Those that the topic has had: records from before it grew say nothing against the hash that placed them."""
    time_s: float
    votes: Counter[KeyHash | None] = field(default_factory=Counter)
    """How many keys only this hash explains; under None, how many neither does."""
    record_count: int = 0
    size: int = 0
    is_incomplete: bool = False

    def add(self, key: bytes, partition: int) -> None:
        hashes = [name for name in PARTITIONERS if has_placed(name, key, partition, self.partition_counts)]
        if len(hashes) < len(PARTITIONERS):
            self.votes[hashes[0] if hashes else None] += 1

    @property
    def key_hash(self) -> KeyHash | None:
        if not self.votes:
            return None
        if 2 * self.votes["crc32"] > self.votes.total():
            return "crc32"
        return "murmur2"

    def is_valid_for(self, topic: TopicMetadata, now_s: float) -> bool:
        is_worth_keeping = self.record_count >= _RECORD_COUNT or self.size >= _READ_SIZE or self.is_incomplete
        has_grown = self.partition_counts[-1] != topic.partition_count
        return is_worth_keeping and not has_grown and now_s - self.time_s < _KEPT_S


class KeyPlacement:
    """Chooses the partitions of keys for one broker."""

    def __init__(self, logs: TopicLogs, key_indexes: KeyIndexes, clock: Clock) -> None:
        self._logs = logs
        self._key_indexes = key_indexes
        self._clock = clock
        self._samples: dict[int, _Sample] = {}
        """By the id of the topic, which a recreated topic does not share."""

    async def hash_of(self, topic: TopicMetadata) -> KeyHash | None:
        """The hash that places a topic's keys; None if its records do not tell."""
        return (await self._sample(topic)).key_hash

    async def for_keys(self, topic: TopicMetadata, keys: Collection[bytes]) -> Callable[[bytes], int]:
        """A function that returns the partition for each of these keys."""
        count = topic.partition_count
        if not keys:
            return lambda key: partition_of(key, count)
        sample = await self._sample(topic)
        place = PARTITIONERS[sample.key_hash or "murmur2"]
        existing = await self._existing(topic, keys) if sample.votes["crc32"] else {}
        return lambda key: existing[key] if key in existing else place(key, count)

    async def _existing(self, topic: TopicMetadata, keys: Collection[bytes]) -> dict[bytes, int]:
        """The partitions of those keys that a compacted topic has in only one of their two possible ones."""
        index = self._key_indexes.of(topic)
        if index is None:
            return {}
        partitions = topic.partitions()
        count = topic.partition_count
        possible = {
            key: {partition_of(key, count), crc32_partition_of(key, count)} async for key in in_turns(keys, 200)
        }
        needed = [partitions[each] for each in {each for both in possible.values() if len(both) > 1 for each in both}]
        try:
            async with asyncio.timeout(_SAMPLING_TIME_MAX_S):
                await self._logs.refresh_bounds(needed)
            for partition in needed:
                await index.update(partition)
        except (LogMQError, TimeoutError):  # the append reports it, if it concerns its partition
            return {}
        existing: dict[bytes, int] = {}
        async for key, both in in_turns(possible.items(), 200):
            found = [each for each in both if index.offset_of(partitions[each], key) is not None]
            if len(found) == 1:
                existing[key] = found[0]
        return existing

    async def _sample(self, topic: TopicMetadata) -> _Sample:
        now_s = self._clock.monotonic()
        before = self._samples.get(topic.id)
        if before is not None and before.is_valid_for(topic, now_s):
            return before
        sample = _Sample(topic.partition_counts(), now_s)
        if topic.partition_count == 1 or topic.format is Format.PLAIN:
            return sample
        if before is not None:
            before.time_s = now_s  # other requests go on with it meanwhile
        try:
            async with asyncio.timeout(_SAMPLING_TIME_MAX_S):
                await self._fill(sample, topic)
        except (LogMQError, TimeoutError):
            sample.is_incomplete = True
        if not sample.votes and before is not None:  # as after partitions were emptied: the producers are the same
            sample.votes = before.votes
        self._samples.pop(topic.id, None)
        if len(self._samples) >= PARTITIONER_TOPICS_MAX:
            del self._samples[next(iter(self._samples))]
        self._samples[topic.id] = sample
        return sample

    async def _fill(self, sample: _Sample, topic: TopicMetadata) -> None:
        await self._logs.refresh_bounds(topic.partitions())
        used = [each for each in topic.partitions() if self._logs.records.bounds(each).lag(0)]
        for partition in used[:_PARTITION_COUNT]:
            with suppress(LogMQError):
                for key in await self._last_keys(sample, partition):
                    sample.add(key, partition.index)

    async def _last_keys(self, sample: _Sample, partition: TopicPartition) -> set[bytes]:
        bounds = self._logs.records.bounds(partition)
        start = max(bounds.log_start_offset, bounds.visible_end - _RECORD_COUNT)
        chunk = await read(self._logs, partition, start, _READ_SIZE)
        sample.record_count += bounds.visible_end - start
        sample.size += len(chunk.data)
        found: set[bytes] = set()
        async for keys in keys_of(chunk.data):
            if not isinstance(keys, UnreadableBatch):
                # librdkafka places an empty key at random.
                found.update(k for at, k in keys if start <= at < bounds.visible_end and 0 < len(k) <= _KEY_SIZE_MAX)
        return found
