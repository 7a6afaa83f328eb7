"""Record batches as the client writes and reads them; records/batches.py and records/records.py draw the format.

Every message passes through here, so both directions avoid a Python call per record.
"""

from collections.abc import Iterator, Sequence
from functools import cache
from io import BytesIO
from typing import Any, NamedTuple

from logmq.api.record import Record
from logmq.diagnostics.log_relay import logger
from logmq.errors import Damaged, LogMQError, UnreadableBatch
from logmq.limits import DECOMPRESSED_SIZE_MAX, JOB_HEADERS_COMPRESSED_SIZE, JOB_HEADERS_EXPANSION_MAX
from logmq.records import frames
from logmq.records.batches import (
    CONTROL,
    HEADER_SIZE,
    LOG_APPEND_TIME,
    NO_PRODUCER,
    TRANSACTIONAL,
    BatchHeader,
    Compression,
    header_at,
    headers,
    matches_checksum,
)
from logmq.records.compression import decompress, shrink, with_codec
from logmq.records.job_headers import may_have_job_headers
from logmq.records.markers import is_commit
from logmq.records.records import MalformedRecord, batch_of, headers_at, varint, varint_at

_log = logger("logmq.client")

_REMEMBERED_MAX = 16_384
_LEVELS = {Compression.ZSTD: 1}
"""On JSON events this is a sixth faster than the default level, and as small."""
_FIRST_HEAD = b"\x00\x00\x00"
"""The attributes, the time delta and the offset delta of a batch's first record."""
_LOW = tuple((byte & 0x7F) >> 1 for byte in range(256))
_HIGH = tuple(byte << 6 for byte in range(128))
"""What the first and the second byte add to a varint that is not negative. A lookup is faster than a shift."""
NULL = b"\x01"
"""The length of a key or value that is absent."""


class _Varints(dict[int, bytes]):
    """The encodings of numbers. Small ones are remembered, since a lookup is faster than a call."""

    def __missing__(self, number: int) -> bytes:
        encoded = varint(number)
        if 0 <= number < _REMEMBERED_MAX:
            self[number] = encoded
        return encoded


VARINTS = _Varints()


@cache
def _first_varints(bit_count: int) -> tuple[bytes, ...]:
    """The encodings of all numbers with up to so many bits, in their order."""
    return tuple(map(VARINTS.__getitem__, range(1 << bit_count)))


class ClientProducer(NamedTuple):
    """An idempotent producer (KIP-98)."""

    id: int
    epoch: int


def encode_batch(
    bodies: Sequence[bytes], times_ms: Sequence[int], producer: ClientProducer, sequence: int, *, transactional: bool
) -> bytes:
    """A batch of records. A body is a record's key, value and headers, encoded."""
    count = len(bodies)
    first_ms = times_ms[0]
    if count == 1:
        pieces = [VARINTS[len(_FIRST_HEAD) + len(bodies[0])], _FIRST_HEAD, bodies[0]]
    else:
        pieces = []
        last_ms = None
        for time_ms, offset_delta, body in zip(times_ms, _first_varints(count.bit_length()), bodies, strict=False):
            if time_ms != last_ms:
                last_ms = time_ms
                head = b"\x00" + VARINTS[time_ms - first_ms]  # the attributes and the time delta
                head_size = len(head)
            pieces.append(VARINTS[head_size + len(offset_delta) + len(body)])
            pieces.append(head)  # four calls are faster than one with a tuple
            pieces.append(offset_delta)
            pieces.append(body)
    return batch_of(
        body=b"".join(pieces),
        base_offset=0,
        last_offset_delta=count - 1,
        record_count=count,
        base_timestamp_ms=first_ms,
        max_timestamp_ms=max(times_ms),
        attributes=TRANSACTIONAL if transactional else 0,
        producer=(*producer, sequence),
    )


def compress_batch(batch: bytes, codec: Compression) -> bytes:
    """The batch with compressed records, unless it would not shrink or the broker might overlook its job headers."""
    body = batch[HEADER_SIZE:]
    if (compressed := shrink(codec, body, _LEVELS.get(codec))) is None:
        return batch
    size = HEADER_SIZE + len(compressed)
    is_examined = size <= JOB_HEADERS_COMPRESSED_SIZE and len(body) <= JOB_HEADERS_EXPANSION_MAX * size
    if not is_examined and may_have_job_headers(body):
        return batch
    return with_codec(header_at(batch, 0), codec, compressed)


def end_of(data: bytes) -> int | None:
    """The offset after the last whole batch in a fetch response; None if there is none."""
    return max([header.next_offset for _, header in headers(data)], default=None)


class RecordOrigin(NamedTuple):
    """The fields that all records of a partition have in common."""

    topic: str
    partition: int
    cursor_id: int
    start_offset: int = 0
    """Where the log starts. A batch that begins earlier is a stored one, whatever it looks like."""


def decode_batches(
    data: bytes, aborted: Sequence[Any], source: RecordOrigin, *, skips_unreadable: bool = False
) -> Iterator[tuple[list[Record[Any]], int]]:
    """For each batch of a fetch response, its committed records with bytes as values, and the offset after it.

    `aborted` has the producer id and first offset of each aborted transaction.
    Raises: Damaged; UnreadableBatch, which is only logged with `skips_unreadable`.
    """
    upcoming = sorted([(one.first_offset, one.producer_id) for one in aborted], reverse=True)
    aborting: set[int] = set()
    for position, header in headers(data):
        end = header.next_offset
        if not matches_checksum(data, position):
            raise Damaged(f"{source.topic}/{source.partition}", header.base_offset, end, "in transit")
        while upcoming and upcoming[-1][0] < end:
            aborting.add(upcoming.pop()[1])
        if header.attributes & CONTROL:
            if header.producer_id in aborting and header.record_count and not is_commit(data, position):
                aborting.remove(header.producer_id)
            yield [], end
        elif header.attributes & TRANSACTIONAL and header.producer_id in aborting:
            yield [], end
        else:
            try:
                records = records_of(data, position, header, source)
            except UnreadableBatch as error:
                if not skips_unreadable:
                    raise
                _log.error("skipped messages of %s/%d: %s", source.topic, source.partition, error)
                records = []
            if header.base_offset >= source.start_offset:
                records = _at_first_bytes(records, header)
            yield records, end


def records_of(data: bytes, position: int, header: BatchHeader, source: RecordOrigin) -> list[Record[Any]]:
    """The records of the batch at `position`, with bytes as values. Raises: UnreadableBatch."""
    body = data[position + HEADER_SIZE : position + header.size]
    try:
        records = _records_in(decompress(header.compression, body, DECOMPRESSED_SIZE_MAX), header, source)
    except (LogMQError, IndexError, OverflowError) as error:
        raise UnreadableBatch(header.base_offset, header.next_offset, str(error)) from error
    if header.attributes & LOG_APPEND_TIME or header.base_timestamp_ms < 0:
        for record in records:
            record.timestamp_ms = None if header.max_timestamp_ms < 0 else header.max_timestamp_ms
    return records


def _at_first_bytes(records: list[Record[Any]], header: BatchHeader) -> list[Record[Any]]:
    if records and _is_of_plain_topic(records, header):
        for record in records:
            record.offset = record.next_offset - frames.HEADER_SIZE - len(record.value)
    return records


def _is_of_plain_topic(records: list[Record[Any]], header: BatchHeader) -> bool:
    """Whether a batch shows frames, each at the offset of its last byte (protocols/kafka/plain.py).

    The client reports the first byte, as the text protocol, HTTP and the command line do. The first record alone does
    not tell, since in a stored batch that has lost its first records, the next one can be at any offset.
    """
    has_brokers_time = header.attributes == LOG_APPEND_TIME or header.max_timestamp_ms < 0
    if header.producer_id != NO_PRODUCER or not has_brokers_time or records[-1].next_offset != header.next_offset:
        return False
    last_start = records[-2].next_offset if len(records) > 1 else header.base_offset
    return _ends_frame(records[0], header.base_offset) and _ends_frame(records[-1], last_start)


def _ends_frame(record: Record[Any], start: int) -> bool:
    """Whether a record has the offset of the last byte of a frame that begins at `start`."""
    if record.raw_key is not None or record.value is None:
        return False
    return record.next_offset - start == frames.HEADER_SIZE + len(record.value)


def _records_in(body: bytes, header: BatchHeader, source: RecordOrigin) -> list[Record[Any]]:  # noqa: PLR0912
    """The records of an uncompressed batch. Varints of one and two bytes, which most are, are decoded in line.

    A stream keeps the position, since Python would allocate a number for each step.
    """
    topic, partition, cursor_id, _ = source
    base_offset = header.base_offset
    base_ms = header.base_timestamp_ms
    records: list[Record[Any]] = []
    stream = BytesIO(body)
    read = stream.read
    time_byte = -1  # the last time delta, if that had one byte
    time_ms = base_ms
    for _ in range(header.record_count):
        while read(1)[0] >= 0x80:  # the record's size
            pass
        if (number := read(2)[1]) != time_byte:  # after the attributes
            if number < 0x80 and not number & 1:
                time_byte = number
                time_ms = base_ms + _LOW[number]
            else:
                time_byte = -1
                time_ms = base_ms + _varint_in(stream, body, 1)

        if (number := read(1)[0]) < 0x80:
            offset = base_offset + _LOW[number]
        elif (high := read(1)[0]) < 0x80:
            offset = base_offset + (_LOW[number] + _HIGH[high])
        else:
            offset = base_offset + _varint_in(stream, body, 2)

        if (number := read(1)[0]) == 1:
            key = None
        elif number < 0x80:
            key = read(_LOW[number])
        else:
            key = read(_varint_in(stream, body, 1))

        if (number := read(1)[0]) == 1:
            value = None
        elif number < 0x80:
            value = read(_LOW[number])
        elif (high := read(1)[0]) < 0x80:
            value = read(_LOW[number] + _HIGH[high])
        else:
            value = read(_varint_in(stream, body, 2))

        pairs: tuple[tuple[str, bytes | None], ...] = ()
        if read(1)[0]:
            pairs, end = headers_at(body, stream.tell() - 1, len(body))
            stream.seek(end)
        records.append(Record(topic, partition, offset, value, key, pairs, time_ms, offset + 1, cursor_id))
    if stream.tell() != len(body):
        raise MalformedRecord("the records are longer or shorter than their batch")
    return records


def _varint_in(stream: BytesIO, body: bytes, read_size: int) -> int:
    """Finish the varint of which `read_size` bytes have been read from a stream over `body`."""
    number, end = varint_at(body, stream.tell() - read_size)
    stream.seek(end)
    return number
