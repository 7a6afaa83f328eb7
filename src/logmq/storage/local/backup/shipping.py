"""Uploading what is new since the last point, straight from the logs' files.

A round takes a snapshot and uploads the bytes up to it. If files vanish before they are read, it still uploads the
others, and then takes another snapshot, for which little is left to do.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterator, Mapping
from functools import partial
from itertools import count

from msgspec import Struct, field

from logmq.checksum import crc32c
from logmq.limits import BACKUP_PACK_SIZE
from logmq.model import TopicPartition
from logmq.storage.local import checkpoint
from logmq.storage.local.backup.format import Point, Run, StoredLog, StoredSegment, checksum_of, first_stream
from logmq.storage.local.backup.packing import Pack, Packer, Part, Uploads
from logmq.storage.local.backup.source import LogSnapshot, Outdated, SegmentEnd, Snapshot, Source, Version
from logmq.storage.local.index import ENTRY_SIZE, size_up_to
from logmq.storage.local.segment import Segment

_log = logging.getLogger(__name__)

_PAUSE_S = 0.01
"""Added to the pause after each further snapshot that is outdated, so that they cannot keep the commit thread busy."""


class _FileCopy(Struct):
    """What the backup has of a file, or will have when the packer's bytes are written."""

    inherited: tuple[Run, ...] = ()
    """From earlier generations."""
    size: int = 0
    stream: int = 0
    """The one that has the rest; 0 as long as there is no rest."""

    @classmethod
    def of(cls, runs: tuple[Run, ...]) -> _FileCopy:
        return cls(runs, runs[-1].end if runs else 0)

    def runs(self) -> tuple[Run, ...]:
        return (*self.inherited, Run(self.stream, self.size)) if self.stream else self.inherited


class _SegmentCopy(Struct):
    """The same for both files of a segment."""

    index_changes: int
    next_offset: int
    """The offset at the end of `records`; -1 if that is inside a record."""
    records: _FileCopy = field(default_factory=_FileCopy)
    entries: _FileCopy = field(default_factory=_FileCopy)
    entries_crc: int = 0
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
        self._next_stream = first_stream(uploads.generation, token)
        self._deletions = 0
        self.point = Point(uploads.generation, token, 0, 0, 0, self._next_stream, self._deletions, {}, {})
        """All of the last point."""
        self._versions: dict[TopicPartition, Version] = {}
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
            if not (snapshot.changed or snapshot.dropped or snapshot.rows is not self._rows):
                return None
            self._is_outdated = False
            await self._upload(self._read_packs(snapshot))
            if not self._is_outdated:
                break
            self._deletions += 1
            await asyncio.sleep(min(1.0, attempt * _PAUSE_S))
        change, rest = await self._source.in_backup_thread(lambda: (self._conclude(snapshot), self._packer.take()))
        self.point = self.point.followed_by(change)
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

    def _find_work(self, log: LogSnapshot) -> Iterator[tuple[LogSnapshot, Segment, _SegmentCopy, SegmentEnd]]:
        partition = log.log.spec.partition
        known = self._copies.get(partition, {})
        copies = self._copies[partition] = {segment: known[segment] for segment in log.segments if segment in known}
        for segment in log.segments:
            copy = copies.get(segment)
            if copy is not None and copy.index_changes != log.index_changes:
                copy = copies[segment] = _SegmentCopy(log.index_changes, copy.next_offset, copy.records)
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
        """What earlier generations have of a segment. Compaction may have put another in its place since."""
        copy = _SegmentCopy(log.index_changes, segment.base_offset)
        stored_log = None if self._base is None else self._base.logs.get(log.log.spec.partition)
        if stored_log is None or stored_log.log_id != log.log.spec.log_id:
            return copy
        stored = next((one for one in stored_log.segments if one.base_offset == segment.base_offset), None)
        if stored is None or not _continues(segment, end, stored):
            return copy
        copy.records, copy.next_offset = _FileCopy.of(stored.records), stored.end.offset
        entries = _FileCopy.of(stored.entries)
        entry_count = entries.size // ENTRY_SIZE
        # Recovery after a crash may choose other boundaries.
        crc = checksum_of(segment.index.encoded(0, min(entry_count, end.entry_count)), is_index=True)
        if entry_count <= end.entry_count and crc == stored.entries_crc:
            copy.entries, copy.entries_crc = entries, stored.entries_crc
        return copy

    def _read_segment(self, log: LogSnapshot, segment: Segment, copy: _SegmentCopy, end: SegmentEnd) -> Iterator[Pack]:
        read = partial(self._source.read, log, segment)
        entries = memoryview(read(partial(segment.index.encoded, copy.entries.size // ENTRY_SIZE, end.entry_count)))
        while (position := copy.records.size) < end.end.position:
            if self._packer.size >= BACKUP_PACK_SIZE:
                yield self._packer.take()
            size = min(end.end.position - position, BACKUP_PACK_SIZE - self._packer.size)
            data = read(partial(_read_records, segment, position, size))
            self._add(copy.records, data, copy.next_offset)
            copy.next_offset = -1
            if len(data) < size:  # a restore reports the range, as this broker does
                _log.warning("cannot back up the end of a file, which is missing", extra={"file": segment.name})
                copy.records.size = end.end.position
            # Entries go with their records, so that the loss of an object leaves the records in all others readable.
            entries = self._add_entries(copy, entries, size_up_to(entries, copy.records.size))
        self._add_entries(copy, entries, len(entries))
        copy.next_offset = end.end.offset
        copy.stored = StoredSegment(
            *(segment.base_offset, end.end, end.since, segment.index.is_first),
            *(copy.records.runs(), copy.entries.runs(), copy.entries_crc),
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
            copy.stream = self._next_stream
            self._next_stream += 1
        self._packer.add(Part(copy.stream, copy.size, data, offset, is_index))
        copy.size += len(data)

    def _conclude(self, snapshot: Snapshot) -> Point:
        """The changes up to a snapshot that has been read completely."""
        last = self.point
        logs: dict[TopicPartition, StoredLog | None] = dict.fromkeys(snapshot.dropped)
        for partition in snapshot.dropped:
            del self._versions[partition]
        for one in snapshot.changed:
            logs[one.log.spec.partition] = self._describe(one)
            self._versions[one.log.spec.partition] = one.version
        for partition in self._copies.keys() - self._versions.keys():
            del self._copies[partition]
        self._deletions += any(_loses_streams(last.logs.get(partition), log) for partition, log in logs.items())
        rows = {} if snapshot.rows is self._rows else _difference(self._rows, snapshot.rows)
        time_ms = max(snapshot.time_ms, last.time_ms)
        self._rows, self._base = snapshot.rows, None
        return Point(
            *(last.generation, last.token, last.number + 1, time_ms, snapshot.commit),
            *(self._next_stream, self._deletions, logs, rows),
        )

    def _describe(self, log: LogSnapshot) -> StoredLog:
        spec = log.log.spec
        copies = self._copies[spec.partition]
        segments = tuple([stored for segment in log.segments if (stored := copies[segment].stored)])
        state = checkpoint.encode(checkpoint.Checkpoint(0, 0, {spec.log_id: log.state}))
        return StoredLog(spec.log_id, spec.format, state, segments)


def _continues(segment: Segment, end: SegmentEnd, stored: StoredSegment) -> bool:
    """Whether a segment begins with the bytes of a stored one.

    The last ones tell. They begin with a whole record, and a batch that is still at its position, with its offset, has
    lost nothing before it.
    """
    last = _read_records(segment, stored.since, stored.end.position - stored.since)
    return stored.end.position <= end.end.position and crc32c(last) == stored.end.crc


def _read_records(segment: Segment, position: int, size: int) -> bytes:
    try:
        return segment.file.read_at(position, size)
    except FileNotFoundError:
        return b""


def _loses_streams(before: StoredLog | None, after: StoredLog | None) -> bool:
    return before is not None and (after is None or not before.streams() <= after.streams())


def _difference(before: Mapping[str, str], after: Mapping[str, str]) -> dict[str, str | None]:
    return {**dict.fromkeys(before.keys() - after.keys()), **dict(after.items() - before.items())}
