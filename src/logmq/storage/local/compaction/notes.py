"""The file `compacted`: how far each log is compacted, and since when.

    JSON behind a checksum (checked.py): by log id, what `Compacted` has

Without it, or if it does not fit the logs, they are compacted from their start again, and tombstones are kept for
longer. A log stays in it when its policy changes, which tells that it may have fewer records than offsets.
"""

import msgspec

from logmq.storage.compaction.due import Compacted
from logmq.storage.local.compaction import checked
from logmq.storage.local.files import Files
from logmq.storage.local.names import COMPACTED, COMPACTED_NEW


def read(files: Files) -> dict[int, Compacted] | None:
    """What is noted, by log id; nothing if the file is damaged, None if there is none."""
    try:
        file = files.open(COMPACTED)
        body = checked.decode(file.read_at(0, file.size()))
    except OSError:
        return None
    return {} if body is None else msgspec.json.decode(body, type=dict[int, Compacted])


def write(files: Files, compacted: dict[int, Compacted]) -> None:
    """Replace the file. Durability: a power cut leaves the old one, the new one or a damaged one.

    Raises: OSError, SyncFailed.
    """
    file = files.create(COMPACTED_NEW)
    file.truncate(0)
    file.write_at(0, [checked.encode(msgspec.json.encode(compacted))])
    file.sync()
    files.rename(COMPACTED_NEW, COMPACTED)
