"""The sparse index of one segment: where records start, when they were committed, and the checksums of their bytes.

An index file is a header and entries of 32 bytes, numbers little-endian:

    header   magic "LMQINDEX" | version u32 | log id, lower u32 | base offset u64 | log id, upper u32
             | crc32c u32 of all before
    entry    offset u64 | position u64 | timestamp ms u64 | crc32c u32 of the log bytes since the last entry
             | crc32c u32 of the 28 bytes before

An entry is a boundary: the record at `offset` starts at `position` in the segment's file, where the one before it ends.
The first boundary, the start of the segment, has no entry. There is an entry about every INDEX_INTERVAL bytes and at
each checkpoint, so that look-ups by offset and time end in a short scan, and a checksum covers every byte that a
checkpoint has made durable (plain frames have none themselves). An entry for bytes known to be damaged holds the
complement of their checksum, so that they never pass the check.

Entries stay in memory until a checkpoint writes them. The file can always be rebuilt from the log. Its log id tells an
index from one that an earlier topic of the same name had, and lets the journal and the checkpoint find the log when
`meta.sqlite` is lost. The id is 0 in files of the first version.

The version is 2 instead of 1 if everything before the segment was deleted on purpose. That matters if the log's start
offset was inside a frame: the offsets from there to the segment are then not missing.
"""

import struct
from bisect import bisect_right
from typing import NamedTuple

from logmq.errors import LogMQError
from logmq.records.checksum import crc32c
from logmq.storage.local.opened import OpenFiles

_HEADER = struct.Struct("<8sIIQI")
HEADER_SIZE = _HEADER.size + 4
_MAGIC = b"LMQINDEX"
_VERSION, _VERSION_OF_FIRST = 1, 2
_ENTRY = struct.Struct("<QQQII")
_ENTRY_BODY = struct.Struct("<QQQI")
ENTRY_SIZE = _ENTRY.size
assert HEADER_SIZE == ENTRY_SIZE == 32


class IndexDamaged(LogMQError):
    """An index file does not hold what was written to it; it must be rebuilt from the log."""


class WrongEntry(Exception):
    """A search has led to the wrong entry. That is a bug, unless the index file was replaced during the read.

    The arguments are the offset that was sought, and that of the entry.
    """


class IndexEntry(NamedTuple):
    """One boundary; `crc` covers the log bytes from the entry before it to `position`."""

    offset: int
    position: int
    timestamp_ms: int
    crc: int


def encode_header(base_offset: int, log_id: int = 0, *, is_first: bool = False) -> bytes:
    """The first 32 bytes of an index file."""
    version = _VERSION_OF_FIRST if is_first else _VERSION
    body = _HEADER.pack(_MAGIC, version, log_id & 0xFFFFFFFF, base_offset, log_id >> 32)
    return body + struct.pack("<I", crc32c(body))


def is_header(data: bytes, base_offset: int) -> bool:
    """Whether these 32 bytes are a valid header for the index of a segment that begins at `base_offset`."""
    return any(data == encode_header(base_offset, log_id_of(data), is_first=is_first) for is_first in (False, True))


def log_id_of(data: bytes) -> int:
    """The log id in the header of an index file; 0 if it has none, or if the header is damaged."""
    if len(data) < HEADER_SIZE or crc32c(data[: _HEADER.size]) != int.from_bytes(data[_HEADER.size : 32], "little"):
        return 0
    magic, _, lower, _, upper = _HEADER.unpack_from(data)
    return (upper << 32) + lower if magic == _MAGIC else 0


def encode_entry(entry: IndexEntry) -> bytes:
    """The 32 bytes of an entry."""
    body = _ENTRY_BODY.pack(*entry)
    return body + struct.pack("<I", crc32c(body))


def decode_entries(data: bytes) -> list[IndexEntry]:
    """Decode consecutive entries. Raises: IndexDamaged, at the first with a wrong checksum."""
    entries = []
    for start, (offset, position, timestamp_ms, crc, check) in enumerate(_ENTRY.iter_unpack(data)):
        if crc32c(data[start * 32 : start * 32 + 28]) != check:
            raise IndexDamaged(f"entry {start} has a wrong checksum")
        entries.append(IndexEntry(offset, position, timestamp_ms, crc))
    return entries


def size_up_to(entries: memoryview, position: int) -> int:
    """The size of those encoded entries that are at or before a position."""
    starts = range(0, len(entries), ENTRY_SIZE)
    return ENTRY_SIZE * bisect_right(starts, position, key=lambda start: _ENTRY.unpack_from(entries, start)[1])


def salvage_entries(data: bytes) -> list[IndexEntry | None]:
    """The entries in the bytes of an index file, with None for each one with a wrong checksum."""
    entries: list[IndexEntry | None] = []
    for start in range(HEADER_SIZE, len(data) - _ENTRY.size + 1, _ENTRY.size):
        try:
            entries += decode_entries(data[start : start + _ENTRY.size])
        except IndexDamaged:
            entries.append(None)
    return entries


class Index:
    """The entries of one segment: those up to the last checkpoint in the file, later ones in memory.

    One thread appends while others read: everything that they use is replaced together, as one tuple.
    """

    __slots__ = ("_opened", "_parts", "base_offset", "hint", "is_first", "log_id", "name")

    def __init__(self, opened: OpenFiles, name: str, base_offset: int, stored_count: int, log_id: int = 0) -> None:
        self._opened = opened
        self.log_id = log_id
        self._parts: tuple[int, list[IndexEntry]] = (stored_count, [])
        self.hint = 0
        """The entry at which the last reader ended. Any thread may change it, so it is only a guess to be verified."""
        self.name = name
        self.base_offset = base_offset
        self.is_first = False
        """Whether everything before the segment is known to be deleted."""

    @staticmethod
    def count_in(size: int) -> int:
        """How many whole entries a file of `size` bytes holds."""
        return max(0, size - HEADER_SIZE) // _ENTRY.size

    def read_is_first(self) -> bool:
        """Set `is_first` to what the file says, and return it. Raises: OSError."""
        header = self._opened.get(self.name).read_at(0, HEADER_SIZE)
        self.is_first = header == encode_header(self.base_offset, log_id_of(header), is_first=True)
        return self.is_first

    def write_is_first(self) -> None:
        """Set `is_first`, also in the file. Durability: it survives a power cut. Raises: OSError, SyncFailed."""
        self.is_first = True
        file = self._opened.get(self.name)
        file.write_at(0, [encode_header(self.base_offset, self.log_id, is_first=True)])
        file.sync()

    def salvage(self) -> list[IndexEntry | None]:
        """All entries, in the file and in memory, with None for each damaged one."""
        stored_count, recent = self._parts
        file = self._opened.get(self.name)
        return [*salvage_entries(file.read_at(0, file.size()))[:stored_count], *recent]

    def __len__(self) -> int:
        stored_count, recent = self._parts
        return stored_count + len(recent)

    def __getitem__(self, number: int) -> IndexEntry:
        return self.slice(number, number + 1)[0]

    def slice(self, start: int, stop: int) -> list[IndexEntry]:
        """The entries numbered `[start, stop)`, fewer at the end. Raises: IndexDamaged, OSError."""
        return self._slice(self._parts, start, stop)

    def _slice(self, parts: tuple[int, list[IndexEntry]], start: int, stop: int) -> list[IndexEntry]:
        stored_count, recent = parts
        entries = decode_entries(self._read(start, min(stop, stored_count))) if start < stored_count else []
        if stop > stored_count:
            entries += recent[max(0, start - stored_count) : stop - stored_count]
        return entries

    def slice_up_to(self, start: int, stop: int, position: int) -> list[IndexEntry]:
        """The entries numbered `[start, stop)`, without those beyond `position`, except for the first.

        Raises: IndexDamaged, OSError.

        With large batches, that leaves few of `[start, stop)`. So if all are in the file, the others are not decoded.
        """
        parts = stored_count, _ = self._parts
        if start + 1 < stop <= stored_count:
            stored = self._read(start, stop)
            return decode_entries(stored[: max(ENTRY_SIZE, size_up_to(memoryview(stored), position))])

        entries = self._slice(parts, start, stop)
        return entries[: max(1, bisect_right(entries, position, key=lambda entry: entry.position))]

    def encoded(self, start: int, stop: int) -> bytes:
        """The entries numbered `[start, stop)` as they are stored, unchecked. Raises: IndexDamaged, OSError."""
        stored_count, recent = self._parts
        stored = self._read(start, min(stop, stored_count)) if start < stored_count else b""
        return stored + b"".join(map(encode_entry, recent[max(0, start - stored_count) : max(0, stop - stored_count)]))

    def _read(self, start: int, stop: int) -> bytes:
        size = (stop - start) * _ENTRY.size
        data = self._opened.get(self.name).read_at(HEADER_SIZE + start * _ENTRY.size, size)
        if len(data) != size:
            raise IndexDamaged(f"{self.name} is shorter than it was")
        return data

    def find(self, offset: int) -> int:
        """The number of the first entry beyond `offset`."""
        hint = self.hint  # only once, as other readers change it
        around = self.slice(hint, hint + 2)
        if len(around) == 2 and around[0].offset <= offset < around[1].offset:
            return hint + 1
        return self._bisect(offset, 0)

    def find_position(self, position: int) -> int:
        """The number of the first entry beyond this byte of the segment."""
        return self._bisect(position, 1)

    def find_timestamp(self, timestamp_ms: int) -> int:
        """The number of the first entry that was committed at or after `timestamp_ms`."""
        return self._bisect(timestamp_ms - 1, 2)

    def _bisect(self, value: int, field: int) -> int:
        """How many entries have at most `value` in a field. An undone append may shorten the index meanwhile."""
        parts = stored_count, recent = self._parts
        numbers = range(stored_count + len(recent))
        return bisect_right(numbers, value, key=lambda number: self._slice(parts, number, number + 1)[0][field])

    def append(self, entry: IndexEntry) -> None:
        """Add a boundary after all others, in memory."""
        self._parts[1].append(entry)

    def redate(self, timestamp_ms: int) -> None:
        """Give the last entry this time, and let none before it have a later one. The file follows with `write`.

        Raises: IndexDamaged, OSError.
        """
        stored_count, recent = self._parts
        count = stored_count + len(recent)
        first = min(self.find_timestamp(timestamp_ms + 1), count - 1)
        later = [entry._replace(timestamp_ms=timestamp_ms) for entry in self.slice(first, count)]
        self._parts = (min(stored_count, first), [*recent[: max(0, first - stored_count)], *later])

    def cut(self, count: int) -> None:
        """Forget all but the first `count` entries (the file keeps them until the next `write`)."""
        stored_count, recent = self._parts
        self._parts = (min(stored_count, count), recent[: max(0, count - stored_count)])

    def cut_beyond(self, position: int) -> None:
        """Forget all entries beyond `position`, none of which is in the file yet."""
        stored_count, recent = self._parts
        self._parts = (stored_count, [entry for entry in recent if entry.position <= position])

    def empty_copy(self) -> Index:
        """An index without entries for the same segment, in which others can be prepared for `replace_with`."""
        return Index(self._opened, self.name, self.base_offset, 0, self.log_id)

    def replace_with(self, other: Index) -> None:
        """Take over the entries of an `empty_copy` in one step. The file follows with `write`."""
        self._parts = other._parts

    def write(self, count: int) -> None:
        """Write the first `count` entries to the file and sync it. Safe while another thread appends.

        Durability: once this returns these entries survive a power cut, and the file holds no others.
        Raises: OSError, SyncFailed.
        """
        stored_count, recent = self._parts
        file = self._opened.get(self.name)
        header = encode_header(self.base_offset, self.log_id, is_first=self.is_first)
        file.write_at(0, [header])  # every time, as nothing else repairs a damaged one
        position = HEADER_SIZE + stored_count * _ENTRY.size
        fresh = recent[: max(0, count - stored_count)]
        if fresh:
            file.write_at(position, [b"".join(map(encode_entry, fresh))])
        end = position + len(fresh) * _ENTRY.size
        if file.size() > end:
            file.truncate(end)
        file.sync()

    def written(self, count: int) -> None:
        """Note that `write(count)` has succeeded: from now on these entries are read from the file."""
        stored_count, recent = self._parts
        fresh = max(0, count - stored_count)
        self._parts = (stored_count + fresh, recent[fresh:])
