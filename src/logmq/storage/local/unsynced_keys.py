"""The keys of the records that are acknowledged, but wait for the sync interval.

A lookup of such a key has to sync early. Lookups of other keys must not: Celery looks a key up before it stores each
result, and would pay a sync for each. The keys are decoded only when a lookup asks, so appends cost nothing more.
"""

from logmq.errors import LogMQError
from logmq.limits import RECENT_COMMIT_SIZE_MAX
from logmq.model import Format
from logmq.records import batches
from logmq.records.compacting import keys_in
from logmq.records.compression import is_small
from logmq.storage.engine import Chunk
from logmq.storage.local.log import PartitionLog
from logmq.storage.local.recent import RecentCommits

_DECODED_COUNT_MAX = 5_000
"""Records that one lookup may decode. For more, a sync is cheaper."""

_KEY_COUNT_MAX = 50_000
"""Keys that are kept for one log."""


class UnsyncedKeys:
    """The unsynced keys of one log. It may also have keys that were synced a moment ago. For the event loop only."""

    def __init__(self, log: PartitionLog, recent: RecentCommits) -> None:
        self._log = log
        self._recent = recent
        self._keys: set[bytes | None] = set()
        self._end = 0
        """The offset up to which the commits have been decoded."""

    def may_include(self, key: bytes) -> bool:
        """Whether an unsynced record has the key. True also if that cannot be found out quickly."""
        log = self._log
        self._end = max(self._end, log.committed.offset)
        written_offset = log.written_offset
        if written_offset - self._end > _DECODED_COUNT_MAX or len(self._keys) > _KEY_COUNT_MAX:
            return True

        while self._end < written_offset:
            commit = self._recent.commit_at(log.segments[-1], self._end)
            keys = None if commit is None else _keys_of(commit)
            if commit is None or keys is None:
                return True
            self._keys.update(keys)
            self._end = commit.next_offset
        return key in self._keys


def _keys_of(commit: Chunk) -> list[bytes | None] | None:
    """The keys that a commit changes for readers; None if they are unknown, as for the end of a transaction."""
    if commit.format is not Format.BATCH or not is_small(commit.data, RECENT_COMMIT_SIZE_MAX):
        return None
    keys: list[bytes | None] = []
    try:
        for position, header in batches.headers(commit.data):
            if header.attributes & batches.CONTROL:
                return None
            keys += [key for _, key, _ in keys_in(commit.data[position : position + header.size])]
    except LogMQError:
        return None
    return keys
