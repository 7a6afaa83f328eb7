"""Reads the messages of jobs by their offsets, as record batches that have exactly those messages.

Workers mostly take neighboring messages one after another, so the chunks that were read last are kept, each with the
positions of its records (window.py).

A *window* is such a chunk. The *compaction version* of a partition changes when compaction rewrites it, which makes the
windows from before useless.
"""

import asyncio
from bisect import bisect_left, bisect_right
from operator import attrgetter
from typing import Protocol

from logmq.broker.consuming.chunks import read
from logmq.broker.queues.messages.selection import Selection
from logmq.broker.queues.messages.window import Positions, Window
from logmq.broker.queues.state.values import Range
from logmq.broker.reporting.counts import GapCache
from logmq.broker.topic_logs import TopicLogs
from logmq.config import Config
from logmq.errors import Damaged, OffsetOutOfRange
from logmq.limits import KIB, QUEUE_CACHE_SIZE, READ_SIZE
from logmq.model import TopicMetadata, TopicPartition
from logmq.records.batches import BatchHeader
from logmq.storage.engine import Chunk

_READS_PER_TURN = 20
_IDLE_QUEUES_PER_TURN = 20
_READ_SIZE_MIN = 16 * KIB
_COUNTED_SIZE_MIN = 16 * KIB
"""A window counts as at least so large in the cache. Live traffic makes a window for each message, and thousands of
them would lengthen the garbage collector's pauses."""
_SIZE_PER_JOB = 512
"""How much is read for each job that is asked for, on top of the minimum."""
_first_offset = attrgetter("chunk.first_offset")


type Source = tuple[int, int]
"""The id of a topic and the index of a partition."""
type _Origin = tuple[Source, int | None]
"""A partition, and the compaction version that it had before some of its messages were read."""


class Reader(Protocol):
    """Reads messages: a `JobReader` for the whole broker, or a `QueueReader`, which also knows one queue's bundles."""

    idle_turns: asyncio.Semaphore
    gaps: GapCache

    async def read(self, topic: TopicMetadata, index: int, offset: int, size_max: int, *, uncommitted: bool) -> Window:
        """Read a chunk of a partition's log from an offset on, and return the window on it."""
        ...

    async def select(
        self, topic: TopicMetadata, index: int, offsets: list[int], size_max: int, *, needs_one: bool = True
    ) -> Selection:
        """Read the messages at ascending offsets, up to `size_max` bytes."""
        ...

    async def select_into(
        self, selection: Selection, topic: TopicMetadata, index: int, offsets: list[int]
    ) -> Selection:
        """Add the messages at ascending offsets to an empty selection until it is full, and return the selection."""
        ...

    def select_cached(self, topic: TopicMetadata, index: int, offsets: list[int], size_max: int) -> Selection | None:
        """Select the messages at ascending offsets without waiting; None unless all are cached, and fit."""
        ...

    def keep(self, source: Source, window: Window) -> None:
        """Cache a window that has all the records of a partition's log in its range."""
        ...


class JobReader:
    """Reads the messages of jobs for all queues of a broker, and caches the latest chunks. Not thread-safe."""

    def __init__(self, logs: TopicLogs, config: Config) -> None:
        self.idle_turns = asyncio.Semaphore(_IDLE_QUEUES_PER_TURN)
        """Queues without workers pass through it before they read, so that thousands do not read in the same turn."""
        self.gaps = GapCache()
        """For counting the messages of backlogs, where offsets may have no message. These are no gaps of a cursor."""

        self._logs = logs
        self._records = logs.records
        self._positions = Positions()

        self._windows: dict[Source, list[Window]] = {}
        """For each partition, the windows in the order of their offsets."""
        self._sizes: dict[Window, tuple[Source, int]] = {}
        """All windows with the size that was counted for them, the least recently used first."""
        self._size = 0
        """The sum of the sizes in `_sizes`."""
        self._size_max = max(config.scaled(QUEUE_CACHE_SIZE), QUEUE_CACHE_SIZE // 4)  # room for a large batch

        self._latest: Window | None = None
        """The last window that was read. All queues of a topic read its new messages, one right after the other."""
        self._latest_origin: _Origin | None = None
        self._new = Selection(0)
        """The messages from the last `keep_new`. Queues that hand out exactly these share one copy."""
        self._new_origin: _Origin | None = None

    async def read(self, topic: TopicMetadata, index: int, offset: int, size_max: int, *, uncommitted: bool) -> Window:
        """Read a chunk of a partition from an offset on, and return the window on it. Raises: as `RecordStore.read`."""
        partition = TopicPartition(topic.name, index)
        version = self._logs.compaction_version(partition)
        chunk = await read(self._logs, partition, offset, size_max, uncommitted=uncommitted)
        return self.window_of(topic, index, chunk, version)

    def window_of(self, topic: TopicMetadata, index: int, chunk: Chunk, version: int | None) -> Window:
        """Return a window on a chunk, which is the previous window again if that has the same chunk.

        `version` is the compaction version that the partition had before the read.
        """
        origin = ((topic.id, index), version)
        if self._latest is None or self._latest_origin != origin or self._latest.chunk != chunk:
            self._latest = Window(topic, chunk, self._positions, version)
            self._latest_origin = origin
        return self._latest

    async def select(
        self, topic: TopicMetadata, index: int, offsets: list[int], size_max: int, *, needs_one: bool = True
    ) -> Selection:
        """Read the messages at ascending offsets, up to `size_max` bytes. Raises: UnknownTopic, Unavailable.

        With `needs_one`, the first message is included even if it is larger than that.
        """
        return await self.select_into(Selection(size_max, needs_one), topic, index, offsets)

    def select_cached(self, topic: TopicMetadata, index: int, offsets: list[int], size_max: int) -> Selection | None:
        """Select the messages at ascending offsets from the cache, without waiting. Only for a single broker.

        Returns None unless the cache has all the messages, and they fit into `size_max` bytes.
        """
        source = (topic.id, index)
        bounds = self._records.bounds(TopicPartition(topic.name, index))
        if offsets[0] < bounds.log_start_offset:
            return None  # the cache may still have what was deleted
        # The messages of the last commit have been selected already.
        if (source, bounds.compaction_version) == self._new_origin and offsets == self._new.found:
            return self._new if self._new.size <= size_max else None

        selection = Selection(size_max, needs_one=False)
        while (found_count := len(selection.found)) < len(offsets):
            window = self._find(source, offsets[found_count], bounds.compaction_version)
            if window is None:
                return None
            stop = bisect_left(offsets, window.chunk.next_offset, found_count)
            window.select_inline(offsets[found_count:stop], selection)
            self.keep(source, window)  # it was just used, and may have grown
            if len(selection.found) < stop:  # a message is missing, does not fit, or needs a thread
                return None
        return selection

    async def select_into(
        self, selection: Selection, topic: TopicMetadata, index: int, offsets: list[int]
    ) -> Selection:
        """Add the messages at ascending offsets to a selection until it is full, and return the selection.

        They come from the cache, or else from the log. Offsets without a readable message go to `missing`. Raises: as
        `select`.
        """
        source = (topic.id, index)
        partition = TopicPartition(topic.name, index)
        if not self._logs.alone:  # in a cluster, only the partition's leader knows where it starts and ends
            await self._logs.refresh_bounds([partition])
        elif self._logs.has_sync_interval and offsets and offsets[-1] >= self._records.bounds(partition).high_watermark:
            # With a sync interval, a result or a dead letter that was just stored cannot be read until the next sync.
            await self._logs.sync_acknowledged([partition])
        bounds = self._records.bounds(partition)
        start = bounds.log_start_offset  # the cache may still have what was deleted
        selection.log_start_offset = start

        earlier_count = len(selection.found) + len(selection.missing)
        done_count = 0  # how many of `offsets` are found or missing
        read_count = 0
        while done_count < len(offsets) and not selection.is_full:
            offset = offsets[done_count]
            window = None
            missing_end = start  # without a window, the messages before this offset are missing
            if offset >= start:
                window = self._find(source, offset, bounds.compaction_version)
                if window is None:
                    read_count += 1
                    if read_count % _READS_PER_TURN == 0:
                        await asyncio.sleep(0)
                    wanted_count = len(offsets) - done_count
                    window, missing_end = await self._read_around(topic, index, offset, wanted_count, selection)

            if window is None:
                selection.missing += offsets[done_count : bisect_left(offsets, missing_end, done_count)]
            else:
                stop = bisect_left(offsets, window.chunk.next_offset, done_count)
                await window.select(offsets[done_count:stop], selection)
                self.keep(source, window)
            done_count = len(selection.found) + len(selection.missing) - earlier_count
        return selection

    async def _read_around(
        self, topic: TopicMetadata, index: int, offset: int, count: int, into: Selection
    ) -> tuple[Window | None, int]:
        """Read the chunk with the message at `offset`, sized for about `count` jobs.

        Returns the window, or None if the message cannot be read, and the offset at which reading can go on after such
        a failure. Damage and a new start of the log are noted in `into`.
        """
        size_max = min(READ_SIZE, _READ_SIZE_MIN + count * _SIZE_PER_JOB)
        try:
            if self._records.is_remote:  # try to download only the records near the offset
                partition = TopicPartition(topic.name, index)
                version = self._logs.compaction_version(partition)
                chunk = await self._records.read_around(partition, offset, size_max)
                if chunk.data and chunk.first_offset <= offset < chunk.next_offset:
                    return self.window_of(topic, index, chunk, version), offset + 1
            window = await self.read(topic, index, offset, size_max, uncommitted=True)
        except OffsetOutOfRange as error:  # the message has been deleted, or is beyond the log's end
            into.log_start_offset = error.log_start_offset
            return None, max(offset + 1, error.log_start_offset)
        except Damaged as error:
            damaged = damaged_range(error, offset)
            into.damaged.append(damaged)
            return None, damaged.end

        if window.chunk.data and window.chunk.next_offset > offset:
            return window, offset + 1
        return None, offset + 1  # the read has found nothing from this offset on

    # -- the cache ---------------------------------------------------------------------------------------------------

    def cached_header(self, topic: TopicMetadata, index: int, offset: int) -> BatchHeader | None:
        """The header of the batch that has this offset, if the cache has that batch."""
        version = self._records.bounds(TopicPartition(topic.name, index)).compaction_version
        window = self._find((topic.id, index), offset, version)
        return None if window is None else window.header_of(offset)

    def _find(self, source: Source, offset: int, version: int) -> Window | None:
        """The cached window that has the message at this offset, if any.

        A window from another compaction version than `version` is evicted instead, since the message may be gone.
        """
        windows = self._windows.get(source, ())
        number = bisect_right(windows, offset, key=_first_offset) - 1
        if number < 0 or offset >= windows[number].chunk.next_offset:
            return None
        if windows[number].compaction_version != version:
            self._evict(windows[number])
            return None
        return windows[number]

    def keep(self, source: Source, window: Window) -> None:
        """Cache a window, or mark a cached one as just used and count its size again. Evicts others if necessary.

        The window must have all the records in its range.
        """
        _, counted_size = self._sizes.pop(window, (source, 0))
        if not counted_size:  # it is not in the cache yet
            windows = self._windows.setdefault(source, [])
            windows.insert(bisect_right(windows, window.chunk.first_offset, key=_first_offset), window)

        overhead = 200 * len(window.offsets) + KIB  # the objects of each frame or batch, and those of the window
        size = max(window.size + overhead, _COUNTED_SIZE_MIN)
        self._sizes[window] = source, size
        self._size += size - counted_size
        while self._size > self._size_max and len(self._sizes) > 1:
            least_recently_used = next(iter(self._sizes))
            self._evict(least_recently_used)

    def keep_new(self, source: Source, window: Window, messages: Selection) -> None:
        """Cache the window on some messages that have just been committed. `messages` has all of them."""
        self.keep(source, window)
        self._new = messages
        self._new_origin = (source, window.compaction_version)

    def _evict(self, window: Window) -> None:
        """Remove a window from the cache."""
        source, size = self._sizes.pop(window)
        self._size -= size
        self._windows[source].remove(window)
        if not self._windows[source]:
            del self._windows[source]


def damaged_range(error: Damaged, offset: int) -> Range:
    """The damaged range in an error from a read at `offset`, widened so that it includes that offset."""
    return Range(min(offset, error.first_offset), max(offset + 1, error.next_offset))
