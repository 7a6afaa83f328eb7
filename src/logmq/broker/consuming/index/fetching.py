"""Reads the records that entries lead to.

Positions are only hints. Unless they lead to bytes with the entry's checksum, the record is read by its offset, like
any other.
"""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from itertools import groupby
from typing import NamedTuple

from msgspec import Struct

from logmq.broker.consuming.chunks import read
from logmq.broker.consuming.index.entries import Hit
from logmq.broker.consuming.keys import records_at
from logmq.broker.consuming.records import size_of
from logmq.broker.topic_logs import TopicLogs
from logmq.errors import LogMQError, OffsetOutOfRange
from logmq.limits import COLD_READS_AT_ONCE, DECOMPRESSED_SIZE_MAX, KIB, MIB, READ_SIZE
from logmq.model import TopicPartition
from logmq.records import batches
from logmq.records.checksum import crc32c
from logmq.records.compression import CannotDecompress, decompress
from logmq.records.records import BatchRecord, MalformedRecord, decode_record, varint_at
from logmq.storage.key_storage import BatchPlace, PositionOf

_SIZE_MAX = 2 * MIB
"""One call stops after so many bytes of batches, or of records."""

_WASTED_SIZE_MAX = 16 * KIB
"""A batch is read whole if it has no more than this for each wanted record."""


class Fetched(Struct, frozen=True):
    """The records that still exist for the first `count` hits."""

    records: list[BatchRecord]
    count: int


class _Batch(NamedTuple):
    """The hits in one batch, and what to read for them: all of it, or its header and each record."""

    hits: list[Hit]
    places: list[BatchPlace]


async def fetch(
    logs: TopicLogs, partition: TopicPartition, key: bytes, hits: Sequence[Hit], position_of: PositionOf | None
) -> Fetched:
    """Read the records of at least one hit. Only the leader has `position_of`.

    Raises: Damaged, UnreadableBatch, UnknownTopic, UnknownPartition, NotLeader, Unavailable.
    """
    wanted = _first_batches(hits)
    places = [place for batch in wanted for place in batch.places]
    found = {} if position_of is None else await logs.key_storage.read_batches(partition, places, position_of)

    records: list[BatchRecord] = []
    count = 0
    size = 0
    for batch in wanted:
        first, *others = [found.get(place, b"") for place in batch.places]
        some = _verified(first, others, batch.hits) if others else await _in_batch(first, batch.hits)
        if some is None:
            some = await _by_offset(logs, partition, key, batch.hits)
        records += some
        count += len(batch.hits)
        size += sum(map(size_of, some))
        if size >= _SIZE_MAX:
            break

    start = logs.records.bounds(partition).log_start_offset
    return Fetched([record for record in records if record.offset >= start and record.key == key], count)


def fetch_nowait(logs: TopicLogs, partition: TopicPartition, hit: Hit, position_of: PositionOf) -> BatchRecord | None:
    """On the leader, read the record of a hit in a small, uncompressed batch.

    Returns None if `fetch` is needed: the batch is of another kind, is not in memory, or has been moved or deleted.
    Raises: UnknownTopic, UnknownPartition, NotLeader.
    """
    is_cheap = hit.record_size and hit.batch_size <= _WASTED_SIZE_MAX
    if not is_cheap or hit.offset < logs.led.bounds(partition).log_start_offset:
        return None
    place = BatchPlace(hit.offset, hit.batch_position, hit.batch_size)
    if (batch := logs.key_storage.read_batch_nowait(partition, place, position_of)) is None:
        return None

    start = batches.HEADER_SIZE + hit.record_position
    records = _verified(batch[: batches.HEADER_SIZE], [batch[start : start + hit.record_size]], [hit])
    return records[0] if records else None


def _first_batches(hits: Sequence[Hit]) -> list[_Batch]:
    wanted = []
    count = 0
    size = 0
    for _, group in groupby(hits, lambda hit: (hit.batch_position, hit.batch_size)):
        batch = _plan(list(group))
        wanted.append(batch)
        count += len(batch.places)
        size += sum([place.size for place in batch.places])
        if count >= COLD_READS_AT_ONCE or size >= _SIZE_MAX:
            break
    return wanted


def _plan(hits: list[Hit]) -> _Batch:
    first = hits[0]
    if not first.record_size or first.batch_size <= _WASTED_SIZE_MAX * len(hits):
        return _Batch(hits, [BatchPlace(first.offset, first.batch_position, first.batch_size)])
    body_position = first.batch_position + batches.HEADER_SIZE
    records = [BatchPlace(hit.offset, body_position + hit.record_position, hit.record_size) for hit in hits]
    return _Batch(hits, [BatchPlace(first.offset, first.batch_position, batches.HEADER_SIZE), *records])


async def _in_batch(batch: bytes, hits: Sequence[Hit]) -> list[BatchRecord] | None:
    """None if these bytes are not the batch that was indexed."""
    if len(batch) != hits[0].batch_size:
        return None
    header = batches.header_at(batch, 0)
    if header.size != len(batch) or not batches.matches_checksum(batch, 0):
        return None

    encoded = []
    try:
        body = await _decompressed(header.compression, batch[batches.HEADER_SIZE :])
        for hit in hits:
            length, position = varint_at(body, hit.record_position)
            encoded.append(body[hit.record_position : position + length])
    except LogMQError, IndexError:
        return None
    return _verified(batch[: batches.HEADER_SIZE], encoded, hits)


async def _decompressed(compression: int, body: bytes) -> bytes:
    """On a thread, if it turns out to be large. Raises: CannotDecompress."""
    if not compression:
        return body
    with suppress(CannotDecompress):
        return decompress(compression, body, READ_SIZE)
    return await asyncio.to_thread(decompress, compression, body, DECOMPRESSED_SIZE_MAX)


def _verified(header: bytes, encoded: Sequence[bytes], hits: Sequence[Hit]) -> list[BatchRecord] | None:
    """Decode records, if they and the header of their batch are as they were when they were indexed."""
    header_crc = crc32c(header)
    checksums = [crc32c(record, header_crc) for record in encoded]
    if len(header) != batches.HEADER_SIZE or checksums != [hit.record_crc for hit in hits]:
        return None
    batch = batches.header_at(header, 0)
    try:
        return [decode_record(record, 0, batch)[0] for record in encoded]
    except MalformedRecord:
        return None


async def _by_offset(logs: TopicLogs, partition: TopicPartition, key: bytes, hits: Sequence[Hit]) -> list[BatchRecord]:
    records: list[BatchRecord] = []
    while hits:
        try:
            chunk = await read(logs, partition, hits[0].offset, 1)
        except OffsetOutOfRange as error:  # retention has deleted it meanwhile
            end = error.log_start_offset
        else:
            end = chunk.next_offset
            inside = [hit for hit in hits if hit.offset < end]
            some = await _in_batch(chunk.data[: hits[0].batch_size], inside) if inside else None
            records += some or await records_at(chunk.data, [hit.offset for hit in inside], key)
        hits = [hit for hit in hits[1:] if hit.offset >= end]
    return records
