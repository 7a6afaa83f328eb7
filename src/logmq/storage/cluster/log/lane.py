"""The state of a lane: commits are applied to it one by one, both by its leader and by a new leader that reads them."""

from bisect import bisect_right
from collections.abc import Sequence
from dataclasses import dataclass, field

from msgspec.structs import replace

from logmq.runtime.clock import moved_date
from logmq.storage.cluster.formats import (
    SEGMENTS,
    DateChange,
    Entry,
    Extent,
    LaneSnapshot,
    LogLabel,
    LogSnapshot,
    Page,
    PagedIndex,
    Piece,
    ProducerMark,
    Section,
    Totals,
)
from logmq.storage.compaction.due import Compacted
from logmq.storage.engine import Appended, ProducerBatch
from logmq.storage.expiry import NO_JUMPS, ClockJumps
from logmq.storage.producers import Producers


@dataclass(slots=True)
class LaneLog:
    """One log: the places of its records from `start_offset` to `next_offset`."""

    start_offset: int = 0
    next_offset: int = 0
    last_append_ms: int = 0
    extents: list[Extent] = field(default_factory=list)
    """The tail of the index: the extents after those of `paged`."""
    producers: Producers = field(default_factory=Producers)
    size: int = 0
    """Bytes of all its extents, including those in pages."""
    freed_size: int = 0
    """Bytes that trimming and compaction have taken away. It is not stored."""
    settled: int = 0
    """Extents before this offset need not be moved any more (maintenance/segments.py). It is not stored."""
    erased_before: int = 0
    """The start offset at which its first extent was last cut (maintenance/erasure.py). It is not stored."""
    compacted: Compacted | None = None
    """How far it is compacted, and since when."""
    paged: PagedIndex | None = None
    """The index of older records, which stays in the object store until it is read (pages.py)."""
    erasure_end: int = 0
    """Erasure has moved what it could before this offset. It is not stored."""
    label: LogLabel | None = None
    clock_jumps: ClockJumps | None = None
    """How the clock was set forward, which the times in the index have followed, but not those in the records."""

    @property
    def paged_totals(self) -> Totals:
        """The totals of the part of the index that is in pages, without what was trimmed."""
        return Totals() if self.paged is None else self.paged.totals

    @property
    def unerased(self) -> list[Extent]:
        """The extents in pages that erasure has yet to move, in order."""
        return [] if self.paged is None else self.paged.unerased

    @property
    def date_changes(self) -> list[DateChange]:
        """The changes of the date since the log has had pages."""
        return [] if self.paged is None else self.paged.date_changes

    @property
    def first_extent(self) -> Extent | None:
        """The extent in which the log starts, if that is known without reading a page."""
        if self.paged is not None:
            return self.paged.first
        return self.extents[0] if self.extents else None

    def entries(self) -> list[Entry]:
        """A new list of the root page, if there is one, and the tail."""
        if self.paged is None:
            return list(self.extents)
        return [self.paged.root, *self.extents]

    def objects(self) -> set[str]:
        """The objects that it names without a page being read. They include all that are not segments or pages."""
        return {entry.object for entry in [*self.entries(), *self.unerased] if entry.object}

    def is_paged(self, offset: int) -> bool:
        """Whether an offset lies before the index's tail, so that its extent has to be looked up in pages."""
        return self.paged is not None and offset < self.paged.root.next_offset

    def is_cut(self, extent: Extent) -> bool:
        """Whether an extent still has records from before the start offset."""
        return extent.first_offset < self.start_offset != self.erased_before

    def partly_unused(self) -> set[str]:
        """The objects of the tail in which the log starts, or whose extents do not follow each other from byte 0."""
        ends: dict[str, int] = {}
        found: set[str] = set()
        for extent in self.extents:
            if extent.size and (self.is_cut(extent) or extent.position != ends.get(extent.object, 0)):
                found.add(extent.object)
            ends[extent.object] = extent.position + extent.size
        return found

    def find(self, offset: int) -> int:
        """The number of extents in the tail that end at or before `offset`."""
        return bisect_right(self.extents, offset, key=lambda extent: extent.next_offset)

    def unsettled_extents(self) -> list[Extent]:
        """The extents that may still have to be moved into a segment."""
        return self.extents[self.find(self.settled) :]

    def add(self, extent: Extent) -> None:
        """Add an extent to the end of the log's index, and advance the log's end, size and time."""
        assert extent.first_offset == self.next_offset, (extent, self.next_offset)
        self.extents.append(extent)
        self.size += extent.size
        self.next_offset = extent.next_offset
        self.last_append_ms = extent.timestamp_ms

    def follow_date(self, change_ms: int, now_ms: int) -> None:
        """Move all times by what the clock was moved, see `moved_date`."""
        latest_ms = 0
        if self.paged is not None:
            self.paged = _following_date(self.paged, change_ms, now_ms)
            latest_ms = min(self.paged.root.timestamp_ms, now_ms)
        for number, extent in enumerate(self.extents):
            latest_ms = max(latest_ms, moved_date(extent.timestamp_ms, change_ms, now_ms))
            self.extents[number] = replace(extent, timestamp_ms=latest_ms)
        self.last_append_ms = max(latest_ms, moved_date(self.last_append_ms, change_ms, now_ms))
        if self.compacted is not None:
            self.compacted = self.compacted.moved(change_ms)
        self.clock_jumps = (self.clock_jumps or NO_JUMPS).after(change_ms, now_ms)

    def trim(self, offset: int) -> None:
        """Forget the records before `offset`."""
        self.start_offset = max(self.start_offset, offset)
        gone = self.find(self.start_offset)
        self._free(sum([extent.size for extent in self.extents[:gone]]))
        del self.extents[:gone]
        if self.paged is not None:
            self.set_paged(self.paged)
        self.producers.trim(self.start_offset)

    def set_paged(self, paged: PagedIndex | None, tail_from: int = 0) -> None:
        """Use these pages, without what has been trimmed by now, in place of the tail before `tail_from` too."""
        self.paged = None if paged is None else _trimmed(paged, self.start_offset)
        del self.extents[: self.find(tail_from)]
        self._free(self.size - self.paged_totals.size - sum([extent.size for extent in self.extents]))

    @property
    def stable_end(self) -> int:
        """Where readers must stop, as the next record is not committed or not decided."""
        transactions = self.producers.transactions
        if transactions is None:
            return self.next_offset
        return max(self.start_offset, transactions.stable_end(self.next_offset))

    @property
    def compaction_version(self) -> int:
        """A number that changes with each step of compaction.

        A new leader counts the freed bytes from 0 again, so the stored state of the last round is a part of it.
        """
        state = self.compacted or Compacted()
        return hash((state.round_ms, state.next_offset, state.expiring_from, self.freed_size))

    def replace(self, run: Sequence[Extent], moved: Sequence[Extent]) -> bool:
        """Replace extents of the tail by others with the same offsets; returns False if some have been trimmed."""
        first = self.find(run[0].first_offset)
        if self.extents[first : first + len(run)] != list(run):
            return False
        self.extents[first : first + len(run)] = with_spans(moved)
        self._free(sum([extent.size for extent in run]) - sum([extent.size for extent in moved]))
        return True

    def _free(self, size: int) -> None:
        self.size -= size
        self.freed_size += size


@dataclass(slots=True)
class Lane:
    """All logs of a lane after its commit `commit_number`."""

    id: int
    commit_number: int = 0
    logs: dict[int, LaneLog] = field(default_factory=dict)
    recent: dict[int, str] = field(default_factory=dict)
    """The objects of the commits since the checkpoint, by commit number; a new leader reads them."""

    def apply(self, section: Section, name: str, body: int) -> None:
        """Apply the next commit, which is in the object `name`, whose body begins at `body`."""
        assert section.commit_number == self.commit_number + 1, (self.id, self.commit_number, section.commit_number)
        self.commit_number = section.commit_number
        self.recent[section.commit_number] = name
        for piece in section.pieces:
            self._append(piece, name, body)
        for log_id, label in section.labels.items():
            self.logs.setdefault(log_id, LaneLog()).label = label
        for mark in section.marks:
            self._remember(mark)
        for log_id, offset in section.trims.items():
            self.logs.setdefault(log_id, LaneLog()).trim(offset)
        for log_id in section.drops:
            self.logs.pop(log_id, None)

    def _append(self, piece: Piece, name: str, body: int) -> None:
        """Add a committed piece of the object `name` to its log as an extent. The object's body begins at `body`."""
        where = name if piece.size else ""
        self.logs.setdefault(piece.log_id, LaneLog()).add(
            Extent(
                piece.first_offset, piece.next_offset, where, body + piece.position, piece.size, piece.crc,
                piece.timestamp_ms,
            )
        )  # fmt: skip

    def _remember(self, mark: ProducerMark) -> None:
        """Record a committed batch of an idempotent producer in its log, so that a repetition is recognized."""
        self.logs[mark.log_id].producers.add(*produced(mark))

    def has_checkpoint(self, commit_number: int) -> None:
        """Note that a checkpoint covers the commits up to this one."""
        for one in [one for one in self.recent if one <= commit_number]:
            del self.recent[one]

    def objects(self) -> set[str]:
        """The names of all objects that the lane's logs refer to."""
        return {name for log in self.logs.values() for name in log.objects()}

    def snapshot(self) -> LaneSnapshot:
        """The lane's state, for a checkpoint."""
        logs = [
            LogSnapshot(
                log_id, log.start_offset, log.next_offset, log.last_append_ms, list(log.extents),
                [(number, epoch, list(batches)) for number, epoch, batches in log.producers.rows()],
                log.producers.transactions, log.producers.decisions(), log.compacted, log.paged, log.label,
                log.clock_jumps,
            )
            for log_id, log in self.logs.items()
        ]  # fmt: skip
        return LaneSnapshot(self.id, self.commit_number, logs)


def is_shared(extent: Extent) -> bool:
    """Whether an extent is in an object that may also hold records of other logs."""
    return extent.size > 0 and not extent.object.startswith(SEGMENTS)


def with_spans(extents: Sequence[Extent]) -> list[Extent]:
    """The extents with their `span`. They must include all extents that their segments have in the index."""
    firsts: dict[str, int] = {}
    spans: dict[str, tuple[int, int]] = {}
    for extent in extents:
        if extent.object in firsts:
            spans[extent.object] = (firsts[extent.object], extent.next_offset)
        elif extent.span is None and extent.object.startswith(SEGMENTS):
            firsts[extent.object] = extent.first_offset
    return [replace(one, span=spans[one.object]) if one.object in spans else one for one in extents]


def redated[E: Entry](entry: E, change: DateChange) -> E:
    """An entry after a change of the date. Times keep their order, so a page's times still enclose all below it."""

    def moved(time_ms: int) -> int:
        return max(moved_date(time_ms, change.change_ms, change.now_ms), min(time_ms, change.floor_ms))

    times = {"timestamp_ms": moved(entry.timestamp_ms)}
    if isinstance(entry, Page):
        times["earliest_ms"] = moved(entry.earliest_ms)
    return replace(entry, **times)


def _following_date(paged: PagedIndex, change_ms: int, now_ms: int) -> PagedIndex:
    # A change back leaves times in the past as they are, and later records must not become older than those.
    has_past_times = paged.root.earliest_ms <= now_ms
    change = DateChange(change_ms, now_ms, floor_ms=now_ms if has_past_times else 0)
    unerased = [redated(extent, change) for extent in paged.unerased]
    return PagedIndex(redated(paged.root, change), paged.totals, None, unerased, [*paged.date_changes, change])


def _trimmed(paged: PagedIndex, start_offset: int) -> PagedIndex | None:
    if paged.root.next_offset <= start_offset:
        return None
    if paged.first is not None and paged.first.next_offset <= start_offset:
        paged = replace(paged, first=None)
    return replace(paged, unerased=[extent for extent in paged.unerased if extent.next_offset > start_offset])


def produced(mark: ProducerMark) -> tuple[ProducerBatch, Appended]:
    """A mark's batch, and the offsets of its records."""
    batch = ProducerBatch(mark.producer_id, mark.epoch, mark.base_sequence, mark.record_count, mark.role, mark.decision)
    return batch, Appended(mark.first_offset, mark.next_offset, mark.timestamp_ms)


def lane_from(snapshot: LaneSnapshot) -> Lane:
    """The lane from what `Lane.snapshot` returned."""
    lane = Lane(snapshot.lane, snapshot.commit_number)
    for one in snapshot.logs:
        log = LaneLog(one.start_offset, one.next_offset, one.last_append_ms, with_spans(one.extents), paged=one.paged)
        log.size = log.paged_totals.size + sum([extent.size for extent in one.extents])
        rows = [(number, epoch, tuple(batches)) for number, epoch, batches in one.producers]
        log.producers.load(rows, one.decisions)
        log.producers.transactions = one.transactions
        log.compacted = one.compacted
        log.label = one.label
        log.clock_jumps = one.clock_jumps
        lane.logs[one.log_id] = log
    return lane
