"""Keeps a queue's summary in step with its records. Each move stores its counts in the row that completes it.

A results topic may have records that were stored without being counted, by releases up to 0.7. Those are *gaps* in the
summary's coverage, and are read when somebody first asks. That takes two passes: the one for failed jobs decodes only
those, and so is much quicker than the one that counts them all and stores how far it has come.

The *coverage* has those gaps, and the `end` of the topic up to which all other records are counted. It is *outdated*
if such a release may have stored more records since. These gaps are in the results topic, not in the queue's topic.
"""

import asyncio
from bisect import bisect_right
from collections.abc import AsyncGenerator, Iterator
from contextlib import aclosing, suppress
from math import inf

from msgspec.structs import replace

from logmq.broker.consuming.chunks import read
from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.letters.dead_letters import DeadLetters
from logmq.broker.queues.records.activity import MINUTE_MS, Activity
from logmq.broker.queues.records.failed_jobs import FailedJobs
from logmq.broker.queues.records.results_topic import ResultsTopic
from logmq.broker.queues.state.summary import Coverage, SummaryUpdate
from logmq.broker.queues.state.values import JobResult, Place, Range
from logmq.broker.queues.storing.stored_ends import StoredEnd, jobs_of, stored_end_of
from logmq.errors import Damaged, OffsetOutOfRange, UnknownTopic
from logmq.limits import READ_SIZE
from logmq.model import TopicPartition
from logmq.records import batches
from logmq.records.batches import HEADER_SIZE, BatchHeader
from logmq.records.records import BatchRecord, MalformedRecord, decode_record, record_positions
from logmq.runtime.turns import in_turns

_FAILED = b'"outcome":"failed"'
"""The bytes by which the record of a failed job is found without decoding it."""
_RECORDS_PER_TURN = 200
_REPEAT_DISTANCE = 10_000
"""A move that was repeated after a crash has fewer records than this."""

type _Step = tuple[list[StoredEnd], int]
"""Some records, and the offset after them."""


class Summaries:
    """What the records of one queue add up to. Not thread-safe. Its coroutines raise Unavailable."""

    def __init__(
        self, queue: Queue, dead_letters: DeadLetters, topic: ResultsTopic, next_move: list[JobResult]
    ) -> None:
        """`next_move` has the results of the queue's next move, which a crash may have left in the topic already."""
        self.activity = Activity(queue)
        self.failed = FailedJobs(queue, dead_letters)

        self._queue = queue
        self._logs = queue.context.logs
        self._topic = topic
        self._partition = TopicPartition(topic.name, 0)
        self._summary = queue.state.summary

        self._end: int | None = None
        """The result of `find_end`, once it is known."""
        self._failures_end = 0
        """How far the gaps have been read for failed jobs."""
        self._next_move = {_identity(id, one.time_ms, one.key) for one in next_move for id in jobs_of(one)}
        """The identities of the records that the first move counts, so that counting the gaps skips them."""
        self._seen: list[set[int]] = []
        """The identities of the last records that were counted, in two generations."""
        self._tidied_ms = queue.context.clock.now_ms()
        """When `tidy` has last done its work."""

    @property
    def is_counting(self) -> bool:
        """Whether the activity lacks some of the earlier records."""
        return self._summary.coverage.is_outdated or bool(self._summary.coverage.gaps)

    # -- later records -------------------------------------------------------------------------------------------------

    async def find_end(self) -> int:
        """The offset at which the results topic ended when the queue was loaded; 0 if there was no such topic.

        Only the first call looks it up, so call this before a move appends anything.
        """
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

    async def note_gap(self) -> None:
        """If an earlier release may have stored records without counting them, note their offsets as a gap.

        That change has to be stored before a move adds to the topic.
        """
        if not self._summary.coverage.is_outdated:
            return
        end = await self.find_end()
        if (coverage := self._summary.coverage).is_outdated:  # unless another call has noted the gap meanwhile
            gaps = [gap for gap in (*coverage.gaps, Range(coverage.end, end)) if gap.start < gap.end <= end]
            self._queue.update_summary(SummaryUpdate(coverage=Coverage(end, tuple(gaps))))

    async def add(self, moved: list[list[StoredEnd]], stored: Range | None) -> SummaryUpdate:
        """Count the batches of a move, and return the update of the summary, which the caller must apply at once.

        `stored` has the offsets that the move has appended to the topic; None if it has appended nothing.
        """
        cells = []
        async for batch in in_turns(moved, 2):
            chain_ids = self.failed.add(batch)
            cells += self.activity.cells_of(batch, chain_ids)

        coverage = None
        if stored is not None:  # a gap beyond these offsets was in a topic that has been deleted
            gaps = [gap for gap in self._summary.coverage.gaps if gap.end <= stored.start]
            coverage = Coverage(stored.end, tuple(gaps))
        return SummaryUpdate(cells=self.activity.add(cells), coverage=coverage)

    async def tidy(self, interval_ms: int = MINUTE_MS) -> None:
        """Drop what no longer counts, once in an interval. Call this between two moves."""
        now_ms = self._queue.context.clock.now_ms()
        # The date may have been set back.
        if abs(now_ms - self._tidied_ms) >= interval_ms and not self.failed.lock.locked():
            self._tidied_ms = now_ms
            async with self.failed.lock:
                await self.failed.tidy(self.expired_ms())
                await self.activity.tidy()

    def expired_ms(self) -> int:
        """The time up to which records have expired."""
        return self._topic.expired_ms()

    # -- earlier records -----------------------------------------------------------------------------------------------

    async def read_failures(self) -> None:
        """Read the records of failed jobs in the gaps, and add them to `failed`, whose lock the caller holds."""
        await self.note_gap()
        for gap in self._summary.coverage.gaps:
            unread = Range(max(gap.start, self._failures_end), gap.end)
            async with aclosing(self._read(unread, _FAILED, self.expired_ms())) as steps:
                async for ends, offset in steps:
                    self.failed.add(ends, are_earlier=True)
                    self._failures_end = offset

    async def count_oldest(self) -> None:
        """Count one step of the records in the gaps, the oldest first."""
        # With a deadline that has passed, the counting stops after its first step.
        await self.count_until(-inf)

    async def count_until(self, deadline_s: float) -> None:
        """Go on counting the earlier records, until they are all counted or a monotonic time has come."""
        if self.is_counting:
            async with self.failed.lock:
                # Failures come first. Counting skips the records older than a day, and then removes their gap.
                await self.read_failures()
                await self._count_gaps(deadline_s)
        if not self.is_counting:  # only the counting of gaps needs these
            self._next_move = set()
            self._seen = []

    async def _count_gaps(self, deadline_s: float) -> None:
        """Count the records in the gaps, until none is left or a monotonic time has come."""
        for gap in self._summary.coverage.gaps:
            start_ms = max(self.activity.start_ms(), self.expired_ms())
            # Every record contains the empty marker.
            async with aclosing(self._read(gap, marker=b"", start_ms=start_ms)) as steps:
                async for ends, offset in steps:
                    self._count_earlier(ends, offset)
                    if self._queue.context.clock.monotonic() >= deadline_s or not self.is_counting:
                        return

    def _count_earlier(self, ends: list[StoredEnd], offset: int) -> None:
        """Count some records of a gap, and remove all offsets before `offset` from the gaps.

        A move that was repeated after a crash has stored its records twice. So a record is skipped if it was seen a
        moment ago, or if the first move after the load counts it.
        """
        self._seen = self._seen or [set(), set()]
        older, newer = self._seen
        new = []
        for end in ends:
            identity = _identity(end.id, end.time_ms, end.key)
            if identity not in newer and identity not in older and identity not in self._next_move:
                newer.add(identity)
                new.append(end)
        if len(newer) > _REPEAT_DISTANCE:  # forget the older generation, which bounds the memory
            self._seen = [newer, set()]

        chain_ids = self.failed.add(new, are_earlier=True)
        cells = self.activity.add_earlier(self.activity.cells_of(new, chain_ids))

        coverage = self._summary.coverage
        gaps = [Range(max(gap.start, offset), gap.end) for gap in coverage.gaps if gap.end > offset]
        self._queue.update_summary(SummaryUpdate(cells=cells, coverage=replace(coverage, gaps=tuple(gaps))))

    async def _read(self, offsets: Range, marker: bytes, start_ms: int) -> AsyncGenerator[_Step]:
        """Yield the records in a range that contain the bytes `marker` and are newer than `start_ms`, in steps.

        Deleted and damaged records are skipped. The last step has no records and the end of the range, so that the
        caller gets past the whole range in any case.
        """
        offset, end = offsets
        if offset >= end:
            return
        with suppress(UnknownTopic):  # somebody has deleted the records
            await self.find_end()  # which also finds the topic on another broker
            with suppress(Damaged):
                offset = max(offset, await self._logs.records.find_timestamp(self._partition, start_ms))
            while offset < end:
                data, next_offset = await self._read_chunk(offset)
                if next_offset <= offset:  # the topic has nothing more to read
                    break
                for ends, reached in _steps_in(data, Range(offset, end), marker):
                    yield [one for one in ends if one.time_ms > start_ms], reached
                    await asyncio.sleep(0)
                offset = next_offset
        yield [], end

    async def _read_chunk(self, offset: int) -> tuple[bytes, int]:
        """Read some batches, and return them with the next offset. Deleted or damaged data is skipped."""
        try:
            chunk = await read(self._logs, self._partition, offset, READ_SIZE)
        except OffsetOutOfRange as error:
            return b"", error.log_start_offset
        except Damaged as error:
            return b"", max(offset + 1, error.next_offset)
        return chunk.data, chunk.next_offset


def _steps_in(data: bytes, offsets: Range, marker: bytes) -> Iterator[_Step]:
    """Yield the records that contain `marker` in the batches `data`, as many at a time as one turn should decode."""
    ends: list[StoredEnd] = []
    reached = offsets.start
    for position, header in batches.headers(data):
        if header.base_offset >= offsets.end:
            break
        if len(ends) >= _RECORDS_PER_TURN:
            yield ends, reached
            ends = []
        messages = messages_with(marker, header, data[position : position + header.size])
        ends += filter(None, map(stored_end_of, messages))
        reached = header.next_offset
    if reached > offsets.start:
        yield ends, reached


def messages_with(marker: bytes, header: BatchHeader, batch: bytes) -> list[BatchRecord]:
    """The messages in a batch of results that contain these bytes. The broker does not compress its own batches."""
    body = batch[HEADER_SIZE:]
    found_at = -1 if header.compression else body.find(marker)
    if found_at < 0:
        return []

    messages = []
    with suppress(MalformedRecord):
        # The last of these positions is the end of the last record.
        starts = record_positions(body, header.record_count)
        while 0 <= found_at < starts[-1]:
            record_start = starts[bisect_right(starts, found_at) - 1]
            message, end = decode_record(body, record_start, header)
            messages.append(message)
            found_at = body.find(marker, end)
    return messages


def _identity(id: Place, time_ms: int, key: bytes) -> int:
    """A hash that is equal for a record before its move and for each of its copies in the topic."""
    _, _, after_id = key.partition(b"@")  # jobs that were cancelled together share a key until the move
    return hash((id, time_ms, after_id))
