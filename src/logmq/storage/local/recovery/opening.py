"""Opening a log as far as the checkpoint and its indexes vouch for it.

An index is written only after the records that it describes are durable. So a log reaches at least to the last entry of
its indexes, whether there is a checkpoint or not, and whichever of them is older. Where a file is missing or shorter
than that, the offsets up to there are reported as damaged, and the log continues after them in a new segment: no offset
is given twice, and a file that is put back fits again.
"""

from bisect import bisect_right
from collections.abc import Mapping
from itertools import takewhile

from logmq.model import INTERNAL_TOPICS, Format
from logmq.storage.engine import LogSpec
from logmq.storage.local.checkpoint import LogCheckpoint
from logmq.storage.local.compaction import notes
from logmq.storage.local.index import IndexDamaged, IndexEntry
from logmq.storage.local.log import LogState, PartitionLog, create_segment
from logmq.storage.local.names import log_name
from logmq.storage.local.recovery.extension import Extension
from logmq.storage.local.recovery.inventory import DamagedRange, Inventory
from logmq.storage.local.recovery.producers import find_producers
from logmq.storage.local.recovery.repair import read_records, repair_index, skip_damaged
from logmq.storage.local.segment import Segment
from logmq.storage.local.tail import Tail


class Opener:
    """Opens logs one by one."""

    def __init__(
        self,
        inventory: Inventory,
        extension: Extension,
        states: Mapping[int, LogCheckpoint],
        trims: Mapping[int, int],
    ) -> None:
        """`states` are those of the checkpoint, `trims` the log starts in the journal, both by log id."""
        self._inventory = inventory
        self._compacted = notes.read(inventory.files) or {}
        self._extension = extension
        self._report = inventory.report
        self._states = states
        self._trims = trims
        self._torn: set[str] = set()
        """The segments whose indexes have damaged entries."""
        self._log_id = 0
        """The id of the log that is being opened, as the checkpoint knows it."""
        self._segments: dict[int, Segment] = {}
        """The segments of that log."""
        self._last_entries: dict[Segment, IndexEntry] = {}
        """What their indexes end with, as far as it was read."""

    def open(self, spec: LogSpec, log_id: int) -> PartitionLog:
        """The log, which checkpoint and journal know as `log_id`. Raises: OSError."""
        bases = self._inventory.bases(spec.partition)
        self._log_id = log_id
        self._segments.clear()
        self._last_entries.clear()
        state, trimmed = self._states.get(log_id), self._trims.get(log_id, 0)
        if state is None:
            first = bases[0] if bases and not trimmed else 0
            state = LogCheckpoint(first, first, first, 0, 0)
        # After a trim into a later segment those before may be gone, and their part of the journal does not matter.
        reached = max([base for base in bases if base <= trimmed], default=0)
        if bases and bases[0] > state.end_offset and self._segment(spec, bases[0]).index.read_is_first():
            reached = max(reached, bases[0])  # the trim was inside a frame, which has been erased
            trimmed = trimmed or reached
        if reached > state.base_offset:
            state = LogCheckpoint(
                trimmed, reached, reached, 0, state.last_append_ms, state.producers, state.transactions
            )
        log_start_offset = max(state.log_start_offset, trimmed)
        if bases and not trimmed and self._lacks_snapshot(spec, state):
            log_start_offset = min(log_start_offset, bases[0])
        end = IndexEntry(state.end_offset, state.end_position, state.last_append_ms, 0)
        base, end = self._follow_indexes(spec, state.base_offset, end)
        log = self._assemble(spec, bases, base, end, log_start_offset)
        log.producers.load(state.producers)
        log.producers.transactions = state.transactions
        if log.tail.offset > state.end_offset:
            find_producers(log, state.base_offset, state.end_position)
        return log

    def _lacks_snapshot(self, spec: LogSpec, state: LogCheckpoint) -> bool:
        """Whether no file has the snapshot with which an internal table starts, so that its older rows count again.

        That happens if the table's files were copied some minutes before the checkpoint.
        """
        partition = spec.partition
        start = state.log_start_offset
        if partition.topic not in INTERNAL_TOPICS or spec.format is not Format.PLAIN or start >= state.end_offset:
            return False
        sizes = {base: self._inventory.sizes[log_name(partition, base)] for base in self._inventory.bases(partition)}
        return not any(base <= start < base + size for base, size in sizes.items())

    def _follow_indexes(self, spec: LogSpec, base: int, end: IndexEntry) -> tuple[int, IndexEntry]:
        """From a known end on, the segment and the end up to which the indexes vouch for the log."""
        bases, lost = self._inventory.bases(spec.partition), self._inventory.bases_without_log(spec.partition)
        for following in sorted({base, *bases, *lost}):
            if following < base:
                continue
            if following > end.offset:
                break  # the journal may have what is between
            if following > base:
                base, end = following, IndexEntry(following, 0, end.timestamp_ms, 0)
            if following in bases or following in lost:
                segment = self._segment(spec, base)
                last = self._last_entry(segment)
                if last is None or last.position != end.position:
                    end = max(end, self._last_known(segment), key=lambda entry: entry.position)
            if following in bases and end.position != self._inventory.sizes[segment.name]:
                break
        return base, end

    def _last_known(self, segment: Segment) -> IndexEntry:
        """The last good entry of an index that does not end where the checkpoint says, as it may be torn."""
        entries = segment.index.salvage() if len(segment.index) else []
        if None in entries:
            self._torn.add(segment.name)
        return next((entry for entry in reversed(entries) if entry is not None), segment.origin())

    def _segment(self, spec: LogSpec, base_offset: int) -> Segment:
        """The segment that begins there. An index that another log of this name has left is ignored."""
        if base_offset not in self._segments:
            segment = self._segments[base_offset] = self._inventory.segment(spec, base_offset)
            if len(segment.index):
                self._inventory.is_foreign(segment, self._log_id)
        return self._segments[base_offset]

    def _last_entry(self, segment: Segment) -> IndexEntry | None:
        """The last entry of the segment's index; None if there is none, or if any is known to be damaged."""
        if segment.name in self._torn or not len(segment.index):
            return None
        if segment not in self._last_entries:
            try:
                self._last_entries[segment] = segment.index[len(segment.index) - 1]
            except IndexDamaged:
                return None
        return self._last_entries[segment]

    def _assemble(
        self, spec: LogSpec, bases: list[int], base: int, end: IndexEntry, log_start_offset: int
    ) -> PartitionLog:
        is_there = base in bases
        if not is_there:  # never created, or lost
            base = end.offset
            create_segment(self._inventory.opened, spec, base)
            end = IndexEntry(base, 0, end.timestamp_ms, 0)
        sealed = [one for one in bases if one < base]
        first = max(0, bisect_right([*sealed, base], log_start_offset) - 1)
        segments = tuple([self._segment(spec, one) for one in [*sealed, base][first:]])
        log = PartitionLog(
            self._inventory.files,
            self._inventory.opened,
            spec,
            LogState(segments, log_start_offset, segments[-1].origin()),
        )
        if log_start_offset < segments[0].base_offset and not segments[0].index.read_is_first():
            self._report.missing.append(DamagedRange(spec.partition, log_start_offset, segments[0].base_offset))
        log.was_compacted = spec.log_id in self._compacted
        self._check_sealed(log, end.timestamp_ms)
        self._check_last(log, end)
        return log

    def _check_sealed(self, log: PartitionLog, timestamp_ms: int) -> None:
        """Make sure that the index of each sealed segment covers it.

        Lost entries get the time `timestamp_ms`, which is not earlier than their own: a time that is too late hides no
        record from a search, and lets none expire too early.
        """
        # The note of a first compaction can be missing too, if it was copied before the log.
        may_be_rewritten = log.was_compacted or log.spec.settings.is_compacted
        for segment, following in zip(log.segments, log.segments[1:], strict=False):
            size = self._inventory.sizes.get(segment.name, 0)
            log.sealed_size += size
            last = self._last_entry(segment)
            fits = last is None or (last.offset, last.position) == (following.base_offset, size)
            if not fits and may_be_rewritten:
                # In a copy of a running broker's directory, a compaction may have come between log and index.
                segment.index.cut(0)
                self._last_entries.pop(segment, None)
                last = None
            if last is None or (last.offset != following.base_offset and last.position < size):
                self._repair(log, segment, IndexEntry(following.base_offset, size, timestamp_ms, 0))
                last = self._last_entry(segment) or segment.origin()
            if last.position > size:
                tail = self._read_what_is_left(log, segment, timestamp_ms)
                if tail.position < size:
                    skip_damaged(segment.file, tail, IndexEntry(following.base_offset, size, timestamp_ms, 0))
                last = IndexEntry(tail.offset, tail.position, timestamp_ms, 0)
            if last.offset < following.base_offset:
                self._report.missing.append(DamagedRange(log.spec.partition, last.offset, following.base_offset))

    def _check_last(self, log: PartitionLog, end: IndexEntry) -> None:
        """Begin the last segment's tail at the end, which becomes the last boundary in its index."""
        segment = log.segments[-1]
        if self._inventory.sizes.get(segment.name, 0) < end.position:
            self._continue_after_loss(log, end)
            return
        last = self._last_entry(segment)
        if segment.name in self._torn or (end.position and (last is None or last.position != end.position)):
            self._repair(log, segment, end)
        log.tail = Tail(segment.index, end)
        log.last_append_ms = end.timestamp_ms

    def _continue_after_loss(self, log: PartitionLog, end: IndexEntry) -> None:
        """Serve what is left of the last segment, and let the log continue at `end`, in a new one."""
        segment = log.segments[-1]
        log.tail = self._read_what_is_left(log, segment, end.timestamp_ms)
        log.last_append_ms = end.timestamp_ms
        self._extension.to_segment(log, end.offset)

    def _read_what_is_left(self, log: PartitionLog, segment: Segment, timestamp_ms: int) -> Tail:
        """Let the index of a segment that is shorter than it was end with the segment's last whole record."""
        size = self._inventory.sizes.get(segment.name, 0)
        good = list(takewhile(lambda entry: entry is not None and entry.position <= size, segment.index.salvage()))
        segment.index.cut(len(good))
        tail = Tail(segment.index, (good and good[-1]) or segment.origin())
        log.dirty[segment] = segment.file
        for found in read_records(segment.file, log.codec, tail.position, size):
            whole = found.boundaries
            tail.add(found.data, whole.starts, whole.offsets, whole.offset_count, timestamp_ms)
        tail.close(timestamp_ms)
        return tail

    def _repair(self, log: PartitionLog, segment: Segment, end: IndexEntry) -> None:
        repair_index(segment, log.codec, end)
        self._last_entries.pop(segment, None)
        self._torn.discard(segment.name)
        log.dirty[segment] = segment.file
        self._report.repaired_indexes.append(segment.index.name)
