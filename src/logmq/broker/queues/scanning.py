"""Finds the jobs in a chunk of a topic, with their keys and job headers. Batches without either are not decoded."""

from __future__ import annotations

import asyncio
from bisect import bisect_left
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import suppress
from itertools import islice
from typing import NamedTuple, TypeAlias

from logmq.broker.queues.reading import Window
from logmq.broker.queues.split import Split, body_of, reason_for
from logmq.broker.queues.state import Range
from logmq.errors import InvalidJobHeader, UnreadableBatch
from logmq.limits import DECOMPRESSED_SIZE_MAX
from logmq.records.batches import CONTROL, BatchHeader
from logmq.records.compression import CannotDecompress
from logmq.records.job_headers import may_have_job_headers, may_have_priorities, read_job_headers
from logmq.records.records import BatchRecord, MalformedRecord, decode

_INLINE_COUNT_MAX = 500
"""Records that are decoded on the event loop, in some 5 ms."""
_STEP_COUNT = 500
_RUN_COUNT = 200
"""Items in a step, and messages in an item. A single compressed batch can have millions of messages."""
_DUE_MAX_MS = 253_402_300_799_999
"""The end of the year 9999, after which clients cannot show a date."""


class Run(NamedTuple):
    """Consecutive messages that are ready at once."""

    offsets: Sequence[int]
    time_ms: int

    @property
    def first_offset(self) -> int:
        """That of the first message."""
        return self.offsets[0]

    @property
    def next_offset(self) -> int:
        """Where reading continues after them."""
        return self.offsets[-1] + 1


class Message(NamedTuple):
    """A message that needs a closer look. With an `error`, its job can never run."""

    first_offset: int
    time_ms: int
    key: bytes | None
    due_ms: int | None = None
    dedup_id: bytes | None = None
    priority: int = 0
    error: str = ""

    @property
    def next_offset(self) -> int:
        """Where reading continues after it."""
        return self.first_offset + 1


Found: TypeAlias = Run | Message | UnreadableBatch


async def scan(window: Window, unread: Range, *, needs_keys: bool) -> AsyncIterator[tuple[list[Found], int]]:
    """What a chunk has in a range that ends between two batches: in steps, each with the offset after it."""
    items = _examine(window, unread, needs_keys)
    takes_long = _takes_long(window, needs_keys)
    while True:
        some = islice(items, _STEP_COUNT)
        found = await asyncio.to_thread(list, some) if takes_long else list(some)
        if len(found) < _STEP_COUNT:
            yield found, window.chunk.next_offset
            return
        yield found, found[-1].next_offset


async def has_priorities(window: Window) -> bool:
    """Whether any message in a chunk may have a priority."""
    if may_have_priorities(window.chunk.data):
        return True
    compressed = [(position, header) for position, header in window.headers if header.compression]
    if sum([header.record_count for _, header in compressed]) <= _INLINE_COUNT_MAX:
        return _have_priorities(window, compressed)
    return await asyncio.to_thread(_have_priorities, window, compressed)


def _have_priorities(window: Window, compressed: list[tuple[int, BatchHeader]]) -> bool:
    for position, header in compressed:
        with suppress(MalformedRecord, CannotDecompress):
            batch = window.chunk.data[position : position + header.size]
            if may_have_priorities(body_of(header, batch, DECOMPRESSED_SIZE_MAX)):
                return True
    return False


def _takes_long(window: Window, needs_keys: bool) -> bool:
    """Whether `_examine` may have to decode or decompress so many records that other clients would notice."""
    if sum([header.record_count for _, header in window.headers]) <= _INLINE_COUNT_MAX:
        return False
    is_compressed = any(header.compression for _, header in window.headers)
    return needs_keys or is_compressed or may_have_job_headers(window.chunk.data)


def _examine(window: Window, unread: Range, needs_keys: bool) -> Iterator[Found]:
    """It may run on any thread."""
    cursor, end = unread
    if window.is_plain:
        if offsets := [offset for offset in window.offsets if cursor <= offset < end]:
            yield Run(offsets, window.commit_time_ms(offsets[0]))
        return
    data = window.chunk.data
    may_need_records = needs_keys or may_have_job_headers(data)
    for position, header in window.headers:
        if header.attributes & CONTROL or not header.record_count or not cursor < header.next_offset <= end:
            continue
        first = max(cursor, header.base_offset)
        has_gaps = header.record_count <= header.last_offset_delta
        if may_need_records or has_gaps or header.compression:
            try:
                body = body_of(header, data[position : position + header.size], DECOMPRESSED_SIZE_MAX)
                if needs_keys or has_gaps or may_have_job_headers(body):
                    yield from _messages(Split(header, body), first)
                    continue
            except (MalformedRecord, CannotDecompress) as error:
                yield UnreadableBatch(first, header.next_offset, str(error))
                continue
        yield from _runs(header, first)


def _runs(header: BatchHeader, first: int) -> Iterator[Run]:
    for start in range(first, header.next_offset, _RUN_COUNT):
        yield Run(range(start, min(start + _RUN_COUNT, header.next_offset)), header.max_timestamp_ms)


def _messages(split: Split, first: int) -> Iterator[Message]:
    for start in range(bisect_left(split.offsets, first), len(split.offsets), _STEP_COUNT):
        part = split.part(list(split.offsets[start : start + _STEP_COUNT]))
        batch = part.batch
        malformed = part.malformed
        messages = list(map(_message, decode(batch, len(batch)))) if batch else []
        messages += [Message(offset, -1, None, error=reason_for(error)) for offset, error in malformed.items()]
        yield from sorted(messages) if malformed else messages


def _message(record: BatchRecord) -> Message:
    sent_ms = max(0, record.timestamp_ms)
    try:
        due_ms, dedup_id, priority = read_job_headers(record.headers, sent_ms)
    except InvalidJobHeader as error:
        return Message(record.offset, sent_ms, None, error=str(error))
    return Message(record.offset, sent_ms, record.key, due_ms and min(due_ms, _DUE_MAX_MS), dedup_id, priority)
