"""The keys of a chunk's records, and the records that they lead to, without blocking the event loop."""

import asyncio
from bisect import bisect_left
from collections.abc import AsyncIterator, Iterator, Sequence
from itertools import islice

from logmq.errors import LogMQError, UnreadableBatch
from logmq.limits import DECOMPRESSED_SIZE_MAX, KIB, MIB
from logmq.records import batches, compression
from logmq.records.batches import BatchHeader
from logmq.records.compacting import keys_in
from logmq.records.compression import decompress
from logmq.records.finding import by_signature, offsets_of
from logmq.records.records import BatchRecord, decode, record_at
from logmq.runtime.turns import Turns, in_thread

type Keys = list[tuple[int, bytes]]
"""Offsets and keys, in the order of the log. Records without a key are left out."""

_KEY_COUNT = 1_000
"""Keys in one portion, which the event loop handles in about a millisecond."""

_FEW = 4
"""So many records of a batch are searched for one by one, instead of decoding it."""
_SEARCHED_SIZE_MAX = 2 * MIB
"""A batch that the event loop searches in about a millisecond."""
_SKIPPED_COUNT_MAX = 50_000
"""Records that a thread passes over in one step, of some 20 ms."""

_SMALL_SIZE = 16 * KIB
_SMALL_COUNT = 250
"""Records that the event loop decodes in a few milliseconds, even if each has its own batch."""


def is_small(data: bytes) -> bool:
    """Whether these batches are decoded in less time than it takes to hand them to a thread and back."""
    return len(data) <= _SMALL_SIZE and compression.is_small(data, _SMALL_SIZE)


def has_few_records(data: bytes) -> bool:
    """Whether these batches are uncompressed, and their keys are too few to be worth a thread."""
    count = 0
    for _, header in batches.headers(data):
        count += max(1, header.record_count)
        if header.compression or count > _SMALL_COUNT:
            return False
    return len(data) <= _SEARCHED_SIZE_MAX


async def keys_of(data: bytes, only: bytes | None = None) -> AsyncIterator[Keys | UnreadableBatch]:
    """The keys of some batches in portions, and an error in the place of each batch that cannot be decoded.

    With `only`, other keys are left out, and batches that cannot have it are skipped as a whole.
    """
    portions = _portions(data, only)
    if is_small(data) or has_few_records(data):
        for portion in portions:
            yield portion
        await asyncio.sleep(0)  # afterwards, so that other lookups of this turn need not wait for an index
        return
    while some := await in_thread(portions):
        count = 0
        for portion in some:
            yield portion
            count += len(portion) if isinstance(portion, list) else 1
            if count >= _KEY_COUNT:
                count = 0
                await asyncio.sleep(0)


async def records_at(data: bytes, offsets: Sequence[int], key: bytes | None = None) -> list[BatchRecord]:
    """The records of some batches at these ascending offsets, as far as they exist. Raises: UnreadableBatch.

    If their `key` is known, they are found faster.
    """
    found: list[BatchRecord] = []
    turns = Turns(_FEW)
    for position, header in batches.headers(data) if offsets else ():
        if wanted := offsets[bisect_left(offsets, header.base_offset) : bisect_left(offsets, header.next_offset)]:
            await turns.next()
            try:
                found += await _records_in(header, data, position, wanted, key)
            except LogMQError as error:
                raise UnreadableBatch(header.base_offset, header.next_offset, str(error)) from error
        if header.next_offset > offsets[-1]:
            break
    return found


async def _records_in(
    header: BatchHeader, data: bytes, position: int, offsets: Sequence[int], key: bytes | None
) -> list[BatchRecord]:
    end = position + header.size
    if key is not None and len(offsets) <= _FEW and not header.compression and header.size <= _SEARCHED_SIZE_MAX:
        body = data[position + batches.HEADER_SIZE : end]
        found = [record for offset in offsets if (record := by_signature(header, body, offset, key)) is not None]
        if len(found) == len(offsets):
            return found

    batch = data[position:end]
    if is_small(batch):
        return _decoded(batch, offsets)
    return await asyncio.to_thread(_decoded, batch, offsets)


def _decoded(batch: bytes, offsets: Sequence[int]) -> list[BatchRecord]:
    if len(offsets) == 1:
        record = record_at(batch, offsets[0], DECOMPRESSED_SIZE_MAX)
        return [] if record is None else [record]
    wanted = set(offsets)
    return [record for record in decode(batch, DECOMPRESSED_SIZE_MAX) if record.offset in wanted]


def _portions(data: bytes, only: bytes | None) -> Iterator[Keys | UnreadableBatch]:
    for position, header in batches.headers(data):
        try:
            yield from _of_batch(header, data, position, only)
        except LogMQError as error:
            yield UnreadableBatch(header.base_offset, header.next_offset, str(error))


def _of_batch(header: BatchHeader, data: bytes, position: int, only: bytes | None) -> Iterator[Keys]:
    start = position + batches.HEADER_SIZE
    end = position + header.size
    if only is not None:
        if not header.compression and data.find(only, start, end) < 0:  # the usual case, without a copy
            yield []
            return
        body = decompress(header.compression, data[start:end], DECOMPRESSED_SIZE_MAX)
        match_count = body.count(only)
        if not match_count:
            yield []
            return
        if match_count <= _FEW and header.record_count <= _SKIPPED_COUNT_MAX:
            yield [(offset, only) for offset in offsets_of(header, body, only)]
            return

    records = keys_in(data[position:end])
    while some := list(islice(records, _KEY_COUNT)):
        yield [(offset, key) for offset, key, _ in some if key is not None and (only is None or key == only)]
