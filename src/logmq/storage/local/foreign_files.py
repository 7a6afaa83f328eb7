"""Keeps the files of a folder that becomes a data directory, if they have names that the broker is about to use.

Logs need no such care: a `.log` file without records is left alone, and no topic can get its name. In a directory that
is recognisably a broker's, a file with wrong contents is damaged rather than foreign, and recovery deals with it.
"""

import sqlite3
from contextlib import closing
from itertools import count
from pathlib import Path

from logmq.diagnostics.log_relay import logger
from logmq.errors import UnreadableDirectory
from logmq.storage.local import checkpoint, journal, names
from logmq.storage.local.files import Directory, SyncFailed

_log = logger("logmq.recovery")

_SUFFIX = ".not-logmq"
_SQLITE_MAGIC = b"SQLite format 3\0"
_SQLITE_FILES = (names.META, f"{names.META}-wal", f"{names.META}-shm", f"{names.META}-journal")
_USED_NAMES = frozenset({
    names.BACKUP, names.CHECKPOINT, names.CHECKPOINT_NEW, names.COMPACTED, names.COMPACTED_NEW, names.COMPACTION,
    names.COMPACTION_RECORDS, names.COMPACTION_BOUNDARIES, names.DATE, names.MIRROR_NEW, names.RESERVE, names.RESTORING,
    names.SEAL, names.UNCONFIRMED, names.DATE_JUMPS, *_SQLITE_FILES,
})  # fmt: skip


def set_foreign_files_aside(directory: Directory) -> None:
    """Rename them, unless a broker has used the directory. Durability: when it returns. Raises: UnreadableDirectory."""
    try:
        if _starts_with(directory.path / names.CHECKPOINT, checkpoint.MAGIC):  # which saves most starts the listing
            return
        taken = {path.name for path in directory.path.iterdir()}
        clashing = sorted(name for name in taken if _is_in_the_way(directory.path / name))
        if not clashing or _is_of_a_broker(directory.path, taken):
            return

        for name in clashing:
            new_name = _free_name(name, taken)
            directory.rename(name, new_name)
            _log.warning(
                "a file in the data directory is not LogMQ's, but has a name that LogMQ needs, so it was renamed",
                extra={"directory": str(directory.path.absolute()), "file": name, "new_name": new_name},
            )
        directory.sync_names()
    except (OSError, SyncFailed) as error:
        raise UnreadableDirectory(f"the data directory {directory.path} cannot be used: {error}") from error


def _is_in_the_way(path: Path) -> bool:
    """An empty file has nothing to lose. A folder named `backup` may be the broker's own backup, and is not written."""
    if path.name not in _USED_NAMES and names.parse_journal(path.name) is None:
        return False
    if path.is_file():
        return path.stat().st_size > 0
    return path.name != names.BACKUP


def _is_of_a_broker(directory: Path, present: set[str]) -> bool:
    journals = [name for name in present if names.parse_journal(name) is not None]
    return (
        any(_starts_with(directory / name, journal.FILE_MAGIC) for name in journals)
        or _starts_with(directory / names.RESTORING, names.RESTORING_HEADING)
        or any(name.endswith(".log") and name.removesuffix("log") + "index" in present for name in present)
        or _may_be_our_database(directory / names.META)
    )


def _starts_with(path: Path, magic: bytes) -> bool:
    if not path.is_file():
        return False
    with path.open("rb") as file:
        return file.read(len(magic)) == magic


def _may_be_our_database(path: Path) -> bool:
    """A database without tables is ours too: a first start may have been interrupted."""
    if not _starts_with(path, _SQLITE_MAGIC):
        return False
    try:
        with closing(sqlite3.connect(f"{path.absolute().as_uri()}?immutable=1", uri=True)) as database:
            tables = {name for (name,) in database.execute("SELECT name FROM sqlite_master WHERE type = 'table'")}
    except sqlite3.Error:
        return True  # the start reports the damage
    return tables <= {"reserve"} or tables >= {"topics", "logs", "facts"}


def _free_name(name: str, taken: set[str]) -> str:
    """SQLite finds its other files by the name of the database, so they keep their endings."""
    stem = names.META if name in _SQLITE_FILES else name
    ending = name.removeprefix(stem)
    stems = (stem + _SUFFIX + (f".{attempt}" if attempt > 1 else "") for attempt in count(1))
    return next(one + ending for one in stems if taken.isdisjoint({one, one + ending}))
