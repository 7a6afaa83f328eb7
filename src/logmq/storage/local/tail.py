"""The growing end of a log: the place of the next bytes, and the checksum of those since the last index boundary."""

from bisect import bisect_left
from collections.abc import Sequence

from msgspec import Struct

from logmq.limits import INDEX_INTERVAL
from logmq.model import Octets
from logmq.records.checksum import crc32c
from logmq.storage.local.index import Index, IndexEntry


class LogEnd(Struct, frozen=True):
    """A current or earlier end of a log. `crc` covers the bytes from `since`, the last boundary, to `position`."""

    base_offset: int
    offset: int
    position: int
    since: int
    crc: int


class Tail:
    """Moves forward over appended bytes and adds a boundary to the index every INDEX_INTERVAL bytes."""

    __slots__ = ("end", "index")

    def __init__(self, index: Index, boundary: IndexEntry) -> None:
        """Begin at a boundary: the last one in the index, or the start of the segment."""
        self.index = index
        self.end = _at_boundary(index, boundary.offset, boundary.position)
        """Where the tail is now."""

    @property
    def offset(self) -> int:
        """The offset of the next record."""
        return self.end.offset

    @property
    def position(self) -> int:
        """The position of the next byte."""
        return self.end.position

    def reaches_boundary(self, size: int) -> bool:
        """Whether moving over `size` bytes would add a boundary."""
        return self.end.position + size - self.end.since >= INDEX_INTERVAL

    def add(
        self, data: Octets, starts: Sequence[int], offsets: Sequence[int], offset_count: int, timestamp_ms: int
    ) -> None:
        """Move over `data`, whose records start at these relative positions and offsets."""
        end = self.end
        since = end.since
        crc = end.crc
        rest = data
        position = end.position + len(data)
        if position - since >= INDEX_INTERVAL:
            done = self._add_boundaries(data, starts, offsets, offset_count, timestamp_ms)
            if done:
                since = end.position + done
                crc = 0
                rest = memoryview(data)[done:]
        self.end = LogEnd(end.base_offset, end.offset + offset_count, position, since, crc32c(rest, crc))

    def _add_boundaries(
        self, data: Octets, starts: Sequence[int], offsets: Sequence[int], offset_count: int, timestamp_ms: int
    ) -> int:
        """Add all boundaries that fall into `data`; returns the relative position of the last one, 0 for none."""
        end = self.end
        view = memoryview(data)
        done = 0
        since = end.since
        crc = end.crc
        while True:
            number = bisect_left(starts, since + INDEX_INTERVAL - end.position)
            inside = number < len(starts)
            stop = starts[number] if inside else len(data)
            if end.position + stop - since < INDEX_INTERVAL:
                return done
            offset = end.offset + (offsets[number] if inside else offset_count)
            self.index.append(IndexEntry(offset, end.position + stop, timestamp_ms, crc32c(view[done:stop], crc)))
            done = stop
            since = end.position + stop
            crc = 0

    def close(self, timestamp_ms: int) -> None:
        """Add a boundary here, so that the index covers everything."""
        end = self.end
        if end.position > end.since:
            self.index.append(IndexEntry(end.offset, end.position, timestamp_ms, end.crc))
            self.end = _at_boundary(self.index, end.offset, end.position)

    def skip(self, damaged: bytes, stop: IndexEntry) -> None:
        """Move from a boundary to `stop` over damaged bytes, with a checksum that they never pass."""
        assert self.end.position == self.end.since
        self.index.append(stop._replace(crc=crc32c(damaged) ^ 0xFFFFFFFF))
        self.end = _at_boundary(self.index, stop.offset, stop.position)

    def restore(self, end: LogEnd) -> None:
        """Go back to an earlier end, which no checkpoint has passed."""
        self.index.cut_beyond(end.since)
        self.end = end


def _at_boundary(index: Index, offset: int, position: int) -> LogEnd:
    return LogEnd(index.base_offset, offset, position, position, 0)
