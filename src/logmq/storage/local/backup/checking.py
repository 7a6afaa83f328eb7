"""Checking the records that are uploaded against their index, so that damage in the broker's own log is noticed."""

from collections.abc import Iterable, Iterator

from logmq.records.checksum import crc32c
from logmq.storage.local.index import IndexEntry


class RecordCheck:
    """Follows the bytes of one segment in order. Its methods yield the ranges of offsets that are damaged."""

    def __init__(self, boundary: IndexEntry, data: bytes) -> None:
        """Begin after `data`, the bytes that follow a boundary."""
        self._boundary = boundary
        self._position = boundary.position + len(data)
        self._crc = crc32c(data)

    def add(self, data: bytes, entries: Iterable[IndexEntry]) -> Iterator[tuple[int, int]]:
        """Move over the next bytes, given the boundaries up to their end."""
        view = memoryview(data)
        for entry in entries:
            if entry.position > self._boundary.position:
                size = entry.position - self._position
                if crc32c(view[:size], self._crc) != entry.crc:
                    yield self._boundary.offset, entry.offset
                view, self._boundary, self._position, self._crc = view[size:], entry, entry.position, 0
        self._position += len(view)
        self._crc = crc32c(view, self._crc)

    def finish(self, end: IndexEntry) -> Iterator[tuple[int, int]]:
        """Check the bytes since the last boundary. More may be added afterwards."""
        if self._boundary.position < end.position and self._crc != end.crc:
            yield self._boundary.offset, end.offset
