"""The journal: one record and one fdatasync for each commit, however many logs it touches.

A journal file is preallocated with zeros and reused, so that a sync has no metadata to write. Numbers are
little-endian, and records begin at multiples of 8 bytes:

    file     magic "LMQJRNL1" | salt u64 | first commit u64 | write-ahead u32 | crc32c u32 of the 28 bytes before
             then records, back to back; after the last one comes whatever was there before
    record   magic "LMQR" | crc32c u32 of the file's salt and everything from here to the end of the parts
             | size u32 of the whole record | part count u32 | commit u64 | synced u64 | timestamp ms u64
             then the parts, then the bytes of the inline parts in the same order
    part     log id u64 | segment base offset u64 | position u64 | first offset u64 | offset count u64 | size u64
             | crc32c u32 of the bytes | kind u32

    kind     0 inline: the bytes are here, and recovery writes them to the log again
             1 span: the bytes are only in the log, whose own file is synced together with the journal
             2 trim: the log now begins at `first offset`
             3 void: what the commit before this one appended to the log does not count, as there was no space for it
             4 together: the parts of this record count all or not at all; without it each counts that is whole

`write-ahead` is 1 if each record of the file was durable before any of its bytes were written to a log. What a log has
beyond the journal's last record is then of a later moment than the journal, never of an unfinished commit. It is 0 with
a sync interval, and in files of the first version.

`commit` increases by one, so the chain ends where the next number is missing or has a wrong checksum. The salt is new
each time a file is begun, so that neither an older record nor bytes from a client can pass for the next record.
`synced` is the last commit known to be durable when this one was written. A later commit may be torn by a power cut and
is then undone; one up to `synced` was acknowledged, so if its checksum is wrong the disk is at fault, and it is
reported.
"""

import struct
from collections.abc import Callable, Iterable, Sequence
from enum import IntEnum
from functools import lru_cache
from typing import NamedTuple

from msgspec import Struct

from logmq.model import Octets
from logmq.records.checksum import crc32c
from logmq.runtime.sources import random_bytes
from logmq.storage.local.files import File, Files
from logmq.storage.local.names import journal_name

_FILE_HEADER = struct.Struct("<8sQQI")
FILE_MAGIC = b"LMQJRNL1"
HEADER_SIZE = _FILE_HEADER.size + 4
RECORD_MAGIC = b"LMQR"
_RECORD = struct.Struct("<IIQQQ")
_RECORD_HEAD_SIZE = 8 + _RECORD.size
_PART = struct.Struct("<QQQQQQII")
_PART_SIZE = _PART.size
_U32 = struct.Struct("<I")
assert HEADER_SIZE == 32
assert _RECORD_HEAD_SIZE == 40
assert _PART_SIZE == 56
_ALIGNMENT = 8
_ZEROS = bytes(1 << 18)
_ERASED_AT_ONCE = 1 << 21
"""Bytes after which a file that is being erased is synced, so that no commit waits behind all of it."""


class PartKind(IntEnum):
    """The kinds of parts."""

    INLINE = 0
    SPAN = 1
    TRIM = 2
    VOID = 3
    TOGETHER = 4


WITHOUT_BYTES = frozenset({PartKind.TRIM, PartKind.VOID, PartKind.TOGETHER})
"""Parts that append nothing."""


class JournalPart(NamedTuple):
    """The effect of a commit on one log."""

    log_id: int
    base_offset: int
    position: int
    first_offset: int
    offset_count: int
    size: int
    crc: int
    kind: PartKind


class JournalRecord(Struct, frozen=True):
    """A commit read from a journal file, in which its inline bytes begin at `data_position`."""

    commit: int
    synced: int
    timestamp_ms: int
    parts: tuple[JournalPart, ...]
    position: int
    data_position: int
    end: int


class FileHeader(Struct, frozen=True):
    """What identifies one use of a journal file."""

    salt: int
    first_commit: int
    write_ahead: bool = False


def encode_header(header: FileHeader) -> bytes:
    """The first 32 bytes of a journal file."""
    body = _FILE_HEADER.pack(FILE_MAGIC, header.salt, header.first_commit, header.write_ahead)
    return body + _U32.pack(crc32c(body))


def decode_header(data: bytes) -> FileHeader | None:
    """The header of a journal file; None if it has none or a damaged one."""
    if len(data) < HEADER_SIZE or data[:8] != FILE_MAGIC:
        return None
    if crc32c(data[: HEADER_SIZE - 4]) != _U32.unpack_from(data, HEADER_SIZE - 4)[0]:
        return None
    _, salt, first_commit, write_ahead = _FILE_HEADER.unpack_from(data)
    return FileHeader(salt, first_commit, write_ahead == 1)


def mend_header(data: bytes) -> FileHeader | None:
    """The valid header that differs in one bit from `data`; None if there is none.

    Without the salt no record of the file can be checked, so a single flipped bit would lose them all.
    """
    flipped = bytearray(data[:HEADER_SIZE])
    for bit in range(8 * len(flipped)):
        flipped[bit // 8] ^= 1 << bit % 8
        header = decode_header(bytes(flipped))
        if header is not None:
            return header
        flipped[bit // 8] ^= 1 << bit % 8
    return None


def _draw_salt() -> int:
    return int.from_bytes(random_bytes(8), "little")


@lru_cache(maxsize=8)
def _salted(salt: int) -> int:
    return crc32c(salt.to_bytes(8, "little"))


encode_part = _PART.pack
"""The bytes of a part, from the fields of `JournalPart` in their order. A commit can have thousands."""

TOGETHER = encode_part(0, 0, 0, 0, 0, 0, 0, PartKind.TOGETHER)
"""The part that makes a commit atomic; it belongs to no log."""


def encode_record(
    salt: int, commit: int, synced: int, timestamp_ms: int, parts: Sequence[bytes], data_size: int
) -> bytes:
    """A record of encoded parts, up to its inline bytes, of which `data_size` follow."""
    table = b"".join(parts)
    size = _RECORD_HEAD_SIZE + len(table) + data_size
    body = _RECORD.pack(size, len(parts), commit, synced, timestamp_ms) + table
    return RECORD_MAGIC + _U32.pack(crc32c(body, _salted(salt))) + body


def decode_record(data: bytes, position: int, salt: int) -> JournalRecord | None:
    """The record at `position` of a journal file's bytes; None if there is no complete and valid one.

    The inline bytes are not checked here.
    """
    if data[position : position + 4] != RECORD_MAGIC or position + _RECORD_HEAD_SIZE > len(data):
        return None
    size, part_count, commit, synced, timestamp_ms = _RECORD.unpack_from(data, position + 8)
    data_position = position + _RECORD_HEAD_SIZE + part_count * _PART.size
    if data_position > position + size or position + size > len(data):
        return None
    check = crc32c(memoryview(data)[position + 8 : data_position], _salted(salt))
    if check != _U32.unpack_from(data, position + 4)[0]:
        return None
    table = memoryview(data)[position + _RECORD_HEAD_SIZE : data_position]
    try:
        parts = tuple([JournalPart._make((*fields[:7], PartKind(fields[7]))) for fields in _PART.iter_unpack(table)])
    except ValueError:  # a kind that no version writes: no record, despite its valid checksum
        return None
    return JournalRecord(commit, synced, timestamp_ms, parts, position, data_position, _aligned(position + size))


def find_record(data: bytes, position: int, salt: int) -> JournalRecord | None:
    """The first valid record at or after `position`, which continues the chain after a damaged one."""
    while (position := data.find(RECORD_MAGIC, position)) >= 0:
        if position % _ALIGNMENT == 0 and (record := decode_record(data, position, salt)) is not None:
            return record
        position += 1
    return None


def _aligned(position: int) -> int:
    """Round a position up to the next one at which a record may begin."""
    return -(-position // _ALIGNMENT) * _ALIGNMENT


class JournalFile(Struct):
    """A preallocated file, and the last commit in it."""

    number: int
    file: File
    size: int
    last_commit: int = 0
    """0 if this process has written none since the file was created or erased."""
    is_marked: bool = False
    """Whether it may have the bytes of deleted records."""


def create_journal_file(
    files: Files, number: int, size: int, *, beside_commits: bool = True, is_temporary: bool = False
) -> JournalFile:
    """Create a journal file of zeros. Durability: it survives a power cut once this returns.

    With `beside_commits` it is synced piece by piece: their syncs then wait for a piece, not for all of them. A
    temporary one, which is never synced, is allocated as it is written. Raises: OSError (nothing is left of the file),
    SyncFailed.
    """
    name = journal_name(number)
    file = files.create(name)
    if is_temporary:
        file.truncate(size)
        return JournalFile(number, file, size)
    try:
        file.truncate(0)
        for position in range(0, size, len(_ZEROS)):
            file.write_at(position, [_ZEROS[: size - position]])
            if beside_commits:
                file.sync()
        if not beside_commits:
            file.sync()
    except OSError:
        file.truncate(0)
        files.unlink(name)
        raise
    files.sync_names()
    return JournalFile(number, file, size)


def erase(journal_file: JournalFile, *, keeps_header: bool = False) -> None:
    """Overwrite a file's records with zeros. Allowed only if a durable checkpoint covers all of them.

    The header goes first, so that a recovery without the checkpoint does not take half erased records for damage.
    Durability: they are gone for good once this returns. Raises: OSError, SyncFailed.
    """
    file = journal_file.file
    if not keeps_header:
        file.write_at(0, [bytes(HEADER_SIZE)])
    file.sync()
    written = 0
    for position in range(HEADER_SIZE, journal_file.size, len(_ZEROS)):
        data = file.read_at(position, len(_ZEROS))
        if not _ZEROS.startswith(data):
            file.write_at(position, [_ZEROS[: len(data)]])
            written += len(data)
            if written >= _ERASED_AT_ONCE:
                file.sync()
                written = 0
    file.sync()
    journal_file.last_commit = 0
    journal_file.is_marked = False


_NO_FILE = JournalFile(0, None, 0)  # type: ignore[arg-type]  # it has no space, so nothing is ever written to it


class Journal:
    """The journal file in use, those waiting for a checkpoint, and the free ones.

    The committing thread appends and syncs; other threads add free files. Lists are only appended to and popped from,
    which the interpreter does atomically.
    """

    def __init__(self, free: Iterable[JournalFile], last_commit: int, *, write_ahead: bool = True) -> None:
        """Make a journal from its free files. Nothing is written before `begin`.

        `last_commit` is the number of the last commit that counts. With `write_ahead`, the caller syncs each record
        before it writes the record's bytes to a log.
        """
        self.write_ahead = write_ahead
        self.free = list(free)
        self.retired: list[JournalFile] = []
        self._taken: list[JournalFile] = []
        """The free file that another thread is erasing, if any."""
        self.commit = last_commit
        self.synced = last_commit
        self.begin_later: Callable[[], None] | None = None
        """Set while the files of the last process must stay as they are, for lack of space for a checkpoint. To be
        called after one."""
        self._active = _NO_FILE
        self._position = 0

    def begin(self) -> None:
        """Begin the first free file. Allowed only if a durable checkpoint covers all commits.

        Durability: the header is durable, and with it what the file says of the logs. Raises: OSError, SyncFailed.
        """
        self._use(self.free[0], self._write_header(self.free[0]))
        self.free[0].file.sync()
        self.free.pop(0)

    def _write_header(self, file: JournalFile) -> int:
        """Write a header with a new salt to a journal file, and return the salt. Raises: OSError."""
        salt = _draw_salt()
        # The header becomes durable with the first record's sync, and without a record it means nothing.
        # It is written before the state changes: if that fails, no record may follow in this file.
        file.file.write_at(0, [encode_header(FileHeader(salt, self.commit + 1, self.write_ahead))])
        return salt

    def _use(self, file: JournalFile, salt: int) -> None:
        """Append further records to this file, starting right after its header."""
        self._active = file
        self._salt = salt
        self._position = HEADER_SIZE

    def has_space(self, part_count: int, data_size: int) -> bool:
        """Whether the file in use has room for a record of this size, and for a second record that makes it void."""
        end = self._position + 2 * (_RECORD_HEAD_SIZE + part_count * _PART_SIZE) + data_size
        return end + -end % _ALIGNMENT <= self._active.size

    def append(
        self, timestamp_ms: int, parts: Sequence[bytes], data: Sequence[Octets], durable: int | None = None
    ) -> None:
        """Write the record of the next commit, from its encoded parts and inline bytes. Durability: none before `sync`.

        `durable` is the last commit of which everything is durable, by default the last one that `sync` has covered.
        There must be space for the record. Raises: OSError, after which the record does not count.
        """
        active = self._active
        commit = self.commit + 1
        data_size = sum(map(len, data))
        synced = self.synced if durable is None else durable
        head = encode_record(self._salt, commit, synced, timestamp_ms, parts, data_size)
        end = self._position + len(head) + data_size
        assert end <= active.size
        try:
            active.file.write_at(self._position, [head, *data])
        except OSError:
            # The missing part may equal what was there before: the record must not be complete by chance.
            active.file.write_at(self._position, [bytes(len(RECORD_MAGIC))])
            raise
        self._position = end + -end % _ALIGNMENT
        self.commit = active.last_commit = commit

    def sync(self) -> None:
        """Make all records durable. Raises: SyncFailed, which is final."""
        if self.synced < self.commit:
            self._active.file.sync()
            self.synced = self.commit

    def roll(self) -> bool:
        """Continue in a free file; returns False if there is none. Durability: the old file is synced.

        Raises: SyncFailed, OSError.
        """
        if not self.free:
            return False
        self.sync()
        full = self._active
        salt = self._write_header(self.free[0])
        # At every moment each file is in one of the lists or in use, or another thread could give its number away.
        self.retired.append(full)
        self._use(self.free[0], salt)
        self.free.pop(0)
        return True

    def restart(self) -> None:
        """Start the file in use over. Allowed only if a durable checkpoint covers all commits. Raises: OSError."""
        assert not self.retired
        self._position = self._active.size  # full, until it has a complete new header
        self._use(self._active, self._write_header(self._active))

    def release(self, checkpoint_commit: int) -> None:
        """Free the files whose commits are all covered by a durable checkpoint."""
        while self.retired and self.retired[0].last_commit <= checkpoint_commit:
            self.free.append(self.retired[0])  # first, so that it is always in one of the lists; see `roll`
            del self.retired[0]

    def mark_for_erasure(self) -> None:
        """Note that records have been deleted, which any file with commits may have. For the committing thread."""
        for file in self._files():
            file.is_marked |= file.last_commit > 0

    @property
    def needs_erasure(self) -> bool:
        """Whether any journal file may still have the bytes of deleted records."""
        return any(file.is_marked for file in self._files())

    def leave_marked(self) -> None:
        """If the file in use is marked, continue in a free one, so that a checkpoint frees it. Raises: as `roll`."""
        if self._active.is_marked and self.free:
            self.free.sort(key=lambda file: file.is_marked)
            self.roll()
            self._active.file.sync()  # its header must outlast the old one: it says whether the journal is write-ahead

    def take_marked(self) -> JournalFile | None:
        """The oldest free file that is marked, for `erase`. No commit uses it until `put_back`."""
        file = next((one for one in self.free if one.is_marked), None)
        if file is not None:
            self._taken.append(file)
            self.free.remove(file)
        return file

    def put_back(self) -> None:
        """Make the file that `take_marked` has returned free again."""
        self.free.append(self._taken[0])
        self._taken.clear()

    def erase_marked(self) -> None:
        """Erase all marked files now. Allowed only if a durable checkpoint covers all commits. Raises: as `erase`."""
        for file in self.free:
            if file.is_marked:
                erase(file)
        if self._active.is_marked:
            self.restart()
            erase(self._active, keeps_header=True)

    def _files(self) -> tuple[JournalFile, ...]:
        """All files of the journal, whatever their use."""
        return (*self.free, *self._taken, *self.retired, self._active)

    @property
    def used_size(self) -> int:
        """Bytes written to the file in use."""
        return self._position

    @property
    def active_size(self) -> int:
        """The size of the file in use."""
        return self._active.size

    @property
    def size(self) -> int:
        """Bytes of all files."""
        return sum([file.size for file in self._files()])

    @property
    def file_count(self) -> int:
        """The number of files."""
        return len(self._files())

    @property
    def next_number(self) -> int:
        """A number that no journal file has."""
        return 1 + max(file.number for file in self._files())
