"""When a log is to be compacted, up to where, and when tombstones may be removed.

A log is compacted when enough of it is new (`min.cleanable.dirty.ratio`), or if it has waited for too long
(`max.compaction.lag.ms`). Its last segment never is, nor are records that are too young (`min.compaction.lag.ms`).

A record with a null value (a tombstone) deletes its key. It is kept for `delete.retention.ms` after the older records
of that key were removed, so that slow consumers still see it. Transaction markers are kept for the same time.
Usually the next compaction removes them. If none comes within another quarter of that time, they make one due.
So do values whose keys have moved to another partition (../moved_keys.py).
"""

from collections.abc import Mapping, Sequence

from msgspec import Struct
from msgspec.structs import replace

from logmq.model import TopicSettings
from logmq.storage.moved_keys import NONE_MOVED, MovedKeys

_MARKS_MAX = 16
"""The times of compactions are remembered to within this fraction of `delete.retention.ms`."""


class SealedPart(Struct, frozen=True):
    """A segment to which nothing is appended any more."""

    base_offset: int
    next_offset: int
    size: int
    first_ms: int
    """The time of its first records."""
    latest_ms: int


class Compacted(Struct, frozen=True):
    """How far a log is compacted. This only counts while its segments are as they were then."""

    next_offset: int = 0
    """Before it, no two records have the same key."""
    sizes: Mapping[int, int] = {}
    """The size of each segment before `next_offset`, by base offset."""
    marks: tuple[tuple[int, int], ...] = ()
    """Offsets, and the times at which everything before them was compacted."""
    expiring_from: int = 0
    """Before this offset, no tombstone or marker is waiting for its time to pass."""
    round_ms: int = 0
    """Grows with each round. One that only removes the records of moved keys changes none of the offsets."""

    def touched(self, now_ms: int) -> Compacted:
        """A copy of this state with a later `round_ms`, so that the index of keys looks for removed records."""
        return replace(self, round_ms=max(self.round_ms + 1, now_ms))

    def fits(self, parts: Sequence[SealedPart]) -> bool:
        """Whether this is about these segments: they may be from another copy of the log."""
        return all(
            self.sizes.get(part.base_offset) == part.size for part in parts if part.base_offset < self.next_offset
        )

    def deletable_before(self, before_ms: int) -> int:
        """The offset before which tombstones may be removed: it was compacted by `before_ms`."""
        return max([offset for offset, done_ms in self.marks if done_ms <= before_ms], default=0)

    def is_overdue(self, now_ms: int, retention_ms: int) -> bool:
        """Whether tombstones or markers have been kept for so long that they alone are worth a compaction."""
        return self.expiring_from < self.deletable_before(now_ms - retention_ms - retention_ms // 4)

    def limited_by(self, moved: MovedKeys) -> Compacted:
        """The state in which the time of tombstones that wait for other partitions has not begun."""
        return replace(self, marks=tuple([(min(offset, moved.settled_end), done_ms) for offset, done_ms in self.marks]))

    def is_behind(self, moved: MovedKeys) -> bool:
        """Whether there are superseded values to remove, or tombstones whose time can begin now."""
        settled_end = min(self.next_offset, moved.settled_end)
        marked_end = self.marks[-1][0] if self.marks else self.next_offset
        return moved.has_superseded_before(self.next_offset) or max(marked_end, self.expiring_from) < settled_end

    def continued(
        self, next_offset: int, expiring_from: int, now_ms: int, retention_ms: int, moved: MovedKeys = NONE_MOVED
    ) -> Compacted:
        """The state after another compaction up to `next_offset`. The sizes are left to the caller."""
        marks = self.marks
        settled_end = min(next_offset, moved.settled_end)
        if not marks or settled_end > marks[-1][0]:
            is_close = len(marks) > 1 and now_ms < marks[-2][1] + retention_ms // _MARKS_MAX
            marks = (*(marks[:-1] if is_close else marks), (settled_end, now_ms))
        while len(marks) > 1 and marks[1][1] <= now_ms - retention_ms:
            marks = marks[1:]
        return Compacted(next_offset, self.sizes, marks, min(expiring_from, next_offset), self.round_ms).touched(now_ms)

    def moved(self, change_ms: int) -> Compacted:
        """The state after the system clock was changed by `change_ms`."""
        return replace(self, marks=tuple([(one, done + change_ms) for one, done in self.marks]))


def due(
    parts: Sequence[SealedPart],
    compacted: Compacted,
    settings: TopicSettings,
    now_ms: int,
    moved: MovedKeys = NONE_MOVED,
) -> Sequence[SealedPart]:
    """The segments to be compacted now, from the first one on; none if it is not worth it yet."""
    clean = [part for part in parts if part.next_offset <= compacted.next_offset]
    new: list[SealedPart] = []
    for part in parts[len(clean) :]:
        if settings.min_compaction_lag_ms and part.latest_ms > now_ms - settings.min_compaction_lag_ms:
            break
        new.append(part)
    if compacted.is_overdue(now_ms, settings.delete_retention_ms) or compacted.is_behind(moved):
        return [*clean, *new]
    new_size = sum(part.size for part in new)
    if not new_size:
        return ()
    is_late = new[0].first_ms < now_ms - settings.max_compaction_lag_ms
    is_enough = new_size > float(settings.min_cleanable_dirty_ratio) * (new_size + sum(part.size for part in clean))
    has_superseded = moved.has_superseded_before(new[-1].next_offset)
    return [*clean, *new] if is_late or is_enough or has_superseded else ()


def groups(parts: Sequence[SealedPart], size_max: int) -> list[list[SealedPart]]:
    """Segments that become one, as together they are no larger than one may be."""
    found: list[list[SealedPart]] = []
    size = 0
    for part in parts:
        if not found or size + part.size > size_max:
            found.append([])
            size = 0
        found[-1].append(part)
        size += part.size
    return found
