"""Which files of a directory a restore may write: only those that it has created itself.

It lists their names in the file `restoring` before it creates them. A restore that resumes may overwrite and delete
these, and no others.

    restoring   the line "LogMQ is restoring these files", then one name per line. Each attempt adds to them.
"""

import os
from collections.abc import Collection
from pathlib import Path

from logmq.storage.local.backup.format import BackupError
from logmq.storage.local.files import Files
from logmq.storage.local.names import (
    CHECKPOINT,
    COMPACTION,
    META,
    RESTORING,
    RESTORING_HEADING,
    parse_journal,
    parse_segment,
)


def has_data(files: Files) -> bool:
    """Whether a directory has any of a broker's files, other than those of an unfinished restore."""
    return any(map(_is_of_broker, files.names() - (_reserved(files) or set())))


def reserve(files: Files, path: Path, names: Collection[str]) -> set[str]:
    """Reserve these names in the directory at `path`. Returns them, and those of earlier attempts.

    Durability: they stay reserved after a power cut. Raises: BackupError, OSError, SyncFailed.
    """
    reserved, names = _reserved(files), set(names)
    present = {*files.sizes(), *os.listdir(path)} - (reserved or set())  # noqa: PTH208
    foreign = [RESTORING] if reserved is None else sorted(one for one in present if one in names or _is_of_broker(one))
    if reserved is None or foreign:
        listed = ", ".join(foreign[:3]) + ", ..." * (len(foreign) > 3)
        raise BackupError(
            f"{path} has data already ({listed}), and a restore never overwrites any: choose an empty directory"
        )
    file = files.create(RESTORING)
    if not reserved:
        file.write_at(0, [RESTORING_HEADING])
        file.sync()
    if new := sorted(names - reserved):
        file.write_at(file.size(), ["".join(["\n", *(f"{name}\n" for name in new)]).encode()])
    file.sync()
    files.sync_names()
    return reserved | names


def _is_of_broker(name: str) -> bool:
    return name in (META, CHECKPOINT, COMPACTION) or bool(parse_segment(name) or parse_journal(name))


def _reserved(files: Files) -> set[str] | None:
    """The names in `restoring`; None if no restore has written that file."""
    if RESTORING not in files.names():
        return set()
    file = files.open(RESTORING)
    content = file.read_at(0, file.size())
    if content.startswith(RESTORING_HEADING):
        return set(filter(None, content.removeprefix(RESTORING_HEADING).decode(errors="replace").split("\n")[:-1]))
    return (
        set() if RESTORING_HEADING.startswith(content.rstrip(b"\0")) else None
    )  # a power cut may have torn the heading
