"""The newest commits of the logs that somebody follows, kept in memory for all their readers.

A read from a file starts at an index boundary, verifies up to 16 KiB and searches them for its offset. A reader at the
end of a log would do that again for each new message.
"""

from collections import deque

from msgspec import Struct

from logmq.limits import RECENT_COMMITS_SIZE
from logmq.storage.engine import Chunk, Mark
from logmq.storage.local.segment import Segment

_OVERHEAD_SIZE = 512
"""The memory of the objects around one commit's bytes."""
_JOINED_MAX = 64
"""For a reader that is behind by more commits, the file is faster."""


class _Commit(Struct, frozen=True, gc=False):
    chunk: Chunk
    has_boundary: bool


class RecentCommits:
    """A cache for all logs of a store. The committing thread adds to it, and any thread reads it without a lock.

    Commits are found by their segment, so those of a segment that was deleted or rewritten are never served.
    """

    def __init__(self) -> None:
        self._commits: dict[tuple[Segment, int], _Commit] = {}
        self._oldest_first: deque[tuple[Segment, int]] = deque()
        self._size = 0

    def add(self, segment: Segment, chunk: Chunk, *, has_boundary: bool) -> None:
        """Keep what a commit has added to a segment. It need not be durable yet, but must never be undone."""
        key = (segment, chunk.first_offset)
        self._commits[key] = _Commit(chunk, has_boundary)
        self._oldest_first.append(key)
        self._size += len(chunk.data) + _OVERHEAD_SIZE

        while self._size > RECENT_COMMITS_SIZE:
            oldest = self._commits.pop(self._oldest_first.popleft())
            self._size -= len(oldest.chunk.data) + _OVERHEAD_SIZE

    def commit_at(self, segment: Segment, offset: int) -> Chunk | None:
        """The records of the commit that begins at an offset, if it is here. That commit may not be durable yet."""
        commit = self._commits.get((segment, offset))
        return None if commit is None else commit.chunk

    def read(self, segment: Segment, start: int, end: int, size_max: int) -> Chunk | None:
        """The records in `[start, end)`, if they are whole commits that are all here and fit into `size_max` bytes."""
        pieces: list[bytes] = []
        marks: list[Mark] = []
        offset = start
        while len(pieces) < _JOINED_MAX and (commit := self._commits.get((segment, offset))) is not None:
            chunk = commit.chunk
            size_max -= len(chunk.data)
            if size_max < 0:
                return None
            pieces.append(chunk.data)
            offset = chunk.next_offset
            if offset == end:
                return Chunk(start, end, b"".join(pieces), [*marks, *chunk.marks], chunk.format)
            if commit.has_boundary:  # times have the same precision as those from the index
                marks += chunk.marks
        return None
