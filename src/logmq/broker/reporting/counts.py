"""Counts the records that readers see in a partition of batches.

Usually that is the difference of two offsets. But compaction removes records, transaction markers and aborted records
take offsets too, and records that were converted from a plain topic kept their byte positions. In such partitions the
headers of the batches are read, and the gaps between records are remembered until the next compaction. Where that would
take too long, the difference is reported as an upper bound.
"""

import asyncio
from array import array
from bisect import bisect_left
from collections.abc import Hashable, Iterable
from typing import NamedTuple

from logmq.broker.reporting.snapshots import Snapshot
from logmq.broker.topic_logs import TopicLogs
from logmq.errors import LogMQError
from logmq.limits import COUNT_GAPS_MAX, COUNT_SIZE_MAX, COUNT_TIME_MAX_S, READ_SIZE
from logmq.model import TopicPartition
from logmq.records import batches
from logmq.storage.engine import Chunk


class RecordCount(NamedTuple):
    """A number of records. If it is not `exact`, it is an upper bound."""

    value: int
    exact: bool = True


def total(counts: Iterable[RecordCount]) -> RecordCount:
    """The sum of counts, which is exact if all of them are."""
    value, exact = 0, True
    for count in counts:
        value, exact = value + count.value, exact and count.exact
    return RecordCount(value, exact)


class Gaps:
    """The ranges in `[first_offset, next_offset)` of a log that have fewer visible records than offsets.

    A range has no records at all, or it is a batch from which compaction has removed some.
    """

    def __init__(self, first_offset: int) -> None:
        self.first_offset = self.next_offset = first_offset
        self._starts, self._ends = array("q"), array("q")
        self._missing = array("q", [0])
        """How many records are missing before each range, and at last in all of them."""

    def __len__(self) -> int:
        return len(self._starts)

    def extend(self, chunk: Chunk) -> None:
        """Add the result of a read at `next_offset`."""
        for _, header in batches.headers(chunk.data):
            if header.next_offset > self.next_offset:
                self._add(self.next_offset, header.base_offset, 0)
                self._add(header.base_offset, header.next_offset, header.record_count)
                self.next_offset = header.next_offset
        self._add(self.next_offset, chunk.next_offset, 0)
        self.next_offset = max(self.next_offset, chunk.next_offset)

    def _add(self, start: int, end: int, record_count: int) -> None:
        if record_count < end - start:
            self._starts.append(start)
            self._ends.append(end)
            self._missing.append(self._missing[-1] + end - start - record_count)

    def count(self, offset: int, end: int) -> RecordCount:
        """The records in `[offset, end)`, where `end` is the end of a batch."""
        before = self._missing_before(offset)
        return RecordCount(end - offset - (self._missing_before(end).value - before.value), before.exact)

    def _missing_before(self, offset: int) -> RecordCount:
        """Inside a compacted batch this is an upper bound: its header does not say which records are gone."""
        last = bisect_left(self._starts, offset) - 1
        if last < 0 or offset >= self._ends[last]:
            return RecordCount(self._missing[last + 1])
        start, missing = self._starts[last], self._missing[last + 1] - self._missing[last]
        return RecordCount(self._missing[last] + min(missing, offset - start), missing == self._ends[last] - start)


class _Entry(NamedTuple):
    gaps: Gaps
    version: Hashable
    """Changes when records are removed from the log, or another broker leads it."""
    appended_bytes: int
    """Decreases when the log is opened again."""


class GapCache:
    """The gaps that earlier requests have found. Belongs to the event loop's thread."""

    def __init__(self) -> None:
        self._entries: dict[TopicPartition, _Entry] = {}
        self._added_count = 0

    def get(self, snapshot: Snapshot, leader: Hashable, offset: int) -> Gaps:
        """The known gaps of a partition if they are still valid and reach `offset`; else new ones that start there."""
        partition, statistics = snapshot.partition, snapshot.statistics
        version = (snapshot.topic.log_ids[partition.index], leader, statistics.appended_bytes - statistics.size_bytes)
        entry = self._entries.get(partition)
        is_valid = entry is not None and entry.version == version and entry.appended_bytes <= statistics.appended_bytes
        if entry is not None and is_valid and entry.gaps.first_offset <= offset <= entry.gaps.next_offset:
            gaps = entry.gaps
        else:
            gaps = Gaps(offset)
            self.grown(1)
        self._entries[partition] = _Entry(gaps, version, statistics.appended_bytes)
        return gaps

    def grown(self, count: int) -> None:
        """Account for added gaps. At the limit everything is forgotten, including topics that no longer exist."""
        self._added_count += count
        if self._added_count > COUNT_GAPS_MAX:
            self._entries.clear()
            self._added_count = 0


class RecordCounter:
    """Counts records for one request, and spends at most `COUNT_TIME_MAX_S` on reading."""

    def __init__(self, logs: TopicLogs, cache: GapCache) -> None:
        self._logs = logs
        self._cache = cache
        self._left_s = COUNT_TIME_MAX_S

    async def count(self, snapshot: Snapshot, offset: int = 0) -> RecordCount:
        """The records that a reader at `offset` has yet to read in a partition of batches."""
        bounds, statistics, topic = snapshot.bounds, snapshot.statistics, snapshot.topic
        length, end = bounds.lag(offset), bounds.visible_end
        is_compacted = statistics.was_compacted or topic.settings.is_compacted
        may_have_gaps = is_compacted or topic.has_byte_offsets or statistics.has_transactions
        # An engine does not know of compactions before a migration, so a topic with a policy of its own is read, too.
        if not length or not (may_have_gaps or "cleanup.policy" in topic.overrides):
            return RecordCount(length)
        if statistics.size_bytes * length <= COUNT_SIZE_MAX * (bounds.high_watermark - bounds.log_start_offset):
            leader = self._logs.cluster.membership.leader(snapshot.partition)
            gaps = self._cache.get(snapshot, leader, end - length)
            if await self._read(snapshot.partition, gaps, end):
                return gaps.count(end - length, end)
        return RecordCount(length, exact=not may_have_gaps)

    async def _read(self, partition: TopicPartition, gaps: Gaps, end: int) -> bool:
        """Find the gaps up to `end`; returns whether that was possible. The next request continues the work."""
        loop = asyncio.get_running_loop()
        while (offset := gaps.next_offset) < end and self._left_s > 0:
            began_s = loop.time()
            try:
                chunk = await self._logs.records.read(partition, offset, READ_SIZE)
                if chunk.next_offset <= offset:
                    return False
                if gaps.next_offset == offset:  # else another request was faster
                    known_count = len(gaps)
                    gaps.extend(chunk)
                    self._cache.grown(len(gaps) - known_count)
            except LogMQError:  # damaged, trimmed or dropped meanwhile: the upper bound is still true
                return False
            finally:
                self._left_s -= loop.time() - began_s
            await asyncio.sleep(0)
        return gaps.next_offset >= end
