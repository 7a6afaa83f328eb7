"""What a log needs to know about a format: where records start, and which offsets they have.

Each format has a small codec; the log, its index and its recovery are the same for all.
"""

from collections.abc import Mapping, Sequence
from typing import Protocol

from msgspec import Struct

from logmq.model import Format, Octets
from logmq.records import batches, frames

_NO_RECORD = 1 << 63
"""The size of a batch whose header makes no sense."""


class Boundaries(Struct, frozen=True):
    """The frames or batches in a piece of a log, with positions and offsets relative to its start.

    `end` and `offset_count` are the position and offset after the last whole one.
    """

    starts: Sequence[int]
    offsets: Sequence[int]
    end: int
    offset_count: int


class Codec(Protocol):
    """Pure functions on the bytes of one format. `data` always begins with a whole frame or batch."""

    def place(self, data: Octets, starts: Sequence[int], first_offset: int, leader_epoch: int = 0) -> Octets:
        """The bytes to store if the first record has the offset `first_offset`."""
        ...

    def walk(self, data: bytes, spacing: int = 0) -> Boundaries:
        """Find all whole frames or batches; with `spacing` only some, about so many bytes apart."""
        ...

    def size(self, data: bytes) -> int | None:
        """The size of the first frame or batch according to its header; None if the header is not complete.

        More than any file has if these bytes are no header at all.
        """
        ...

    def matches(self, data: bytes, start: int) -> bool:
        """Whether the whole frame or batch at `start` matches its own checksum; frames have none, and always do."""
        ...

    def seek(self, data: bytes, offset_count: int) -> tuple[int, int]:
        """The relative position and offset of the first frame or batch with a record at or after `offset_count`.

        If there is none, the position and offset after the last whole one.
        """
        ...


class PlainCodec:
    """Frames, whose offsets are their positions."""

    def place(self, data: Octets, starts: Sequence[int], first_offset: int, leader_epoch: int = 0) -> Octets:
        """Return the frames unchanged, since a frame does not contain its offset."""
        return data

    def walk(self, data: bytes, spacing: int = 0) -> Boundaries:
        """Find whole frames."""
        starts, end = frames.walk_sparsely(data, spacing) if spacing else frames.walk(data)
        return Boundaries(starts, starts, end, end)

    def size(self, data: bytes) -> int | None:
        """The length of the payload, and of the header before it."""
        if len(data) < frames.HEADER_SIZE:
            return None
        return frames.HEADER_SIZE + int.from_bytes(data[: frames.HEADER_SIZE], "big")

    def matches(self, data: bytes, start: int) -> bool:
        """Always, as frames have no checksum."""
        return True

    def seek(self, data: bytes, offset_count: int) -> tuple[int, int]:
        """The first frame that starts at or after `offset_count`."""
        position = frames.seek(data, offset_count)
        return position, position


class BatchCodec:
    """Kafka record batches, which contain their offsets."""

    def place(self, data: Octets, starts: Sequence[int], first_offset: int, leader_epoch: int = 0) -> Octets:
        """Give the batches their offsets and their leader epoch."""
        return batches.place(data, starts, first_offset, leader_epoch)

    def walk(self, data: bytes, spacing: int = 0) -> Boundaries:
        """Find all whole batches."""
        found = list(batches.headers(data))
        if not found:
            return Boundaries((), (), 0, 0)
        first_offset = found[0][1].base_offset
        position, last = found[-1]
        starts = [start for start, _ in found]
        offsets = [header.base_offset - first_offset for _, header in found]
        return Boundaries(starts, offsets, position + last.size, last.next_offset - first_offset)

    def size(self, data: bytes) -> int | None:
        """The batch length, and what comes before it."""
        if len(data) < batches.HEADER_SIZE:
            return None
        header = batches.header_at(data, 0)
        is_batch = (
            header.magic == batches.MAGIC and header.size >= batches.HEADER_SIZE and header.last_offset_delta >= 0
        )
        return header.size if is_batch else _NO_RECORD

    def matches(self, data: bytes, start: int) -> bool:
        """Whether it is as its producer made it, apart from its offset."""
        return batches.matches_checksum(data, start)

    def seek(self, data: bytes, offset_count: int) -> tuple[int, int]:
        """The batch that holds the record, or the first one after it."""
        return batches.seek(data, offset_count)


CODECS: Mapping[Format, Codec] = {Format.PLAIN: PlainCodec(), Format.BATCH: BatchCodec()}
