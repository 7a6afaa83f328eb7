"""Single records inside a batch, for protocols and tools that need them; the hot paths do not.

    length varint | attributes i8 | timestamp delta varint | offset delta varint
    | key length varint, key | value length varint, value | header count varint, then for each
      key length varint, key, value length varint, value

Varints are zigzag; a length of -1 is null. Source: Kafka's DefaultRecord.
"""

import struct
from array import array
from collections.abc import Iterator, Sequence
from itertools import chain, repeat

from msgspec import Struct

from logmq.errors import LogMQError
from logmq.records.batches import (
    HEADER_SIZE,
    LENGTH_SIZE,
    LOG_APPEND_TIME,
    MAGIC,
    NO_PRODUCER,
    RECORD_SIZE_MIN,
    BatchHeader,
    Compression,
    header_at,
)
from logmq.records.checksum import crc32c
from logmq.records.compression import compress, decompress, with_codec

_HEADER_COUNT_MAX = 100_000
_NULL = 1
"""The size of a null field, -1, as a varint."""
KNOWN_HEADERS_MAX = 500
"""How many different sets of headers are remembered while the records of a batch are decoded."""
_KNOWN_SIZE_MAX = 500

type KnownHeaders = dict[bytes, tuple[tuple[str, bytes | None], ...]]
"""Decoded headers, by their bytes. Many records of a batch have the same, such as the jobs of one key."""


class MalformedRecord(LogMQError):
    """The bytes of a batch are not valid records."""


class BatchRecord(Struct, frozen=True):
    """One record."""

    offset: int
    timestamp_ms: int
    key: bytes | None
    value: bytes | None
    headers: tuple[tuple[str, bytes | None], ...] = ()


def decode(data: bytes, size_max: int) -> Iterator[BatchRecord]:
    """The records of the batch at the start of `data`, which may have `size_max` bytes when decompressed.

    Raises: MalformedRecord, CannotDecompress.
    """
    header = header_at(data, 0)
    yield from decode_body(header, decompress(header.compression, data[HEADER_SIZE : header.size], size_max))


def decode_body(header: BatchHeader, body: bytes) -> Iterator[BatchRecord]:
    """The records in the uncompressed body of a batch. Raises: MalformedRecord."""
    position = 0
    known: KnownHeaders = {}
    for _ in range(header.record_count):
        record, position = decode_record(body, position, header, known)
        yield record


def decode_from(data: bytes, offset: int, size_max: int) -> Iterator[BatchRecord]:
    """The records from this offset on, of the batch at the start of `data`. Raises: as `decode`.

    The records before the offset are skipped, not decoded, unless compaction has left it unclear which those are.
    """
    header = header_at(data, 0)
    body = decompress(header.compression, data[HEADER_SIZE : header.size], size_max)
    skipped_count = max(0, min(header.record_count, _least_count_before(header, offset)))
    position = record_positions(body, skipped_count)[-1]
    known: KnownHeaders = {}
    for _ in range(header.record_count - skipped_count):
        record, position = decode_record(body, position, header, known)
        if record.offset >= offset:
            yield record


def _least_count_before(header: BatchHeader, offset: int) -> int:
    """How many records of a batch precede an offset, even if all that were removed had preceded it too."""
    removed_count = header.last_offset_delta + 1 - header.record_count
    return offset - header.base_offset - removed_count


def record_at(data: bytes, offset: int, size_max: int) -> BatchRecord | None:
    """The record with this offset in the batch at the start of `data`, if it has one. Raises: as `decode`.

    The records before it are skipped, not decoded.
    """
    header = header_at(data, 0)
    body = decompress(header.compression, data[HEADER_SIZE : header.size], size_max)
    delta_sought = offset - header.base_offset
    position = 0
    nearest = _least_count_before(header, offset)
    try:
        for number in range(min(header.record_count, delta_sought + 1)):
            size, start = varint_at(body, position)
            if size < RECORD_SIZE_MIN - 1:
                raise MalformedRecord("a record is cut off")
            if number >= nearest and varint_at(body, varint_at(body, start + 1)[1])[0] == delta_sought:
                return decode_record(body, position, header)[0]
            position = start + size
    except IndexError:
        raise MalformedRecord("a record is cut off") from None
    return None


def decode_record(
    body: bytes, position: int, batch: BatchHeader, known: KnownHeaders | None = None
) -> tuple[BatchRecord, int]:
    """The record at `position` of an uncompressed body, and the position after it. Raises: MalformedRecord.

    To decode many records, pass the same `known` for all of them, beginning with an empty dictionary.
    """
    try:
        size, position = varint_at(body, position)
        end = position + size
        if size < 0 or end > len(body):
            raise MalformedRecord("a record is cut off")
        timestamp_delta, position = varint_at(body, position + 1)
        offset_delta, position = varint_at(body, position)
        key, position = (None, position + 1) if body[position] == _NULL else _bytes(body, position, end)
        value, position = _bytes(body, position, end)
        headers, position = _known_headers_at(body, position, end, known) if body[position] else ((), position + 1)
    except IndexError:
        raise MalformedRecord("a record is cut off") from None
    if position != end:
        raise MalformedRecord("a record does not match its declared length")
    timestamp_ms = batch.base_timestamp_ms + timestamp_delta
    if batch.attributes & LOG_APPEND_TIME:
        timestamp_ms = batch.max_timestamp_ms
    return BatchRecord(batch.base_offset + offset_delta, timestamp_ms, key, value, headers), end


def _known_headers_at(
    body: bytes, position: int, end: int, known: KnownHeaders | None
) -> tuple[tuple[tuple[str, bytes | None], ...], int]:
    """Return what `headers_at` does. Short headers that `known` has are not decoded again, and others are added."""
    if known is None or end - position > _KNOWN_SIZE_MAX:
        return headers_at(body, position, end)
    encoded = body[position:end]
    if (headers := known.get(encoded)) is not None:
        return headers, end

    headers, position = headers_at(body, position, end)
    if position == end and len(known) < KNOWN_HEADERS_MAX:
        known[encoded] = headers
    return headers, position


def headers_at(body: bytes, position: int, end: int) -> tuple[tuple[tuple[str, bytes | None], ...], int]:
    """The headers at `position` of a record that ends before `end`, and the position after them."""
    count, position = varint_at(body, position)
    if not 0 <= count <= _HEADER_COUNT_MAX:
        raise MalformedRecord(f"a record cannot have {count} headers")
    headers = []
    for _ in range(count):
        key, position = _bytes(body, position, end)
        value, position = _bytes(body, position, end)
        if key is None:
            raise MalformedRecord("a header has no key")
        headers.append((key.decode("utf-8", "replace"), value))
    return tuple(headers), position


def _bytes(body: bytes, position: int, end: int) -> tuple[bytes | None, int]:
    """The key, value or header field at `position`, or None for null, and the position after it.

    Raises: MalformedRecord, if the field reaches beyond `end`.
    """
    size = body[position]
    if size < 0x80:  # most fields are short, and a call costs more than all the rest
        size = (size >> 1) ^ -(size & 1)
        position += 1
    else:
        size, position = varint_at(body, position)
    if size < 0:
        return None, position
    if position + size > end:
        raise MalformedRecord("a field reaches beyond its record")
    return body[position : position + size], position + size


def varint_at(body: bytes, position: int) -> tuple[int, int]:
    """The zigzag varint at `position`, and the position after it. Raises: MalformedRecord, IndexError."""
    value = body[position]
    if value < 0x80:
        return (value >> 1) ^ -(value & 1), position + 1
    following = body[position + 1]
    if following < 0x80:
        value += (following - 1) << 7
        return (value >> 1) ^ -(value & 1), position + 2
    value = shift = 0
    while True:
        byte = body[position]
        position += 1
        value |= (byte & 0x7F) << shift
        if byte < 0x80:
            return (value >> 1) ^ -(value & 1), position
        shift += 7
        if shift > 63:
            raise MalformedRecord("a varint is longer than 10 bytes")


def values(data: bytes, size_max: int) -> list[bytes | None]:
    """Only the values of the batch at the start of `data`; several times faster than `decode`. Raises: as `decode`.

    Their offsets are consecutive, unless the batch has been compacted.
    """
    header = header_at(data, 0)
    body = decompress(header.compression, data[HEADER_SIZE : header.size], size_max)
    found: list[bytes | None] = []
    position = 0
    try:
        for _ in range(header.record_count):
            value, position = _value_at(body, position)
            found.append(value)
    except IndexError:
        raise MalformedRecord("a record is cut off") from None
    return found


def latest_time(data: bytes, size_max: int) -> int:
    """The latest time of any record in the batch at the start of `data`; negative if none has one. Raises: as `decode`.

    It reads the records themselves, for batches whose header does not say it.
    """
    header = header_at(data, 0)
    body = decompress(header.compression, data[HEADER_SIZE : header.size], size_max)
    latest_delta = position = 0
    try:
        for number in range(header.record_count):
            size, position = varint_at(body, position)
            if size < RECORD_SIZE_MIN - 1:
                raise MalformedRecord("a record is cut off")
            delta, _ = varint_at(body, position + 1)
            latest_delta = max(latest_delta, delta) if number else delta
            position += size
    except IndexError:
        raise MalformedRecord("a record is cut off") from None
    return header.base_timestamp_ms + latest_delta


def record_positions(body: bytes, count: int) -> array[int]:
    """Where each of the `count` records in an uncompressed body starts, and where the last one ends.

    Raises: MalformedRecord.
    """
    positions = array("I", [0])
    position = 0
    try:
        for _ in range(count):
            size = body[position]
            if size < 0x80:
                position += 1 + (size >> 1)
            elif (second := body[position + 1]) < 0x80:
                position += 2 + ((size & 0x7F | second << 7) >> 1)
            else:
                size, start = varint_at(body, position)
                position = start + max(0, size)
            positions.append(position)
    except IndexError, OverflowError:
        raise MalformedRecord("a record is cut off") from None
    if position > len(body):
        raise MalformedRecord("a record is cut off")
    return positions


def check_count(body: bytes, count: int) -> None:
    """Check that an uncompressed body consists of exactly `count` records. Raises: MalformedRecord."""
    if count > len(body) // RECORD_SIZE_MIN:
        raise MalformedRecord(f"{len(body)} bytes cannot hold {count} records")
    if surplus := len(body) - record_positions(body, count)[-1]:
        raise MalformedRecord(f"{surplus} bytes follow the {count} records that the batch declares")


def uncompressed(batch: bytes, size_max: int) -> bytes:
    """A batch without compression, after `check_count`, for whoever rewrites its records. Raises: as `decode`."""
    header = header_at(batch, 0)
    body = decompress(header.compression, batch[HEADER_SIZE:], size_max)
    check_count(body, header.record_count)
    return with_codec(header, Compression.NONE, body) if header.compression else batch


def has_key_everywhere(data: bytes, size_max: int) -> bool:
    """Whether every record of the batch at the start of `data` has a key. Raises: as `decode`."""
    header = header_at(data, 0)
    body = decompress(header.compression, data[HEADER_SIZE : header.size], size_max)
    position = 0
    try:
        for _ in range(header.record_count):
            size, position = varint_at(body, position)
            end = position + size
            if size < RECORD_SIZE_MIN - 1 or end > len(body):
                raise MalformedRecord("a record is cut off")
            position += 1
            while body[position] >= 0x80:  # the timestamp's delta
                position += 1
            position += 1
            while body[position] >= 0x80:  # the offset's delta
                position += 1
            if body[position + 1] & 1:  # the key's length is negative
                return False
            position = end
    except IndexError:
        raise MalformedRecord("a record is cut off") from None
    if position != len(body):
        raise MalformedRecord("bytes follow the records that the batch declares")
    return True


def _value_at(body: bytes, position: int) -> tuple[bytes | None, int]:
    """The value of the record at `position`, and the end of the record."""
    size, position = varint_at(body, position)
    end = position + size
    if size < RECORD_SIZE_MIN - 1 or end > len(body):
        raise MalformedRecord("a record is cut off")
    position += 1
    while body[position] >= 0x80:  # the timestamp's delta
        position += 1
    position += 1
    while body[position] >= 0x80:  # the offset's delta
        position += 1
    size, position = varint_at(body, position + 1)
    size, position = varint_at(body, position + max(size, 0))
    if position + size > end:
        raise MalformedRecord("a field reaches beyond its record")
    return (None if size < 0 else body[position : position + size]), end


def encode(records: Sequence[BatchRecord], compression: Compression = Compression.NONE) -> bytes:
    """One batch of these records, in the order of their offsets, without a producer id."""
    first = records[0]
    body = encode_fields(
        [record.key for record in records],
        [record.value for record in records],
        [record.headers for record in records],
        [record.timestamp_ms - first.timestamp_ms for record in records],
        [record.offset - first.offset for record in records],
    )
    return batch_of(
        body=compress(compression, body),
        base_offset=first.offset,
        last_offset_delta=records[-1].offset - first.offset,
        record_count=len(records),
        base_timestamp_ms=first.timestamp_ms,
        max_timestamp_ms=max(record.timestamp_ms for record in records),
        attributes=int(compression),
    )


def encode_values(payloads: Sequence[bytes], offset_deltas: Sequence[int]) -> bytes:
    """The uncompressed body of a batch, of records with nothing but a value, all with the same time.

    The parts that records of equal length have in common are encoded once.
    """
    tails = {size: b"\x01" + varint(size) for size in set(map(len, payloads))}
    heads = []
    for payload, delta in zip(payloads, offset_deltas, strict=True):
        size = len(payload)
        middle = b"\x00\x00" + _size(delta) + tails[size]
        heads.append(_size(len(middle) + size + 1) + middle)
    return b"".join(chain.from_iterable(zip(heads, payloads, repeat(b"\x00"))))


def encode_fields(
    keys: Sequence[bytes | None],
    values: Sequence[bytes | None],
    headers: Sequence[Sequence[tuple[str, bytes | None]]],
    timestamp_deltas: Sequence[int],
    offset_deltas: Sequence[int],
) -> bytes:
    """The uncompressed body of a batch, from its records' fields."""
    pieces: list[bytes] = []
    for key, value, pairs, timestamp_delta, offset_delta in zip(
        keys, values, headers, timestamp_deltas, offset_deltas, strict=True
    ):
        record = b"".join(
            (
                b"\x00",
                _size(timestamp_delta),
                _size(offset_delta),
                b"\x01" if key is None else _size(len(key)) + key,
                b"\x01" if value is None else _size(len(value)) + value,
                encode_headers(pairs) if pairs else b"\x00",
            )
        )
        pieces += (_size(len(record)), record)
    return b"".join(pieces)


def encode_headers(pairs: Sequence[tuple[str, bytes | None]]) -> bytes:
    """The headers of a record, after their count."""
    pieces = [_size(len(pairs))]
    for name, value in pairs:
        key = name.encode()
        pieces += (_size(len(key)), key, b"\x01" if value is None else _size(len(value)) + value)
    return b"".join(pieces)


_AFTER_CRC = struct.Struct(">hiqqqhii")
_BEFORE_CRC = struct.Struct(">qiib")
_CRC = struct.Struct(">I")


def batch_of(
    *,
    body: bytes,
    base_offset: int,
    last_offset_delta: int,
    record_count: int,
    base_timestamp_ms: int,
    max_timestamp_ms: int,
    attributes: int = 0,
    producer: tuple[int, int, int] = (NO_PRODUCER, -1, -1),
    leader_epoch: int = 0,
) -> bytes:
    """A batch around encoded records. `producer` is the id, epoch and base sequence of its producer."""
    rest = _AFTER_CRC.pack(attributes, last_offset_delta, base_timestamp_ms, max_timestamp_ms, *producer, record_count)
    length = HEADER_SIZE - LENGTH_SIZE + len(body)
    crc = crc32c(body, crc32c(rest))
    return b"".join((_BEFORE_CRC.pack(base_offset, length, leader_epoch, MAGIC), _CRC.pack(crc), rest, body))


def varint(number: int) -> bytes:
    """A zigzag varint."""
    value = (number << 1) ^ (number >> 63)
    if value < 0x80:
        return bytes((value,))
    encoded = bytearray()
    while value >= 0x80:
        encoded.append(value & 0x7F | 0x80)
        value >>= 7
    encoded.append(value)
    return bytes(encoded)


class _Varints(dict[int, bytes]):
    """A table of the varints of small numbers, as most sizes and deltas are. It computes the others."""

    def __missing__(self, number: int) -> bytes:
        return varint(number)


_size = _Varints({number: varint(number) for number in range(1024)}).__getitem__
"""Encodes a number as `varint` does, but mostly without running any Python code."""
