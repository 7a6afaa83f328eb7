"""Keeps a queue's activity and failed jobs in step with its results topic, also across a restart or a failover.

    results topic   | earlier records, read once when somebody asks | later ones, added by their moves |

So loading a queue reads nothing, and a question reads nothing twice. The earlier records are read in two passes: the
one for failures decodes only those, and so is much quicker than the one that counts them all.
"""

from __future__ import annotations

import asyncio
from bisect import bisect_right
from collections.abc import Callable
from contextlib import suppress
from math import inf

from logmq.broker.consuming.chunks import read
from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.letters.dead_letters import DeadLetters
from logmq.broker.queues.records.activity import MINUTE_MS, Activity
from logmq.broker.queues.records.failed_jobs import FailedJobs
from logmq.broker.queues.records.task_counts import TaskCounts
from logmq.broker.queues.state.values import JobResult
from logmq.broker.queues.storing.stored_ends import StoredEnd, jobs_of, stored_end_of
from logmq.errors import Damaged, OffsetOutOfRange, UnknownTopic
from logmq.limits import READ_SIZE
from logmq.model import TopicPartition
from logmq.records import batches
from logmq.records.batches import HEADER_SIZE, BatchHeader
from logmq.records.records import BatchRecord, MalformedRecord, decode_record, record_positions
from logmq.runtime.turns import in_turns
from logmq.wire.jobs import JobId

_FAILED = b'"outcome":"failed"'
_RECORDS_PER_TURN = 200
_REPEAT_DISTANCE = 10_000
"""A move that was repeated after a crash has fewer records than this."""


class _Pass:
    """How far the earlier records have been read."""

    def __init__(self, marker: bytes, consume: Callable[[list[StoredEnd]], None]) -> None:
        self.marker = marker
        """Only the records with these bytes are decoded."""
        self.consume = consume
        self.offset = 0
        self.is_done = False


class Summaries:
    """What the records of one queue add up to. Not thread-safe. Its coroutines raise Unavailable."""

    def __init__(
        self, queue: Queue, dead_letters: DeadLetters, counts: TaskCounts, topic: str, next_move: list[JobResult]
    ) -> None:
        """`next_move` may be in the topic already, if a crash has interrupted it."""
        self.activity = Activity(queue, counts)
        self.failed = FailedJobs(queue, dead_letters)
        self._queue = queue
        self._logs = queue.context.logs
        self._partition = TopicPartition(topic, 0)
        self._end: int | None = None
        """The offset after the earlier records."""
        self._failures = _Pass(_FAILED, self.failed.add_earlier)
        self._counting = _Pass(b"", self._count_once)
        self._counting_lock = asyncio.Lock()
        self._next_move = {_identity(id, one.time_ms, one.key) for one in next_move for id in jobs_of(one)}
        self._seen: list[set[int]] = [set(), set()]
        """The identities of the last records that were counted, in two generations."""
        self._tidied_ms = queue.context.clock.now_ms()

    @property
    def is_counting(self) -> bool:
        """Whether the activity lacks some of the earlier records."""
        return not self._counting.is_done

    # -- later records -------------------------------------------------------------------------------------------------

    async def find_end(self) -> int:
        """Where the earlier records end. Call this before each move."""
        if self._end is None:
            try:
                await self._logs.topics.find(self._partition.topic)
                await self._logs.refresh_bounds([self._partition])
                end = self._logs.records.bounds(self._partition).high_watermark
            except UnknownTopic:
                end = 0
            if self._end is None:  # a move may have begun meanwhile
                self._end = end
        return self._end

    async def add(self, moved: list[list[StoredEnd]]) -> None:
        """Add the batches of a move."""
        async for batch in in_turns(moved, 2):
            self.activity.count(batch)
            self.failed.add(batch)

        now_ms = self._queue.context.clock.now_ms()
        if abs(now_ms - self._tidied_ms) >= MINUTE_MS and not self.failed.lock.locked():
            self._tidied_ms = now_ms
            async with self.failed.lock:
                await self.failed.tidy(self.expired_ms())
            await self.activity.tidy()

    def expired_ms(self) -> int:
        """The time up to which records have expired."""
        return self._queue.context.clock.now_ms() - self._queue.settings.result_retention_ms

    # -- earlier records -----------------------------------------------------------------------------------------------

    async def read_failures(self) -> None:
        """Add the earlier failures. The caller holds the lock of `failed`."""
        await self._read(self._failures, self.expired_ms(), inf)

    async def count_oldest(self) -> None:
        """Count the first of the earlier records, unless that has been done."""
        if not self._counting.offset:
            await self.count_until(-inf)

    async def count_until(self, deadline_s: float) -> None:
        """Go on counting the earlier records, until they are all counted or a monotonic time has come."""
        async with self._counting_lock:
            await self._read(self._counting, max(self.activity.start_ms(), self.expired_ms()), deadline_s)
        if self._counting.is_done:
            self._next_move = set()
            self._seen = [set(), set()]

    def _count_once(self, ends: list[StoredEnd]) -> None:
        older, newer = self._seen
        new = []
        for end in ends:
            identity = _identity(end.id, end.time_ms, end.key)
            if identity not in newer and identity not in older and identity not in self._next_move:
                newer.add(identity)
                new.append(end)
        self.activity.count(new)
        if len(newer) > _REPEAT_DISTANCE:
            self._seen = [newer, set()]

    async def _read(self, reading: _Pass, start_ms: int, deadline_s: float) -> None:
        """Continue a pass over the records after a time. Those that are deleted or damaged are left out."""
        if reading.is_done:
            return
        end = await self.find_end()
        clock = self._queue.context.clock
        try:
            if end and not reading.offset:
                with suppress(Damaged):
                    reading.offset = await self._logs.records.find_timestamp(self._partition, start_ms)
            while reading.offset < end and await self._read_chunk(reading, start_ms, end):
                if reading.offset < end and clock.monotonic() >= deadline_s:
                    return
        except UnknownTopic:
            pass  # somebody has deleted the records
        reading.is_done = True

    async def _read_chunk(self, reading: _Pass, start_ms: int, end: int) -> bool:
        """Returns whether the topic had more. It may be cancelled between two batches."""
        await asyncio.sleep(0)
        offset = reading.offset
        try:
            chunk = await read(self._logs, self._partition, offset, READ_SIZE)
        except OffsetOutOfRange as error:
            reading.offset = max(offset, error.log_start_offset)
            return reading.offset > offset
        except Damaged as error:
            reading.offset = max(offset + 1, error.next_offset)
            return True

        decoded_count = 0
        for position, header in batches.headers(chunk.data):
            if header.base_offset >= end:
                break
            messages = messages_with(reading.marker, header, chunk.data[position : position + header.size])
            ends = list(filter(None, map(stored_end_of, messages)))
            reading.consume([one for one in ends if one.time_ms > start_ms])
            reading.offset = header.next_offset
            if (decoded_count := decoded_count + len(ends)) >= _RECORDS_PER_TURN:
                decoded_count = 0
                await asyncio.sleep(0)
        reading.offset = max(reading.offset, chunk.next_offset)
        return reading.offset > offset


def messages_with(marker: bytes, header: BatchHeader, batch: bytes) -> list[BatchRecord]:
    """The messages in a batch of results that contain these bytes. The broker does not compress its own batches."""
    body = batch[HEADER_SIZE:]
    found_at = -1 if header.compression else body.find(marker)
    if found_at < 0:
        return []

    messages = []
    with suppress(MalformedRecord):
        starts = record_positions(body, header.record_count)
        while 0 <= found_at < starts[-1]:
            message, end = decode_record(body, starts[bisect_right(starts, found_at) - 1], header)
            messages.append(message)
            found_at = body.find(marker, end)
    return messages


def _identity(id: JobId, time_ms: int, key: bytes) -> int:
    """The same for a record before its move, and for each of its copies in the topic."""
    return hash((id, time_ms, key.partition(b"@")[2]))
