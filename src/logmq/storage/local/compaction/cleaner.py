"""One round of compaction for one log, in steps.

    look      commit thread   which segments may change, and what must be known of the log
    begin     any thread      whether enough of them is new
    prepare   commit thread   whether a checkpoint has to come first
    collect   any thread      the keys of the new part
    rewrite   any thread      a group of segments without the outdated records, into work files
    swap      commit thread   the new segment takes the place of the group

The caller lets nothing else change the log's segments between the announcement of a swap and its end. Each group is
right for itself: of any key, only records that a later one outdates are gone.
"""

import errno
from collections.abc import Collection, Iterator
from itertools import chain, pairwise

from msgspec import Struct
from msgspec.structs import replace

from logmq.config import Config
from logmq.model import TopicPartition
from logmq.runtime.clock import Clock
from logmq.storage.compaction.due import Compacted, SealedPart, due, groups
from logmq.storage.compaction.outdated import IsAborted, Outdated, Pause
from logmq.storage.compaction.remains import Remains, StoredBatch
from logmq.storage.engine import HeldFrom, unheld_end
from logmq.storage.local.compaction import replacement
from logmq.storage.local.compaction.replacement import Replacement
from logmq.storage.local.compaction.rewriting import Rewriting
from logmq.storage.local.compaction.sealed import part_of, read_segment
from logmq.storage.local.files import File, Files, SyncFailed
from logmq.storage.local.log import PartitionLog
from logmq.storage.local.opened import OpenFiles
from logmq.storage.local.reserve_file import release
from logmq.storage.local.segment import Segment
from logmq.storage.moved_keys import NONE_MOVED, MovedKeys


class LogView(Struct, frozen=True):
    """A log as it was between two commits."""

    log: PartitionLog
    segments: dict[int, Segment]
    """The segments that may be compacted, by base offset."""
    last_batches: Collection[int]
    """The first offsets of each producer's last batches."""


class Round(Struct, frozen=True):
    """What is to be done for one log."""

    look: LogView
    parts: list[SealedPart]
    """The segments that are due, from the first one on."""
    compacted: Compacted
    deletable_before: int
    moved: MovedKeys


class Group(Struct, frozen=True):
    """Segments that a new one can replace, whose files are written."""

    old: tuple[Segment, ...]
    parts: tuple[SealedPart, ...]
    new: Segment
    replacement: Replacement
    files: list[File]
    """The files of the old segments. Whoever empties this list closes them, which takes long if they are large."""


def may_be_due(log: PartitionLog, compacted: Compacted, now_ms: int, moved: MovedKeys) -> bool:
    """Whether it is worth looking at the log's files."""
    is_new = compacted.next_offset < log.segments[-1].base_offset
    return is_new or compacted.is_behind(moved) or compacted.is_overdue(now_ms, log.spec.settings.delete_retention_ms)


def look(log: PartitionLog, held_from: HeldFrom = lambda _: None) -> LogView:
    """What may be compacted: closed segments without undecided transactions or held records.

    Call it between commits.
    """
    last_batches = {one.appended.first_offset for _, _, batches in log.producers.rows() for one in batches}
    end = unheld_end(held_from, log.spec.partition, log.bounds().last_stable_offset)
    return LogView(log, {segment.base_offset: segment for segment in _closed(log, end)}, last_batches)


def _closed(log: PartitionLog, end: int) -> Iterator[Segment]:
    for segment, following in pairwise(log.segments):
        if following.base_offset > end:
            return
        yield segment


def begin(found: LogView, compacted: Compacted, clock: Clock, moved: MovedKeys = NONE_MOVED) -> Round | None:
    """The round that is due; None if none is. Raises: IndexDamaged, OSError."""
    now_ms, settings = clock.now_ms(), found.log.spec.settings
    parts = list(_adjoining([part_of(segment) for segment in found.segments.values()], found.log.log_start_offset))
    if not compacted.fits(parts):
        compacted = Compacted()
    compacted = compacted.limited_by(moved)
    parts = list(due(parts, compacted, settings, now_ms, moved))
    deletable_before = compacted.deletable_before(now_ms - settings.delete_retention_ms)
    return Round(found, parts, compacted, deletable_before, moved) if parts else None


def _adjoining(parts: list[SealedPart], offset: int) -> Iterator[SealedPart]:
    """The segments before the first place where records are missing: a file that is put back brings back old ones."""
    for part in parts:
        if part.base_offset > offset:
            return
        yield part
        offset = part.next_offset


def prepare(work: Round) -> bool:
    """Forget the aborted transactions whose markers may go; returns whether the round needs a checkpoint first.

    It does if any were forgotten, so that they never come back, or if the last one does not cover all the segments:
    recovery looks for later records at their old places. It also does before superseded values go, since what
    replaces them in other logs may not be synced yet. Call it while there is no checkpoint in progress.
    """
    log = work.look.log
    known = log.producers.transactions
    log.forget_aborted(work.deletable_before)
    is_dirty = any(work.look.segments[part.base_offset] in log.dirty for part in work.parts)
    return is_dirty or bool(work.moved.superseded) or log.producers.transactions is not known


def collect(work: Round, is_aborted: IsAborted, pause: Pause, config: Config) -> Outdated:
    """Look at the keys of all records that were never compacted, or as many as fit.

    Raises: Damaged, MalformedRecord, CannotDecompress, UnknownOutcome, IndexDamaged, OSError.
    """
    first_offset = max(work.compacted.next_offset, work.parts[0].base_offset)
    outdated = Outdated(first_offset, min(work.deletable_before, first_offset), is_aborted, pause, config, work.moved)
    for part in work.parts:
        if part.next_offset <= first_offset:
            continue
        for header, data, _ in read_segment(work.look.log.spec.partition, work.look.segments[part.base_offset]):
            if header.next_offset > first_offset and not outdated.add(header, data):
                return outdated
    return outdated


def rewrite(files: Files, opened: OpenFiles, work: Round, outdated: Outdated, pause: Pause) -> Iterator[Group]:
    """Write each group of segments without its outdated records. The caller swaps it before it asks for the next.

    Groups that would stay as they are are left out. Raises: as `collect`, SyncFailed.
    """
    spec, segments = work.look.log.spec, work.look.segments
    reached = [part for part in work.parts if part.base_offset < outdated.next_offset]
    remains = Remains(work.parts[0].base_offset, outdated, work.look.last_batches)
    for parts in groups(reached, spec.segment_size_max_bytes):
        check_free_space(files, sum([part.size for part in parts]))
        old = tuple([segments[part.base_offset] for part in parts])
        remains.begin_piece()
        rewriting = Rewriting(opened, parts[0].base_offset, spec.log_id)
        found: Iterator[StoredBatch] = chain.from_iterable(read_segment(spec.partition, segment) for segment in old)
        for remaining in remains.of(found):
            rewriting.add(remaining)
            pause()
        for remaining in remains.end_piece(parts[-1].next_offset):
            rewriting.add(remaining)
        if len(parts) > 1 or remains.has_removed or rewriting.size < parts[0].size:
            yield group_of(spec.partition, old, tuple(parts), rewriting)


def check_free_space(files: Files, size: int) -> None:
    """Raise OSError unless the disk has space for a new segment of this size, and as much again for new records.

    The reserve counts, since the new segment replaces a larger one.
    """
    if not release(files, 2 * size):
        reason = f"not enough free disk space: rewriting a segment needs twice its size, {2 * size:,} bytes"
        raise OSError(errno.ENOSPC, reason)


def group_of(
    partition: TopicPartition, old: tuple[Segment, ...], parts: tuple[SealedPart, ...], written: Rewriting
) -> Group:
    """Finish the work files that are to replace some segments. Raises: CorruptBatch, OSError, SyncFailed."""
    written.check_end(parts[-1].next_offset)
    new = written.finish(partition)
    merged = tuple([part.base_offset for part in parts if part.base_offset != new.base_offset])
    what = Replacement(*partition, new.base_offset, merged, written.size, *written.last_interval())
    return Group(old, parts, new, what, [segment.file for segment in old])


def is_current(log: PartitionLog, group: Group) -> bool:
    """Whether the group's segments are as they were when they were read. Raises: IndexDamaged, OSError."""
    return all(
        segment in log.segments and segment not in log.dirty and part_of(segment) == part
        for segment, part in zip(group.old, group.parts, strict=True)
    )


def swap(files: Files, opened: OpenFiles, log: PartitionLog, group: Group) -> None:
    """Let the new segment, which was announced, take the place of the group. Readers continue undisturbed.

    Raises: SyncFailed, if it remains unfinished: only a start can tell what is on the disk then.
    """
    with log.replacements.made():
        try:
            replacement.carry_out(files, group.replacement)
        except OSError as error:
            raise SyncFailed(f"compacting {log.spec.partition} was interrupted: {error.strerror}") from error
        for name in (*replacement.WORK_FILES, *(name for one in group.old for name in (one.name, one.index.name))):
            opened.forget(name)
        log.replace(group.old, group.new, group.replacement.size - sum([part.size for part in group.parts]))


def after(work: Round, outdated: Outdated, now_ms: int) -> Compacted:
    """How far the log is compacted after a whole round."""
    look, settings = work.look, work.look.log.spec.settings
    done = work.compacted.continued(
        outdated.next_offset, outdated.expiring_from, now_ms, settings.delete_retention_ms, work.moved
    )
    reached = [segment for segment in look.log.segments[:-1] if segment.base_offset < done.next_offset]
    return replace(done, sizes={part.base_offset: part.size for part in map(part_of, reached)})
