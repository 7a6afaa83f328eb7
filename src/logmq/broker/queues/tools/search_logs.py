"""Reads a queue's jobs backwards for a search, a block at a time.

A job that has not finished is found by its message, in a partition of the queue's topic, and a finished one by its
record, in the results topic. Both logs are in the order of time, so a search needs no index to begin with the newest.
"""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import AsyncIterator, Iterable
from heapq import nlargest
from itertools import groupby
from operator import itemgetter

import msgspec
from msgspec.structs import replace

from logmq.broker.consuming.records import size_of
from logmq.broker.queues.messages.reading import Selection, Window
from logmq.broker.queues.serving.served import ServedQueue
from logmq.broker.queues.state.job_list import NEVER
from logmq.broker.queues.state.values import RESULTS_LOG, Range
from logmq.broker.queues.storing.stored_ends import REPORTED, StoredEnd, stored_end_of
from logmq.broker.queues.tools import admin
from logmq.broker.queues.tools.arguments import arguments_of, shown
from logmq.errors import OffsetOutOfRange
from logmq.limits import KIB, READ_SIZE
from logmq.model import Format, TopicMetadata, TopicPartition
from logmq.records.batches import CONTROL, BatchHeader
from logmq.records.records import BatchRecord
from logmq.wire.http.tasks import FoundJob, FoundState, ended_state, queue_name, unfinished_state
from logmq.wire.job_records import identity_of
from logmq.wire.jobs import JobFilter, JobId, JobReport, JobState

_BLOCK_COUNT_MIN = 16
_BLOCK_COUNT_MAX = 256
"""Jobs in a block, which takes some 3 ms. Blocks begin small, and grow while they have less than `READ_SIZE` bytes."""
_SIZE_PER_MESSAGE = KIB
_PLAIN_OFFSETS_PER_JOB = 50
"""The offsets of a plain topic count bytes."""
_MOVE_DELAY_MS = 5_000
_INDEX_PRECISION_COUNT = 1_000
"""Records of a time can follow the offset that is found for it by this much time, and by so many offsets."""


class SearchedLog(ABC):
    """The place of a search in one log. Not thread-safe. Its coroutines raise Damaged, Unavailable and UnknownTopic."""

    def __init__(self, served: ServedQueue, number: int, wanted: JobFilter) -> None:
        self.served = served
        self.number = number
        """A partition of the queue's topic, or `RESULTS_LOG`."""
        self.found: deque[tuple[int, FoundJob]] = deque()
        """The matches that are not in a page yet, the newest first, each with its offset in this log."""
        self.is_started = False
        self._wanted = wanted
        self._logs = served.queue.context.logs
        self._start = 0
        self._end = 0
        """The offsets between these two have not been searched."""
        self._reached_ms = NEVER
        self._block_count = _BLOCK_COUNT_MIN
        self._block_size = 0

    @property
    def is_exhausted(self) -> bool:
        """Whether it has nothing more for a page."""
        return not self.found and self._end <= self._start

    @property
    def time_ms(self) -> int:
        """The time of its next match, or the time that it has reached."""
        return (self.found[0][1].time_ms or 0) if self.found else self._reached_ms

    @property
    def resume_offset(self) -> int:
        """The `end` with which a later page continues."""
        return self.found[0][0] + 1 if self.found else self._end

    @abstractmethod
    async def open(self, end: int | None) -> None:
        """Prepare to search the offsets before `end`, or the whole log."""

    async def search_block(self) -> int:
        """Add the matches among the next jobs to `found`. Returns how many jobs it may have examined."""
        count = self._block_count
        self._block_size = 0
        self.is_started = True
        await self._search(count)
        following = 2 * count if self._block_size < READ_SIZE else count // 2
        self._block_count = max(_BLOCK_COUNT_MIN, min(_BLOCK_COUNT_MAX, following))
        return count

    @abstractmethod
    async def _search(self, count: int) -> None: ...

    async def _read(self, topic: TopicMetadata, index: int, offsets: Range) -> AsyncIterator[BatchRecord]:
        """The committed messages in a range, in ascending order. The rest of a large batch is not decoded."""
        reader = self.served.queue.context.reader
        start = offsets.start
        while start < offsets.end:
            await asyncio.sleep(0)
            size = min(READ_SIZE, (offsets.end - start) * _SIZE_PER_MESSAGE)
            try:
                window = await reader.read(topic, index, start, size, uncommitted=False)
            except OffsetOutOfRange as error:
                start = max(start + 1, error.log_start_offset)
                continue
            if window.chunk.next_offset <= start:
                return

            wanted = self._offsets_in(window, Range(start, offsets.end))
            selection = Selection(READ_SIZE)
            await window.select(wanted, selection)
            self._block_size += selection.size
            messages = selection.records()
            for message in filter(None, messages.values()):
                yield message
            start = wanted[len(messages)] if len(messages) < len(wanted) else window.chunk.next_offset

    def _offsets_in(self, window: Window, offsets: Range) -> list[int]:
        """The offsets in a range at which a window can have matches."""
        if window.is_plain:
            return [offset for offset in window.offsets if offsets.start <= offset < offsets.end]
        wanted: list[int] = []
        for position, header in window.headers:
            within = range(max(header.base_offset, offsets.start), min(header.next_offset, offsets.end))
            if within and self._is_worth_decoding(header, window.chunk.data[position : position + header.size]):
                wanted += within
        return wanted

    def _is_worth_decoding(self, header: BatchHeader, batch: bytes) -> bool:
        return not header.attributes & CONTROL

    async def _messages_of(self, ids: Iterable[JobId]) -> AsyncIterator[tuple[JobId, BatchRecord | None]]:
        """The messages of jobs, in ascending order. Only one read's worth is in memory at a time."""
        for index, of_partition in groupby(sorted(ids), itemgetter(0)):
            offsets = [offset for _, offset in of_partition]
            while offsets:
                await asyncio.sleep(0)
                messages = await self.served.dead_letters.messages(index, offsets)
                for offset, message in messages.items():
                    self._block_size += 0 if message is None else size_of(message)
                    yield JobId(index, offset), message
                del offsets[: len(messages)]

    def _names(self) -> tuple[str, str]:
        """The queue and the topic of a `FoundJob`."""
        state = self.served.queue.state
        return queue_name(state.group, state.topic), state.topic


class Unfinished(SearchedLog):
    """The ready, delayed, running and dead jobs of one partition, including those that the queue has not read."""

    async def open(self, end: int | None) -> None:
        """See `SearchedLog.open`."""
        partition = TopicPartition(self.served.queue.state.topic, self.number)
        await self._logs.refresh_bounds([partition])
        bounds = self._logs.records.bounds(partition)
        self._end = bounds.high_watermark if end is None else min(end, bounds.high_watermark)
        if self._wanted.since_ms:
            start = await self._logs.records.find_timestamp(partition, self._wanted.since_ms)
            self._start = start if start > bounds.log_start_offset else 0  # dead jobs outlive their messages

    async def _search(self, count: int) -> None:
        topic = self.served.queue.topic()
        known = self._known_offsets(count)
        unread = self._last_unread(topic, count)

        found: list[tuple[int, FoundJob]] = []
        times_ms = []
        messages: AsyncIterator[tuple[JobId, BatchRecord | None]]
        if unread is not None and (not known or known[0] < unread.end):
            start = unread.start
            messages = ((JobId(self.number, one.offset), one) async for one in self._read(topic, self.number, unread))
        else:
            known = [offset for offset in known if unread is None or offset >= unread.end]
            start = known[-1] if known else self._start
            messages = self._messages_of([JobId(self.number, offset) for offset in known])
        async for id, message in messages:
            if message is not None:
                times_ms.append(message.timestamp_ms)
            if (job := self._match(id, message)) is not None:
                found.append((id.offset, job))

        self.found.extend(reversed(found))
        self._end = start
        self._reached_ms = min([self._reached_ms, *times_ms])

    def _known_offsets(self, count: int) -> list[int]:
        """The offsets of the next jobs that the queue has read, in descending order."""
        jobs = self.served.queue.state.partitions[self.number]
        states = self._wanted.job_states()
        lists = admin.lists_of(self.served, self.number, states)
        offsets = [offset for one in lists for offset in one.offsets_before(self._end, count)]
        offsets += jobs.running if JobState.RUNNING in states else ()
        offsets += jobs.failed if JobState.DEAD in states else ()
        return nlargest(count, [offset for offset in offsets if self._start <= offset < self._end])

    def _last_unread(self, topic: TopicMetadata, count: int) -> Range | None:
        """The next offsets that the queue has not read, if jobs among them can match."""
        if self._wanted.job_states().isdisjoint({JobState.READY, JobState.DELAYED}):
            return None
        jobs = self.served.queue.state.partitions[self.number]
        bounds = self._logs.records.bounds(TopicPartition(topic.name, self.number))
        length = count * _PLAIN_OFFSETS_PER_JOB if topic.format is Format.PLAIN else count
        for unread in reversed([*jobs.gaps, Range(jobs.cursor, bounds.last_stable_offset)]):
            end = min(unread.end, self._end)
            start = max(unread.start, self._start, bounds.log_start_offset, end - length)
            if start < end:
                return Range(start, end)
        return None

    def _match(self, id: JobId, message: BatchRecord | None) -> FoundJob | None:
        wanted = self._wanted
        time_ms = None if message is None or message.timestamp_ms < 0 else message.timestamp_ms
        task, uuid = identity_of(message)
        if wanted.task not in {None, task} or not wanted.has_time(time_ms or 0):
            return None
        arguments = [] if message is None else arguments_of(message)
        if not wanted.has_words(id, uuid, task, arguments):
            return None

        job = self._report(id, message)
        if job is None:
            return None
        assert job.state is not None
        state = unfinished_state(job.state, is_waiting=bool(job.waits_for), is_cancelled=job.is_cancelled)
        if not wanted.has_state(state):
            return None
        text = None if message is None else shown(arguments)
        found = FoundJob(str(id), uuid, task, *self._names(), state, time_ms, text)
        return replace(found, due_ms=job.time_ms, waits_for=job.waits_for or None)

    def _report(self, id: JobId, message: BatchRecord | None) -> JobReport | None:
        """As much of a job as its state depends on; None if it is finished."""
        queue = self.served.queue
        jobs = queue.state.partitions[id.partition]
        if (state := jobs.state_of(id.offset)) is not None:
            waits_for = queue.gate.waits_for(queue, id) if jobs.gated.get(id.offset) else ""
            is_cancelled = state is JobState.RUNNING and id in queue.cancelled
            return JobReport(id, state, 0, None, is_cancelled=is_cancelled, waits_for=waits_for)
        if jobs.has_read(id.offset) or jobs.cancelled.get(id.offset):
            return None
        return admin.as_unread(JobReport(id, JobState.READY, 0, None, message), self._now_ms())

    def _now_ms(self) -> int:
        return self.served.queue.context.clock.now_ms()


class Ended(SearchedLog):
    """The jobs whose records are in a queue's results topic."""

    def __init__(self, served: ServedQueue, topic: TopicMetadata, wanted: JobFilter) -> None:
        super().__init__(served, RESULTS_LOG, wanted)
        self._topic = topic
        self._outcomes = wanted.outcomes()
        self._replaced: set[bytes] = set()
        """The keys of the acknowledgements whose reports this page has seen, which saves looking each of them up."""
        queue = served.queue
        self._expired_ms = queue.context.clock.now_ms() - queue.settings.result_retention_ms

    async def open(self, end: int | None) -> None:
        """See `SearchedLog.open`."""
        partition = TopicPartition(self._topic.name, 0)
        records = self._logs.records
        await self._logs.refresh_bounds([partition])
        self._start = await records.find_timestamp(partition, max(self._wanted.since_ms or 0, self._expired_ms))
        if end is None and self._wanted.until_ms is not None:
            end = await records.find_timestamp(partition, self._wanted.until_ms + _MOVE_DELAY_MS)
            end += _INDEX_PRECISION_COUNT
        self._end = min(NEVER if end is None else end, records.bounds(partition).high_watermark)

    async def _search(self, count: int) -> None:
        start = max(self._start, self._end - count)
        last: dict[JobId, tuple[int, StoredEnd, FoundState]] = {}
        async for stored in self._read(self._topic, 0, Range(start, self._end)):
            if (end := stored_end_of(stored)) is not None:
                self._reached_ms = min(self._reached_ms, end.time_ms)
                if end.is_reported:
                    self._replaced.add(end.replaced_key)
                if self._may_match(end) and self._wanted.has_state(state := self._state_of(end)):
                    end.result = None  # which may be large
                    last[end.id] = stored.offset, end, state

        found = []
        current = [id for id, (_, end, _) in last.items() if end.key not in self._replaced]
        async for id, message in self._messages_of(current):
            offset, end, state = last[id]
            if (job := self._match(end, state, message)) is not None and await self._is_last(end, message):
                found.append((offset, job))
        self.found.extend(sorted(found, key=itemgetter(0), reverse=True))
        self._end = start

    def _is_worth_decoding(self, header: BatchHeader, batch: bytes) -> bool:
        """Records are JSON, so a batch that lacks the wanted outcomes or task is recognized by its bytes."""
        task = self._wanted.task
        has_task = task is None or msgspec.json.encode(task) in batch
        has_outcome = any(outcome.encode() in batch for outcome in self._outcomes)
        has_reports = "acknowledged" in self._outcomes and REPORTED in batch
        if header.compression or (has_task and (has_outcome or has_reports)):
            return super()._is_worth_decoding(header, batch)
        self._reached_ms = min(self._reached_ms, header.max_timestamp_ms)
        return False

    def _may_match(self, end: StoredEnd) -> bool:
        record = end.record
        if record is None or record.outcome not in self._outcomes or end.time_ms <= self._expired_ms:
            return False
        if end.has_next_attempt:
            return False
        return self._wanted.task in {None, record.task} and self._wanted.has_time(end.time_ms)

    def _state_of(self, end: StoredEnd) -> FoundState:
        assert end.record is not None
        return ended_state(self.served.queue.state.group, end.record.outcome, has_result=end.result is not None)

    def _match(self, end: StoredEnd, state: FoundState, message: BatchRecord | None) -> FoundJob | None:
        record = end.record
        assert record is not None
        arguments = [] if message is None else arguments_of(message)
        if not self._wanted.has_words(end.id, record.uuid, record.task, arguments):
            return None
        if not self.served.results.belongs_to(end, message):
            return None

        held_as = self.served.queue.state.partitions[end.id.partition].state_of(end.id.offset)
        if held_as is not None and not self._is_old_dead_job(record.outcome, held_as, message):
            return None
        queue, topic = self._names()
        return FoundJob(
            id=record.id,
            uuid=record.uuid,
            task=record.task,
            queue=queue,
            topic=topic,
            state=state,
            time_ms=end.time_ms,
            arguments=None if message is None else shown(arguments),
            attempts=record.attempts,
            worker=record.worker,
            error=record.error,
            ended=record,
        )

    def _is_old_dead_job(self, outcome: str, held_as: JobState, message: BatchRecord | None) -> bool:
        """Whether a dead job was enqueued before the range of time. `Unfinished` finds all others in the queue."""
        enqueued_ms = 0 if message is None else max(0, message.timestamp_ms)
        return held_as is JobState.DEAD and outcome == "failed" and enqueued_ms < (self._wanted.since_ms or 0)

    async def _is_last(self, end: StoredEnd, message: BatchRecord | None) -> bool:
        """A dead job may have been retried or cancelled since, and an acknowledged one may have been reported."""
        assert end.record is not None
        may_be_replaced = end.record.outcome in {"failed", "acknowledged"} and not end.is_reported
        if not may_be_replaced and end.version == self.served.queue.state.version:
            return True
        last = await self.served.results.find(end.id, message)
        return last is not None and last.record == end.record
