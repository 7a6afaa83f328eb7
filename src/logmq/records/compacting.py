"""What stays of a record batch when its log is compacted: pure functions on single batches.

A batch that loses records keeps its place, its producer's fields and its compression; the other records keep their
bytes. Where whole batches go, an empty one fills their offsets, so that each batch still begins where the one before it
ends: that tells what compaction has removed from what a disk has lost.
"""

from collections.abc import Container, Iterator

from logmq.limits import DECOMPRESSED_SIZE_MAX
from logmq.records.batches import (
    COMPRESSION_MASK,
    HEADER_SIZE,
    LOG_APPEND_TIME,
    MAGIC,
    RECORD_SIZE_MIN,
    BatchHeader,
    Compression,
    header_at,
    with_body,
)
from logmq.records.compression import compress, decompress
from logmq.records.records import MalformedRecord, varint_at

_OFFSETS_MAX = 1 << 31
"""The most offsets that one batch can have."""


def keys_in(data: bytes) -> Iterator[tuple[int, bytes | None, bool]]:
    """Offset and key of each record in the batch at the start of `data`, and whether it deletes its key (no value).

    Numbers of one byte are decoded here: this is most of the work of a compaction.
    Raises: MalformedRecord, CannotDecompress.
    """
    header = header_at(data, 0)
    body = decompress(header.compression, data[HEADER_SIZE : header.size], DECOMPRESSED_SIZE_MAX)
    body_size = len(body)
    base_offset = header.base_offset
    last_delta = -1
    position = 0
    try:
        for _ in range(header.record_count):
            size, position = varint_at(body, position)
            end = position + size
            if size < RECORD_SIZE_MIN - 1 or end > body_size:
                raise MalformedRecord("a record is cut off")
            position += 1
            while body[position] >= 0x80:  # the timestamp's delta
                position += 1
            delta, position = varint_at(body, position + 1)
            if not last_delta < delta <= header.last_offset_delta:
                raise MalformedRecord("the offsets of a batch do not ascend")
            last_delta = delta
            size = body[position]
            if size < 0x80:
                size = -1 if size & 1 else size >> 1
                position = position + 1
            else:
                size, position = varint_at(body, position)
            if size < 0:
                yield base_offset + delta, None, False
            else:
                value = position + size
                if value >= end:
                    raise MalformedRecord("a key reaches beyond its record")
                yield base_offset + delta, body[position:value], body[value] == 1  # the value's length is -1
            position = end
    except IndexError:
        raise MalformedRecord("a record is cut off") from None
    if position != body_size:
        raise MalformedRecord("bytes follow the records that the batch declares")


def without(data: bytes, gone: Container[int]) -> bytes:
    """The batch in `data` without the records at these offsets, which are some but not all of those in `keys_in`."""
    header = header_at(data, 0)
    body = decompress(header.compression, data[HEADER_SIZE : header.size], DECOMPRESSED_SIZE_MAX)
    kept: list[bytes] = []
    latest_delta = position = 0
    is_dense = header.record_count == header.last_offset_delta + 1  # then offsets are numbers
    for number in range(header.record_count):
        start = position
        size, position = varint_at(body, position)
        end = position + size
        if is_dense and header.base_offset + number in gone:
            position = end
            continue
        time_delta, position = varint_at(body, position + 1)
        offset_delta, _ = varint_at(body, position)
        if header.base_offset + offset_delta not in gone:
            latest_delta = max(latest_delta, time_delta) if kept else time_delta
            kept.append(body[start:end])
        position = end
    latest_ms = header.max_timestamp_ms
    if header.is_dated and not header.attributes & LOG_APPEND_TIME:
        latest_ms = header.base_timestamp_ms + latest_delta
    return with_body(
        header._replace(record_count=len(kept), max_timestamp_ms=latest_ms),
        compress(Compression(header.compression), b"".join(kept)),
    )


def emptied(header: BatchHeader) -> bytes:
    """A batch without records: what is left to tell how far its producer has come."""
    return with_body(header._replace(record_count=0, attributes=header.attributes & ~COMPRESSION_MASK), b"")


def gap(first_offset: int, next_offset: int) -> list[bytes]:
    """Batches without records and without a producer, which cover these offsets: one, if it can have so many.

    They have no leader epoch either, as a wrong one would send consumers back after a restart.
    """
    return [
        with_body(
            BatchHeader(first, 0, -1, MAGIC, 0, 0, min(next_offset - first, _OFFSETS_MAX) - 1, -1, -1, -1, -1, -1, 0),
            b"",
        )
        for first in range(first_offset, next_offset, _OFFSETS_MAX)
    ]
