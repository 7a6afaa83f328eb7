"""Turns the records of one partition into batches that keep their offsets and times, and have no producer id.

Each batch begins where the one before it ends. Offsets without a record are skipped inside a batch, as after a
compaction, or are covered by an empty batch. Retention deletes whole segments, so each segment gets the records of one
period, as if they had arrived at their times.
"""

from math import inf
from typing import NamedTuple

from logmq.errors import MigrationRefused
from logmq.limits import DECOMPRESSED_SIZE_MAX, KIB
from logmq.model import TopicPartition, TopicSettings
from logmq.records import batches
from logmq.records.batches import HEADER_SIZE, Compression
from logmq.records.compacting import gap
from logmq.records.compression import shrink, with_codec
from logmq.records.records import BatchRecord, decode, encode

BATCH_SIZE = 256 * KIB
"""Bytes of records in a batch, before compression. A consumer that starts inside a batch has to fetch all of it."""
_LEVELS = {Compression.ZSTD: 1}
"""On batches of this size, zstd's default level took up to ten times as long, and made neither JSON nor hex smaller."""
_PERIOD_COUNT_MAX = 32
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
    begins_period: bool = False
    last_epoch: tuple[int, int] | None = None
    """The offset of its last record, and that record's leader epoch in Kafka."""


class Periods(NamedTuple):
    """Divides the time `[oldest_ms, now_ms]` into periods. Earlier times share one, and so do later times."""

    length_ms: int
    oldest_ms: int
    now_ms: int

    @classmethod
    def of(cls, settings: TopicSettings, now_ms: int) -> Periods | None:
        """The periods of a topic's segments; None if the topic keeps records of any age."""
        if settings.retention_ms is None or not settings.may_delete:
            return None
        length_ms = max(settings.segment_age_max_ms, settings.retention_ms // _PERIOD_COUNT_MAX)
        return cls(length_ms, now_ms - settings.retention_ms - length_ms, now_ms)

    def end_ms(self, time_ms: int) -> float:
        """The first time that belongs to a later period than this time does."""
        end_ms = (max(time_ms, self.oldest_ms) // self.length_ms + 1) * self.length_ms
        return end_ms if end_ms <= self.now_ms else inf


def empty_piece(partition: TopicPartition, first_offset: int, next_offset: int) -> Piece:
    """A piece for offsets that have no records."""
    return Piece(partition, first_offset, next_offset, b"".join(gap(first_offset, next_offset)), 0)


class Batcher:
    """Collects records in the order of their offsets, and hands them on in pieces."""

    def __init__(
        self,
        partition: TopicPartition,
        first_offset: int,
        compression: Compression,
        periods: Periods | None = None,
        previous: BatchRecord | None = None,
    ) -> None:
        """`previous` is the last record before `first_offset`."""
        self.partition = partition
        self.next_offset = first_offset
        """The end of all that was added."""
        self._compression = compression
        self._periods = periods
        self._period_end_ms = inf if periods is None else periods.end_ms(previous.timestamp_ms if previous else 0)
        self._begins_period = False
        self._last_epoch: tuple[int, int] | None = None
        self._pieces: list[Piece] = []
        self._piece_start = first_offset
        self._batches: list[bytes] = []
        self._batches_end = first_offset
        self._record_count = 0
        self._open: list[BatchRecord] = []
        """The records of the next batch."""
        self._open_size = 0
        self._open_append_time_ms: int | None = None

    def add(self, record: BatchRecord, *, has_append_time: bool, epoch: int | None = None) -> int:
        """Add a record at or after `next_offset`, and return about its size. Raises: MigrationRefused."""
        size = _RECORD_OVERHEAD_SIZE + len(record.key or b"") + len(record.value or b"")
        for name, value in record.headers:
            size += _HEADER_OVERHEAD_SIZE + len(name) + len(value or b"")

        if record.timestamp_ms >= self._period_end_ms and self._periods is not None:
            self._close_piece()
            self._period_end_ms = self._periods.end_ms(record.timestamp_ms)
            self._begins_period = True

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
        self._last_epoch = None if epoch is None else (record.offset, epoch)
        self.next_offset = record.offset + 1
        return size

    def end_at(self, offset: int) -> None:
        """Note that there are no more records before `offset`. Raises: MigrationRefused."""
        self._close_batch()
        self._cover_up_to(offset)
        self.next_offset = self._batches_end

    def take(self) -> list[Piece]:
        """All that was added since the last call, in a piece for each period. Raises: MigrationRefused."""
        self._close_piece()
        pieces, self._pieces = self._pieces, []
        return pieces

    def _close_piece(self) -> None:
        self._close_batch()
        if not self._batches:
            return
        offsets = self._piece_start, self.next_offset
        data = b"".join(self._batches)
        self._pieces.append(
            Piece(self.partition, *offsets, data, self._record_count, self._begins_period, self._last_epoch)
        )
        self._piece_start = self.next_offset
        self._batches = []
        self._record_count = 0
        self._begins_period = False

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
