"""The values of a chunk's records, each with its offset, decoded as far as they are asked for."""

from bisect import bisect_left
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Protocol

from logmq.errors import LogMQError, UnreadableBatch
from logmq.limits import DECOMPRESSED_SIZE_MAX, MIB
from logmq.model import TopicMetadata
from logmq.records import batches, frames
from logmq.records.compression import ExpandsTooMuch, decompress, with_codec
from logmq.records.records import decode, values
from logmq.storage.engine import Chunk


class ChunkMessages(Protocol):
    """The messages of one chunk, `[first_offset, next_offset)`, decoded as far as they have been asked for."""

    first_offset: int
    next_offset: int
    offsets: list[int]
    """The offsets of the messages found so far, ascending."""

    def find(self, offset: int, count: int) -> int:
        """The index in `offsets` of the first message at or after `offset`, or `len(offsets)` if there is none.

        Finds up to `count` messages from there on.
        """
        ...

    def payloads(self, start: int, stop: int) -> list[bytes]:
        """The payloads of the messages with these indices in `offsets`."""
        ...

    @property
    def size(self) -> int:
        """The bytes of the chunk and of what has been decoded."""
        ...

    def count_within(self, size: int) -> int:
        """How many of the messages found so far have `size` bytes together, on average; at least one."""
        ...


class PlainMessages:
    """Frames, found by walking from header to header."""

    __slots__ = ("_data", "_found_end", "first_offset", "next_offset", "offsets")

    def __init__(self, chunk: Chunk) -> None:
        self._data = chunk.data
        self.first_offset = chunk.first_offset
        self.next_offset = chunk.next_offset
        self.offsets: list[int] = []
        self._found_end = 0
        """The position after the last frame that was found."""

    def find(self, offset: int, count: int) -> int:
        """The index in `offsets` of the first message at or after `offset`, or `len(offsets)` if there is none.

        This walks over frames until up to `count` messages from there on are known.
        """
        if not self.offsets:
            self._walk(count)
        while self.offsets[-1] < offset and self._walk(len(self.offsets) + count):
            pass
        index = bisect_left(self.offsets, offset)
        missing = index + count - len(self.offsets)
        if missing > 0:
            self._walk(missing)
        return index

    def payloads(self, start: int, stop: int) -> list[bytes]:
        """Cut the payloads of the messages with the indices `[start, stop)` out of their frames."""
        first = self.first_offset
        if stop == start + 1:
            position = self.offsets[start] - first + frames.HEADER_SIZE
            return [self._data[position : self._end(start)]]
        starts = [offset - first for offset in self.offsets[start:stop]] if first else self.offsets[start:stop]
        return frames.cut(self._data, starts, self._end(stop - 1))

    @property
    def size(self) -> int:
        """The bytes of the chunk."""
        return len(self._data)

    def count_within(self, size: int) -> int:
        """How many of the frames found so far have `size` bytes together, on average; at least one."""
        return max(1, size * len(self.offsets) // max(1, self._found_end))

    def _end(self, index: int) -> int:
        """The position after a frame."""
        if index + 1 < len(self.offsets):
            return self.offsets[index + 1] - self.first_offset
        return self._found_end

    def _walk(self, count: int) -> bool:
        """Find up to `count` more frames; False if there are no more."""
        starts, self._found_end = frames.walk(self._data, self._found_end, count)
        first = self.first_offset
        self.offsets += [first + start for start in starts] if first else starts
        return bool(starts)


class LargeBatch(Exception):
    """`find` has come to a batch that takes long to decode: call `unpack`, in a thread, and then `find` again."""

    def __init__(self, unpack: Callable[[], None]) -> None:
        self.unpack = unpack


class BatchMessages:
    """The records of batches, decompressed and decoded batch by batch as they are asked for.

    Messages before an unreadable batch are returned first. Asking for the batch itself is an error that names the next
    readable offset. Asking for a batch that has many records or expands a lot raises LargeBatch first.
    A chunk that expands a lot ends early: `next_offset` moves back, and the caller reads the rest again.
    """

    __slots__ = ("_data", "_payloads", "_position", "_size", "_unpacked", "first_offset", "next_offset", "offsets")

    def __init__(self, chunk: Chunk) -> None:
        self._data = chunk.data
        self._position = 0
        """Where the next batch begins."""
        self._size = 0
        """The bytes that were decompressed so far."""
        self.first_offset = chunk.first_offset
        self.next_offset = chunk.next_offset
        self.offsets: list[int] = []
        self._payloads: list[bytes] = []
        self._unpacked: tuple[Sequence[int], list[bytes]] | LogMQError | None = None
        """The records of the next batch if it is large, or why it has none."""

    def find(self, offset: int, count: int) -> int:
        """The index in `offsets` of the first message at or after `offset`, or `len(offsets)` if there is none.

        This decodes batches until up to `count` messages from there on are known. Raises: UnreadableBatch, LargeBatch.
        """
        while not self.offsets or self.offsets[-1] < offset:
            if not self._take_batch(offset):
                return len(self.offsets)
        index = bisect_left(self.offsets, offset)
        while index + count > len(self.offsets) and self._take_batch(offset):
            pass
        return index

    def payloads(self, start: int, stop: int) -> list[bytes]:
        """The payloads of the messages with the indices `[start, stop)`, which `find` has decoded."""
        return self._payloads[start:stop]

    @property
    def size(self) -> int:
        """The bytes of the chunk and of its payloads, which are about as many unless they were compressed."""
        return 2 * len(self._data) + self._size

    def count_within(self, size: int) -> int:
        """How many of the records decoded so far have `size` bytes together, on average; at least one."""
        return max(1, size * len(self.offsets) // max(1, self._position + self._size))

    def _take_batch(self, offset: int) -> bool:
        """Decode the next batch, of which only messages from `offset` on are needed; False if there is none."""
        if self._position + batches.HEADER_SIZE > len(self._data):
            return False
        header = batches.header_at(self._data, self._position)
        if header.next_offset <= offset and not self.offsets:
            self._begin_after(header)
            return True
        try:
            offsets, payloads = self._records(header)
        except LogMQError as error:
            return self._meet_unreadable(header, offset, error)
        self.offsets += offsets
        self._payloads += payloads
        self._position += header.size
        if self._size >= _CHUNK_SIZE_MAX:
            self._end_at(header.next_offset)
        return True

    def _records(self, header: batches.BatchHeader) -> tuple[Sequence[int], list[bytes]]:
        unpacked = self._unpacked
        self._unpacked = None
        if isinstance(unpacked, LogMQError):
            raise unpacked
        if unpacked is not None:
            return unpacked
        if header.record_count <= BATCH_COUNT_MAX:
            with suppress(ExpandsTooMuch):
                return self._decode(header, _INLINE_SIZE_MAX)
        raise LargeBatch(self._unpack)

    def _unpack(self) -> None:
        try:
            offsets, payloads = self._decode(batches.header_at(self._data, self._position), DECOMPRESSED_SIZE_MAX)
            self._unpacked = list(offsets), payloads
        except LogMQError as error:
            self._unpacked = error

    def _decode(self, header: batches.BatchHeader, size_max: int) -> tuple[Sequence[int], list[bytes]]:
        data = self._data[self._position : self._position + header.size]
        if header.compression:
            body = decompress(header.compression, data[batches.HEADER_SIZE :], size_max)
            self._size += len(body)
            data = with_codec(header, batches.Compression.NONE, body)
        if header.record_count <= header.last_offset_delta:  # compaction has removed some
            records = list(decode(data, size_max))
            return [record.offset for record in records], [record.value or b"" for record in records]
        found = values(data, size_max)
        return range(header.base_offset, header.base_offset + len(found)), [payload or b"" for payload in found]

    def _meet_unreadable(self, header: batches.BatchHeader, offset: int, error: LogMQError) -> bool:
        if header.next_offset <= offset:
            self._begin_after(header)
            return True
        if self.offsets and self.offsets[-1] >= offset:
            self._end_at(header.base_offset)
            return False
        raise UnreadableBatch(header.base_offset, header.next_offset, str(error)) from error

    def _end_at(self, offset: int) -> None:
        self.next_offset = offset
        self._position = len(self._data)

    def _begin_after(self, header: batches.BatchHeader) -> None:
        """Drop everything up to the end of this batch, which is not needed: there must be no gap in the offsets."""
        self.offsets.clear()
        self._payloads.clear()
        self.first_offset = header.next_offset
        self._position += header.size


_INLINE_SIZE_MAX = 2 * MIB
"""Bytes of a batch that is decompressed at once. Clients limit a batch to about a MiB before they compress it."""

_CHUNK_SIZE_MAX = 4 * MIB
"""Decompressed bytes after which no further batch of a chunk is decoded."""

BATCH_COUNT_MAX = 5_000
"""Records of a batch that is decoded at once, in up to 10 ms."""


def messages_of(topic: TopicMetadata, chunk: Chunk) -> ChunkMessages:
    """The messages of a chunk."""
    if chunk.is_plain(topic):
        return PlainMessages(chunk)
    return BatchMessages(chunk)
