"""Turns the records of one partition into batches that keep their offsets and times, and have no producer id.

Each batch begins where the one before it ends. Offsets without a record are skipped inside a batch, as after a
compaction, or are covered by an empty batch.
"""

from __future__ import annotations

from typing import NamedTuple

from logmq.errors import MigrationRefused
from logmq.limits import DECOMPRESSED_SIZE_MAX, KIB
from logmq.model import TopicPartition
from logmq.records import batches
from logmq.records.batches import HEADER_SIZE, Compression
from logmq.records.compacting import gap
from logmq.records.compression import shrink, with_codec
from logmq.records.records import BatchRecord, decode, encode

BATCH_SIZE = 256 * KIB
"""Bytes of records in a batch, before compression. A consumer that starts inside a batch has to fetch all of it."""
_LEVELS = {Compression.ZSTD: 1}
"""On batches of this size, zstd's default level took up to ten times as long, and made neither JSON nor hex smaller."""
_RECORD_OVERHEAD_SIZE = 32
_HEADER_OVERHEAD_SIZE = 10
_OFFSET_DELTA_MAX = (1 << 31) - 1


class Piece(NamedTuple):
    """Whole batches that cover the offsets `[first_offset, next_offset)` of a partition."""

    partition: TopicPartition
    first_offset: int
    next_offset: int
    data: bytes
    record_count: int


def empty_piece(partition: TopicPartition, first_offset: int, next_offset: int) -> Piece:
    """A piece for offsets that have no records."""
    return Piece(partition, first_offset, next_offset, b"".join(gap(first_offset, next_offset)), 0)


class Batcher:
    """Collects records in the order of their offsets, and hands them on in pieces."""

    def __init__(self, partition: TopicPartition, first_offset: int, compression: Compression) -> None:
        self.partition = partition
        self.next_offset = first_offset
        """The end of all that was added."""
        self._compression = compression
        self._piece_start = first_offset
        self._batches: list[bytes] = []
        self._batches_end = first_offset
        self._record_count = 0
        self._open: list[BatchRecord] = []
        """The records of the next batch."""
        self._open_size = 0
        self._open_append_time_ms: int | None = None

    def add(self, record: BatchRecord, *, has_append_time: bool) -> int:
        """Add a record at or after `next_offset`, and return about its size. Raises: MigrationRefused."""
        size = _RECORD_OVERHEAD_SIZE + len(record.key or b"") + len(record.value or b"")
        for name, value in record.headers:
            size += _HEADER_OVERHEAD_SIZE + len(name) + len(value or b"")

        append_time_ms = record.timestamp_ms if has_append_time else None  # a batch has only one such time
        if self._open and (
            self._open_size + size > BATCH_SIZE
            or append_time_ms != self._open_append_time_ms
            or record.offset - self._open[0].offset > _OFFSET_DELTA_MAX
        ):
            self._close_batch()

        self._open.append(record)
        self._open_size += size
        self._open_append_time_ms = append_time_ms
        self.next_offset = record.offset + 1
        return size

    def end_at(self, offset: int) -> None:
        """Note that there are no more records before `offset`. Raises: MigrationRefused."""
        self._close_batch()
        self._cover_up_to(offset)
        self.next_offset = self._batches_end

    def take(self) -> Piece | None:
        """All that was added since the last call; None if nothing was. Raises: MigrationRefused."""
        self._close_batch()
        if not self._batches:
            return None
        piece = Piece(self.partition, self._piece_start, self.next_offset, b"".join(self._batches), self._record_count)
        self._piece_start = self.next_offset
        self._batches = []
        self._record_count = 0
        return piece

    def _cover_up_to(self, offset: int) -> None:
        self._batches += gap(self._batches_end, offset)
        self._batches_end = max(self._batches_end, offset)

    def _close_batch(self) -> None:
        if not self._open:
            return
        self._cover_up_to(self._open[0].offset)
        self._batches.append(self._checked_batch(self._open))
        self._batches_end = self._open[-1].offset + 1
        self._record_count += len(self._open)
        self._open = []
        self._open_size = 0

    def _checked_batch(self, records: list[BatchRecord]) -> bytes:
        """A batch of these records, after it has been decoded again and compared with them."""
        batch = encode(records)
        place = f"offset {records[0].offset} of {self.partition}"
        if len(batch) - HEADER_SIZE > DECOMPRESSED_SIZE_MAX:
            raise MigrationRefused(
                f"the record at {place} has {len(batch):,} bytes, and at most {DECOMPRESSED_SIZE_MAX:,} can be copied:"
                f" delete the record in Kafka, or leave its topic out with --exclude-topic {self.partition.topic}"
            )

        if self._open_append_time_ms is not None:
            batch = batches.with_append_time(batch, [0], self._open_append_time_ms)
        codec = self._compression
        if codec and (body := shrink(codec, batch[HEADER_SIZE:], _LEVELS.get(codec))) is not None:
            batch = with_codec(batches.header_at(batch, 0), codec, body)

        if list(decode(batch, DECOMPRESSED_SIZE_MAX)) != records:
            raise MigrationRefused(f"the copy of the records from {place} differs from them, and was not stored")
        return batch
