"""The state of a lane: commits are applied to it one by one, both by its leader and by a new leader that reads them."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from dataclasses import dataclass, field

from msgspec.structs import replace

from logmq.clock import moved_date
from logmq.storage.cluster.formats import Extent, LaneSnapshot, LogSnapshot, Piece, ProducerMark, Section
from logmq.storage.compaction.due import Compacted
from logmq.storage.engine import Appended, ProducerBatch
from logmq.storage.producers import Producers


@dataclass(slots=True)
class LaneLog:
    """One log: the places of its records from `start_offset` to `next_offset`."""

    start_offset: int = 0
    next_offset: int = 0
    last_append_ms: int = 0
    extents: list[Extent] = field(default_factory=list)
    producers: Producers = field(default_factory=Producers)
    size: int = 0
    """Bytes of all its extents."""
    freed_size: int = 0
    """Bytes that trimming and compaction have taken away. It is not stored."""
    settled: int = 0
    """Extents before this offset need not be moved any more (segments.py). It is not stored."""
    erased_before: int = 0
    """The start offset at which its first extent was last cut (erasure.py). It is not stored."""
    compacted: Compacted | None = None
    """How far it is compacted, and since when."""

    def find(self, offset: int) -> int:
        """The index of the extent with the first record at or after `offset`; the number of extents if none has."""
        return bisect_right(self.extents, offset, key=lambda extent: extent.next_offset)

    def find_timestamp(self, timestamp_ms: int) -> int:
        """The index of the first extent with a record of this time or later; the number of extents if there is none."""
        return bisect_left(self.extents, timestamp_ms, key=lambda extent: extent.timestamp_ms)

    def unsettled_extents(self) -> list[Extent]:
        """The extents that may still have to be moved into a segment."""
        return self.extents[self.find(self.settled) :]

    def add(self, extent: Extent) -> None:
        """Append an extent."""
        assert extent.first_offset == self.next_offset, (extent, self.next_offset)
        self.extents.append(extent)
        self.size += extent.size
        self.next_offset = extent.next_offset
        self.last_append_ms = extent.timestamp_ms

    def follow_date(self, change_ms: int, now_ms: int) -> None:
        """Move all times by what the clock was moved, see `moved_date`."""
        latest_ms = 0
        for number, extent in enumerate(self.extents):
            latest_ms = max(latest_ms, moved_date(extent.timestamp_ms, change_ms, now_ms))
            self.extents[number] = replace(extent, timestamp_ms=latest_ms)
        self.last_append_ms = max(latest_ms, moved_date(self.last_append_ms, change_ms, now_ms))
        if self.compacted is not None:
            self.compacted = self.compacted.moved(change_ms)

    def trim(self, offset: int) -> None:
        """Forget the records before `offset`."""
        self.start_offset = max(self.start_offset, offset)
        gone = self.find(self.start_offset)
        self._free(sum([extent.size for extent in self.extents[:gone]]))
        del self.extents[:gone]
        self.producers.trim(self.start_offset)

    @property
    def stable_end(self) -> int:
        """Where readers must stop, as the next record is not committed or not decided."""
        transactions = self.producers.transactions
        if transactions is None:
            return self.next_offset
        return max(self.start_offset, transactions.stable_end(self.next_offset))

    def replace(self, run: Sequence[Extent], moved: Sequence[Extent]) -> bool:
        """Replace extents by others with the same offsets; returns False if some of them have been trimmed."""
        first = self.find(run[0].first_offset)
        if self.extents[first : first + len(run)] != list(run):
            return False
        self.extents[first : first + len(run)] = moved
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
        for mark in section.marks:
            self._remember(mark)
        for log_id, offset in section.trims.items():
            self.logs.setdefault(log_id, LaneLog()).trim(offset)
        for log_id in section.drops:
            self.logs.pop(log_id, None)

    def _append(self, piece: Piece, name: str, body: int) -> None:
        where = name if piece.size else ""
        self.logs.setdefault(piece.log_id, LaneLog()).add(
            Extent(
                piece.first_offset, piece.next_offset, where, body + piece.position, piece.size, piece.crc,
                piece.timestamp_ms,
            )
        )  # fmt: skip

    def _remember(self, mark: ProducerMark) -> None:
        self.logs[mark.log_id].producers.add(*produced(mark))

    def has_checkpoint(self, commit_number: int) -> None:
        """Note that a checkpoint covers the commits up to this one."""
        for one in [one for one in self.recent if one <= commit_number]:
            del self.recent[one]

    def objects(self) -> set[str]:
        """The objects that hold the lane's records."""
        return {extent.object for log in self.logs.values() for extent in log.extents if extent.size}

    def snapshot(self) -> LaneSnapshot:
        """The lane's state, for a checkpoint."""
        logs = [
            LogSnapshot(
                log_id, log.start_offset, log.next_offset, log.last_append_ms, list(log.extents),
                [(number, epoch, list(batches)) for number, epoch, batches in log.producers.rows()],
                log.producers.transactions, log.producers.decisions(), log.compacted,
            )
            for log_id, log in self.logs.items()
        ]  # fmt: skip
        return LaneSnapshot(self.id, self.commit_number, logs)


def produced(mark: ProducerMark) -> tuple[ProducerBatch, Appended]:
    """A mark's batch, and the offsets of its records."""
    batch = ProducerBatch(mark.producer_id, mark.epoch, mark.base_sequence, mark.record_count, mark.role, mark.decision)
    return batch, Appended(mark.first_offset, mark.next_offset, mark.timestamp_ms)


def lane_from(snapshot: LaneSnapshot) -> Lane:
    """The lane from what `Lane.snapshot` returned."""
    lane = Lane(snapshot.lane, snapshot.commit_number)
    for one in snapshot.logs:
        size = sum([extent.size for extent in one.extents])
        log = LaneLog(one.start_offset, one.next_offset, one.last_append_ms, list(one.extents), size=size)
        rows = [(number, epoch, tuple(batches)) for number, epoch, batches in one.producers]
        log.producers.load(rows, one.decisions)
        log.producers.transactions = one.transactions
        log.compacted = one.compacted
        lane.logs[one.log_id] = log
    return lane
