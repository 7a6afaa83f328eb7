"""Reading the batches of a segment to which nothing is appended any more.

Everything is checked: by the index, by the checksum of each batch, and by its place.
"""

from collections.abc import Iterator

from logmq.errors import Damaged
from logmq.limits import MIB
from logmq.model import TopicPartition
from logmq.records.batches import CorruptBatch
from logmq.records.checksum import crc32c
from logmq.storage.compaction.due import SealedPart
from logmq.storage.compaction.remains import StoredBatch, batches_of
from logmq.storage.local.index import IndexEntry
from logmq.storage.local.segment import Segment

_ENTRIES_AT_ONCE = 64
_READ_SIZE = MIB


def part_of(segment: Segment) -> SealedPart:
    """What decides on the compaction of a segment. Raises: IndexDamaged, OSError."""
    first, last = segment.boundary(min(1, len(segment.index))), segment.boundary(len(segment.index))
    return SealedPart(segment.base_offset, last.offset, last.position, first.timestamp_ms, last.timestamp_ms)


def read_segment(partition: TopicPartition, segment: Segment) -> Iterator[StoredBatch]:
    """All batches of a segment. Raises: Damaged, IndexDamaged, OSError."""
    for before, entry, interval in read_intervals(partition, segment):
        try:
            yield from batches_of(interval, before.offset, entry.offset, entry.timestamp_ms)
        except CorruptBatch:
            raise Damaged(str(partition), before.offset, entry.offset) from None


def read_intervals(
    partition: TopicPartition, segment: Segment, number: int = 0
) -> Iterator[tuple[IndexEntry, IndexEntry, bytes]]:
    """Each two boundaries and the bytes between them, from the interval `number` on. Raises: as `read_segment`."""
    file, count, before = segment.file, len(segment.index), segment.boundary(number)
    while number < count:
        entries = segment.index.slice(number, number + _ENTRIES_AT_ONCE)
        entries = [entries[0], *(entry for entry in entries[1:] if entry.position <= before.position + _READ_SIZE)]
        data = file.read_at(before.position, entries[-1].position - before.position)
        start = before.position
        for entry in entries:
            interval = data[before.position - start : entry.position - start]
            if len(interval) != entry.position - before.position or crc32c(interval) != entry.crc:
                raise Damaged(str(partition), before.offset, entry.offset)
            yield before, entry, interval
            before = entry
        number += len(entries)
