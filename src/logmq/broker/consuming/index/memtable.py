"""The entries that are not in a run yet. They are only in memory, and are read from the log again after a restart."""

from bisect import bisect_left, insort
from collections.abc import Sequence
from typing import NamedTuple

from logmq.broker.consuming.index.entries import Hit, hits_in
from logmq.broker.consuming.index.run_reader import Search
from logmq.broker.consuming.index.runs import Coverage, LastBatch, Run
from logmq.limits import KEY_MEMTABLE_COUNT_MAX, KEY_MEMTABLE_LOG_SIZE_MAX
from logmq.records.batches import BatchHeader
from logmq.storage.key_storage import POSITION_MASK

ITEM_SIZE = 100
"""Memory for an entry, or for the position of a batch."""

_INSERTED_COUNT_MAX = 200
"""For more new entries, it is faster to sort all."""


class Portion(NamedTuple):
    """What is known of a log from the last portion up to offset `end`: at most one batch, or a part of one."""

    end: int
    header: BatchHeader | None = None
    position: int = 0
    entries: Sequence[bytes] = ()
    is_unreadable: bool = False


class Memtable:
    """Entries are sorted only when they are needed."""

    def __init__(self, coverage: Coverage) -> None:
        self.coverage = coverage
        self.count = 0
        self._start_position = coverage.end_position
        self._sorted: list[bytes] = []
        self._new: list[bytes] = []

    @property
    def size(self) -> int:
        """Bytes of memory."""
        return (self.count + len(self.coverage.positions)) * ITEM_SIZE

    @property
    def fullness(self) -> float:
        """1 or more if it should become a run."""
        coverage = self.coverage
        if coverage.start == coverage.end:
            return 0
        log_size = (coverage.end_position - self._start_position) & POSITION_MASK
        count = max(self.count, len(coverage.positions))
        return max(count / KEY_MEMTABLE_COUNT_MAX, log_size / KEY_MEMTABLE_LOG_SIZE_MAX)

    def add(self, portion: Portion) -> None:
        """Add what follows in the log."""
        coverage = self.coverage
        if portion.is_unreadable:
            coverage.add_unreadable(coverage.end, portion.end)
        if (header := portion.header) is not None:
            coverage.positions[header.base_offset] = portion.position
            coverage.end_position = (portion.position + header.size) & POSITION_MASK
            if portion.end > header.base_offset:
                coverage.last_batch = LastBatch(portion.end - 1, portion.position, header.crc)
        coverage.end = max(coverage.end, portion.end)
        self._new += portion.entries
        self.count += len(portion.entries)

    def find(self, search: Search) -> list[Hit]:
        """The matches, in the order of the log."""
        entries = self._entries()
        chosen = search.choose(range(bisect_left(entries, search.low), bisect_left(entries, search.high)))
        return hits_in(b"".join(entries[chosen.start : chosen.stop]))

    def to_run(self) -> Run:
        """Its entries as a run. Nothing may be added afterwards."""
        return Run.of(self.coverage, b"".join(self._entries()))

    def _entries(self) -> list[bytes]:
        if len(self._new) > _INSERTED_COUNT_MAX:
            self._sorted += self._new
            self._sorted.sort()
        else:
            for entry in self._new:
                insort(self._sorted, entry)
        self._new.clear()
        return self._sorted
