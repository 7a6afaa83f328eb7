"""Reads the records that entries lead to.

Positions are only hints. Unless they lead to a batch that matches its checksum, and to a record with the right offset
and key, the record is read by its offset, like any other.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

from msgspec import Struct

from logmq.broker.consuming.chunks import read
from logmq.broker.consuming.index.entries import Hit
from logmq.broker.consuming.keys import records_at
from logmq.broker.consuming.records import size_of
from logmq.broker.topic_logs import TopicLogs
from logmq.errors import LogMQError, OffsetOutOfRange
from logmq.limits import COLD_READS_AT_ONCE, DECOMPRESSED_SIZE_MAX, MIB, READ_SIZE
from logmq.model import TopicPartition
from logmq.records import batches
from logmq.records.compression import decompress, is_small
from logmq.records.records import BatchRecord, decode_record
from logmq.storage.key_storage import BatchPlace, PositionOf

_SIZE_MAX = 2 * MIB
"""One call stops after so many bytes of batches, or of records."""


class Fetched(Struct, frozen=True):
    """The records that still exist for the first `count` hits."""

    records: list[BatchRecord]
    count: int


async def fetch(
    logs: TopicLogs, partition: TopicPartition, key: bytes, hits: Sequence[Hit], position_of: PositionOf | None
) -> Fetched:
    """Read the records of at least one hit. Only the leader has `position_of`.

    Raises: Damaged, UnreadableBatch, UnknownTopic, UnknownPartition, NotLeader, Unavailable.
    """
    groups = _first_batches(hits)
    found = {} if position_of is None else await logs.key_storage.read_batches(partition, list(groups), position_of)

    records: list[BatchRecord] = []
    count = 0
    size = 0
    for place, group in groups.items():
        some = await _by_position(found.get(place, b""), key, group) or await _by_offset(logs, partition, key, group)
        records += some
        count += len(group)
        size += sum(map(size_of, some))
        if size >= _SIZE_MAX:
            break

    start = logs.records.bounds(partition).log_start_offset
    return Fetched([record for record in records if record.offset >= start], count)


def _first_batches(hits: Sequence[Hit]) -> dict[BatchPlace, list[Hit]]:
    groups: dict[BatchPlace, list[Hit]] = {}
    place = None
    size = 0
    for hit in hits:
        if place is None or (hit.batch_position, hit.batch_size) != (place.position, place.size):
            if len(groups) >= COLD_READS_AT_ONCE or size >= _SIZE_MAX:
                break
            place = BatchPlace(hit.offset, hit.batch_position, hit.batch_size)
            groups[place] = []
            size += place.size
        groups[place].append(hit)
    return groups


async def _by_position(batch: bytes, key: bytes, hits: Sequence[Hit]) -> list[BatchRecord] | None:
    """None if these bytes are not the batch that was indexed."""
    if len(batch) != hits[0].batch_size:
        return None
    header = batches.header_at(batch, 0)
    if header.size != len(batch) or not batches.matches_checksum(batch, 0):
        return None

    body = batch[batches.HEADER_SIZE :]
    try:
        if not header.compression or is_small(batch, READ_SIZE):
            body = decompress(header.compression, body, DECOMPRESSED_SIZE_MAX)
        else:
            body = await asyncio.to_thread(decompress, header.compression, body, DECOMPRESSED_SIZE_MAX)
        records = [decode_record(body, hit.record_position, header)[0] for hit in hits]
    except LogMQError:
        return None
    is_right = all(record.offset == hit.offset and record.key == key for record, hit in zip(records, hits, strict=True))
    return records if is_right else None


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
            some = await _by_position(chunk.data[: hits[0].batch_size], key, inside) if inside else None
            records += some or await records_at(chunk.data, [hit.offset for hit in inside], key)
        hits = [hit for hit in hits[1:] if hit.offset >= end]
    return [record for record in records if record.key == key]
