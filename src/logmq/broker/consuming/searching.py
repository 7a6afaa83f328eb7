r"""Finds records that contain a text: pure functions on chunks, fast where there is no match.

A text that is not in the bytes of a batch is in none of its fields, so most batches are skipped as a whole (compressed
ones after decompression). Only those with a hit are decoded.

Many programs escape letters in JSON: `Garc\u00eda` is found as `García`.
"""

import re
from bisect import bisect_left
from collections.abc import Callable, Collection, Iterator
from typing import NamedTuple

from logmq.broker.consuming.records import NO_TIME
from logmq.errors import LogMQError, UnreadableBatch
from logmq.limits import DECOMPRESSED_SIZE_MAX, SHOWN_BATCH_SIZE_MAX
from logmq.model import TopicMetadata
from logmq.records import batches, frames
from logmq.records.compression import decompress
from logmq.records.records import BatchRecord, decode
from logmq.storage.engine import Chunk
from logmq.wire.searched_messages import without_notes

FIELDS = ("key", "value", "headers")


class Scanned(NamedTuple):
    """The matches in a chunk, and how many records were scanned up to `next_offset`."""

    matches: list[BatchRecord]
    record_count: int
    next_offset: int
    undecoded_count: int = 0
    """Records that were to be searched as they are shown, but could not be decoded."""


class Text:
    """The text to search for, and the fields to search."""

    def __init__(self, text: str, fields: Collection[str], *, ignore_case: bool) -> None:
        self._text = text
        self._fields = frozenset(fields)
        self._is_written_in: Callable[[bytes], bool]
        self._can_be_escaped = not text.isascii() or not _OFTEN_ESCAPED.isdisjoint(text)
        if not ignore_case:
            sought = text.encode()
            self._is_written_in = lambda data: sought in data
        elif text.isascii():
            lowered = text.lower().encode()
            self._is_written_in = lambda data: lowered in data.lower()
        else:  # case folding of other letters does not work on single bytes
            folded = text.casefold()
            self._is_written_in = lambda data: folded in data.decode("utf-8", "replace").casefold()
        self._is_folded = ignore_case and not text.isascii()

    def may_be_in(self, data: bytes) -> bool:
        """Whether any field within these bytes could contain the text."""
        return self._is_folded or (self._can_be_escaped and b"\\" in data) or self._is_written_in(data)

    def _is_in(self, field: bytes) -> bool:
        if self._is_written_in(field):
            return True
        return self._can_be_escaped and b"\\" in field and self._is_written_in(_ESCAPES.sub(_unescaped, field))

    def matches(self, record: BatchRecord) -> bool:
        """Whether one of the fields contains the text. Only a hit is worth removing LogMQ's notes from."""
        return self._is_in_record(record) and self._is_in_record(without_notes(record, self._text))

    def _is_in_record(self, record: BatchRecord) -> bool:
        return any(self._is_in(field) for field in self._given(record) if field)

    def _given(self, record: BatchRecord) -> Iterator[bytes | None]:
        if "value" in self._fields:
            yield record.value
        if "key" in self._fields:
            yield record.key
        if "headers" in self._fields:
            for name, value in record.headers:
                yield name.encode()
                yield value


_OFTEN_ESCAPED = frozenset("/<>&'")
_ESCAPES = re.compile(rb"\\\\|(?:\\u[0-9A-Fa-f]{4})+|\\/")
"""An escaped backslash, which begins no other escape; letters by their numbers; a slash."""


def _unescaped(escape: re.Match[bytes]) -> bytes:
    text = escape[0]
    if text == b"\\/":
        return b"/"
    if text == b"\\\\":
        return text
    return bytes.fromhex(text.replace(b"\\u", b"").decode()).decode("utf-16-be", "replace").encode()


def search(topic: TopicMetadata, chunk: Chunk, offset: int, until: int, text: Text, matches_max: int) -> Scanned:
    """The records of a chunk in `[offset, until)` that contain the text, at most `matches_max`.

    Raises: UnreadableBatch, if that is the batch at `offset`; the search stops before a later one.
    """
    scan = _frames if chunk.is_plain(topic) else _batches
    found: list[BatchRecord] = []
    count = 0
    next_offset = offset
    try:
        for records, passed_count, next_offset in scan(chunk, offset, until, text):  # noqa: B007 - it is read below
            count += passed_count
            for record in records:
                if record.offset < offset or record.offset >= until:
                    continue
                if text.matches(record):
                    found.append(record)
                    if len(found) == matches_max:
                        return Scanned(found, count, record.offset + 1)
    except UnreadableBatch:
        if next_offset == offset:
            raise
    return Scanned(found, count, next_offset)


def _frames(chunk: Chunk, offset: int, until: int, text: Text) -> Iterator[tuple[list[BatchRecord], int, int]]:
    """The frames that may match, how many were scanned, and the offset after them."""
    starts, end = frames.walk(chunk.data)
    count = bisect_left(starts, until - chunk.first_offset)
    if not text.may_be_in(chunk.data):
        yield [], count, chunk.next_offset
        return
    payloads = frames.cut(chunk.data, starts, end)
    records = [
        BatchRecord(chunk.first_offset + start, NO_TIME, None, payload)
        for start, payload in zip(starts, payloads, strict=True)
        if text.may_be_in(payload)
    ]
    yield records, count, chunk.next_offset


def _batches(chunk: Chunk, offset: int, until: int, text: Text) -> Iterator[tuple[list[BatchRecord], int, int]]:
    """For each batch, yield the records that may match, how many were scanned, and the offset after them."""
    size = 0
    for position, header in batches.headers(chunk.data):
        if header.next_offset <= offset:
            continue
        if header.base_offset >= until:
            break
        if size >= SHOWN_BATCH_SIZE_MAX:  # a compressed chunk may have gigabytes; the rest is for the next call
            return
        data = chunk.data[position : position + header.size]
        is_partial = header.base_offset < offset or header.next_offset > until  # its first records may even be deleted
        try:
            body = decompress(header.compression, data[batches.HEADER_SIZE :], DECOMPRESSED_SIZE_MAX)
            records = list(decode(data, DECOMPRESSED_SIZE_MAX)) if is_partial or text.may_be_in(body) else []
        except LogMQError as error:
            raise UnreadableBatch(header.base_offset, header.next_offset, str(error)) from error
        size += len(body)
        count = sum(offset <= record.offset < until for record in records) if is_partial else header.record_count
        yield records, count, header.next_offset
    yield [], 0, max(offset, chunk.next_offset)
