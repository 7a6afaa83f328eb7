"""The record batches of the `batch` format: Kafka's magic 2, the same on the wire and on disk.

    base offset i64 | batch length i32 | leader epoch i32 | magic i8 = 2 | crc32c u32 of everything that follows
    | attributes i16 | last offset delta i32 | base timestamp i64 | max timestamp i64
    | producer id i64 | producer epoch i16 | base sequence i32 | record count i32       61 bytes, big-endian
    then the records, perhaps compressed together

    attributes   bits 0-2 compression (0 none, 1 gzip, 2 snappy, 3 lz4, 4 zstd) | 3 log append time | 4 transactional
                 | 5 control

`batch length` counts the bytes after it. The only fields that a broker changes, base offset and leader epoch, come
before the checksum, so a batch is stored and sent as its producer made it. These functions work on whole batches;
records.py looks inside.

Source: Kafka's DefaultRecordBatch, KIP-98.
"""

import struct
from collections.abc import Iterator, Mapping, Sequence
from enum import IntEnum
from typing import NamedTuple

from logmq.errors import LogMQError, MessageTooLarge
from logmq.model import Octets
from logmq.records.checksum import crc32c

_HEADER = struct.Struct(">qiibIhiqqqhii")
HEADER_SIZE = _HEADER.size
LENGTH_SIZE = 12
"""Base offset and batch length, which say where a batch ends."""
_CRC_POSITION = 17
_ATTRIBUTES_POSITION = 21
_LATEST_TIME_POSITION = 35
_MAGIC_POSITION = 16
_PLACE = struct.Struct(">q")
_LENGTH = _EPOCH = _DELTA = struct.Struct(">i")
_HEAD = struct.Struct(">qii")
_EXTENT = struct.Struct(">qi11xi")
_LENGTH_AND_COUNT = struct.Struct(">8xI45xi")
_OUTLINE = struct.Struct(">qI9xhi30xi")
"""The base offset, the length, the attributes, the last offset delta and the count of records."""
_CRC = struct.Struct(">I")
_COPIED_SIZE_MAX = 4096
"""Up to this size a copy costs less than a view."""
assert HEADER_SIZE == 61

MAGIC = 2
COMPRESSION_MASK = 0x07
LOG_APPEND_TIME = 0x08
TRANSACTIONAL = 0x10
CONTROL = 0x20
NO_PRODUCER = -1
RECORD_SIZE_MIN = 7
"""An empty uncompressed record: size, attributes, two deltas, two lengths and a count, of one byte each."""
ORIGINAL_SIZE_TAG = 10_000
"""A tagged field of a partition in a Produce request, far above those of Kafka: the size of its batch before LogMQ's
client compressed it (u32). Limits and quotas apply to that, so the same messages are accepted with any codec."""
CHOSEN_TIMES_TAG = 10_000
"""A tagged field of a topic in a Produce request: the partitions (i32 each) in which the caller of LogMQ's client has
chosen some of the timestamps. Every batch has timestamps, so the batch does not tell."""


class Compression(IntEnum):
    """How the records of a batch are compressed."""

    NONE = 0
    GZIP = 1
    SNAPPY = 2
    LZ4 = 3
    ZSTD = 4


_COMPRESSION_MAX = int(Compression.ZSTD)
"""A constant, because looking up a member of an enumeration takes a call."""


class CorruptBatch(LogMQError):
    """The bytes are not whole batches, or do not match their checksum."""


class InvalidBatch(LogMQError):
    """The batch is whole, but its header makes no sense."""


class UnsupportedMagic(LogMQError):
    """A message format older than Kafka 0.11."""


class BatchHeader(NamedTuple):
    """The fixed part of a batch."""

    base_offset: int
    length: int
    leader_epoch: int
    magic: int
    crc: int
    attributes: int
    last_offset_delta: int
    base_timestamp_ms: int
    max_timestamp_ms: int
    producer_id: int
    producer_epoch: int
    base_sequence: int
    record_count: int

    @property
    def size(self) -> int:
        """The size of the whole batch in bytes, including its header."""
        return LENGTH_SIZE + self.length

    @property
    def declared_size(self) -> int:
        """The size of a produced batch before compression, if its client is of release 38c22497; otherwise at most 1.

        That client sent it negated in place of the leader epoch. Later ones use `ORIGINAL_SIZE_TAG`.
        """
        return -self.leader_epoch

    @property
    def next_offset(self) -> int:
        """The offset after the last record."""
        return self.base_offset + self.last_offset_delta + 1

    @property
    def is_dated(self) -> bool:
        """Whether the header says when the latest record was made. Some producers leave that out."""
        return 0 <= self.max_timestamp_ms >= self.base_timestamp_ms

    @property
    def compression(self) -> int:
        """How the records are compressed; it may be a value that `Compression` does not have."""
        return self.attributes & COMPRESSION_MASK


def header_at(data: Octets, position: int) -> BatchHeader:
    """The header at `position`, where `data` must have HEADER_SIZE bytes."""
    return tuple.__new__(BatchHeader, _HEADER.unpack_from(data, position))  # as `_make`, without its Python code


def headers(data: Octets) -> Iterator[tuple[int, BatchHeader]]:
    """Position and header of each whole batch; one that is cut off at the end is left out."""
    position = 0
    end = len(data)
    while position + HEADER_SIZE <= end:
        header = header_at(data, position)
        size = LENGTH_SIZE + header.length
        if size < HEADER_SIZE or position + size > end:
            return
        yield position, header
        position += size


def has_empty(data: Octets) -> bool:
    """Whether any batch has no records. Every fetch asks this, so it makes no headers."""
    unpack = _LENGTH_AND_COUNT.unpack_from
    position = 0
    last_position = len(data) - HEADER_SIZE
    while position <= last_position:
        length, record_count = unpack(data, position)
        if not record_count:
            return True
        position += LENGTH_SIZE + length
    return False


def uncompressed_prefix(data: Octets, start: int, end: int) -> tuple[int, int]:
    """The size and the end of the first batches in `[start, end)` that are uncompressed and lack no record.

    A search asks this of a whole topic, so it makes no headers.
    """
    position = 0
    last_position = len(data) - HEADER_SIZE
    while position <= last_position and start < end:
        base_offset, length, attributes, last_offset_delta, record_count = _OUTLINE.unpack_from(data, position)
        if attributes & COMPRESSION_MASK or base_offset > start or record_count <= last_offset_delta:
            break
        start = base_offset + record_count
        position += LENGTH_SIZE + length
    return position, start


def seek(data: Octets, offset_count: int) -> tuple[int, int]:
    """The relative position and offset of the first batch with a record at or after `offset_count`.

    If there is none, the result is the position and offset after the last whole batch. One read may pass hundreds of
    small batches, so this makes no header objects.
    """
    position = 0
    offset = 0
    end = len(data)
    first_offset = int.from_bytes(data[: _PLACE.size], signed=True)
    while position + HEADER_SIZE <= end:
        base_offset, length, last_offset_delta = _EXTENT.unpack_from(data, position)
        size = LENGTH_SIZE + length
        if size < HEADER_SIZE or position + size > end:
            break
        offset = base_offset + last_offset_delta + 1 - first_offset
        if offset > offset_count:
            return position, base_offset - first_offset
        position += size
    return position, offset


def matches_checksum(data: Octets, position: int) -> bool:
    """Whether the whole batch at `position` is as its producer made it."""
    return _matches(data, position, header_at(data, position))


def _matches(data: Octets, position: int, header: BatchHeader) -> bool:
    """Whether the batch at `position` matches the checksum in its header."""
    end = position + LENGTH_SIZE + header.length
    return crc32c(memoryview(data)[position + _ATTRIBUTES_POSITION : end]) == header.crc


def with_body(header: BatchHeader, body: bytes) -> bytes:
    """A batch with these fields around `body`; its length and its checksum are recomputed."""
    length = HEADER_SIZE - LENGTH_SIZE + len(body)
    head = _HEADER.pack(*header._replace(length=length))
    crc = crc32c(body, crc32c(head[_ATTRIBUTES_POSITION:]))
    return b"".join((head[:_CRC_POSITION], _CRC.pack(crc), head[_ATTRIBUTES_POSITION:], body))


def replaced(
    data: Octets, found: Sequence[tuple[int, BatchHeader]], changed: Mapping[int, bytes]
) -> tuple[bytes, list[tuple[int, BatchHeader]]]:
    """Copy batches, with others in place of those at some positions; also returns the new positions and headers."""
    joined = b"".join([changed.get(position) or data[position : position + header.size] for position, header in found])
    return joined, list(headers(joined))


def check(data: Octets, size_max: int | None = None) -> list[tuple[int, BatchHeader]]:
    """Position and header of each batch in a produce request, after all headers and checksums have been checked.

    `size_max` limits each batch without its header.
    Raises: MessageTooLarge, CorruptBatch, InvalidBatch, UnsupportedMagic.
    """
    found: list[tuple[int, BatchHeader]] = []
    position = 0
    end = len(data)
    if end > _MAGIC_POSITION and data[_MAGIC_POSITION] < MAGIC:
        raise UnsupportedMagic(
            f"message format {data[_MAGIC_POSITION]} is not supported; clients since Kafka 0.11 send format 2"
        )
    while position < end:
        if position + HEADER_SIZE > end:
            raise CorruptBatch(f"a batch is cut off after {end - position} bytes")
        header = header_at(data, position)
        _check_header(header, end - position)
        if size_max is not None and LENGTH_SIZE + header.length > HEADER_SIZE + size_max:
            raise MessageTooLarge(header.size, size_max)
        if not _matches(data, position, header):
            raise CorruptBatch("a batch does not match its checksum")
        found.append((position, header))
        position += LENGTH_SIZE + header.length
    if not found:
        raise InvalidBatch("the request holds no records")
    return found


def _check_header(header: BatchHeader, available: int) -> None:
    """Check that the header of a produced batch is consistent, and that its batch fits into `available` bytes.

    Raises: CorruptBatch, UnsupportedMagic, InvalidBatch.
    """
    size = LENGTH_SIZE + header.length
    record_count = header.record_count
    attributes = header.attributes
    if size < HEADER_SIZE or size > available:
        raise CorruptBatch(f"a batch declares a length of {header.length} bytes, but {available - LENGTH_SIZE} arrived")
    if header.magic != MAGIC:
        raise UnsupportedMagic(f"message format {header.magic} is not supported, only 2")
    if record_count < 1 or header.last_offset_delta != record_count - 1:
        raise InvalidBatch(f"a batch with {record_count} records cannot span {header.last_offset_delta + 1} offsets")
    compression = attributes & COMPRESSION_MASK
    if not compression and record_count > (size - HEADER_SIZE) // RECORD_SIZE_MIN:
        raise InvalidBatch(f"a batch of {size} bytes cannot hold {record_count} records")
    if compression > _COMPRESSION_MAX:
        raise InvalidBatch(f"compression {compression} is not known")
    if attributes & CONTROL:
        raise InvalidBatch("clients may not write control batches")
    if header.producer_id >= 0 and (header.producer_epoch < 0 or header.base_sequence < 0):
        raise InvalidBatch("a batch with a producer id needs an epoch and a sequence")


def place(data: Octets, starts: Sequence[int], first_offset: int, leader_epoch: int = 0) -> Octets:
    """Give batches the leader epoch and consecutive offsets from `first_offset` on.

    A writable view is changed in place. Other buffers are copied once, piece by piece, with a new base offset and
    leader epoch for each batch.
    """
    if isinstance(data, memoryview) and not data.readonly:
        _place_here(data, starts, first_offset, leader_epoch)
        return data
    if len(starts) == 1:
        head = _HEAD.pack(first_offset, _LENGTH.unpack_from(data, 8)[0], leader_epoch)
        return head + (data[16:] if len(data) < _COPIED_SIZE_MAX else memoryview(data)[16:])
    view = memoryview(data)
    offset = first_offset
    epoch = _EPOCH.pack(leader_epoch)
    pieces: list[bytes | memoryview] = []
    for start, stop in zip(starts, [*starts[1:], len(data)], strict=True):
        pieces += (_PLACE.pack(offset), view[start + 8 : start + LENGTH_SIZE], epoch, view[start + 16 : stop])
        offset += _DELTA.unpack_from(data, start + 23)[0] + 1
    return b"".join(pieces)


def _place_here(view: memoryview, starts: Sequence[int], first_offset: int, leader_epoch: int) -> None:
    offset = first_offset
    for start in starts:
        _PLACE.pack_into(view, start, offset)
        _EPOCH.pack_into(view, start + LENGTH_SIZE, leader_epoch)
        offset += _DELTA.unpack_from(view, start + 23)[0] + 1


def with_append_time(data: Octets, starts: Sequence[int], timestamp_ms: int) -> bytes:
    """Copy batches, setting the time of their records to the broker's (message.timestamp.type=LogAppendTime)."""
    stamped = bytearray(data)
    for start in starts:
        attributes = header_at(stamped, start).attributes | LOG_APPEND_TIME
        struct.pack_into(">h", stamped, start + _ATTRIBUTES_POSITION, attributes)
        _set_latest_time(stamped, start, timestamp_ms)
    return bytes(stamped)


def with_producer(data: Octets, producer_id: int, epoch: int, base_sequence: int) -> bytes:
    """Copy one batch as a part of a producer's transaction."""
    changed = bytearray(data)
    header = header_at(changed, 0)._replace(producer_id=producer_id, producer_epoch=epoch, base_sequence=base_sequence)
    _HEADER.pack_into(changed, 0, *header._replace(attributes=header.attributes | TRANSACTIONAL))
    _CRC.pack_into(changed, _CRC_POSITION, crc32c(memoryview(changed)[_ATTRIBUTES_POSITION:]))
    return bytes(changed)


def with_latest_times(data: Octets, times: Mapping[int, int]) -> bytes:
    """Copy batches, setting the latest time in the headers at some positions. Their records keep their own times."""
    stamped = bytearray(data)
    for start, timestamp_ms in times.items():
        _set_latest_time(stamped, start, timestamp_ms)
    return bytes(stamped)


def _set_latest_time(stamped: bytearray, start: int, timestamp_ms: int) -> None:
    struct.pack_into(">q", stamped, start + _LATEST_TIME_POSITION, timestamp_ms)
    crc = crc32c(memoryview(stamped)[start + _ATTRIBUTES_POSITION : start + header_at(stamped, start).size])
    _CRC.pack_into(stamped, start + _CRC_POSITION, crc)
