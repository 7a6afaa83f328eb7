"""Rules out most jobs of a search without decoding them, as grep does with a literal that every match must contain.

It never decides that a job matches. What it cannot judge, such as a compressed batch or a deleted message, remains a
candidate.
"""

import asyncio
import re
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import suppress
from itertools import compress
from typing import NamedTuple

import msgspec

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
_LETTER_SPAN_COUNT = 256
"""So many jobs, or dead letters with their tracebacks, are scanned together."""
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
_RECORD_ID = re.compile(rb'\{"id":"((?:0|[1-9][0-9]{0,8})-(?:0|[1-9][0-9]{0,17}))","outcome"')
_ERROR = b',"error":"'
"""The start of the error in the JSON of a `JobRecord`."""
_STRING = re.compile(rb'(?:[^"\\]+|\\.)*')

_ASCII = bytes(range(128))
_FOLDED_TO_ASCII = (0xDF, 0x130, 0x149, 0x17F, 0x1F0, *range(0x1E96, 0x1E9B), 0x1E9E, 0x212A, *range(0xFB00, 0xFB07))
"""The other characters whose `casefold` has ASCII letters, such as the German sharp s."""
_FOLDED = re.compile("|".join(map(chr, _FOLDED_TO_ASCII)).encode())
_ESCAPE = re.compile(rb"\\u([0-9a-f]{4})")


class Needle(NamedTuple):
    """Lower-case ASCII that is in the message of every match or, unless `is_argument`, in its error."""

    text: bytes
    is_argument: bool = False
    number: re.Pattern[bytes] | None = None
    """Finds the text as a number of its own, since a few digits occur in many uuids."""

    @classmethod
    def of(cls, words: Sequence[str], argument: str | None, tree: str | None = None) -> Needle | None:
        """The best one for a search; None if it has none."""
        value = None if argument is None else ArgumentFilter.parse(argument).value
        if type(value) is int and abs(value) < _EXPONENT_MIN:
            digits = b"%d" % abs(value)
            return cls(digits, True, re.compile(rb"%s(?<!\w%s)(?![\w-])" % (digits, digits)))
        if isinstance(value, str) and (text := _longest_literal(value.casefold())):
            return cls(text, True)
        if text := _longest_literal(" ".join([word for word in words if not _JOB_ID.fullmatch(word)])):
            return cls(text)
        return None if tree is None else cls(tree.encode(), True)

    def is_in(self, data: bytes) -> bool:
        """Whether these bytes may have it, in any spelling."""
        if self.number is not None:
            return self.number.search(data) is not None
        lowered = folded = data.lower()
        if self.text in lowered:
            return True
        if _ESCAPE.search(lowered):
            folded = _ESCAPE.sub(_unescaped, lowered)
        for letter in set(_FOLDED.findall(data.translate(None, _ASCII))):
            folded = folded.replace(letter, letter.decode().casefold().encode())
        return folded is not lowered and self.text in folded

    def is_in_message(self, message: BatchRecord) -> bool:
        """Whether the value or the headers of a message may contain the needle, in any spelling."""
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
        self._candidates: dict[tuple[int, int, int], set[int]] = {}
        """By topic, partition and span, the offsets of the messages that may have the needle."""

    async def candidates(self, index: int, offsets: Sequence[int], letters: TopicMetadata | None = None) -> set[int]:
        """The given messages of a partition that may have the needle. `letters` is a dead-letter topic."""
        topic = letters or self._queue.topic()
        count = _SPAN_COUNT if letters is None else _LETTER_SPAN_COUNT
        found = set[int]()
        for span in {offset // count for offset in offsets}:
            if (key := (topic.id, index, span)) not in self._candidates:
                if len(self._candidates) >= _SPANS_KEPT_MAX:
                    self._candidates.clear()
                self._candidates[key] = await self._scan(topic, index, Range(span * count, (span + 1) * count))
            if of_span := self._candidates[key]:
                found |= of_span.intersection(offsets)
        return found

    async def records(self, topic: TopicMetadata, offsets: Range) -> tuple[list[int], batches.BatchHeader | None]:
        """The records in a range of the results topic that may match, and its first batch, which is examined whole."""
        first = None
        found: list[int] = []
        start = offsets.start
        async for data, end in self._chunks(topic, 0, offsets):
            first = first or batches.header_at(data, 0)
            jobs = await self._candidate_jobs(_RECORD_ID.findall(data))
            if jobs or self._is_in_error(data):
                found += self._records_of(data, jobs)
            start = end
        return [*[offset for offset in found if offset < offsets.end], *range(start, offsets.end)], first

    async def _candidate_jobs(self, ids: list[bytes]) -> set[bytes]:
        """The given jobs whose messages may have the needle. It is faster to parse all ids in one call."""
        numbers = msgspec.json.decode(b"[%s]" % b",".join(ids).replace(b"-", b","))
        indexes, offsets = numbers[::2], numbers[1::2]
        found = set[bytes]()
        for index in (distinct := set(indexes)):
            of_partition = offsets if len(distinct) == 1 else list(compress(offsets, map(index.__eq__, indexes)))
            found.update([b"%d-%d" % (index, offset) for offset in await self.candidates(index, of_partition)])
        return found

    def _is_in_error(self, records: bytes) -> bool:
        if self.needle.is_argument:
            return False
        errors = {_STRING.match(rest)[0] for rest in records.split(_ERROR)[1:]}  # type: ignore[index]  # it always matches
        return bool(errors) and self.needle.is_in(b" ".join(errors))

    def _records_of(self, data: bytes, jobs: set[bytes]) -> Iterator[int]:
        """The offsets of the records of these jobs, and of those whose errors may have the needle."""
        for position, header in batches.headers(data):
            _, *parts = _RECORD_ID.split(data[position : position + header.size])
            ids, texts = parts[::2], parts[1::2]
            offsets = range(header.base_offset, header.next_offset)
            if len(ids) == len(offsets):
                for offset, id, text in zip(offsets, ids, texts, strict=True):
                    if id in jobs or self._is_in_error(text):
                        yield offset
            elif ids:  # the batch has other messages too
                yield from offsets

    async def _scan(self, topic: TopicMetadata, index: int, span: Range) -> set[int]:
        start = span.start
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
            except OffsetOutOfRange, Damaged:
                return
            if chunk.is_plain(topic):
                return
            size, start = batches.uncompressed_prefix(chunk.data, start, offsets.end)
            if size:
                yield chunk.data[:size], start
            if not size or start >= offsets.end:
                return
