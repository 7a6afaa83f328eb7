"""Reads a queue's jobs backwards for a search, a block at a time.

A job that has not finished is found by its message, in a partition of the queue's topic, and a finished one by its
record (search_records.py). Both logs are in the order of time, so a search needs no index to begin with the newest.
"""

import asyncio
from abc import ABC, abstractmethod
from bisect import bisect_left
from collections import deque
from collections.abc import AsyncIterator, Iterable, Sequence
from heapq import nlargest
from itertools import groupby
from operator import itemgetter

from logmq.broker.consuming.records import size_of
from logmq.broker.queues.letters.dead_letters import reason_in
from logmq.broker.queues.lookup.states import report_of
from logmq.broker.queues.messages.reading import Selection, Window
from logmq.broker.queues.serving.served import ServedQueue
from logmq.broker.queues.state.job_list import NEVER
from logmq.broker.queues.state.values import Range
from logmq.broker.queues.tools.admin import lists_of
from logmq.broker.queues.tools.arguments import arguments_of, shown, unshortened_arguments
from logmq.broker.queues.tools.prefilter import Prefilter
from logmq.broker.queues.tools.selection import JobSelection
from logmq.errors import OffsetOutOfRange
from logmq.limits import KIB, READ_SIZE
from logmq.model import Format, TopicMetadata, TopicPartition
from logmq.records.batches import CONTROL, BatchHeader
from logmq.records.records import BatchRecord
from logmq.wire.failure_causes import summary_of
from logmq.wire.http.tasks import FoundJob, queue_name
from logmq.wire.job_records import identity_of
from logmq.wire.jobs import JobId, JobReport, JobState

_BLOCK_COUNT_MIN = 16
_BLOCK_COUNT_MAX = 256
"""Jobs in a block, which takes some 3 ms. Blocks begin small, and grow while they have less than `READ_SIZE` bytes."""
_UNFILTERED_COUNT = 100
_COMMON_SHARE = 1 / 4
"""A page uses the prefilter after so many jobs, until that share of a block matches. A search for something common ends
sooner without it."""
_SPARSE_DISTANCE = 200
"""Jobs that are further apart are read sooner than the messages between them are scanned."""
_LETTERS_AT_ONCE = 50
_SIZE_PER_MESSAGE = KIB
_PLAIN_OFFSETS_PER_JOB = 50
"""The offsets of a plain topic count bytes."""


type Place = tuple[int, ...]
"""Where a search continues in a log. The last number is the offset before which it does."""


class SearchedLog(ABC):
    """The place of a search in one log. Not thread-safe. Its coroutines raise Damaged, Unavailable and UnknownTopic."""

    def __init__(self, served: ServedQueue, number: int, wanted: JobSelection, prefilter: Prefilter | None) -> None:
        self.served = served
        self.number = number
        """A partition of the queue's topic, or `RESULTS_LOG`."""
        self.found: deque[tuple[Place, FoundJob]] = deque()
        """The matches that are not in a page yet, the newest first, each with the place that leads to it."""
        self.is_started = False
        self._wanted = wanted
        self._needs_failures = wanted.needs_failures
        self._names = queue_name(served.queue.state.group, served.queue.state.topic), served.queue.state.topic
        """The queue and the topic of a `FoundJob`."""
        self._logs = served.queue.context.logs
        self._start = 0
        self._end = 0
        """The offsets between these two have not been searched."""
        self._reached_ms = NEVER
        self._block_count = _BLOCK_COUNT_MIN
        self._block_size = 0
        self._examined_count = 0
        """The jobs since the last block in which matches were common."""
        self._shared_prefilter = prefilter

    @property
    def _prefilter(self) -> Prefilter | None:
        return self._shared_prefilter if self._examined_count >= _UNFILTERED_COUNT else None

    @property
    def is_exhausted(self) -> bool:
        """Whether it has nothing more for a page."""
        return not self.found and self._end <= self._start

    @property
    def time_ms(self) -> int:
        """The time of its next match, or the time that it has reached."""
        return (self.found[0][1].time_ms or 0) if self.found else self._reached_ms

    @property
    def place(self) -> Place:
        """Where a later page continues."""
        return self.found[0][0] if self.found else (self._end,)

    @abstractmethod
    async def open(self, place: Place | None) -> None:
        """Prepare to search from a place on, or the whole log."""

    async def search_block(self) -> int:
        """Add the matches among the next jobs to `found`. Returns how many jobs it may have examined."""
        count = self._block_count
        self._block_size = 0
        self.is_started = True
        await self._search(count)
        is_common = len(self.found) >= count * _COMMON_SHARE
        self._examined_count = 0 if is_common else self._examined_count + count
        following = 2 * count if self._block_size < READ_SIZE else count // 2
        self._block_count = max(_BLOCK_COUNT_MIN, min(_BLOCK_COUNT_MAX, following))
        return count

    @abstractmethod
    async def _search(self, count: int) -> None: ...

    async def _read(self, topic: TopicMetadata, index: int, offsets: Sequence[int]) -> AsyncIterator[BatchRecord]:
        """The committed messages at ascending offsets. The rest of a large batch is not decoded."""
        reader = self.served.queue.context.reader
        start = 0
        while offsets := offsets[bisect_left(offsets, start) :]:
            start = offsets[0]
            await asyncio.sleep(0)
            size = min(READ_SIZE, (offsets[-1] + 1 - start) * _SIZE_PER_MESSAGE)
            try:
                window = await reader.read(topic, index, start, size, uncommitted=False)
            except OffsetOutOfRange as error:
                start = max(start + 1, error.log_start_offset)
                continue
            if window.chunk.next_offset <= start:
                return

            wanted = self._offsets_in(window, offsets)
            selection = Selection(READ_SIZE)
            await window.select(wanted, selection)
            self._block_size += selection.size
            messages = selection.records()
            for message in filter(None, messages.values()):
                yield message
            start = wanted[len(messages)] if len(messages) < len(wanted) else window.chunk.next_offset

    def _offsets_in(self, window: Window, offsets: Sequence[int]) -> list[int]:
        """The given offsets at which a window can have matches."""
        if window.is_plain:
            return sorted(set(window.offsets).intersection(offsets))
        wanted: list[int] = []
        for position, header in window.headers:
            within = offsets[bisect_left(offsets, header.base_offset) : bisect_left(offsets, header.next_offset)]
            if within and self._is_worth_decoding(header, window.chunk.data[position : position + header.size]):
                wanted += within
        return wanted

    def _is_worth_decoding(self, header: BatchHeader, batch: bytes) -> bool:
        return not header.attributes & CONTROL

    async def _messages_of(self, ids: Iterable[JobId]) -> AsyncIterator[tuple[JobId, BatchRecord | None]]:
        """The messages of jobs, in ascending order. Only one read's worth is in memory at a time."""
        for index, of_partition in groupby(sorted(ids), itemgetter(0)):
            offsets = [offset for _, offset in of_partition]
            await asyncio.sleep(0)
            async for offset, message in self.served.dead_letters.each_message(index, offsets):
                self._block_size += 0 if message is None else size_of(message)
                yield JobId(index, offset), message


class Unfinished(SearchedLog):
    """The ready, delayed, running and dead jobs of one partition, including those that the queue has not read."""

    async def open(self, place: Place | None) -> None:
        """Find the range of the partition to search, backwards from `place` or from its end."""
        partition = TopicPartition(self.served.queue.state.topic, self.number)
        await self._logs.refresh_bounds([partition])
        bounds = self._logs.records.bounds(partition)
        self._end = bounds.high_watermark if place is None else min(place[-1], bounds.high_watermark)
        if self._wanted.since_ms:
            start = await self._logs.records.find_timestamp(partition, self._wanted.since_ms)
            self._start = start if start > bounds.log_start_offset else 0  # dead jobs outlive their messages

    async def _search(self, count: int) -> None:
        topic = self.served.queue.topic()
        known = self._known_offsets(count)
        unread = self._last_unread(topic, count)

        found: list[tuple[Place, FoundJob]] = []
        times_ms = []
        errors: dict[int, str] = {}
        messages: AsyncIterator[tuple[JobId, BatchRecord | None]]
        if unread is not None and (not known or known[0] < unread.end):
            start = unread.start
            offsets = await self._prefiltered(range(*unread))
            messages = ((JobId(self.number, one.offset), one) async for one in self._read(topic, self.number, offsets))
        else:
            known = [offset for offset in known if unread is None or offset >= unread.end]
            start = known[-1] if known else self._start
            known = list(filter(self._has_wanted_failure, await self._prefiltered(known[::-1])))
            errors = await self._errors_of_dead(known) if self._wanted.words else {}
            messages = self._messages_of([JobId(self.number, offset) for offset in known])
        async for id, message in messages:
            if message is not None:
                times_ms.append(message.timestamp_ms)
            if (job := self._match(id, message, errors.get(id.offset))) is not None:
                found.append(((id.offset + 1,), job))

        self.found.extend(reversed(found))
        self._end = start
        self._reached_ms = min([self._reached_ms, *times_ms])

    def _known_offsets(self, count: int) -> list[int]:
        """The offsets of the next jobs that the queue has read, in descending order."""
        jobs = self.served.queue.state.partitions[self.number]
        states = self._wanted.job_states()
        lists = lists_of(self.served, self.number, states)
        offsets = [offset for one in lists for offset in one.offsets_before(self._end, count)]
        offsets += jobs.running if JobState.RUNNING in states else ()
        offsets += jobs.failed if JobState.DEAD in states else ()
        return nlargest(count, [offset for offset in offsets if self._start <= offset < self._end])

    async def _prefiltered(self, offsets: Sequence[int]) -> Sequence[int]:
        """The given ascending offsets that may match, and the first, which tells how far back the search is."""
        prefilter = self._prefilter
        if prefilter is None or not offsets or offsets[-1] - offsets[0] > len(offsets) * _SPARSE_DISTANCE:
            return offsets
        kept = await prefilter.candidates(self.number, offsets) | {offsets[0]}
        if not prefilter.needle.is_argument:
            kept |= await self._candidates_by_error(prefilter, list(offsets))
        return sorted(kept)

    async def _candidates_by_error(self, prefilter: Prefilter, offsets: list[int]) -> set[int]:
        state = self.served.queue.state
        jobs = state.partitions[self.number]
        kept = jobs.failed.keys() & offsets
        for offset in offsets if state.errors else ():
            if (error := state.errors.get(JobId(self.number, offset))) and prefilter.needle.is_in(error.encode()):
                kept.add(offset)

        for destination, dead in list(jobs.dead.items()):
            by_letter = {letter: offset for offset, letter, _ in dead.get_many(offsets).entries()}
            topic = await self.served.dead_letters.lookup.topic_of(destination)
            if topic is None or destination.is_lost:
                kept.update(by_letter.values())
            else:
                letters = await prefilter.candidates(destination.partition, list(by_letter), topic)
                kept.update([by_letter[letter] for letter in letters])
        return kept

    def _has_wanted_failure(self, offset: int) -> bool:
        """A job that has failed since the search began has no known failure yet, and is left out."""
        jobs = self.served.queue.state.partitions[self.number]
        if self._wanted.retrying is not None and self._wanted.retrying != jobs.is_retrying(offset):
            return False
        if not self._needs_failures:
            return True
        if not self._wanted.retrying and jobs.state_of(offset) is not JobState.DEAD:
            return self._wanted.job_states() != {JobState.DEAD}
        if (failure := self.served.results.summaries.failed.get(JobId(self.number, offset))) is None:
            return False
        kind, time_ms = failure
        return self._wanted.has_failure((kind.cause.id, kind.chain.id), kind.release, time_ms)

    async def _errors_of_dead(self, offsets: list[int]) -> dict[int, str]:
        """What the dead letters of those of these jobs say that have one."""
        errors: dict[int, str] = {}
        offsets = sorted(offsets)
        for start in range(0, len(offsets), _LETTERS_AT_ONCE):
            some = offsets[start : start + _LETTERS_AT_ONCE]
            letters = await self.served.dead_letters.lookup.letters_of_dead(self.number, some)
            errors |= {offset: reason_in(letter) for offset, letter in letters.items()}
            if letters:
                await asyncio.sleep(0)
        return errors

    def _last_unread(self, topic: TopicMetadata, count: int) -> Range | None:
        """The next offsets that the queue has not read, if jobs among them can match."""
        if self._wanted.retrying or self._wanted.job_states().isdisjoint({JobState.READY, JobState.DELAYED}):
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

    def _match(self, id: JobId, message: BatchRecord | None, letter_error: str | None) -> FoundJob | None:
        wanted = self._wanted
        time_ms = None if message is None or message.timestamp_ms < 0 else message.timestamp_ms
        is_brief = wanted.skips_records and not wanted.words  # a change needs no description of a job
        task, uuid = (None, None) if is_brief and wanted.task is None else identity_of(message)
        if wanted.task not in {None, task} or not wanted.has_time(time_ms or 0):
            return None
        announced = self.served.secret_parameters
        if not wanted.has_tree(message):
            return None
        if not (wanted.has_message(message, announced) and wanted.has_key(self.served.queue, id, message)):
            return None
        if not self._has_wanted_failure(id.offset):  # it may have failed while its message was read
            return None

        if is_brief and (ready := self.served.queue.state.partitions[self.number].ready.get(id.offset)):
            job = JobReport(id, JobState.READY, ready[2], None)
        else:
            job = report_of(self.served, id, message)
        state = job.word
        if job.state is None or not wanted.has_state(state):
            return None
        arguments = None if is_brief or message is None else arguments_of(message, announced)
        if wanted.words:
            texts = [*(arguments or ()), *unshortened_arguments(message), summary_of(letter_error or job.error)]
            if not wanted.has_words(id, uuid, task, texts):
                return None
        return FoundJob(
            str(id),
            uuid,
            task,
            *self._names,
            state,
            time_ms,
            arguments=None if arguments is None else shown(arguments),
            attempts=job.attempts,
            worker=job.worker or None,
            error=job.error or None,
            due_ms=job.time_ms if job.state is JobState.DELAYED else None,
            waits_for=job.waits_for or None,
        )
