"""What one topic holds as appends to another, with keys, headers and times.

The records also keep their times in a target with `message.timestamp.type=LogAppendTime`.

Batches that can stay as they are keep their bytes. The others, and the frames of plain topics, are taken apart:

    a part of a batch is wanted      some of its records were compacted away
    it is too large for the target   the target has another format, or another number of partitions
"""

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from itertools import accumulate
from operator import sub
from typing import NamedTuple

from logmq.broker.consuming.records import size_of
from logmq.broker.producing.rules import check_keyed, check_size, check_value_only
from logmq.broker.producing.runs import runs
from logmq.limits import DECOMPRESSED_SIZE_MAX, HTTP_BATCH_SIZE
from logmq.model import Format, TopicMetadata, TopicPartition
from logmq.records import batches, frames
from logmq.records.batches import NO_PRODUCER, TRANSACTIONAL, BatchHeader, Compression
from logmq.records.records import BatchRecord, decode, encode, has_key_everywhere, uncompressed
from logmq.storage.engine import Append, Chunk

type Choose = Callable[[bytes | None, int], int]
"""The partition for a record, from its key and the partition in which it is."""


class CopyRange(NamedTuple):
    """The offsets of a partition to be copied: `[start, end)`."""

    partition: TopicPartition
    start: int
    end: int


class Converted(NamedTuple):
    """Appends, and how many records they have."""

    appends: list[Append]
    record_count: int


@dataclass(frozen=True, slots=True)
class Conversion:
    """From one topic to another; without `choose` every record stays in the partition of its number."""

    source: TopicMetadata
    target: TopicMetadata
    choose: Choose | None

    def appends_of(self, chunk: Chunk, span: CopyRange, now_ms: int) -> Converted:
        """The records of a chunk that are in the span. `now_ms` is for plain values whose time is unknown.

        Raises: MessageTooLarge, KeyMissing, ValuesOnly, MalformedRecord, CannotDecompress.
        """
        found: dict[int, list[bytes]] = {}
        record_count = 0
        for index, count, data in self._pieces(chunk, span, now_ms):
            found.setdefault(index, []).append(data)
            record_count += count
        return Converted([self._append(index, b"".join(pieces)) for index, pieces in found.items()], record_count)

    def _pieces(self, chunk: Chunk, span: CopyRange, now_ms: int) -> Iterator[tuple[int, int, bytes]]:
        """Batches or frames for the target: their partition, the number of their records, and their bytes."""
        if chunk.is_plain(self.source) and self.target.format is Format.PLAIN and self.choose is None:
            yield from self._kept_frames(chunk, span)
            return
        if chunk.is_plain(self.source):
            yield from self._encoded(_frames(chunk, span, now_ms), span, Compression.NONE)
            return
        for position, header in batches.headers(chunk.data):
            data = chunk.data[position : position + header.size]
            if self._can_stay(header, data, span):
                yield span.partition.index, header.record_count, _without_producer(header, data)
            elif header.record_count and header.next_offset > span.start and header.base_offset < span.end:
                decoded = decode(uncompressed(data, DECOMPRESSED_SIZE_MAX), DECOMPRESSED_SIZE_MAX)
                records = [each for each in decoded if span.start <= each.offset < span.end]
                yield from self._encoded(records, span, Compression(header.compression))

    def _kept_frames(self, chunk: Chunk, span: CopyRange) -> Iterator[tuple[int, int, bytes]]:
        starts, end = _starts_in(chunk, span)
        if starts:
            check_size(self.target, max(map(sub, [*starts[1:], end], starts, strict=False)) - frames.HEADER_SIZE)
            yield span.partition.index, len(starts), chunk.data[starts[0] : end]

    def _can_stay(self, header: BatchHeader, data: bytes, span: CopyRange) -> bool:
        return (
            self.choose is None
            and self.target.format is Format.BATCH
            and span.start <= header.base_offset
            and header.next_offset <= span.end
            and header.record_count == header.last_offset_delta + 1
            and header.size <= self.target.settings.message_size_max_bytes
            and (not self.target.settings.is_compacted or has_key_everywhere(data, DECOMPRESSED_SIZE_MAX))
        )

    def _encoded(
        self, records: Sequence[BatchRecord], span: CopyRange, compression: Compression
    ) -> Iterator[tuple[int, int, bytes]]:
        """Records as new batches or frames, for each partition in their order."""
        groups: dict[int, list[BatchRecord]] = {}
        here = span.partition.index
        for record in records:
            check_size(self.target, size_of(record))
            check_keyed(self.target, record.key is not None)
            groups.setdefault(self.choose(record.key, here) if self.choose else here, []).append(record)
        for index, group in groups.items():
            if self.target.format is Format.PLAIN:
                for record in group:
                    check_value_only(self.target, record)
                yield index, len(group), frames.encode([record.value or b"" for record in group])[0]
                continue
            size_max = min(HTTP_BATCH_SIZE, self.target.settings.message_size_max_bytes)
            for run in runs(group, map(size_of, group), size_max):
                numbered = [
                    BatchRecord(n, one.timestamp_ms, one.key, one.value, one.headers) for n, one in enumerate(run)
                ]
                yield index, len(run), encode(numbered, compression)

    def _append(self, index: int, data: bytes) -> Append:
        partition = TopicPartition(self.target.name, index)
        if self.target.format is Format.PLAIN:
            starts, end = frames.walk(data)
            return Append(partition, data, starts, starts, end)
        found = list(batches.headers(data))
        starts = [position for position, _ in found]
        latest_ms = max([header.max_timestamp_ms for _, header in found])
        *offsets, count = accumulate([header.record_count for _, header in found], initial=0)
        return Append(partition, data, starts, offsets, count, latest_ms)


def _without_producer(header: BatchHeader, data: bytes) -> bytes:
    """A batch that belongs neither to a producer's sequence nor to a transaction."""
    if header.producer_id == NO_PRODUCER and not header.attributes & TRANSACTIONAL:
        return data
    free = header._replace(
        attributes=header.attributes & ~TRANSACTIONAL, producer_id=NO_PRODUCER, producer_epoch=-1, base_sequence=-1
    )
    return batches.with_body(free, data[batches.HEADER_SIZE :])


def _frames(chunk: Chunk, span: CopyRange, now_ms: int) -> list[BatchRecord]:
    """The values of a plain topic, with the times at which they were committed as far as the store knows them."""
    starts, end = _starts_in(chunk, span)
    payloads = frames.cut(chunk.data, starts, end)
    marks = [mark.offset for mark in chunk.marks]
    times = [*(mark.timestamp_ms or now_ms for mark in chunk.marks), now_ms]
    offsets = [chunk.first_offset + start for start in starts]
    return [
        BatchRecord(offset, times[bisect_right(marks, offset)], None, payload)
        for offset, payload in zip(offsets, payloads, strict=True)
    ]


def _starts_in(chunk: Chunk, span: CopyRange) -> tuple[list[int], int]:
    """The positions of the frames in the span, and the position after them."""
    starts, end = frames.walk(chunk.data)
    first = bisect_left(starts, span.start - chunk.first_offset)
    stop = bisect_left(starts, span.end - chunk.first_offset)
    return starts[first:stop], starts[stop] if stop < len(starts) else end
