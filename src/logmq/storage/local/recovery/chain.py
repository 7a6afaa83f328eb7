"""Reading the journal back: which commits came after the checkpoint, and which of them are valid."""

from collections.abc import Iterable, Iterator

from msgspec import Struct, field

from logmq.storage.local.files import Files
from logmq.storage.local.journal import (
    HEADER_SIZE,
    RECORD_MAGIC,
    FileHeader,
    JournalFile,
    JournalPart,
    JournalRecord,
    PartKind,
    decode_header,
    decode_record,
    find_record,
    mend_header,
)
from logmq.storage.local.names import journal_name, parse_journal


class ChainedRecord(Struct):
    """A record with a valid head and parts, and the bytes of its file."""

    record: JournalRecord
    data: bytes
    lost: range = range(0)
    """The commits before it that were in the journal and cannot be read any more."""

    def parts(self) -> Iterator[tuple[JournalPart, bytes]]:
        """Each part with its inline bytes, none for spans and trims."""
        position = self.record.data_position
        for part in self.record.parts:
            size = part.size if part.kind is PartKind.INLINE else 0
            yield part, self.data[position : position + size]
            position += size


class Chain(Struct):
    """Commits in order, from the first after the checkpoint on.

    `synced` is the last commit that was certainly acknowledged as durable; later ones count only up to the first torn
    one. `missing` are the commits that were in these files and can no longer be read; `repaired` are files that had a
    flipped bit in their header. With `write_ahead`, whatever a log has beyond the last commit is newer than they are.
    """

    after_commit: int
    records: list[ChainedRecord] = field(default_factory=list)
    missing: list[int] = field(default_factory=list)
    synced: int = 0
    repaired: list[str] = field(default_factory=list)
    write_ahead: bool = True

    @property
    def log_ids(self) -> set[int]:
        """The ids of all logs in these records."""
        return {part.log_id for chained in self.records for part in chained.record.parts}


def read_chain(journal_files: list[JournalFile], after_commit: int | None) -> Chain:
    """Follow the journal from the commit after `after_commit` on, or from the oldest one if that is None.

    Files are synced first and then read from the disk itself: after a failed sync the page cache may hold bytes that
    the disk does not.

    Raises: SyncFailed, OSError.
    """
    for journal_file in journal_files:
        journal_file.file.sync()
        journal_file.file.forget_cached()
    repaired: list[str] = []
    headed = _headed(journal_files, repaired)
    found = list(_records(headed, after_commit or 0))
    if after_commit is None:
        after_commit = found[0].record.commit - 1 if found else 0
    synced = max((one.record.synced for one in found), default=after_commit)
    write_ahead = not headed or headed[-1][0].write_ahead
    chain = Chain(after_commit, synced=synced, repaired=repaired, write_ahead=write_ahead)
    for one in found:
        if one.lost and one.lost[-1] > synced and not write_ahead:
            break  # the first of them was torn, and took the later ones with it
        chain.missing += one.lost
        chain.records.append(one)
    return chain


def void_parts(chain: Chain) -> set[tuple[int, int]]:
    """The commits and log ids of parts that later records make void."""
    return {
        (chained.record.commit - 1, part.log_id)
        for chained in chain.records
        for part in chained.record.parts
        if part.kind is PartKind.VOID
    }


def _headed(journal_files: list[JournalFile], repaired: list[str]) -> list[tuple[FileHeader, JournalFile]]:
    """The files that were begun, in the order of their commits."""
    headed = []
    for journal_file in journal_files:
        data = journal_file.file.read_at(0, HEADER_SIZE)
        header = decode_header(data)
        if header is None and (header := mend_header(data)) is not None:
            repaired.append(journal_file.file.name)
        if header is not None:
            headed.append((header, journal_file))
    return sorted(headed, key=lambda pair: pair[0].first_commit)


def _records(headed: list[tuple[FileHeader, JournalFile]], after_commit: int) -> Iterator[ChainedRecord]:
    """All valid records after `after_commit`. Records from earlier uses of a file do not match its salt."""
    lost: range = range(0)
    for number, (header, journal_file) in enumerate(headed):
        # This file ends where the next one begins: any later commits in it were undone by an earlier recovery.
        stop = headed[number + 1][0].first_commit if number + 1 < len(headed) else None
        if stop is not None and stop <= after_commit + 1:
            continue
        data = journal_file.file.read_at(0, journal_file.file.size())
        position, expected = HEADER_SIZE, header.first_commit
        while (record := _next_record(data, position, header.salt)) is not None and record.commit >= expected:
            if stop is not None and record.commit >= stop:
                break
            if record.commit > after_commit:
                lost = lost or range(max(expected, after_commit + 1), record.commit)
                yield ChainedRecord(record, data, lost)
                lost = range(0)
            position, expected = record.end, record.commit + 1
        if stop is not None and expected < stop and _resembles_record(data, position, expected):
            lost = range(max(expected, after_commit + 1), stop)


def _next_record(data: bytes, position: int, salt: int) -> JournalRecord | None:
    return decode_record(data, position, salt) or find_record(data, position, salt)


def _resembles_record(data: bytes, position: int, commit: int) -> bool:
    """Whether the damaged bytes at `position` were the record of this commit, rather than an older one or none."""
    return data[position : position + 4] == RECORD_MAGIC and data[position + 16 : position + 24] == commit.to_bytes(
        8, "little"
    )


def wipe_headers(journal_files: list[JournalFile]) -> None:
    """Wipe the headers of all files, once a checkpoint covers all commits that count.

    The files may still hold commits that recovery has undone, which only the header of the next file keeps out: if that
    one were lost in a power cut, they would come back. So the oldest is wiped first. Durability: they are gone for good
    once this returns.

    Raises: SyncFailed, OSError.
    """
    for _, journal_file in _headed(journal_files, []):
        journal_file.file.write_at(0, [bytes(HEADER_SIZE)])
        journal_file.file.sync()


def open_journal_files(files: Files, names: Iterable[str] | None = None) -> list[JournalFile]:
    """The journal files of the directory, by number. `names` are those of all its files, if known.

    They are marked for erasure, as nothing tells what the last process has deleted. Raises: OSError.
    """
    names = files.sizes() if names is None else names
    numbers = sorted(number for number in map(parse_journal, names) if number is not None)
    opened = [(number, files.open(journal_name(number))) for number in numbers]
    return [JournalFile(number, file, file.size(), is_marked=True) for number, file in opened]
