"""Rules out most jobs of a search without decoding them, as grep does with a literal that every match must contain.

It never decides that a job matches. What it cannot judge, such as a compressed batch or a deleted message, remains a
candidate.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import AsyncIterator, Sequence
from contextlib import suppress
from operator import itemgetter
from typing import NamedTuple

from logmq.broker.consuming.chunks import read
from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.state.values import Range
from logmq.broker.queues.tools.argument_filter import ArgumentFilter
from logmq.errors import Damaged, OffsetOutOfRange
from logmq.limits import DECOMPRESSED_SIZE_MAX, READ_SIZE
from logmq.model import TopicMetadata, TopicPartition
from logmq.records import batches
from logmq.records.records import BatchRecord, MalformedRecord, decode

_SPAN_COUNT = 8_192
"""The messages of so many offsets are scanned together."""
_SPANS_KEPT_MAX = 64
_READS_MAX = 40
"""In one scan, since messages may be large."""
_EXPONENT_MIN = 10**15
"""From about here on, an equal float is written with an exponent."""

_VERBATIM = re.compile(r"[a-z0-9_@.+-]+")
"""Neither JSON nor the text of a call adds or drops these characters."""
_PART_OF_UUID = re.compile(r"[0-9a-f-]+")
_BARE_UUID = re.compile(r"[0-9a-f]{32}")
_JOB_ID = re.compile(r"[0-9]+-[0-9]+")
_RECORD_ID = re.compile(rb'\{"id":"([0-9]{1,9})-([0-9]{1,18})"')

_ASCII = bytes(range(128))
_FOLDED_TO_ASCII = (0xDF, 0x130, 0x149, 0x17F, 0x1F0, *range(0x1E96, 0x1E9B), 0x1E9E, 0x212A, *range(0xFB00, 0xFB07))
"""The other characters whose `casefold` has ASCII letters, such as the German sharp s."""
_FOLDED = re.compile("|".join(map(chr, _FOLDED_TO_ASCII)).encode())
_ESCAPE = re.compile(rb"\\u([0-9a-f]{4})")


class Needle(NamedTuple):
    """Lower-case ASCII that is in the message of every match or, unless it comes from an argument, in its error."""

    text: bytes
    is_argument: bool = False
    number: re.Pattern[bytes] | None = None
    """Finds the text as a number of its own, since a few digits occur in many uuids."""

    @classmethod
    def of(cls, words: Sequence[str], argument: str | None) -> Needle | None:
        """The best one for a search; None if it has none."""
        value = None if argument is None else ArgumentFilter.parse(argument).value
        if type(value) is int and abs(value) < _EXPONENT_MIN:
            digits = b"%d" % abs(value)
            return cls(digits, True, re.compile(rb"%s(?<!\w%s)(?![\w-])" % (digits, digits)))
        if isinstance(value, str) and (text := _longest_literal(value.casefold())):
            return cls(text, True)
        text = _longest_literal(" ".join([word for word in words if not _JOB_ID.fullmatch(word)]))
        return cls(text) if text else None

    def is_in(self, data: bytes) -> bool:
        """Whether these bytes may have it, in any spelling."""
        if self.number is not None:
            return self.number.search(data) is not None
        lowered = folded = data.lower()
        if self.text in lowered:
            return True
        if b"\\u" in lowered:
            folded = _ESCAPE.sub(_unescaped, lowered)
        for letter in set(_FOLDED.findall(data.translate(None, _ASCII))):
            folded = folded.replace(letter, letter.decode().casefold().encode())
        return folded is not lowered and self.text in folded

    def is_in_message(self, message: BatchRecord) -> bool:
        """The same for the value and the headers of a message."""
        return self.is_in(b" ".join([message.value or b"", *[value or b"" for _, value in message.headers]]))


def _longest_literal(text: str) -> bytes:
    """A uuid may be stored with or without its hyphens."""
    literals = []
    for run in _VERBATIM.findall(text):
        if _BARE_UUID.fullmatch(run):
            literals.append(run[-12:])
        elif _PART_OF_UUID.fullmatch(run):
            literals += run.split("-")
        else:
            literals.append(run)
    longest: str = max(literals, key=len, default="")
    return longest.encode()


def _unescaped(escape: re.Match[bytes]) -> bytes:
    return chr(int(escape[1], 16)).casefold().encode(errors="replace")


class Prefilter:
    """For one page of a search in one queue. Not thread-safe. Its coroutines raise UnknownTopic and Unavailable."""

    def __init__(self, queue: Queue, needle: Needle) -> None:
        self.needle = needle
        self._queue = queue
        self._candidates: dict[tuple[int, int], set[int]] = {}
        """By partition and span, the offsets of the messages that may have the needle."""

    async def candidates(self, index: int, offsets: Sequence[int]) -> set[int]:
        """Those of these jobs of a partition whose messages may have the needle."""
        found = set[int]()
        for span in {offset // _SPAN_COUNT for offset in offsets}:
            if (index, span) not in self._candidates:
                if len(self._candidates) >= _SPANS_KEPT_MAX:
                    self._candidates.clear()
                self._candidates[index, span] = await self._scan(index, span * _SPAN_COUNT)
            if of_span := self._candidates[index, span]:
                found |= of_span.intersection(offsets)
        return found

    async def rule_out_records(self, topic: TopicMetadata, offsets: Range) -> batches.BatchHeader | None:
        """The first batch of a range of the results topic, if no record from its start on can match."""
        first = None
        async for data, end in self._chunks(topic, 0, offsets):
            if await self._may_have_match(data):
                return None
            first = first or batches.header_at(data, 0)
            if end >= offsets.end:
                return first
        return None

    async def _may_have_match(self, records: bytes) -> bool:
        if not self.needle.is_argument and self.needle.is_in(records):
            return True
        ids = _RECORD_ID.findall(records)
        for index in sorted(set(map(itemgetter(0), ids))):
            if await self.candidates(int(index), [int(offset) for partition, offset in ids if partition == index]):
                return True
        return False

    async def _scan(self, index: int, start: int) -> set[int]:
        topic = self._queue.topic()
        span = Range(start, start + _SPAN_COUNT)
        found = set[int]()
        async for data, end in self._chunks(topic, index, span):
            if self.needle.is_in(data):
                found.update(await asyncio.to_thread(self._offsets_with_needle, data))
            start = end
        return found.union(range(start, span.end))

    def _offsets_with_needle(self, data: bytes) -> list[int]:
        offsets: list[int] = []
        for position, header in batches.headers(data):
            if self.needle.is_in(batch := data[position : position + header.size]):
                with suppress(MalformedRecord):  # then a search cannot read the messages either
                    messages = decode(batch, DECOMPRESSED_SIZE_MAX)
                    offsets += [one.offset for one in messages if self.needle.is_in_message(one)]
        return offsets

    async def _chunks(self, topic: TopicMetadata, index: int, offsets: Range) -> AsyncIterator[tuple[bytes, int]]:
        """The batches of a range with the offsets at which they end, up to the first that it cannot judge."""
        if index >= topic.partition_count:
            return
        partition = TopicPartition(topic.name, index)
        start = offsets.start
        for _ in range(_READS_MAX):
            await asyncio.sleep(0)
            try:
                chunk = await read(self._queue.context.logs, partition, start, READ_SIZE, uncommitted=True)
            except (OffsetOutOfRange, Damaged):
                return
            if chunk.is_plain(topic):
                return
            size, start = batches.uncompressed_prefix(chunk.data, start, offsets.end)
            if size:
                yield chunk.data[:size], start
            if not size or start >= offsets.end:
                return
