"""Keeps a copy of each internal table's segments under a name that never changes, while the broker runs.

Erasure gives those segments new names every few minutes. A tool such as `tar` lists a directory long before it gets to
its last files, and would then find none of a table's. It does find the mirror, from which a start writes the missing
segments again (recovery/mirrored.py).

    <topic>[@<n>].mirror    chunk ...
    chunk                   | CRC-32C of the rest, 4 | base offset of its segment, 8 | size, 4 | bytes |   big-endian

The chunks of a segment follow each other from its first byte on. Mirrors are never synced: a directory that is whole
needs none, and each start writes them again.
"""

import struct
from collections.abc import Iterator
from contextlib import closing, suppress

from logmq.limits import MIB
from logmq.records.checksum import crc32c
from logmq.storage.local.files import File, Files
from logmq.storage.local.log import PartitionLog
from logmq.storage.local.names import MIRROR_NEW, mirror_name

_CRC_SIZE = 4
_HEAD = struct.Struct(">qI")
_CHUNK_SIZE_MAX = 1 * MIB


class Mirror:
    """The mirror of one log. It stays empty until the log is first trimmed. For one thread at a time."""

    def __init__(self, files: Files, log: PartitionLog) -> None:
        self._files = files
        self._log = log
        self._name = mirror_name(log.spec.partition)
        self._offsets: range | None = None
        """What the file holds; None if it has to be written from its start."""
        self._sizes: dict[int, int] = {}
        """How much of each segment it holds, by base offset."""

    def _wanted_offsets(self, is_space_low: bool) -> range:
        log = self._log
        if is_space_low or not log.log_start_offset:
            return range(0)
        return range(log.segments[0].base_offset, log.committed.offset)

    def is_current(self, is_space_low: bool) -> bool:
        """Whether `update` has nothing to do."""
        return self._offsets == self._wanted_offsets(is_space_low)

    def update(self, is_space_low: bool) -> None:
        """Append the log's new rows, or replace the file if old ones have been erased. Raises: OSError."""
        wanted = self._wanted_offsets(is_space_low)
        is_continued = bool(self._offsets and wanted and self._offsets.start == wanted.start)
        self._offsets = None
        try:
            if is_continued:
                self._extend(self._name, wanted)
            else:
                self._sizes = {}
                self._files.unlink(MIRROR_NEW)
                self._extend(MIRROR_NEW, wanted)
                self._files.rename(MIRROR_NEW, self._name)
        except OSError:
            self.delete()  # it may have erased rows, or the last free space
            raise
        self._offsets = wanted

    def _extend(self, name: str, wanted: range) -> None:
        with closing(self._files.create(name)) as file:
            for base_offset, data in self._new_chunks(wanted):
                body = _HEAD.pack(base_offset, len(data)) + data
                file.write_at(file.size(), [crc32c(body).to_bytes(_CRC_SIZE), body])

    def _new_chunks(self, wanted: range) -> Iterator[tuple[int, bytes]]:
        """Tables are plain logs, whose offsets count bytes."""
        for segment in self._log.segments:
            base = segment.base_offset
            position = self._sizes.get(base, 0)
            while base + position in wanted:
                data = segment.file.read_at(position, min(_CHUNK_SIZE_MAX, wanted.stop - base - position))
                if not data:
                    break
                yield base, data
                position = self._sizes[base] = position + len(data)

    def delete(self) -> None:
        """Remove the file, if possible."""
        with suppress(OSError):
            self._files.unlink(MIRROR_NEW)
            self._files.unlink(self._name)


def read_chunks(file: File) -> Iterator[tuple[int, bytes]]:
    """The base offset and the bytes of each chunk of a mirror, up to the first torn one. Raises: OSError."""
    position = 0
    head_size = _CRC_SIZE + _HEAD.size
    while len(head := file.read_at(position, head_size)) == head_size:
        base_offset, size = _HEAD.unpack_from(head, _CRC_SIZE)
        data = file.read_at(position + head_size, min(size, _CHUNK_SIZE_MAX))
        if crc32c(head[_CRC_SIZE:] + data) != int.from_bytes(head[:_CRC_SIZE]):
            return
        yield base_offset, data
        position += head_size + size
