"""Searches decoded records: the stored bytes of formats such as Avro contain neither field names nor digits."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

from msgspec.structs import replace

from logmq.broker.consuming.records import records_in
from logmq.broker.consuming.searching import Scanned, Text, search
from logmq.limits import SHOWN_BATCH_SIZE_MAX
from logmq.model import TopicMetadata
from logmq.protocols.http.context import HttpContext
from logmq.protocols.http.records.stored_records import RecordView, encodings_of
from logmq.records.batches import HEADER_SIZE, headers
from logmq.records.compression import CannotDecompress, decompress
from logmq.records.records import BatchRecord
from logmq.storage.engine import Chunk

if TYPE_CHECKING:
    from logmq.payloads.fields import DecodedPayload

_AT_ONCE = 500
"""Records that are decoded together, and share one size limit."""
_SLICE_COUNT_MAX = 100_000
"""Records that are taken from a chunk at a time: a compressed one may have many millions."""
_AS_STORED = frozenset({None, "text", "json", "binary"})


async def search_decoded(
    context: HttpContext,
    topic: TopicMetadata,
    chunk: Chunk,
    offset: int,
    until: int,
    text: Text,
    matches_max: int,
    view: RecordView,
) -> Scanned:
    """Find a chunk's records in `[offset, until)` whose stored or decoded keys or values contain the text.

    It stops after `matches_max` matches. Raises: UnreadableBatch.
    """
    decoder, encodings = await context.decoder(), encodings_of(topic, view)
    data = chunk.data if chunk.is_plain(topic) else await asyncio.to_thread(_uncompressed, chunk.data)
    if data is not None and decoder.shows_what_is_stored(data, *encodings):
        return await asyncio.to_thread(search, topic, chunk, offset, until, text, matches_max)
    records, next_offset = await asyncio.to_thread(
        records_in, topic, chunk, offset, count_max=_SLICE_COUNT_MAX, size_max=SHOWN_BATCH_SIZE_MAX
    )
    records = [record for record in records if record.offset < until]
    found: list[BatchRecord] = []
    undecoded_count = 0
    for start in range(0, len(records), _AT_ONCE):
        some = records[start : start + _AT_ONCE]
        hidden = await asyncio.to_thread(decoder.hidden, some, *encodings)
        decoded = dict(zip([each.offset for each in hidden], await decoder.decode(hidden, *encodings), strict=True))
        undecoded_count += sum(1 for key, value in decoded.values() if key.problem or value.problem)
        found += await asyncio.to_thread(_matches, some, decoded, text)
        if len(found) >= matches_max:
            last = found[matches_max - 1].offset
            count = sum(record.offset <= last for record in records)
            return Scanned(found[:matches_max], count, last + 1, undecoded_count)
    return Scanned(found, len(records), next_offset, undecoded_count)


def _matches(
    records: Sequence[BatchRecord], decoded: Mapping[int, tuple[DecodedPayload, DecodedPayload]], text: Text
) -> list[BatchRecord]:
    """The records that contain the text as stored or as decoded; `decoded` is by offset."""

    def is_shown_with_it(record: BatchRecord) -> bool:
        key, value = decoded[record.offset]
        return text.matches(replace(record, key=_text(key), value=_text(value)))

    return [each for each in records if text.matches(each) or (each.offset in decoded and is_shown_with_it(each))]


def _text(field: DecodedPayload) -> bytes | None:
    """The decoded field; None if it equals the stored bytes."""
    return None if field.encoding in _AS_STORED else bytes(field.value)


def _uncompressed(data: bytes) -> bytes | None:
    """The records of these batches; None if they are invalid or too large."""
    bodies = bytearray()
    for position, header in headers(data):
        body = data[position + HEADER_SIZE : position + header.size]
        try:
            bodies += decompress(header.compression, body, max(0, SHOWN_BATCH_SIZE_MAX - len(bodies)))
        except CannotDecompress:
            return None
    return bytes(bodies)
