"""Writing a compacted segment into two work files: its batches, and their index."""

from logmq.limits import MIB
from logmq.model import TopicPartition
from logmq.storage.compaction.outdated import check_adjoining
from logmq.storage.compaction.remains import Remaining
from logmq.storage.local.index import Index, IndexEntry
from logmq.storage.local.names import COMPACTION_BOUNDARIES, COMPACTION_RECORDS
from logmq.storage.local.opened import OpenFiles
from logmq.storage.local.segment import Segment
from logmq.storage.local.tail import Tail

_WRITE_SIZE = MIB
_SYNC_SIZE = 4 * MIB
"""Bytes after which the file is synced, so that no commit waits behind a gigabyte."""


class Rewriting:
    """The work files of one new segment."""

    def __init__(self, opened: OpenFiles, base_offset: int, log_id: int, *, is_first: bool = False) -> None:
        """Begin with empty files; see `Index.is_first`. Raises: OSError."""
        self._opened = opened
        self._file = opened.create(COMPACTION_RECORDS)
        self._file.truncate(0)
        opened.create(COMPACTION_BOUNDARIES).truncate(0)
        self._index = Index(opened, COMPACTION_BOUNDARIES, base_offset, 0, log_id)
        self._index.is_first = is_first
        self._tail = Tail(self._index, IndexEntry(base_offset, 0, 0, 0))
        self._latest_ms = 0
        self._waiting: list[bytes] = []
        self._written = self._synced = 0

    @property
    def size(self) -> int:
        """The bytes of the segment."""
        return self._tail.position

    def add(self, one: Remaining) -> None:
        """Write a batch after the others. Raises: CorruptBatch, OSError, SyncFailed."""
        self.check_end(one.first_offset)
        self._latest_ms = max(self._latest_ms, one.latest_ms)  # the index can only be searched if it never goes back
        self._tail.add(one.data, (0,), (0,), one.next_offset - one.first_offset, self._latest_ms)
        self._waiting.append(one.data)
        if self._tail.position - self._written >= _WRITE_SIZE:
            self._write()

    def add_interval(self, one: Remaining) -> None:
        """Write any number of whole frames or batches, with a boundary after them. Raises: as `add`."""
        if one.data:
            self.add(one)
            self._tail.close(self._latest_ms)

    def check_end(self, offset: int) -> None:
        """Raise CorruptBatch unless what was added ends at this offset."""
        check_adjoining(self._tail.offset, offset)

    def _write(self) -> None:
        self._file.write_at(self._written, self._waiting)
        self._waiting = []
        self._written = self._tail.position
        if self._written - self._synced >= _SYNC_SIZE:
            self._file.sync()
            self._synced = self._written

    def finish(self, partition: TopicPartition) -> Segment:
        """Complete both files; returns the segment that they will be under their final names.

        Durability: the contents survive a power cut once this returns, not yet the names.
        Raises: OSError, SyncFailed.
        """
        if self._waiting:
            self._write()
        self._file.sync()
        self._tail.close(self._latest_ms)
        self._index.write(len(self._index))
        segment = Segment(self._opened, partition, self._index.base_offset, len(self._index), self._index.log_id)
        segment.index.is_first = self._index.is_first
        return segment

    def last_interval(self) -> tuple[int, int]:
        """Where the last bytes that have a checksum begin, and that checksum."""
        last = self._index[len(self._index) - 1]
        before = self._index[len(self._index) - 2].position if len(self._index) > 1 else 0
        return before, last.crc
