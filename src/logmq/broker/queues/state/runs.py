"""What a queue keeps of a job's earlier runs, apart from their number: how they have ended, and its bookmark.

A *bookmark* is a value that a job saves for its next run, and *progress* is a change of that value. A run uses no
attempt if the job *snoozes*, which is to ask for a later run, or if it is *interrupted*, as when its worker stops.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

from msgspec import Struct

from logmq.broker.queues.state.job_list import Entry
from logmq.broker.queues.state.values import in_pieces

_COUNT_BITS = 30
_COUNT_MAX = (1 << _COUNT_BITS) - 1
_NO_PROGRESS_MAX = 0xFFFF
_BOOKMARKS_PER_ROW = 50
_BOOKMARK_OVERHEAD = 250
"""The memory for one bookmark, besides its JSON."""


class Returns(NamedTuple):
    """The runs of a job that have used no attempt. Millions of jobs may snooze, so this is kept in a `JobList`:

    value      was_stopped (1 bit) | interruptions (30 bits) | snoozes (30 bits)
    attempts   no_progress
    """

    snoozes: int = 0
    interruptions: int = 0
    was_stopped: bool = False
    """Whether any of them has ended because its worker was stopping."""
    no_progress: int = 0
    """How many there have been since the last run that changed the bookmark."""

    @classmethod
    def of(cls, entry: Entry | None) -> Returns:
        """Unpack the fields from an entry of a `JobList`. None stands for a job without any such run."""
        if entry is None:
            return cls()
        _, value, no_progress = entry
        snoozes = value & _COUNT_MAX
        interruptions = (value >> _COUNT_BITS) & _COUNT_MAX
        was_stopped = bool(value >> (2 * _COUNT_BITS))
        return cls(snoozes, interruptions, was_stopped, no_progress)

    def entry(self, offset: int) -> Entry:
        """Pack the fields into an entry of a `JobList`, for the job at this offset. Each count stops at its maximum."""
        value = self.was_stopped << _COUNT_BITS | min(self.interruptions, _COUNT_MAX)
        value = value << _COUNT_BITS | min(self.snoozes, _COUNT_MAX)
        return offset, value, min(self.no_progress, _NO_PROGRESS_MAX)


class Setbacks(NamedTuple):
    """How a job's failed attempts relate to its progress. In a `JobList`:

    value      forgiven (16 bits) | survived (16 bits) | crashes (16 bits)
    attempts   overcome
    """

    crashes: int = 0
    """The failed attempts that have lost their worker."""
    overcome: int = 0
    """The failed attempts from before the job's last progress."""
    survived: int = 0
    """How many of the crashes a later run has outlived. Releases up to 0.15 store a number that may be higher."""
    forgiven: int = 0
    """The overcome attempts that count towards neither the limit nor the back-off, because the job is resumable."""

    @property
    def crashes_in_a_row(self) -> int:
        """How many workers the job has lost since its last run that ended by itself."""
        return max(0, self.crashes - self.survived)

    @classmethod
    def of(cls, entry: Entry | None) -> Setbacks:
        """Unpack the fields from an entry of a `JobList`. None stands for a job without setbacks."""
        if entry is None:
            return cls()
        _, value, overcome = entry
        crashes = value & 0xFFFF
        survived = (value >> 16) & 0xFFFF
        forgiven = value >> 32
        return cls(crashes, overcome, survived, forgiven)

    def entry(self, offset: int) -> Entry:
        """Pack the fields into an entry of a `JobList`, for the job at this offset."""
        # `overcome` and `forgiven` are at most the job's attempts, which have 16 bits themselves.
        value = (self.forgiven << 32) | (min(self.survived, 0xFFFF) << 16) | min(self.crashes, 0xFFFF)
        return offset, value, self.overcome


class Bookmark(Struct, frozen=True, array_like=True, gc=False):
    """The value that a job has saved last."""

    json: bytes
    token: int
    """The token of the lock under which the job has saved it."""
    sequence: int
    """The sequence number of the `Ack` that saved the bookmark."""
    changed_by: int
    """The token of the last run that saved another value than it found."""
    task: str = ""
    """Empty unless the worker has named it."""

    @property
    def size(self) -> int:
        """About how much memory it takes."""
        return len(self.json) + len(self.task) + _BOOKMARK_OVERHEAD


class Bookmarks:
    """The bookmarks of one partition's jobs, including the failed jobs."""

    __slots__ = ("by_offset", "count", "size")

    def __init__(self) -> None:
        self.by_offset: dict[int, Bookmark] = {}
        self.count = 0
        self.size = 0
        """About how much memory all of them take."""

    def json_of(self, offset: int) -> bytes | None:
        """What a job has saved, if anything."""
        bookmark = self.by_offset.get(offset)
        return None if bookmark is None else bookmark.json

    def offsets_in(self, start: int, end: int) -> list[int]:
        """The jobs in `[start, end)` that have a bookmark."""
        return [offset for offset in self.by_offset if start <= offset < end]

    def packed(self) -> Iterator[dict[int, Bookmark]]:
        """The bookmarks of all jobs as they are now, with one piece for each row of a snapshot."""
        return in_pieces(self.by_offset, _BOOKMARKS_PER_ROW)

    def update_packed(self, bookmarks: Mapping[int, Bookmark | None]) -> None:
        """Replace the bookmarks of some jobs. None removes one."""
        self.remove(bookmarks)
        for offset, bookmark in bookmarks.items():
            if bookmark is not None:
                self.by_offset[offset] = bookmark
                self.size += bookmark.size
                self.count += 1

    def remove(self, offsets: Iterable[int]) -> None:
        """Remove the bookmarks that these jobs have."""
        for offset in offsets:
            if (bookmark := self.by_offset.pop(offset, None)) is not None:
                self.size -= bookmark.size
                self.count -= 1
