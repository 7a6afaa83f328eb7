"""Plain topics for Kafka clients: shows frames as record batches.

Offsets of a plain topic count bytes, and Kafka clients continue at "the last record's offset plus one". So that this is
the next frame, and the high watermark after the last one, a record has the offset of its frame's last byte:

    bytes of the log     0 ........ 10 11 ....... 20 21        the frames of two messages
    offsets here                    10            20
    offsets elsewhere    0             11                      in the text protocol and over HTTP

Any offset within a frame leads to its record, so both can be looked up. docs/reference/formats.md describes the frames.
"""

from bisect import bisect_right
from collections.abc import Callable, Sequence
from itertools import accumulate
from typing import NamedTuple

from logmq.broker.broker import BrokerCore
from logmq.broker.consuming.chunks import read
from logmq.errors import Damaged
from logmq.limits import DECOMPRESSED_SIZE_MAX, INDEX_INTERVAL, READ_SIZE
from logmq.model import Format, TopicPartition
from logmq.records import frames
from logmq.records.batches import HEADER_SIZE, LOG_APPEND_TIME, BatchHeader, header_at, headers, with_body
from logmq.records.compacting import gap
from logmq.records.records import BatchRecord, batch_of, decode_record, encode_values, record_positions, values, varint
from logmq.storage.conversion import CONVERTED, NO_TIME, runs_by_time
from logmq.storage.engine import Appended, Chunk


def reported_offset(appended: Appended, record_count: int) -> int:
    """The offset to report for the first of some records that were produced together.

    Clients count on from there for the others, which would be wrong in a log that has gaps. So the offsets of several
    records are reported as negative, which means unknown.
    """
    return appended.next_offset - 1 if record_count == 1 else -record_count


class Batches(NamedTuple):
    """Encoded batches, and the offset of the frame after them."""

    data: bytes
    next_offset: int


type Encode = Callable[[Sequence[bytes], Sequence[int]], tuple[bytes, int]]
"""Encodes payloads with their offset deltas as the body of a batch; returns it with the number of its records."""


def encode_payloads(payloads: Sequence[bytes], offset_deltas: Sequence[int]) -> tuple[bytes, int]:
    """The payloads as values."""
    return encode_values(payloads, offset_deltas), len(payloads)


def as_batches(
    chunk: Chunk, size_max: int, encode: Encode = encode_payloads, *, at_least_one: bool, leader_epoch: int = 0
) -> Batches:
    """The frames of a chunk as uncompressed batches, which have at most `size_max` bytes together.

    There is a batch for each time of commit that the store knows. With `at_least_one`, the first record is included
    whatever its size. Frames do not say in which epoch they were written; the current one serves consumers as well.
    """
    starts, end = frames.walk(chunk.data)
    ends = [*starts[1:], end]
    overhead = 3 * len(varint(end + HEADER_SIZE))
    """By how many bytes at most a record is larger than its frame: the sizes of three numbers."""
    encoded: list[bytes] = []
    first = 0
    remaining = size_max
    for stop, timestamp_ms in runs_by_time(chunk, starts):
        limit = remaining - HEADER_SIZE + starts[first]
        last = bisect_right(range(stop), limit, first, key=lambda n: ends[n] + overhead * (n + 1 - first))
        if last == first and at_least_one and not encoded:
            last += 1
        if last > first:
            encoded.append(_batch(chunk, starts[first:last], ends[first:last], timestamp_ms, encode, leader_epoch))
            remaining -= len(encoded[-1])
            first = last
        if last < stop:
            return Batches(b"".join(encoded), chunk.first_offset + starts[first])
    return Batches(b"".join(encoded), chunk.next_offset)


def _batch(
    chunk: Chunk, starts: list[int], ends: list[int], timestamp_ms: int, encode: Encode, leader_epoch: int
) -> bytes:
    base = starts[0]
    deltas = [end - base - 1 for end in ends]
    encoded = encode(frames.cut(chunk.data, starts, ends[-1]), deltas)
    return _batch_of(chunk.first_offset + base, deltas, encoded, timestamp_ms, leader_epoch)


def _batch_of(
    base_offset: int, deltas: list[int], encoded: tuple[bytes, int], timestamp_ms: int, leader_epoch: int = 0
) -> bytes:
    body, count = encoded
    return batch_of(
        body=body,
        base_offset=base_offset,
        last_offset_delta=deltas[-1],
        record_count=count,
        base_timestamp_ms=timestamp_ms,
        max_timestamp_ms=timestamp_ms,
        attributes=0 if timestamp_ms == NO_TIME else LOG_APPEND_TIME,
        leader_epoch=leader_epoch,
    )


def at_last_bytes(data: bytes, starts: Sequence[int]) -> tuple[bytes, list[int]]:
    """Move the records of some batches from the first bytes of their frames to the last. Returns the offsets too."""
    moved: list[bytes] = []
    offsets: list[int] = []
    for position, header in headers(data):
        payloads = [value or b"" for value in values(data[position : position + header.size], DECOMPRESSED_SIZE_MAX)]
        own = starts[len(offsets) : len(offsets) + len(payloads)]
        ends = [start + frames.HEADER_SIZE + len(payload) for start, payload in zip(own, payloads, strict=True)]
        deltas = [end - 1 - own[0] for end in ends]
        moved.append(_batch_of(own[0], deltas, encode_payloads(payloads, deltas), header.max_timestamp_ms))
        offsets += [end - 1 for end in ends]
    return b"".join(moved), offsets


async def find_frame(broker: BrokerCore, partition: TopicPartition, offset: int) -> int:
    """The start of the frame that holds the byte at `offset`; of the next one if its own has been deleted in part.

    Frames can only be found from their start, so this looks back in growing steps. Raises: as `RecordStore.read`.
    """
    log_start = broker.records.bounds(partition).log_start_offset
    step = INDEX_INTERVAL
    while True:
        begin = max(log_start, offset - step)
        found = await _last_start(broker, partition, begin, offset)
        if found is not None:
            return found
        if begin == log_start:
            return (await broker.records.read(partition, offset, 1)).first_offset
        step *= 4


async def continuation(broker: BrokerCore, partition: TopicPartition, offset: int) -> int:
    """The offset at which the reader of a group continues that committed `offset`, which is usually the same.

    In version 0.1, Kafka clients saw a record at the first byte of its frame, and committed the second one to continue
    after it. That is the next frame; now only someone who makes offsets up commits the second byte. Raises: as
    `RecordStore.read`.
    """
    chunk = await read(broker, partition, offset, 1)
    if chunk.first_offset <= offset or offset != await find_frame(broker, partition, offset) + 1:
        return offset
    return chunk.first_offset


async def continuation_after_conversion(broker: BrokerCore, partition: TopicPartition, offset: int) -> int:
    """Where a group continues in a converted topic, whether it sees a message at its first byte or at its last.

    A client that wanted to continue with a certain message, as Kafka Streams does, has committed its last byte.
    """
    chunk = await read(broker, partition, offset, 1)
    record = _converted_record(chunk, offset)
    if record is None:
        return offset
    if offset == record.offset + 1 and _keeps_last_bytes(header_at(chunk.data, 0)):
        return _last_byte(record) + 1
    return record.offset if _last_byte(record) == offset else offset


async def find_converted_frame(broker: BrokerCore, partition: TopicPartition, offset: int) -> int:
    """The first byte of the converted message that a Kafka client gets at `offset`; `offset` if it gets a later one."""
    chunk = await read(broker, partition, offset, 1)
    record = _converted_record(chunk, offset)
    if record is not None and (_last_byte(record) == offset or _keeps_last_bytes(header_at(chunk.data, 0))):
        return record.offset
    return offset


def after_conversion(chunk: Chunk, offset: int, log_start_offset: int, *, wants_first_bytes: bool) -> Chunk:
    """What to fetch from a converted topic: its old messages at their last bytes, as before the conversion."""
    found = list(headers(chunk.data))
    if wants_first_bytes or not any(_keeps_last_bytes(header) for _, header in found):
        return _at_first_bytes(chunk, offset, log_start_offset) if chunk.first_offset < offset else chunk
    shown = [_as_frames(chunk.data[position : position + header.size], header) for position, header in found]
    return Chunk(chunk.first_offset, chunk.next_offset, b"".join(shown), chunk.marks, chunk.format)


def _keeps_last_bytes(header: BatchHeader) -> bool:
    """Whether a batch has converted frames that Kafka clients have never seen at their first bytes."""
    is_sparse = 0 < frames.HEADER_SIZE * header.record_count <= header.last_offset_delta + 1
    producer = header.producer_id, header.producer_epoch, header.base_sequence
    return is_sparse and header.attributes == LOG_APPEND_TIME and producer == CONVERTED


def _as_frames(batch: bytes, header: BatchHeader) -> bytes:
    """The batch with each record at the last byte of its frame, if it is such a one."""
    if not _keeps_last_bytes(header):
        return batch
    first, _ = decode_record(batch, HEADER_SIZE, header)  # those before it may have been deleted
    payloads = [value or b"" for value in values(batch, DECOMPRESSED_SIZE_MAX)]
    sizes = [frames.HEADER_SIZE + len(payload) for payload in payloads]
    _, *deltas = accumulate(sizes, initial=first.offset - header.base_offset - 1)
    if first.key is not None or deltas[-1] != header.last_offset_delta:  # a producer's batch that only looks like one
        return batch
    return with_body(header._replace(base_sequence=-1), encode_values(payloads, deltas))


def _at_first_bytes(chunk: Chunk, offset: int, log_start_offset: int) -> Chunk:
    """What to fetch at an offset within the first batch of a chunk, if messages are shown as they are stored.

    A client may have saved the offset of a message before the conversion. It drops records below the offset that it
    asks for, so that message is shown at its last byte again.
    """
    record = _converted_record(chunk, offset)
    if record is None or record.offset == offset:
        return chunk

    last_byte = _last_byte(record)
    if offset == last_byte and record.offset >= log_start_offset:
        deltas = [last_byte - record.offset]
        data = _batch_of(record.offset, deltas, encode_payloads([record.value or b""], deltas), record.timestamp_ms)
        return Chunk(record.offset, last_byte + 1, data)
    if last_byte + 1 == header_at(chunk.data, 0).next_offset:
        # Given a batch with nothing new, Sarama tries the next offset, so it would get a duplicate at the last byte.
        return Chunk(last_byte, last_byte + 1, gap(last_byte, last_byte + 1)[0])
    return chunk


def _converted_record(chunk: Chunk, offset: int) -> BatchRecord | None:
    """The record in the first batch of a chunk whose frame had the byte at `offset`, if it comes from a frame."""
    if not chunk.data:
        return None
    header = header_at(chunk.data, 0)
    if header.attributes != LOG_APPEND_TIME or header.record_count > header.last_offset_delta:
        return None

    body = chunk.data[HEADER_SIZE : header.size]
    positions = record_positions(body, header.record_count)[:-1]
    count = bisect_right(positions, offset, key=lambda position: decode_record(body, position, header)[0].offset)
    if not count:
        return None
    record, _ = decode_record(body, positions[count - 1], header)
    return record if record.key is None and offset <= _last_byte(record) < header.next_offset else None


def _last_byte(record: BatchRecord) -> int:
    return record.offset + frames.HEADER_SIZE + len(record.value or b"") - 1


async def _last_start(broker: BrokerCore, partition: TopicPartition, begin: int, offset: int) -> int | None:
    """The last frame that starts in `[begin, offset]`. Damage before `offset` is skipped."""
    last: int | None = None
    while begin <= offset:
        try:
            chunk = await broker.records.read(partition, begin, READ_SIZE)
        except Damaged as damage:
            if damage.next_offset > offset:
                raise
            begin = damage.next_offset
            continue
        if not chunk.data:
            break
        if chunk.format is Format.BATCH:  # the topic has just been converted
            return offset
        starts, _ = frames.walk(chunk.data)
        count = bisect_right(starts, offset - chunk.first_offset)
        if count:
            last = chunk.first_offset + starts[count - 1]
        if count < len(starts):
            break
        begin = chunk.next_offset
    return last
