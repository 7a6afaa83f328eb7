"""Decides what becomes of the records of a key that is in several partitions. No I/O.

Nothing here changes which record is the newest of its key. A tombstone stays while it hides a value elsewhere. That
value goes only if added partitions explain why it is where it is: producers that choose partitions themselves may use
the same key for different things in each. The values of a key that has not been deleted all stay.
"""

from array import array
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from logmq.broker.generations import Generations
from logmq.limits import MOVED_KEYS_GRACE_MS
from logmq.model import KeyHash
from logmq.storage.moved_keys import MovedKeys
from logmq.wire.partitioner import PARTITIONERS, has_placed, recency

_EVIDENCE_COUNT = 20
"""Keys in added partitions that must lie where a hash puts them. Each does so by chance at most every second time."""


class LastRecord(NamedTuple):
    """The last record of a key in one partition."""

    partition: int
    offset: int
    timestamp_ms: int
    is_tombstone: bool
    is_hidden: bool
    """Whether it is behind an open transaction. The partition's last visible one then counts too."""


class Verdicts:
    """Collects the `MovedKeys` of all partitions of a topic. Not to be shared by threads."""

    def __init__(self, generations: Generations, ends: Sequence[int]) -> None:
        """`ends` has the end of each partition from before any was read."""
        self._partition_count = generations.topic.partition_count
        self._growths = generations.growths
        self._counts = [*[one.count_before for one in self._growths], self._partition_count]
        self._hashes: list[KeyHash] = list(PARTITIONERS) if self._growths else []
        """The hashes that explain the partition of every key so far."""
        self._evidence: set[bytes] = set()
        self._superseded = [array("q") for _ in ends]
        self._kept = [array("q") for _ in ends]
        self._settled_ends = list(ends)

    def note_place(self, key: bytes, partition: int) -> None:
        """Note that a partition has a key. Call this for all keys of the topic before the first `judge`."""
        self._hashes = [name for name in self._hashes if has_placed(name, key, partition, self._counts)]
        if partition >= self._counts[0] and len(self._evidence) < _EVIDENCE_COUNT:
            self._evidence.add(key)

    def judge(self, key: bytes, records: Sequence[LastRecord]) -> None:
        """Decide on a key, given its last record in each partition that has it."""
        if any(one.is_hidden for one in records):  # a tombstone may turn out to hide it
            for one in records:
                if one.is_tombstone:
                    self._postpone(one)
            return

        count = self._partition_count
        newest = max(records, key=lambda one: recency(key, one.partition, count, one.timestamp_ms))
        if not newest.is_tombstone:
            return
        older_values = [one for one in records if not one.is_tombstone]
        left_behind = [one for one in older_values if self._has_moved(key, one, newest)]

        for one in left_behind:
            self._superseded[one.partition].append(one.offset)
        if len(left_behind) < len(older_values):
            self._kept[newest.partition].append(newest.offset)
        elif left_behind:
            self._postpone(newest)

    def _postpone(self, tombstone: LastRecord) -> None:
        self._settled_ends[tombstone.partition] = min(self._settled_ends[tombstone.partition], tombstone.offset)

    def by_partition(self) -> Mapping[int, MovedKeys]:
        """What was decided."""
        return {
            index: MovedKeys(array("q", sorted(self._superseded[index])), array("q", sorted(self._kept[index])), end)
            for index, end in enumerate(self._settled_ends)
        }

    def _has_moved(self, key: bytes, older: LastRecord, newest: LastRecord) -> bool:
        """Whether `older` was written before partitions were added that have led its key to `newest`."""
        return len(self._evidence) >= _EVIDENCE_COUNT and any(
            older.timestamp_ms <= growth.time_ms + MOVED_KEYS_GRACE_MS
            and has_placed(name, key, older.partition, [growth.count_before])
            and has_placed(name, key, newest.partition, self._counts[number + 1 :])
            for name in self._hashes
            for number, growth in enumerate(self._growths)
        )
