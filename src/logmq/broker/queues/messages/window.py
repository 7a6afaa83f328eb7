"""Selects messages by their offsets from one chunk of a partition.

Records are never decoded here: a part of a batch is a slice of its bytes with a new header.

A plain topic stores *frames*, which have only a value and whose offsets count bytes. Other topics store record batches.
*Inline* work is done on the event loop, instead of on a thread. To *split* a batch is to decompress it and find its
records, and a record is *sound* if it can be decoded (split.py).
"""

import asyncio
from array import array
from bisect import bisect_left, bisect_right
from itertools import accumulate

from msgspec import Struct

from logmq.broker.queues.messages.selection import INLINE_SIZE_MAX, Payloads, Selection
from logmq.broker.queues.messages.split import Split, body_of
from logmq.broker.queues.state.job_list import NEVER
from logmq.broker.queues.state.values import Anchor, Range
from logmq.limits import DECOMPRESSED_SIZE_MAX, QUEUE_POSITIONS_COUNT, READ_SIZE
from logmq.model import TopicMetadata
from logmq.records import batches, frames
from logmq.records.batches import CONTROL, HEADER_SIZE, LOG_APPEND_TIME, TRANSACTIONAL, BatchHeader
from logmq.records.checksum import crc32c
from logmq.records.compression import CannotDecompress, ExpandsTooMuch, is_small
from logmq.records.job_headers import may_have_job_headers
from logmq.records.records import MalformedRecord
from logmq.storage.conversion import NO_TIME
from logmq.storage.engine import Chunk

_LARGE_COUNT = 200
"""The positions of the records are remembered for batches that have at least so many."""
_INLINE_COUNT_MAX = 10_000
"""A batch with more records is split on a thread."""
_RECORD_OVERHEAD_SIZE = 15
"""At most what a batch adds to a value."""


class _SoundBatch(Struct, frozen=True, gc=False):
    """A batch without gaps whose records are all well formed."""

    start: int
    end: int
    """Its positions in its chunk."""
    record_count: int
    size: int
    """Without compression."""


class Positions:
    """The positions of the records in the large batches that were split last."""

    def __init__(self) -> None:
        self._by_header: dict[BatchHeader, array[int]] = {}
        """A header has the offset, the size and the checksum of its batch. The least recently used one comes first."""
        self._count = 0
        """How many positions they have together."""

    def get(self, header: BatchHeader) -> array[int] | None:
        """The record positions of a batch, if they are known."""
        return self._by_header.get(header)

    def keep(self, split: Split) -> None:
        """Remember the record positions of a split batch, and forget the least recently used ones beyond the limit."""
        replaced = self._by_header.pop(split.header, ())
        self._count += len(split.positions) - len(replaced)
        self._by_header[split.header] = split.positions
        while self._count > QUEUE_POSITIONS_COUNT:
            least_recently_used = next(iter(self._by_header))
            self._count -= len(self._by_header.pop(least_recently_used))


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
        """The cache of record positions that all windows of a reader share."""
        self.chunk = chunk
        self.compaction_version = compaction_version
        """The log's compaction version before the chunk was read; None if it is unknown."""
        self.size = len(chunk.data)
        """The bytes that the window holds. This grows when it keeps payloads or a split batch."""
        self.is_plain = chunk.is_plain(topic)
        self.headers: list[tuple[int, BatchHeader]] = []
        """The position in the chunk and the header of each batch. A plain topic has none."""
        if self.is_plain:
            starts = frames.walk(chunk.data)[0]  # the position of each frame
            self.offsets = [chunk.first_offset + start for start in starts]
        else:
            self.headers = list(batches.headers(chunk.data))
            self.offsets = [header.base_offset for _, header in self.headers]

        self._payloads: dict[int, bytes] | None = None
        """The payloads of the frames by their offsets, once a worker has needed one."""
        self._split: Split | None = None
        """The batch that was split last. Only one is kept, since a batch can expand a thousandfold."""
        self._sound: dict[int, _SoundBatch] = {}
        """The batches that were checked and can be handed out whole again, by their first offsets."""
        self._sound_counts: dict[int, int] = {}
        """The `Split.sound_count` of batches, by their first offsets, so that a second read checks no record again."""
        self._expands: bool | None = None
        """The value of `expands`, once that is known."""

    @property
    def message_count(self) -> int:
        """How many messages the window has."""
        return len(self.offsets) if self.is_plain else sum([header.record_count for _, header in self.headers])

    def header_of(self, offset: int) -> BatchHeader | None:
        """The header of the batch that has this offset; None if the window has no such batch."""
        number = bisect_right(self.offsets, offset) - 1
        if self.is_plain or number < 0:
            return None
        _, header = self.headers[number]
        return header if offset < header.next_offset else None

    @property
    def expands(self) -> bool:
        """Whether the window's batches decompress to more than `READ_SIZE` bytes. They may hold gigabytes."""
        if self._expands is None:
            self._expands = not self.is_plain and not is_small(self.chunk.data, READ_SIZE)
        return self._expands

    @property
    def is_complete(self) -> bool:
        """Whether each batch ends where the next begins. A read of committed messages may leave batches out."""
        ends = [header.next_offset for _, header in self.headers]
        return self.is_plain or ends == [*self.offsets[1:], self.chunk.next_offset]

    def anchor(self, number: int) -> Anchor | None:
        """The offset and checksum of the window's frame or batch with this number.

        Returns None for a transaction marker, and for a batch with gaps, which compaction or a conversion has written.
        """
        if self.is_plain:
            start, *next_starts = [offset - self.chunk.first_offset for offset in self.offsets[number : number + 2]]
            end = next_starts[0] if next_starts else None  # the last frame ends with the chunk
            frame = memoryview(self.chunk.data)[start:end]
            return Anchor(self.offsets[number], crc32c(frame))

        _, header = self.headers[number]
        is_original = header.record_count > header.last_offset_delta and not header.attributes & CONTROL
        return Anchor(header.base_offset, header.crc) if is_original else None

    def commit_time_ms(self, offset: int) -> int:
        """When the frame at this offset was stored; NO_TIME if another broker has read the chunk.

        Frames have no timestamps, so this is the time of the next mark in the log's index.
        """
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
            has_gaps = header.record_count <= header.last_offset_delta
            if has_gaps or header.attributes & ~LOG_APPEND_TIME:  # such as compression or a transaction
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
        """Add the messages at these ascending offsets, all within the chunk, to `into` until it is full.

        Whenever `select_inline` stops at a large batch, that batch is split on a thread and kept for the next call.
        """
        while offsets := self.select_inline(offsets, into):
            # The large batch is the one with the first of the remaining offsets.
            position, header = self.headers[bisect_right(self.offsets, offsets[0]) - 1]
            batch = self.chunk.data[position : position + header.size]
            try:
                split = await asyncio.to_thread(_split, header, batch, DECOMPRESSED_SIZE_MAX, self._known(header))
            except (MalformedRecord, CannotDecompress) as error:
                count = bisect_left(offsets, header.next_offset)  # how many of them are in this batch
                into.add_malformed(offsets[:count], error)
                offsets = offsets[count:]
            else:
                into.inline_size_left = INLINE_SIZE_MAX  # other clients have had their turn
                self._keep(split)

    def select_inline(self, offsets: list[int], into: Selection) -> list[int]:
        """Add the messages at these ascending offsets to `into`, until it is full or a batch needs a thread.

        Returns the offsets from that batch on, or an empty list if no thread is needed.
        """
        if self.is_plain:
            self._select_frames(offsets, into)
            return []

        done_count = 0  # how many of `offsets` are found or missing
        while done_count < len(offsets) and not into.is_full:
            # A batch that was checked before, and of which all messages are wanted, is added as it is.
            first = offsets[done_count]
            sound = self._sound.get(first)
            if sound is not None and into.size + sound.size <= into.size_max:
                stop = done_count + sound.record_count
                # The offsets ascend, so if the batch's last one is at this index, all between are wanted too.
                if stop <= len(offsets) and offsets[stop - 1] == first + sound.record_count - 1:
                    into.add(self.chunk.data[sound.start : sound.end], offsets[done_count:stop], sound.size)
                    done_count = stop
                    continue

            # Otherwise the wanted records are cut out of the batch.
            number = bisect_right(self.offsets, first) - 1  # the last batch that starts at or before it
            stop = done_count
            if number >= 0:
                _, header = self.headers[number]
                stop = bisect_left(offsets, header.next_offset, done_count)
            if stop == done_count:  # no batch has this offset
                into.missing.append(first)
                done_count += 1
                continue

            count = self._select_records(number, offsets[done_count:stop], into)
            if count is None:
                return offsets[done_count:]
            done_count += count
        return []

    def _select_frames(self, offsets: list[int], into: Selection) -> None:
        """Add the messages at these offsets of a plain topic to a selection, until the selection is full.

        This works on whole lists instead of single messages, since it runs for every job.
        """
        if self._payloads is None:
            starts = [offset - self.chunk.first_offset for offset in self.offsets]
            payloads = frames.cut(self.chunk.data, starts, len(self.chunk.data))
            self._payloads = dict(zip(self.offsets, payloads, strict=True))
            self.size = 2 * len(self.chunk.data)  # the payloads are a second copy

        found = list(filter(self._payloads.__contains__, offsets))
        payloads = list(map(self._payloads.__getitem__, found))
        size = HEADER_SIZE + sum(map(len, payloads)) + len(found) * _RECORD_OVERHEAD_SIZE
        if found and into.size + size > into.size_max:  # keep only as many as fit
            record_sizes = [len(one) + _RECORD_OVERHEAD_SIZE for one in payloads]
            sizes = list(accumulate(record_sizes, initial=HEADER_SIZE))  # of a batch with 0, 1, 2, ... messages
            count_min = 1 if into.fits(sizes[1]) else 0  # with `needs_one`, a first message always fits
            count = max(count_min, bisect_right(sizes, into.size_max - into.size) - 1)
            if count < len(found):
                into.is_full = True
                offsets = offsets[: bisect_left(offsets, found[count])]  # the rest is left out, and is not missing
            found = found[:count]
            payloads = payloads[:count]
            size = sizes[count]

        if len(found) < len(offsets):
            into.missing += sorted({*offsets}.difference(found))
        if found:
            into.size += size
            into.pieces.append(Payloads(found, payloads, self.commit_time_ms))
            into.found += found

    def _select_records(self, number: int, offsets: list[int], into: Selection) -> int | None:
        """Add the messages at these offsets of the batch with this number to `into`, as many as fit.

        Returns how many of the offsets are now found or missing, or None if the batch has to be split on a thread.
        """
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
        if into.add_keys(split, offsets):  # the selection wants only keys, and has got them
            return len(offsets)

        count = split.count_within(offsets, size_left)
        if count < len(offsets):
            if not count and (into.found or not into.needs_one):  # none fits, and none has to be added regardless
                into.is_full = True
                return 0
            offsets = offsets[: max(1, count)]

        is_whole_batch = len(offsets) == header.record_count
        stored = self.chunk.data[position : position + size] if is_whole_batch else b""
        # Records that an earlier selection has checked are not checked again.
        if header.base_offset in self._sound:
            split.sound_count = header.record_count
        else:
            split.sound_count = self._sound_counts.get(header.base_offset, 0)
        part = split.part(offsets, stored)
        self._sound_counts[header.base_offset] = split.sound_count

        if part.offsets:
            # Sizes count without compression. Only a batch that is handed out as it is stored can be compressed.
            part_size = HEADER_SIZE + len(split.body) if part.batch is stored else len(part.batch)
            into.add(part.batch, part.offsets, part_size)
            if header.attributes & TRANSACTIONAL:
                into.transactional.append(Range(header.base_offset, header.next_offset))
            elif part.batch is stored and header.record_count > header.last_offset_delta:  # whole, and without gaps
                self._sound[header.base_offset] = _SoundBatch(position, position + size, header.record_count, part_size)

        if len(part.offsets) < len(offsets):  # the others are malformed, or compaction has removed them
            absent = {*offsets}.difference(part.offsets)
            into.missing += sorted(absent)
            into.compacted |= absent.difference(part.malformed)
            into.malformed |= part.malformed
        return len(offsets)

    def _split_inline(self, header: BatchHeader, batch: bytes, into: Selection) -> Split | None:
        """Decompress a batch and find its records on the event loop; None if that would take too long there.

        Raises: MalformedRecord, CannotDecompress.
        """
        self._split = None  # frees the previous batch before the next one is decompressed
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
