"""Rules out most jobs of a search without decoding them, as grep does with a literal that every match must contain.

It never decides that a job matches. What it cannot judge, such as a compressed batch or a deleted message, remains a
candidate.

That literal is the *needle* (needle.py). Messages are scanned in *spans*, which are aligned ranges of offsets.
"""

import asyncio
import re
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import suppress
from itertools import compress

import msgspec

from logmq.broker.consuming.chunks import read
from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.state.values import Range
from logmq.broker.queues.tools.needle import Needle
from logmq.errors import Damaged, OffsetOutOfRange
from logmq.limits import DECOMPRESSED_SIZE_MAX, READ_SIZE
from logmq.model import TopicMetadata, TopicPartition
from logmq.records import batches
from logmq.records.records import MalformedRecord, decode

_SPAN_COUNT = 8_192
_LETTER_SPAN_COUNT = 256
"""So many jobs, or dead letters with their tracebacks, are scanned together."""
_SPANS_KEPT_MAX = 64
_READS_MAX = 40
"""In one scan, since messages may be large."""

_RECORD_ID = re.compile(rb'\{"id":"((?:0|[1-9][0-9]{0,8})-(?:0|[1-9][0-9]{0,17}))","outcome"')
"""The start of the JSON of a `JobRecord`, with the job's id as its group."""
_ERROR = b',"error":"'
"""The start of the error in the JSON of a `JobRecord`."""
_STRING = re.compile(rb'(?:[^"\\]+|\\.)*')
"""The text of a JSON string, up to its closing quote."""


class Prefilter:
    """For one page of a search in one queue. Not thread-safe. Its coroutines raise UnknownTopic and Unavailable."""

    def __init__(self, queue: Queue, needle: Needle) -> None:
        self.needle = needle
        self._queue = queue
        self._candidates: dict[tuple[int, int, int], set[int]] = {}
        """By topic, partition and span, the offsets of the messages that may have the needle."""

    async def candidates(self, index: int, offsets: Sequence[int], letters: TopicMetadata | None = None) -> set[int]:
        """The given offsets of a partition whose messages may have the needle.

        The partition is one of the queue's topic, or of the dead-letter topic `letters`.
        """
        topic = letters or self._queue.topic()
        span_length = _SPAN_COUNT if letters is None else _LETTER_SPAN_COUNT
        found = set[int]()
        for span in {offset // span_length for offset in offsets}:
            key = topic.id, index, span
            if key not in self._candidates:
                if len(self._candidates) >= _SPANS_KEPT_MAX:
                    self._candidates.clear()  # this bounds the memory; a span that is needed again is scanned again
                start = span * span_length
                self._candidates[key] = await self._scan(topic, index, Range(start, start + span_length))
            of_span = self._candidates[key]
            if of_span:
                found |= of_span.intersection(offsets)
        return found

    async def records(self, topic: TopicMetadata, offsets: Range) -> tuple[list[int], batches.BatchHeader | None]:
        """The offsets of the records in a range of the results topic that may match, and the header of its first batch.

        A record may match if its error or its job's message may have the needle, or if it could not be examined. The
        first batch is examined whole, so some offsets may be before the range. The header is None if nothing was read.
        """
        first_header = None
        found: list[int] = []
        examined_end = offsets.start
        async for data, end in self._chunks(topic, 0, offsets):
            first_header = first_header or batches.header_at(data, 0)
            jobs = await self._candidate_jobs(_RECORD_ID.findall(data))
            if jobs or self._is_in_error(data):
                found += self._records_of(data, jobs)
            examined_end = end
        found = [offset for offset in found if offset < offsets.end]
        unexamined = range(examined_end, offsets.end)
        return [*found, *unexamined], first_header

    async def _candidate_jobs(self, ids: list[bytes]) -> set[bytes]:
        """The given job ids, such as `0-17`, whose messages may have the needle."""
        # Parsing all ids as one JSON array is faster than parsing each: `0-17` and `1-4` become `[0,17,1,4]`.
        numbers = msgspec.json.decode(b"[%s]" % b",".join(ids).replace(b"-", b","))
        indexes = numbers[::2]
        offsets = numbers[1::2]

        found = set[bytes]()
        distinct_indexes = set(indexes)
        for index in distinct_indexes:
            of_partition = offsets
            if len(distinct_indexes) > 1:
                of_partition = list(compress(offsets, map(index.__eq__, indexes)))
            candidates = await self.candidates(index, of_partition)
            found.update([b"%d-%d" % (index, offset) for offset in candidates])
        return found

    def _is_in_error(self, records: bytes) -> bool:
        """Whether the error of any of these undecoded records may have the needle."""
        if self.needle.is_argument:
            return False
        # Each part but the first begins with the text of an error, which ends at the first unescaped quote.
        errors = {_STRING.match(rest)[0] for rest in records.split(_ERROR)[1:]}  # type: ignore[index]  # it always matches
        return bool(errors) and self.needle.is_in(b" ".join(errors))

    def _records_of(self, data: bytes, jobs: set[bytes]) -> Iterator[int]:
        """The offsets of the records of these jobs, and of those whose errors may have the needle."""
        for position, header in batches.headers(data):
            # After the bytes before the first record, the parts alternate: a job's id, and then the rest of its record.
            _, *parts = _RECORD_ID.split(data[position : position + header.size])
            ids, texts = parts[::2], parts[1::2]
            offsets = range(header.base_offset, header.next_offset)
            if len(ids) == len(offsets):
                for offset, id, text in zip(offsets, ids, texts, strict=True):
                    if id in jobs or self._is_in_error(text):
                        yield offset
            elif ids:  # the batch has other messages too, so the offsets of the records cannot be told
                yield from offsets

    async def _scan(self, topic: TopicMetadata, index: int, span: Range) -> set[int]:
        """The offsets in a span whose messages may have the needle, including all offsets that cannot be examined."""
        examined_end = span.start
        found = set[int]()
        async for data, end in self._chunks(topic, index, span):
            if self.needle.is_in(data):
                found.update(await asyncio.to_thread(self._offsets_with_needle, data))
            examined_end = end
        if topic.name == self._queue.state.topic:  # compaction may have removed messages that are still in bundles
            found |= await self._queue.context.queue_reader.copied_offsets(index, span)
        return found.union(range(examined_end, span.end))

    def _offsets_with_needle(self, data: bytes) -> list[int]:
        """The offsets of the messages in these batches that may have the needle."""
        offsets: list[int] = []
        for position, header in batches.headers(data):
            batch = data[position : position + header.size]
            if self.needle.is_in(batch):
                with suppress(MalformedRecord):  # then a search cannot read the messages either
                    messages = decode(batch, DECOMPRESSED_SIZE_MAX)
                    offsets += [one.offset for one in messages if self.needle.is_in_message(one)]
        return offsets

    async def _chunks(self, topic: TopicMetadata, index: int, offsets: Range) -> AsyncIterator[tuple[bytes, int]]:
        """Yield the bytes of the batches in a range, a read at a time, each with the offset after them.

        It stops early after `_READS_MAX` reads, or at data that is compressed, plain, deleted or damaged.
        """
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
            size, start = batches.uncompressed_prefix(chunk.data, start, offsets.end)  # `start` moves past that prefix
            if size:
                yield chunk.data[:size], start
            if not size or start >= offsets.end:
                return
