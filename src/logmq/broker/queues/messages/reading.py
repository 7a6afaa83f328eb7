"""Reads the messages of jobs by their offsets, as record batches that have exactly those messages.

Workers mostly take neighboring messages one after another, so the chunks that were read last are kept, each with the
positions of its records. Records are never decoded here: a part of a batch is a slice of its bytes with a new header.
"""

import asyncio
from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from itertools import accumulate, filterfalse
from operator import attrgetter

from msgspec import Struct

from logmq.broker.consuming.chunks import read
from logmq.broker.queues.messages.split import Split, body_of
from logmq.broker.queues.state.job_list import NEVER
from logmq.broker.queues.state.values import Anchor, Range
from logmq.broker.reporting.counts import GapCache
from logmq.broker.topic_logs import TopicLogs
from logmq.config import Config
from logmq.errors import Damaged, OffsetOutOfRange
from logmq.limits import DECOMPRESSED_SIZE_MAX, KIB, MIB, QUEUE_CACHE_SIZE, QUEUE_POSITIONS_COUNT, READ_SIZE
from logmq.model import TopicMetadata, TopicPartition
from logmq.records import batches, frames
from logmq.records.batches import CONTROL, HEADER_SIZE, LOG_APPEND_TIME, TRANSACTIONAL, BatchHeader
from logmq.records.checksum import crc32c
from logmq.records.compression import CannotDecompress, ExpandsTooMuch, is_small
from logmq.records.job_headers import may_have_job_headers
from logmq.records.records import BatchRecord, MalformedRecord, batch_of, encode_values, values
from logmq.storage.conversion import NO_TIME
from logmq.storage.engine import Chunk
from logmq.wire.jobs import records_of

_LARGE_COUNT = 200
_INLINE_COUNT_MAX = 10_000
_INLINE_SIZE_MAX = 2 * MIB
"""A batch with more records is split on a thread, as is what a selection decompresses beyond so many bytes."""
_RECORD_OVERHEAD_SIZE = 15
"""At most what a batch adds to a value."""
_READS_PER_TURN = 20
_IDLE_QUEUES_PER_TURN = 20
_READ_SIZE_MIN = 16 * KIB
_COUNTED_SIZE_MIN = 16 * KIB
"""Live traffic makes a window for each message, and thousands of them would lengthen the garbage collector's pauses."""
_first_offset = attrgetter("chunk.first_offset")
_SIZE_PER_JOB = 512
"""How much is read for each job that is asked for, on top of the minimum."""


class _Payloads(Struct, frozen=True):
    """Messages of a plain topic. Making a batch of them is left until a worker needs one."""

    offsets: list[int]
    values: list[bytes]
    window: Window

    def batch(self) -> bytes:
        """Encode the messages as one record batch, with the time of their commit."""
        first = self.offsets[0]
        time_ms = self.window.commit_time_ms(first)
        return batch_of(
            body=encode_values(self.values, [offset - first for offset in self.offsets]),
            base_offset=first,
            last_offset_delta=self.offsets[-1] - first,
            record_count=len(self.offsets),
            base_timestamp_ms=time_ms,
            max_timestamp_ms=time_ms,
            attributes=0 if time_ms == NO_TIME else LOG_APPEND_TIME,
        )


class _SoundBatch(Struct, frozen=True, gc=False):
    """A batch without gaps whose records are all well formed."""

    start: int
    end: int
    """Its positions in its chunk."""
    record_count: int
    size: int
    """Without compression."""


class Selection(Struct):
    """The messages that were read for some offsets.

    An offset that is neither in `found` nor in `missing` was left out because of the size limit.
    """

    size_max: int
    needs_one: bool = True
    """Whether the first message is added whatever its size."""
    is_full: bool = False
    """Whether a message was left out."""
    pieces: list[bytes | _Payloads] = []
    size: int = 0
    """The size of `data` without compression, or a little more."""
    inline_size_left: int = _INLINE_SIZE_MAX
    """How much more may be decompressed on the event loop."""
    found: list[int] = []
    missing: list[int] = []
    """No message could be read there. By itself, that does not prove that there is none."""
    compacted: set[int] = set()
    """The missing ones whose batches were read, and no longer have them."""
    log_start_offset: int = 0
    malformed: dict[int, str] = {}
    """What is wrong with each of the malformed ones."""
    transactional: list[Range] = []
    """The batches of transactions from which messages were found."""
    damaged: list[Range] = []
    """The damaged ranges that were met."""
    joined: bytes | None = None
    keys: dict[int, bytes | None] | None = None
    """If only keys are wanted: those that could be picked out. Their messages are found, but not among the pieces."""

    def is_deleted(self, offset: int) -> bool:
        """Whether there is evidence that a missing message is gone for good."""
        return offset < self.log_start_offset or offset in self.compacted

    def fits(self, size: int) -> bool:
        """Whether the selection has room for one further message of `size` bytes."""
        return self.size + size <= self.size_max or (self.needs_one and not self.found)

    def add(self, batch: bytes, offsets: Sequence[int], size: int = 0) -> None:
        """Add a batch that has the messages with these offsets. A compressed one needs its uncompressed `size`."""
        self.pieces.append(batch)
        self.size += size or len(batch)
        self.found += offsets

    def add_malformed(self, offsets: list[int], error: Exception) -> None:
        """Note that the batch of these messages cannot be decoded."""
        self.missing += offsets
        self.malformed |= dict.fromkeys(offsets, str(error))

    def data(self) -> bytes:
        """The messages as record batches. They are built only once, however many queues hand them out."""
        if self.joined is None:
            self.joined = b"".join([piece if isinstance(piece, bytes) else piece.batch() for piece in self.pieces])
        return self.joined

    def records(self) -> dict[int, BatchRecord | None]:
        """The messages by their offsets, in order, with None for those that cannot be read."""
        whole = filterfalse(self.keys.__contains__, self.found) if self.keys else self.found
        found: dict[int, BatchRecord | None] = dict.fromkeys(sorted([*whole, *self.missing]))
        found.update({record.offset: record for record in records_of(self.data())})
        return found

    def values(self) -> list[bytes | None]:
        """The values of the messages that were found, in order."""
        found: list[bytes | None] = []
        for piece in self.pieces:
            found += values(piece, DECOMPRESSED_SIZE_MAX) if isinstance(piece, bytes) else piece.values
        return found

    def add_keys(self, split: Split, offsets: list[int]) -> bool:
        """Add only the keys of some records. Returns False if the whole records are needed."""
        if self.keys is None or (keys := split.keys(offsets)) is None:
            return False
        self.keys.update(zip(offsets, keys, strict=True))
        self.found += offsets
        self.size += len(split.body) * len(offsets) // split.header.record_count
        self.is_full = self.size >= self.size_max
        return True

    def payloads(self) -> list[bytes] | None:
        """The values of the messages, if they all come from frames."""
        found: list[bytes] = []
        for piece in self.pieces:
            if not isinstance(piece, _Payloads):
                return None
            found += piece.values
        return found


class Positions:
    """The positions of the records in the large batches that were split last."""

    def __init__(self) -> None:
        self._by_header: dict[BatchHeader, array[int]] = {}
        """A header has the offset, the size and the checksum of its batch. The least recently used one comes first."""
        self._count = 0

    def get(self, header: BatchHeader) -> array[int] | None:
        """The record positions of a batch, if they are known."""
        return self._by_header.get(header)

    def keep(self, split: Split) -> None:
        """Remember the record positions of a split batch, and forget the least recently used ones beyond the limit."""
        self._count += len(split.positions) - len(self._by_header.pop(split.header, ()))
        self._by_header[split.header] = split.positions
        while self._count > QUEUE_POSITIONS_COUNT:
            self._count -= len(self._by_header.pop(next(iter(self._by_header))))


class Window:
    """A chunk, and the offsets at which its frames or batches start."""

    __slots__ = (
        "_expands",
        "_payloads",
        "_positions",
        "_sound",
        "_sound_counts",
        "_split",
        "chunk",
        "compaction_version",
        "headers",
        "is_plain",
        "offsets",
        "size",
    )

    def __init__(
        self, topic: TopicMetadata, chunk: Chunk, positions: Positions, compaction_version: int | None = None
    ) -> None:
        """Find where the frames or batches of a chunk begin, without decoding their records."""
        self._positions = positions
        self.chunk = chunk
        self.compaction_version = compaction_version
        """The log's compaction version before the chunk was read; None if it is unknown."""
        self.size = len(chunk.data)
        self.is_plain = chunk.is_plain(topic)
        self.headers = [] if self.is_plain else list(batches.headers(chunk.data))
        if self.is_plain:
            self.offsets = [chunk.first_offset + start for start in frames.walk(chunk.data)[0]]
        else:
            self.offsets = [header.base_offset for _, header in self.headers]
        self._payloads: dict[int, bytes] | None = None
        """The payloads of the frames by their offsets, once a worker has needed one."""
        self._split: Split | None = None
        """Only the last one, since a batch can expand a thousandfold."""
        self._sound: dict[int, _SoundBatch] = {}
        """The batches that were checked and can be handed out whole again, by their first offsets."""
        self._sound_counts: dict[int, int] = {}
        """The `Split.sound_count` of batches, by their first offsets. The move of a job's record reads it again."""
        self._expands: bool | None = None

    @property
    def message_count(self) -> int:
        """How many messages the window has."""
        return len(self.offsets) if self.is_plain else sum([header.record_count for _, header in self.headers])

    @property
    def expands(self) -> bool:
        """Whether the window's batches decompress to more than `READ_SIZE` bytes. They may hold gigabytes."""
        if self._expands is None:
            self._expands = not self.is_plain and not is_small(self.chunk.data, READ_SIZE)
        return self._expands

    @property
    def is_complete(self) -> bool:
        """Whether no batch has been left out, as those of transactions may be."""
        ends = [header.next_offset for _, header in self.headers]
        return self.is_plain or ends == [*self.offsets[1:], self.chunk.next_offset]

    def anchor(self, number: int) -> Anchor | None:
        """The anchor of a frame or batch; None for a batch that compaction or a conversion may have written."""
        if self.is_plain:
            start, *ends = [offset - self.chunk.first_offset for offset in self.offsets[number : number + 2]]
            return Anchor(self.offsets[number], crc32c(memoryview(self.chunk.data)[start : ends[0] if ends else None]))
        header = self.headers[number][1]
        is_original = header.record_count > header.last_offset_delta and not header.attributes & CONTROL
        return Anchor(header.base_offset, header.crc) if is_original else None

    def commit_time_ms(self, offset: int) -> int:
        """When a frame was stored, to the precision of the index; NO_TIME if another broker has read the chunk."""
        return next((mark.timestamp_ms for mark in self.chunk.marks if mark.offset > offset), NO_TIME)

    def select_ordinary(self) -> Selection | None:
        """Select all messages of the window if they are ordinary, and otherwise return None.

        Ordinary messages are well formed, have no job headers, and are neither compressed nor in a transaction.
        """
        data = self.chunk.data
        selection = Selection(NEVER)
        if self.is_plain:
            self._select_frames(self.offsets, selection)
            return selection
        if may_have_job_headers(data):
            return None

        for position, header in self.headers:
            if header.attributes & ~LOG_APPEND_TIME or header.record_count <= header.last_offset_delta:
                return None
            end = position + header.size
            batch = data[position:end]
            split = Split(header, batch[HEADER_SIZE:])
            if not split.is_well_formed():
                return None
            selection.add(batch, split.offsets)
            self._sound[header.base_offset] = _SoundBatch(position, end, header.record_count, len(batch))
        return selection

    async def select(self, offsets: list[int], into: Selection) -> None:
        """Add the messages at these offsets, all within the chunk, until `into` is full."""
        while offsets := self.select_inline(offsets, into):
            position, header = self.headers[bisect_right(self.offsets, offsets[0]) - 1]
            batch = self.chunk.data[position : position + header.size]
            try:
                split = await asyncio.to_thread(_split, header, batch, DECOMPRESSED_SIZE_MAX, self._known(header))
            except (MalformedRecord, CannotDecompress) as error:
                count = bisect_left(offsets, header.next_offset)
                into.add_malformed(offsets[:count], error)
                offsets = offsets[count:]
            else:
                into.inline_size_left = _INLINE_SIZE_MAX  # other clients have had their turn
                self._keep(split)

    def select_inline(self, offsets: list[int], into: Selection) -> list[int]:
        """Add the messages at these offsets, up to a batch that needs a thread. Returns the offsets from there on."""
        if self.is_plain:
            self._select_frames(offsets, into)
            return []
        position = 0
        while position < len(offsets) and not into.is_full:
            first = offsets[position]
            if (sound := self._sound.get(first)) is not None and into.size + sound.size <= into.size_max:
                stop = position + sound.record_count
                if stop <= len(offsets) and offsets[stop - 1] == first + sound.record_count - 1:
                    into.add(self.chunk.data[sound.start : sound.end], offsets[position:stop], sound.size)
                    position = stop
                    continue

            number = bisect_right(self.offsets, offsets[position]) - 1
            stop = bisect_left(offsets, self.headers[number][1].next_offset, position) if number >= 0 else position
            if stop == position:
                into.missing.append(offsets[position])
                position += 1
            elif (count := self._select_records(number, offsets[position:stop], into)) is None:
                return offsets[position:]
            else:
                position += count
        return []

    def _select_frames(self, offsets: list[int], into: Selection) -> None:
        """Add the messages at these offsets of a plain topic to a selection, until the selection is full.

        This works on whole lists instead of single messages, since it runs for every job.
        """
        if self._payloads is None:
            starts = [offset - self.chunk.first_offset for offset in self.offsets]
            payloads = frames.cut(self.chunk.data, starts, len(self.chunk.data))
            self._payloads = dict(zip(self.offsets, payloads, strict=True))
            self.size = 2 * len(self.chunk.data)
        found = list(filter(self._payloads.__contains__, offsets))
        payloads = list(map(self._payloads.__getitem__, found))
        size = HEADER_SIZE + sum(map(len, payloads)) + len(found) * _RECORD_OVERHEAD_SIZE
        if found and into.size + size > into.size_max:
            sizes = list(accumulate([len(one) + _RECORD_OVERHEAD_SIZE for one in payloads], initial=HEADER_SIZE))
            count = max(bisect_right(sizes, into.size_max - into.size) - 1, int(into.fits(sizes[1])))
            if count < len(found):
                into.is_full, offsets = True, offsets[: bisect_left(offsets, found[count])]
            found = found[:count]
            payloads = payloads[:count]
            size = sizes[count]
        if len(found) < len(offsets):
            into.missing += sorted({*offsets}.difference(found))
        if found:
            into.size += size
            into.pieces.append(_Payloads(found, payloads, self))
            into.found += found

    def _select_records(self, number: int, offsets: list[int], into: Selection) -> int | None:
        """Add messages of one batch. Returns how many of the offsets it has dealt with; None if it needs a thread."""
        position, header = self.headers[number]
        size_left = into.size_max - into.size
        size = header.size
        split = self._split
        if split is None or split.header is not header:
            try:
                split = self._split_inline(header, self.chunk.data[position : position + size], into)
            except (MalformedRecord, CannotDecompress) as error:
                into.add_malformed(offsets, error)
                return len(offsets)
            if split is None:
                return None
        if into.add_keys(split, offsets):
            return len(offsets)
        if (count := split.count_within(offsets, size_left)) < len(offsets):
            if not count and (into.found or not into.needs_one):
                into.is_full = True
                return 0
            offsets = offsets[: max(1, count)]

        stored = self.chunk.data[position : position + size] if len(offsets) == header.record_count else b""
        is_checked = header.base_offset in self._sound
        split.sound_count = header.record_count if is_checked else self._sound_counts.get(header.base_offset, 0)
        part = split.part(offsets, stored)
        self._sound_counts[header.base_offset] = split.sound_count
        if part.offsets:
            part_size = HEADER_SIZE + len(split.body) if part.batch is stored else len(part.batch)
            into.add(part.batch, part.offsets, part_size)
            if header.attributes & TRANSACTIONAL:
                into.transactional.append(Range(header.base_offset, header.next_offset))
            elif part.batch is stored and header.record_count > header.last_offset_delta:
                self._sound[header.base_offset] = _SoundBatch(position, position + size, header.record_count, part_size)
        if len(part.offsets) < len(offsets):
            absent = {*offsets}.difference(part.offsets)
            into.missing += sorted(absent)
            into.compacted |= absent.difference(part.malformed)
            into.malformed |= part.malformed
        return len(offsets)

    def _split_inline(self, header: BatchHeader, batch: bytes, into: Selection) -> Split | None:
        """Decompress a batch and find its records on the event loop; None if that would take too long there.

        Raises: MalformedRecord, CannotDecompress.
        """
        self._split = None
        if header.record_count > _INLINE_COUNT_MAX:
            return None
        try:
            split = _split(header, batch, into.inline_size_left, self._known(header))
        except ExpandsTooMuch:
            return None
        if header.compression:
            into.inline_size_left -= len(split.body)
        self._keep(split)
        return split

    def _known(self, header: BatchHeader) -> array[int] | None:
        """The remembered record positions of a large batch, if it has been split lately."""
        return self._positions.get(header) if header.record_count >= _LARGE_COUNT else None

    def _keep(self, split: Split) -> None:
        """Keep a split batch for the next selection, and count its decompressed size as part of the window's."""
        self._split = split
        if split.header.record_count >= _LARGE_COUNT:
            self._positions.keep(split)
        self.size = len(self.chunk.data) + len(split.body)


def _split(header: BatchHeader, batch: bytes, size_max: int, positions: array[int] | None) -> Split:
    """Decompress a batch up to `size_max` bytes, and find its records unless their `positions` are known."""
    return Split(header, body_of(header, batch, size_max), positions)


type _Source = tuple[int, int]
"""The id of a topic and the index of a partition."""
type _Origin = tuple[_Source, int | None]
"""A partition, and the compaction version that it had before some of its messages were read."""


class JobReader:
    """Reads the messages of jobs for all queues of a broker, and caches the latest chunks. Not thread-safe."""

    def __init__(self, logs: TopicLogs, config: Config) -> None:
        self.idle_turns = asyncio.Semaphore(_IDLE_QUEUES_PER_TURN)
        """Queues without workers pass through it before they read, so that thousands do not read in the same turn."""
        self.gaps = GapCache()
        """For counting the messages of backlogs."""
        self._logs = logs
        self._records = logs.records
        self._positions = Positions()
        self._windows: dict[_Source, list[Window]] = {}
        """For each partition, the windows in the order of their offsets."""
        self._sizes: dict[Window, tuple[_Source, int]] = {}
        """All windows with the size that was counted for them, the least recently used first."""
        self._size = 0
        self._size_max = max(config.scaled(QUEUE_CACHE_SIZE), QUEUE_CACHE_SIZE // 4)  # room for a large batch
        self._latest: Window | None = None
        """The last one that was read. All queues of a topic read its new messages, one right after the other."""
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
        """The window on a chunk. `version` is the compaction version that the partition had before the read."""
        origin = ((topic.id, index), version)
        if self._latest is None or self._latest_origin != origin or self._latest.chunk != chunk:
            self._latest = Window(topic, chunk, self._positions, version)
            self._latest_origin = origin
        return self._latest

    async def select(
        self, topic: TopicMetadata, index: int, offsets: list[int], size_max: int, *, needs_one: bool = True
    ) -> Selection:
        """The messages at ascending offsets, up to `size_max` bytes. Raises: UnknownTopic, Unavailable."""
        return await self.select_into(Selection(size_max, needs_one), topic, index, offsets)

    def select_cached(self, topic: TopicMetadata, index: int, offsets: list[int], size_max: int) -> Selection | None:
        """Select the messages at ascending offsets from the cache, without waiting. Only for a single broker.

        Returns None unless the cache has all the messages, and they fit into `size_max` bytes.
        """
        source = (topic.id, index)
        bounds = self._records.bounds(TopicPartition(topic.name, index))
        if offsets[0] < bounds.log_start_offset:
            return None  # the cache may still have what was deleted
        if (source, bounds.compaction_version) == self._new_origin and offsets == self._new.found:
            return self._new if self._new.size <= size_max else None

        selection = Selection(size_max, needs_one=False)
        while (position := len(selection.found)) < len(offsets):
            if (window := self._find(source, offsets[position], bounds.compaction_version)) is None:
                return None
            stop = bisect_left(offsets, window.chunk.next_offset, position)
            window.select_inline(offsets[position:stop], selection)
            self.keep(source, window)
            if len(selection.found) < stop:
                return None
        return selection

    async def select_into(
        self, selection: Selection, topic: TopicMetadata, index: int, offsets: list[int]
    ) -> Selection:
        """Add the messages at ascending offsets to an empty selection, and return it. Raises: as `select`."""
        position = 0
        source = (topic.id, index)
        partition = TopicPartition(topic.name, index)
        read_count = 0
        if not self._logs.alone:
            await self._logs.refresh_bounds([partition])
        elif self._logs.has_sync_interval and offsets and offsets[-1] >= self._records.bounds(partition).high_watermark:
            await self._logs.sync_acknowledged([partition])  # such as a result or a dead letter that was just stored
        bounds = self._records.bounds(partition)
        start = bounds.log_start_offset  # the cache may still have what was deleted
        selection.log_start_offset = start
        while position < len(offsets) and not selection.is_full:
            offset = offsets[position]
            window = self._find(source, offset, bounds.compaction_version) if offset >= start else None
            end = start
            if window is None and offset >= start:
                if not (read_count := read_count + 1) % _READS_PER_TURN:
                    await asyncio.sleep(0)
                window, end = await self._read_around(topic, index, offset, len(offsets) - position, selection)
            if window is None:
                selection.missing += offsets[position : bisect_left(offsets, end, position)]
            else:
                stop = bisect_left(offsets, window.chunk.next_offset, position)
                await window.select(offsets[position:stop], selection)
                self.keep(source, window)
            position = len(selection.found) + len(selection.missing)
        return selection

    async def _read_around(
        self, topic: TopicMetadata, index: int, offset: int, count: int, into: Selection
    ) -> tuple[Window | None, int]:
        """Read the chunk with the message at `offset`, sized for about `count` jobs, and return its window.

        If the message cannot be read, the window is None, and the second value is the offset at which reading can go
        on.
        """
        size_max = min(READ_SIZE, _READ_SIZE_MIN + count * _SIZE_PER_JOB)
        try:
            if self._records.is_remote:
                partition = TopicPartition(topic.name, index)
                version = self._logs.compaction_version(partition)
                chunk = await self._records.read_around(partition, offset, size_max)
                if chunk.data and chunk.first_offset <= offset < chunk.next_offset:
                    return self.window_of(topic, index, chunk, version), offset + 1
            window = await self.read(topic, index, offset, size_max, uncommitted=True)
        except OffsetOutOfRange as error:
            into.log_start_offset = error.log_start_offset
            return None, max(offset + 1, error.log_start_offset)
        except Damaged as error:
            into.damaged.append(damaged_range(error, offset))
            return None, into.damaged[-1].end
        return window if window.chunk.data and window.chunk.next_offset > offset else None, offset + 1

    # -- the cache ---------------------------------------------------------------------------------------------------

    def _find(self, source: _Source, offset: int, version: int) -> Window | None:
        """The cached window that has the message at this offset, unless compaction may have removed the message."""
        windows = self._windows.get(source, ())
        number = bisect_right(windows, offset, key=_first_offset) - 1
        if number < 0 or offset >= windows[number].chunk.next_offset:
            return None
        if windows[number].compaction_version != version:
            self._evict(windows[number])
            return None
        return windows[number]

    def keep(self, source: _Source, window: Window) -> None:
        """Cache a window, which must have all the records in its range, or note that it was used."""
        _, counted = self._sizes.pop(window, (source, 0))
        if not counted:
            windows = self._windows.setdefault(source, [])
            windows.insert(bisect_right(windows, window.chunk.first_offset, key=_first_offset), window)
        size = max(window.size + 200 * len(window.offsets) + KIB, _COUNTED_SIZE_MIN)
        self._sizes[window] = source, size
        self._size += size - counted
        while self._size > self._size_max and len(self._sizes) > 1:
            self._evict(next(iter(self._sizes)))

    def keep_new(self, source: _Source, window: Window, messages: Selection) -> None:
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
    """The range that a read from this offset could not get past."""
    return Range(min(offset, error.first_offset), max(offset + 1, error.next_offset))
