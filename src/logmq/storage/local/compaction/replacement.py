"""Letting a compacted segment take the place of one or more others, whole or not at all.

Names of segments have no generation, so the new files get the names of the first old segment. Two renames are needed,
and the other old segments go. A note makes this one step: from the moment in which it is durable, the next start
finishes whatever a crash has interrupted.

    1. The work files and their names are durable.                           a crash leaves the old segments
    2. `compaction` says what they replace, and is durable.                  from here on it leaves the new one
    3. They are renamed, the other segments are removed.
    4. All that is durable, and the note is removed.

    compaction   JSON behind a checksum (checked.py)

A segment whose beginning is cut off gets a new name. That is made durable before the old files are removed.

A directory may have been copied while this happened. So the note is only followed if the bytes that it describes are
there. Otherwise nothing is touched but the work files.
"""

import msgspec

from logmq.model import TopicPartition
from logmq.records.checksum import crc32c
from logmq.storage.local.compaction import checked
from logmq.storage.local.files import Files
from logmq.storage.local.index import ENTRY_SIZE, IndexDamaged, decode_entries
from logmq.storage.local.names import COMPACTION, COMPACTION_BOUNDARIES, COMPACTION_RECORDS, index_name, log_name

WORK_FILES = (COMPACTION_RECORDS, COMPACTION_BOUNDARIES)
_NOTE_SIZE_MAX = 1 << 20


class Replacement(msgspec.Struct, frozen=True):
    """What the work files replace, and how to recognise them."""

    topic: str
    partition: int
    base_offset: int
    merged: tuple[int, ...]
    """The base offsets of the other segments whose records the new one has."""
    size: int
    last_position: int
    last_crc: int
    """The checksum of the bytes from `last_position` to the end."""

    @property
    def log(self) -> str:
        """The file that is replaced."""
        return log_name(TopicPartition(self.topic, self.partition), self.base_offset)

    @property
    def index(self) -> str:
        """The index that is replaced."""
        return index_name(TopicPartition(self.topic, self.partition), self.base_offset)

    @property
    def has_new_name(self) -> bool:
        """Whether the new segment begins later than the old one."""
        return any(base < self.base_offset for base in self.merged)

    @property
    def obsolete(self) -> list[str]:
        """The files that go, as the new segment has their records."""
        partition = TopicPartition(self.topic, self.partition)
        return [name(partition, base) for base in self.merged for name in (log_name, index_name)]


def announce(files: Files, replacement: Replacement) -> None:
    """Steps 1 and 2. The contents of the work files must be durable. Raises: OSError, SyncFailed."""
    file = files.create(COMPACTION)
    try:
        file.truncate(0)
        files.sync_names()  # of all three files: an empty note says nothing yet
        file.write_at(0, [checked.encode(msgspec.json.encode(replacement))])
    except OSError:
        files.unlink(COMPACTION)
        raise
    file.sync()


def carry_out(files: Files, replacement: Replacement) -> None:
    """Rename the new files into place, and remove the obsolete ones (step 3).

    Raises: OSError, after which only a start can finish it; SyncFailed.
    """
    files.rename(COMPACTION_RECORDS, replacement.log)
    files.rename(COMPACTION_BOUNDARIES, replacement.index)
    _remove_obsolete(files, replacement)


def _remove_obsolete(files: Files, replacement: Replacement) -> None:
    if replacement.has_new_name:
        files.sync_names()
    for name in replacement.obsolete:
        files.unlink(name)


def conclude(files: Files) -> None:
    """Make the renames durable, and delete the file that describes the replacement (step 4).

    Raises: OSError, SyncFailed.
    """
    files.sync_names()
    files.unlink(COMPACTION)
    files.sync_names_later()  # if it comes back, the new segment is there already


def discard(files: Files) -> None:
    """Remove the work files, which nothing has announced. Raises: OSError."""
    for name in WORK_FILES:
        files.unlink(name)


def is_announced(files: Files) -> bool:
    """Whether a crash has interrupted a replacement."""
    return COMPACTION in files.names()


def finish(files: Files) -> None:
    """What a start does first: finish a replacement that was announced, and remove what no one needs.

    It may be interrupted and repeated. Raises: OSError, SyncFailed.
    """
    names = files.names()
    if COMPACTION in names:
        replacement = _announced(files)
        if replacement is not None and replacement.log in names:
            _finish(files, replacement, names)
        conclude(files)
    if COMPACTION_RECORDS in names or COMPACTION_BOUNDARIES in names:
        discard(files)


def _announced(files: Files) -> Replacement | None:
    """What the note says; None if it was never finished, so that nothing was replaced yet."""
    body = checked.decode(files.open(COMPACTION).read_at(0, _NOTE_SIZE_MAX))
    return None if body is None else msgspec.json.decode(body, type=Replacement)


def _finish(files: Files, replacement: Replacement, names: set[str]) -> None:
    if COMPACTION_RECORDS in names and _is_in(files, COMPACTION_RECORDS, replacement):
        files.rename(COMPACTION_RECORDS, replacement.log)
    elif not _is_in(files, replacement.log, replacement):
        return
    if COMPACTION_BOUNDARIES in names and _indexes(files, COMPACTION_BOUNDARIES, replacement):
        files.rename(COMPACTION_BOUNDARIES, replacement.index)
    _remove_obsolete(files, replacement)


def _is_in(files: Files, name: str, replacement: Replacement) -> bool:
    """Whether a file is the new segment."""
    file = files.open(name)
    if file.size() != replacement.size:
        return False
    last_size = replacement.size - replacement.last_position
    return crc32c(file.read_at(replacement.last_position, last_size)) == replacement.last_crc


def _indexes(files: Files, name: str, replacement: Replacement) -> bool:
    """Whether a file is the index of the new segment."""
    file = files.open(name)
    try:
        (last,) = decode_entries(file.read_at(max(0, file.size() - ENTRY_SIZE), ENTRY_SIZE))
    except IndexDamaged, ValueError:
        return False
    return (last.position, last.crc) == (replacement.size, replacement.last_crc)
