"""Uploading what is new since the last point, straight from the logs' files.

A round takes a snapshot and uploads the bytes up to it. If files vanish before they are read, it still uploads the
others, and then takes another snapshot, for which little is left to do.
"""

import asyncio
from collections.abc import Iterable, Iterator, Mapping
from functools import partial
from itertools import count

from msgspec import Struct, field
from msgspec.structs import replace

from logmq.diagnostics.log_relay import logger
from logmq.limits import BACKUP_PACK_SIZE
from logmq.model import TopicPartition
from logmq.records.checksum import crc32c
from logmq.storage.local.backup.checking import RecordCheck
from logmq.storage.local.backup.format import (
    Point,
    Run,
    StoredLog,
    StoredSegment,
    checksum_of,
    difference,
    first_stream,
)
from logmq.storage.local.backup.packing import Pack, Packer, Part, Uploads
from logmq.storage.local.backup.source import LogSnapshot, Outdated, SegmentEnd, Snapshot, Source, Version
from logmq.storage.local.backup.staging import Staging
from logmq.storage.local.index import ENTRY_SIZE, decode_entries, size_up_to
from logmq.storage.local.segment import Segment
from logmq.storage.transactions import LogTransactions

_log = logger(__name__)

_PAUSE_S = 0.01
"""Added to the pause after each further snapshot that is outdated, so that they cannot keep the commit thread busy."""


class _FileCopy(Struct):
    """What the backup has of a file, or will have when the packer's bytes are written."""

    inherited: tuple[Run, ...] = ()
    """From earlier generations, or staged."""
    size: int = 0
    stream: int = 0
    """The one that has the rest; 0 as long as there is no rest."""

    @classmethod
    def of(cls, runs: tuple[Run, ...]) -> _FileCopy:
        return cls(runs, runs[-1].end if runs else 0)

    def runs(self) -> tuple[Run, ...]:
        return (*self.inherited, Run(self.stream, self.size)) if self.stream else self.inherited


class _SegmentCopy(Struct):
    """What the backup has of both files of a segment, or will have when the packer's bytes are written."""

    index_changes: int
    next_offset: int
    """The offset at the end of `records`; -1 if that is inside a record."""
    records: _FileCopy = field(default_factory=_FileCopy)
    damaged: dict[int, int] = field(default_factory=dict)
    """The ends of damaged ranges of offsets, by their starts."""
    entries: _FileCopy = field(default_factory=_FileCopy)
    entries_crc: int = 0
    check: RecordCheck | None = None
    stored: StoredSegment | None = None
    is_final: bool = False
    """Whether `stored` is from after the segment was closed."""


class Shipper:
    """Makes the points of one generation."""

    def __init__(self, source: Source, uploads: Uploads, token: str, base: Point | None) -> None:
        """What `base` has is not uploaded again. The directory must descend from that point."""
        self._source = source
        self._uploads = uploads
        self._base = base
        self._streams = count(first_stream(uploads.generation, token))
        self.staging = Staging(source, uploads, self._streams)
        self._deletions = 0
        self.point = Point(uploads.generation, token, 0, 0, 0, 0, self._deletions, {}, {})
        """All of the last point."""
        self._versions: dict[TopicPartition, Version] = {}
        self._transactions: dict[TopicPartition, LogTransactions | None] = {}
        """The transactions of each log at the last point."""
        self._rows: Mapping[str, str] = {}
        self._copies: dict[TopicPartition, dict[Segment, _SegmentCopy]] = {}
        self._packer = Packer()
        self._is_outdated = False
        self.looked = source.now()
        """The moment just before the last snapshot."""

    async def ship(self) -> tuple[Point, Pack] | None:
        """Upload what is new, except for a rest that is too small for an object. None if nothing has changed.

        Returns the changes and that rest, which the caller must write. Raises: Unavailable, OSError.
        """
        for attempt in count():
            self.looked = self._source.now()
            snapshot = await self._source.snapshot(self._versions)
            self._deletions += self.staging.forget(())
            has_changed = snapshot.changed or snapshot.dropped or snapshot.rows is not self._rows
            if not has_changed and self._deletions == self.point.deletions:
                return None
            self._is_outdated = False
            await self._upload(self._read_packs(snapshot))
            if not self._is_outdated:
                break
            self._deletions += 1
            await asyncio.sleep(min(1.0, attempt * _PAUSE_S))
        self._deletions += self.staging.forget(snapshot.changed)
        conclude = partial(self._conclude, snapshot, self.staging.first_stream())
        self.point, change, rest = await self._source.in_backup_thread(lambda: (*conclude(), self._packer.take()))
        return change, rest

    async def _upload(self, packs: Iterator[Pack]) -> None:
        writing: list[asyncio.Task[None]] = []
        try:
            try:
                while (pack := await self._source.in_backup_thread(lambda: next(packs, None))) is not None:
                    writing.append(asyncio.create_task(self._uploads.put_pack(pack)))
                    if len(writing) >= self._uploads.count_max:
                        await writing.pop(0)
            except OSError:
                await asyncio.gather(*writing)  # the next round relies on them
                raise
            await asyncio.gather(*writing)
        finally:
            for task in writing:
                task.cancel()

    # -- on the backup thread ----------------------------------------------------------------------------------------

    def _read_packs(self, snapshot: Snapshot) -> Iterator[Pack]:
        """Read everything up to the snapshot. Segments with little to read come first, before they can vanish."""
        work = [one for log in snapshot.changed for one in self._find_work(log)]
        work.sort(key=lambda one: one[3].end.position - one[2].records.size)
        for log, segment, copy, end in work:
            try:
                yield from self._read_segment(log, segment, copy, end)
            except Outdated:
                self._is_outdated = True
        if self._packer.size >= BACKUP_PACK_SIZE // 2:  # large enough never to be merged
            yield self._packer.take()

    def _has_same_segments(self, log: LogSnapshot) -> bool:
        """Whether only the last segment can differ from the last point, so that the others need not be looked at."""
        if (version := self._versions.get(log.log.spec.partition)) is None:
            return False
        _, _, segments, index_changes, _ = version
        return segments is log.segments and index_changes == log.index_changes

    def _find_work(self, log: LogSnapshot) -> Iterator[tuple[LogSnapshot, Segment, _SegmentCopy, SegmentEnd]]:
        partition = log.log.spec.partition
        copies = self._copies.get(partition, {})
        if self._has_same_segments(log):
            segments = log.segments[-1:]
        else:
            segments = log.segments
            copies = self._copies[partition] = {segment: copies[segment] for segment in segments if segment in copies}
        for segment in segments:
            copy = copies.get(segment)
            if copy is not None and copy.index_changes != log.index_changes:
                copy = copies[segment] = _SegmentCopy(log.index_changes, copy.next_offset, copy.records, copy.damaged)
            if copy is not None and copy.is_final and copy.stored and copy.stored.is_first == segment.index.is_first:
                continue
            try:
                end = self._source.read(log, segment, partial(log.end_of, segment))
                if copy is None:
                    copy = copies[segment] = self._source.read(log, segment, partial(self._inherit, log, segment, end))
            except Outdated:
                self._is_outdated = True
            else:
                yield log, segment, copy, end

    def _inherit(self, log: LogSnapshot, segment: Segment, end: SegmentEnd) -> _SegmentCopy:
        """What was staged of a segment, or what earlier generations have. Compaction may have replaced it since."""
        if (staged := self.staging.run_of(log, segment)) is not None:
            return _SegmentCopy(log.index_changes, -1, _FileCopy.of((staged,)))
        copy = _SegmentCopy(log.index_changes, segment.base_offset)
        stored_log = None if self._base is None else self._base.logs.get(log.log.spec.partition)
        if stored_log is None or stored_log.log_id != log.log.spec.log_id:
            return copy
        stored = stored_log.segments.get(segment.base_offset)
        if stored is None or not _continues(segment, end, stored):
            return copy
        copy.records, copy.next_offset, copy.damaged = (
            _FileCopy.of(stored.records),
            stored.end.offset,
            dict(stored.damaged),
        )
        entries = _FileCopy.of(stored.entries)
        entry_count = entries.size // ENTRY_SIZE
        # Recovery after a crash may choose other boundaries, which matters only if entries are still to be added.
        # Comparing the others too would read every index at every start.
        is_complete = segment is not log.segments[-1] and end == SegmentEnd(stored.end, stored.since, entry_count)
        if is_complete or (entry_count <= end.entry_count and _index_crc(segment, entry_count) == stored.entries_crc):
            copy.entries, copy.entries_crc = entries, stored.entries_crc
        return copy

    def _read_segment(self, log: LogSnapshot, segment: Segment, copy: _SegmentCopy, end: SegmentEnd) -> Iterator[Pack]:
        read = partial(self._source.read, log, segment)
        entries = memoryview(read(partial(segment.index.encoded, copy.entries.size // ENTRY_SIZE, end.entry_count)))
        while (position := copy.records.size) < end.end.position:
            if self._packer.size >= BACKUP_PACK_SIZE:
                yield self._packer.take()
            size = min(end.end.position - position, BACKUP_PACK_SIZE - self._packer.size)
            check = copy.check or read(partial(_begin_check, segment, copy, entries))
            boundaries = read(partial(decode_entries, bytes(entries[: size_up_to(entries, position + size)])))
            data = read(partial(_read_records, segment, position, size))
            self._add(copy.records, data, copy.next_offset)
            copy.next_offset, copy.check = -1, check
            if len(data) < size:  # a restore reports the range, as this broker does
                _log.warning("cannot back up the end of a file, which is missing", extra={"file": segment.name})
                copy.records.size, copy.check = end.end.position, None
            else:
                _note_damage(log, copy, check.add(data, boundaries))
            # Entries go with their records, so that the loss of an object leaves the records in all others readable.
            entries = self._add_entries(copy, entries, size_up_to(entries, copy.records.size))
        if copy.check is not None:
            _note_damage(log, copy, copy.check.add(b"", read(partial(decode_entries, bytes(entries)))))
            _note_damage(log, copy, copy.check.finish(end.end))
        self._add_entries(copy, entries, len(entries))
        copy.next_offset = end.end.offset
        copy.stored = StoredSegment(
            base_offset=segment.base_offset,
            end=end.end,
            since=end.since,
            is_first=segment.index.is_first,
            records=copy.records.runs(),
            entries=copy.entries.runs(),
            entries_crc=copy.entries_crc,
            damaged=tuple(copy.damaged.items()),
        )
        copy.is_final = segment is not log.segments[-1]

    def _add_entries(self, copy: _SegmentCopy, entries: memoryview, size: int) -> memoryview:
        """Add the first `size` bytes of some entries; returns the others."""
        if size:
            self._add(copy.entries, bytes(entries[:size]), -1, is_index=True)
            copy.entries_crc = checksum_of(entries[:size], copy.entries_crc, is_index=True)
        return entries[size:]

    def _add(self, copy: _FileCopy, data: bytes, offset: int, *, is_index: bool = False) -> None:
        if not copy.stream:
            copy.stream = next(self._streams)
        self._packer.add(Part(copy.stream, copy.size, data, offset, is_index))
        copy.size += len(data)

    def _conclude(self, snapshot: Snapshot, next_stream: int) -> tuple[Point, Point]:
        """The point of a snapshot that has been read completely, and its changes."""
        last = self.point
        logs: dict[TopicPartition, StoredLog | None] = dict.fromkeys(snapshot.dropped)
        for partition in snapshot.dropped:
            del self._versions[partition]
            del self._transactions[partition]
        for one in snapshot.changed:
            partition = one.log.spec.partition
            logs[partition] = self._changes_of(one)
            self._versions[partition] = one.version
            self._transactions[partition] = one.state.transactions
        for partition in self._copies.keys() - self._versions.keys():
            del self._copies[partition]
        rows = {} if snapshot.rows is self._rows else difference(self._rows, snapshot.rows)
        self._rows, self._base = snapshot.rows, None
        self._deletions += any(_loses_streams(last.logs.get(partition), log) for partition, log in logs.items())
        change = Point(
            generation=last.generation,
            token=last.token,
            number=last.number + 1,
            time_ms=max(snapshot.time_ms, last.time_ms),
            commit=snapshot.commit,
            next_stream=next_stream,
            deletions=self._deletions,
            logs=logs,
            rows=rows,
            clock_jumps=snapshot.clock_jumps,
        )
        return last.followed_by(change), change

    def _changes_of(self, log: LogSnapshot) -> StoredLog:
        """How a log differs from the last point. What cannot have changed is left out of the comparison."""
        spec = log.log.spec
        before = self.point.logs.get(spec.partition)
        compared = log.segments
        state = log.state
        if before is not None and self._has_same_segments(log):
            compared = log.segments[-1:]
            before = replace(before, segments={})
            earlier = self._transactions[spec.partition]
            current = state.transactions
            if earlier is not None and current is not None and current.aborted is earlier.aborted:  # it only grows
                added = current.aborted[earlier.aborted_count : current.aborted_count]
                state = state._replace(transactions=replace(current, aborted=added, aborted_count=len(added)))
                before = replace(before, aborted={})

        copies = self._copies[spec.partition]
        segments = [stored for segment in compared if (stored := copies[segment].stored)]
        whole = StoredLog.of(spec.log_id, spec.format, state, segments, self.point.number + 1)
        return replace(whole, was_compacted=log.log.was_compacted).changes_since(before)


def _begin_check(segment: Segment, copy: _SegmentCopy, entries: memoryview) -> RecordCheck:
    """A check that continues where the copy ends. `entries` are those that the copy lacks."""
    position = copy.records.size
    boundary = segment.boundary((copy.entries.size + size_up_to(entries, position)) // ENTRY_SIZE)
    data = _read_records(segment, boundary.position, position - boundary.position)
    return RecordCheck(boundary, data.ljust(position - boundary.position))


def _note_damage(log: LogSnapshot, copy: _SegmentCopy, ranges: Iterable[tuple[int, int]]) -> None:
    found = dict(ranges)
    if new := [first for first, end in found.items() if first not in copy.damaged and end > log.state.log_start_offset]:
        _log.error(
            "records are damaged in the broker's own log, and so in the backup",
            extra={"partition": str(log.log.spec.partition), "first_offset": new[0], "next_offset": found[new[-1]]},
        )
    copy.damaged |= found


def _continues(segment: Segment, end: SegmentEnd, stored: StoredSegment) -> bool:
    """Whether a segment begins with the bytes of a stored one.

    The last ones tell. They begin with a whole record, and a batch that is still at its position, with its offset, has
    lost nothing before it. If the index says that they are the same, the file is not read: it may be damaged by now.
    """
    if (end.end, end.since) == (stored.end, stored.since):
        return True
    last = _read_records(segment, stored.since, stored.end.position - stored.since)
    return stored.end.position <= end.end.position and crc32c(last) == stored.end.crc


def _index_crc(segment: Segment, entry_count: int) -> int:
    return checksum_of(segment.index.encoded(0, entry_count), is_index=True)


def _read_records(segment: Segment, position: int, size: int) -> bytes:
    try:
        return segment.file.read_at(position, size)
    except FileNotFoundError:
        return b""


def _loses_streams(before: StoredLog | None, change: StoredLog | None) -> bool:
    if before is None:
        return False
    if change is None or change.base_revision is None:
        return True
    affected = replace(before, segments={base: before.segments.get(base) for base in change.segments})
    return not affected.streams() <= change.streams()
