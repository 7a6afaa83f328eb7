"""Cutting deleted records off the beginning of a log's first segment, by copying the rest into a new one.

    t.log       [0, 100), and the log starts at 40
    t+40.log    [40, 100) replaces it, as a compacted segment would (replacement.py)

Afterwards the name of the file tells where the log starts, even if all other files are lost.
"""

from msgspec import Struct

from logmq.errors import Damaged
from logmq.storage.compaction.outdated import Pause
from logmq.storage.compaction.remains import Remaining
from logmq.storage.compaction.start import from_start
from logmq.storage.local.compaction.cleaner import Group, check_free_space, group_of
from logmq.storage.local.compaction.rewriting import Rewriting
from logmq.storage.local.compaction.sealed import part_of, read_intervals
from logmq.storage.local.files import Files
from logmq.storage.local.index import IndexDamaged
from logmq.storage.local.log import PartitionLog
from logmq.storage.local.opened import OpenFiles
from logmq.storage.local.segment import Segment


class Cut(Struct, frozen=True):
    """Where a segment is cut."""

    segment: Segment
    first: Remaining
    """What remains of the index interval in which the log starts."""
    following: int
    """The number of the next interval."""

    @property
    def leaves_nothing(self) -> bool:
        """Whether the log starts inside the segment's last frame."""
        return not self.first.data and self.following == len(self.segment.index)


def find(log: PartitionLog, segment: Segment, start_offset: int) -> Cut | None:
    """The cut that leaves a closed segment no record before `start_offset`; None if it has none.

    Raises: Damaged, IndexDamaged, OSError.
    """
    if start_offset <= segment.base_offset:
        return None
    number = segment.index.find(start_offset)
    for before, entry, data in read_intervals(log.spec.partition, segment, number):
        if not before.offset <= start_offset < entry.offset:
            raise IndexDamaged(f"{segment.index.name} led to offset {before.offset} instead of {start_offset}")
        offset, kept = from_start(log.spec.format, data, before.offset, start_offset)
        if not number and kept == data:
            return None
        return Cut(segment, Remaining(kept, offset, entry.offset, entry.timestamp_ms), number + 1)
    raise Damaged(str(log.spec.partition), start_offset, start_offset + 1)  # the end of the file is missing


def remove(files: Files, log: PartitionLog, cut: Cut) -> None:
    """Carry out a cut that leaves nothing, between commits and checkpoints. Raises: OSError, SyncFailed."""
    if log.segments[0] is cut.segment:
        log.remove_first().delete()
        files.sync_names()


def copy(files: Files, opened: OpenFiles, log: PartitionLog, cut: Cut, pause: Pause) -> Group:
    """Write the rest of the segment into the work files, with the same times in its index.

    Raises: Damaged, IndexDamaged, OSError, SyncFailed.
    """
    part = part_of(cut.segment)
    check_free_space(files, part.size - cut.segment.boundary(cut.following - 1).position)
    rewriting = Rewriting(
        opened, cut.first.first_offset, log.spec.log_id, is_first=cut.first.first_offset > log.log_start_offset
    )
    rewriting.add_interval(cut.first)
    for before, entry, data in read_intervals(log.spec.partition, cut.segment, cut.following):
        rewriting.add_interval(Remaining(data, before.offset, entry.offset, entry.timestamp_ms))
        pause()
    return group_of(log.spec.partition, (cut.segment,), (part,), rewriting)
