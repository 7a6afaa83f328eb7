"""Reads a queue's jobs backwards for a search, a block at a time.

An unfinished job is found by its message in a partition of the queue's topic (search_unfinished.py), and a finished job
by its record (search_records.py). Both logs are in the order of time, so a search can begin with the newest.

A *block* is the jobs that one step examines. A *page* is the matches that one response has. A *place*
is here a position in a log, from which a later page continues, and has nothing to do with limits.
"""

import asyncio
from abc import ABC, abstractmethod
from bisect import bisect_left
from collections import deque
from collections.abc import AsyncIterator, Iterable, Sequence
from itertools import groupby
from operator import itemgetter

from logmq.broker.consuming.records import size_of
from logmq.broker.queues.messages.selection import Selection
from logmq.broker.queues.messages.window import Window
from logmq.broker.queues.serving.served import ServedQueue
from logmq.broker.queues.state.job_list import NEVER
from logmq.broker.queues.tools.prefilter import Prefilter
from logmq.broker.queues.tools.selection import JobSelection
from logmq.errors import OffsetOutOfRange
from logmq.limits import KIB, READ_SIZE
from logmq.model import TopicMetadata
from logmq.records.batches import CONTROL, BatchHeader
from logmq.records.records import BatchRecord
from logmq.wire.http.tasks import FoundJob, queue_name
from logmq.wire.jobs import JobId

_BLOCK_COUNT_MIN = 16
_BLOCK_COUNT_MAX = 256
"""Jobs in a block, which takes some 3 ms. Blocks begin small, and grow while they have less than `READ_SIZE` bytes."""
_UNFILTERED_COUNT = 100
_COMMON_SHARE = 1 / 4
"""A page uses the prefilter after so many jobs, until that share of a block matches. A search for something common ends
sooner without it."""
_SIZE_PER_MESSAGE = KIB
"""A guess, which keeps a read for a few messages small."""


type Place = tuple[int, ...]
"""Where a search continues in a log. The last number is the offset before which it does."""


class SearchedLog(ABC):
    """The place of a search in one log. Not thread-safe. Its coroutines raise Damaged, Unavailable and UnknownTopic."""

    def __init__(self, served: ServedQueue, number: int, wanted: JobSelection, prefilter: Prefilter | None) -> None:
        """Prepare to search the log with this `number` for the `wanted` jobs. `open` sets the range to search."""
        self.served = served
        self.number = number
        """A partition of the queue's topic, or `RESULTS_LOG`."""
        self.found: deque[tuple[Place, FoundJob]] = deque()
        """The matches that are not in a page yet, the newest first, each with the place that leads to it."""
        self.is_started = False
        """Whether this page has searched a block of the log."""
        self._wanted = wanted
        self._needs_failures = wanted.needs_failures
        """Looked up only once, since it is needed for every job."""
        self._names = queue_name(served.queue.state.group, served.queue.state.topic), served.queue.state.topic
        """The queue and the topic of a `FoundJob`."""
        self._logs = served.queue.context.logs

        self._start = 0
        self._end = 0
        """The offsets between these two have not been searched."""
        self._oldest_examined_ms = NEVER
        """How far back in time this page has come; NEVER until it has seen a time."""
        self._jobs_in_next_block = _BLOCK_COUNT_MIN
        self._bytes_read_in_block = 0
        """What the current block has read, which decides the size of the next."""
        self._examined_count = 0
        """The jobs since the last block in which matches were common."""
        self._shared_prefilter = prefilter
        """The one for all logs of the queue. `_prefilter` says when it is used."""

    @property
    def _prefilter(self) -> Prefilter | None:
        """The prefilter, if the search has one and its matches have turned out to be rare; otherwise None."""
        return self._shared_prefilter if self._examined_count >= _UNFILTERED_COUNT else None

    @property
    def is_exhausted(self) -> bool:
        """Whether it has nothing more for a page."""
        return not self.found and self._end <= self._start

    @property
    def time_ms(self) -> int:
        """The time of its next match, or the time that it has reached."""
        if not self.found:
            return self._oldest_examined_ms
        _, job = self.found[0]
        return job.time_ms or 0

    @property
    def place(self) -> Place:
        """Where a later page continues."""
        if not self.found:
            return (self._end,)
        place, _ = self.found[0]
        return place

    @abstractmethod
    async def open(self, place: Place | None) -> None:
        """Prepare to search from a place on, or the whole log."""

    async def search_block(self) -> int:
        """Add the matches among the next jobs to `found`. Returns how many jobs it may have examined."""
        count = self._jobs_in_next_block
        self._bytes_read_in_block = 0
        self.is_started = True
        await self._search(count)
        is_common = len(self.found) >= count * _COMMON_SHARE
        self._examined_count = 0 if is_common else self._examined_count + count
        next_count = 2 * count if self._bytes_read_in_block < READ_SIZE else count // 2
        self._jobs_in_next_block = max(_BLOCK_COUNT_MIN, min(_BLOCK_COUNT_MAX, next_count))
        return count

    @abstractmethod
    async def _search(self, count: int) -> None:
        """Add the matches among up to `count` jobs to `found`, and move the end of the unsearched range back."""

    async def _read(self, topic: TopicMetadata, index: int, offsets: Sequence[int]) -> AsyncIterator[BatchRecord]:
        """The committed messages at ascending offsets. The rest of a large batch is not decoded."""
        reader = self.served.queue.context.reader
        start = 0
        # Each round drops the offsets before `start`, which have been dealt with.
        while offsets := offsets[bisect_left(offsets, start) :]:
            start = offsets[0]
            await asyncio.sleep(0)
            size = min(READ_SIZE, (offsets[-1] + 1 - start) * _SIZE_PER_MESSAGE)
            try:
                window = await reader.read(topic, index, start, size, uncommitted=False)
            except OffsetOutOfRange as error:  # retention has deleted the message
                start = max(start + 1, error.log_start_offset)
                continue
            if window.chunk.next_offset <= start:  # nothing more can be read
                return

            wanted = self._offsets_in(window, offsets)
            selection = Selection(READ_SIZE)  # takes the wanted messages in order, until it has so many bytes
            await window.select(wanted, selection)
            self._bytes_read_in_block += selection.size
            messages = selection.records()
            for message in filter(None, messages.values()):
                yield message
            is_selection_full = len(messages) < len(wanted)
            start = wanted[len(messages)] if is_selection_full else window.chunk.next_offset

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
        """Whether a batch can have matches. The marker of a transaction cannot."""
        return not header.attributes & CONTROL

    async def _messages_of(self, ids: Iterable[JobId]) -> AsyncIterator[tuple[JobId, BatchRecord | None]]:
        """The messages of jobs, in ascending order. Only one read's worth is in memory at a time."""
        for index, of_partition in groupby(sorted(ids), itemgetter(0)):
            offsets = [offset for _, offset in of_partition]
            await asyncio.sleep(0)
            async for offset, message in self.served.dead_letters.each_message(index, offsets):
                self._bytes_read_in_block += 0 if message is None else size_of(message)
                yield JobId(index, offset), message
