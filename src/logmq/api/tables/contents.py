"""The newest record of each key, by the same rule as the broker's lookup of a key (decision 44).

Within a partition the last record is the newest. Between partitions, the one with the latest timestamp is.
"""

from collections.abc import AsyncIterator, Iterable
from itertools import islice
from typing import Any

from logmq.api.record import Record
from logmq.api.tables.source import TURN_RECORD_COUNT
from logmq.runtime.turns import in_turns
from logmq.wire.partitioner import recency


class Contents:
    """Records with bytes as their values. Only the event loop changes them, and any thread may read `records`."""

    def __init__(self) -> None:
        self.records: dict[bytes, Record[Any]] = {}
        """The records of the keys that have a value."""
        self._tombstones: dict[bytes, Record[Any]] = {}
        """Kept for a while, since an older value of their key may still arrive from another partition."""
        self._older_tombstones: dict[bytes, Record[Any]] = {}

    def apply(self, records: Iterable[Record[Any]], partition_count: int) -> list[bytes]:
        """Take over records in the order of their partitions; returns the keys that were set or deleted."""
        changed = []
        for record in records:
            key = record.raw_key
            if key is None:
                continue
            known = self.records.get(key) or self._tombstones.get(key) or self._older_tombstones.get(key)
            if known is not None and not _replaces(key, record, known, partition_count):
                continue

            if record.value is not None:
                self.records[key] = record
                changed.append(key)
            else:
                self._tombstones[key] = record
                if self.records.pop(key, None) is not None:
                    changed.append(key)
        return changed

    def age_tombstones(self) -> None:
        """Forget the tombstones that arrived before the last call."""
        self._older_tombstones = self._tombstones
        self._tombstones = {}

    async def expire(self, partition: int, start_offset: int) -> AsyncIterator[list[bytes]]:
        """Remove the keys whose records lie before the start of a partition, and yield them in portions."""
        async for keys in portions(list(self.records)):
            found = [(key, self.records.get(key)) for key in keys]  # other partitions go on meanwhile
            expired = [key for key, one in found if one and one.partition == partition and one.offset < start_offset]
            for key in expired:
                del self.records[key]
            yield expired

    async def differences(self, other: Contents) -> AsyncIterator[list[bytes]]:
        """Yield the keys that have another record in `other`, or are in only one of the two. Neither may change."""
        async for keys in portions(self.records):
            yield [key for key in keys if self.records[key] != other.records.get(key)]
        async for keys in portions(other.records):
            yield [key for key in keys if key not in self.records]


def _replaces(key: bytes, record: Record[Any], known: Record[Any], partition_count: int) -> bool:
    if record.partition == known.partition:
        return True
    new = recency(key, record.partition, partition_count, record.timestamp_ms)
    return new > recency(key, known.partition, partition_count, known.timestamp_ms)


def portions[T](items: Iterable[T]) -> AsyncIterator[list[T]]:
    """The items in lists, between which other tasks run."""
    remaining = iter(items)
    return in_turns(iter(lambda: list(islice(remaining, TURN_RECORD_COUNT)), []), 1)
