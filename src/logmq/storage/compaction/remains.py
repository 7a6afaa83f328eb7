"""A log's batches without the records that go, each beginning where the one before it ends.

Batches that lose nothing stay as they are, byte for byte. Of those that lose everything, only the last few of each
producer stay, as empty batches, so that the log itself still tells how far its producers have come.

A marker stays as long as any batch of its transaction does, even an empty one: the log itself must tell how that ended.
To know this, a round walks through the log from its first batch on, and each rewritten piece must have replaced the old
one before the next one does. Then the marker expires like a tombstone. One that commits a transaction goes at once if
the whole transaction was in the same piece.

Kafka's clients are told of an aborted transaction for as long as the broker knows it, and skip its producer's records
up to the marker. So the broker must have forgotten it for good before its marker goes.
"""

from collections.abc import Container, Iterable, Iterator
from typing import NamedTuple

from msgspec import Struct

from logmq.records import batches
from logmq.records.batches import CONTROL, TRANSACTIONAL, BatchHeader, CorruptBatch
from logmq.records.compacting import emptied, gap, without
from logmq.records.markers import is_commit
from logmq.storage.compaction.outdated import Outdated, check_adjoining


class StoredBatch(NamedTuple):
    """A batch as it is read from a log."""

    header: BatchHeader
    data: bytes
    arrived_ms: int
    """The time at which it arrived, or soon after: it counts if the records have none."""


def batches_of(data: bytes, first_offset: int, next_offset: int, arrived_ms: int) -> Iterator[StoredBatch]:
    """The batches in a part of a log with these offsets.

    Each is checked, and that they follow each other: what is read here may be written again with new checksums, which
    must never make damaged bytes look good. Raises: CorruptBatch.
    """
    offset, end = first_offset, 0
    for position, header in batches.headers(data):
        if header.base_offset != offset or not batches.matches_checksum(data, position):
            raise CorruptBatch(f"there is damage between the offsets {first_offset} and {next_offset}")
        end = position + header.size
        yield StoredBatch(header, data[position:end], arrived_ms)
        offset = header.next_offset
    if offset != next_offset or end != len(data):
        raise CorruptBatch(f"records are missing between the offsets {first_offset} and {next_offset}")


class Remaining(Struct, frozen=True):
    """A batch of the compacted log."""

    data: bytes
    first_offset: int
    next_offset: int
    latest_ms: int
    """The time of its latest record; 0 if it has none."""


class Remains:
    """Walks through all batches of a log, in pieces that are replaced one by one."""

    def __init__(self, first_offset: int, outdated: Outdated, last_batches: Container[int]) -> None:
        """`last_batches` are the first offsets of the last batches of producers that may continue."""
        self.reached = first_offset
        """The end of what was returned."""
        self._read_end = first_offset
        self.has_removed = False
        """Whether anything was removed from the current piece."""
        self._outdated = outdated
        self._last_batches = last_batches
        self._unended: set[int] = set()
        """The producers of which a batch of a transaction was kept since their last marker."""
        self._ended_here: set[int] = set()
        """The producers whose last marker was in the current piece."""

    def begin_piece(self) -> None:
        """Continue with batches that are replaced separately from those so far."""
        self.has_removed = False
        self._ended_here.clear()

    def of(self, found: Iterable[StoredBatch]) -> Iterator[Remaining]:
        """What is left of the next batches. Raises: CorruptBatch."""
        for header, data, arrived_ms in found:
            check_adjoining(self._read_end, header.base_offset)
            self._read_end = header.next_offset
            kept = self._kept(header, data)
            if kept is not data and (header.record_count or header.producer_id >= 0):
                self.has_removed = True
            if kept is not None:
                yield from self._up_to(header.base_offset)
                self.reached = header.next_offset
                after = batches.header_at(kept, 0)
                latest_ms = after.max_timestamp_ms if after.is_dated else arrived_ms
                yield Remaining(kept, header.base_offset, header.next_offset, latest_ms if after.record_count else 0)

    def end_piece(self, offset: int) -> Iterator[Remaining]:
        """The empty batches that complete a piece, which ends at this offset. Raises: CorruptBatch."""
        check_adjoining(self._read_end, offset)
        return self._up_to(offset)

    def _up_to(self, offset: int) -> Iterator[Remaining]:
        """Empty batches for the offsets up to there, of which nothing is left."""
        for data in gap(self.reached, offset):
            header = batches.header_at(data, 0)
            yield Remaining(data, header.base_offset, header.next_offset, 0)
        self.reached = max(self.reached, offset)

    def _kept(self, header: BatchHeader, data: bytes) -> bytes | None:
        is_last = header.producer_id >= 0 and header.base_offset in self._last_batches
        if header.attributes & CONTROL:
            is_kept = self._keeps_marker(header, data) or is_last
            self._unended.discard(header.producer_id)
            self._ended_here.add(header.producer_id)
            return data if is_kept else None
        kept = self._kept_records(header, data, is_last=is_last)
        if kept is not None and header.attributes & TRANSACTIONAL:
            self._unended.add(header.producer_id)
        return kept

    def _keeps_marker(self, header: BatchHeader, data: bytes) -> bool:
        is_needed = header.producer_id in self._unended
        if is_commit(data, 0) and (is_needed or header.producer_id in self._ended_here):
            return is_needed
        return not self._outdated.expires(header.base_offset) or is_needed

    def _kept_records(self, header: BatchHeader, data: bytes, *, is_last: bool) -> bytes | None:
        if not header.record_count:
            return data if is_last else None
        gone = self._outdated.in_batch(header, data)
        if not gone:
            return data
        if len(gone) < header.record_count:
            return without(data, gone)
        return emptied(header) if is_last else None
