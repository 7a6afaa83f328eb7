"""The objects of a backup.

A *point* describes the data directory at one commit. It has no records itself: it says which *streams* make up each
file. A stream is a range of one file that one generation of the backup has uploaded. Its bytes never change, so they
can move from one object to another without any point being rewritten.

    generations/<g>, claims/<g>/<token>    each start of a broker begins a generation (ownership.py)
    states/<g>-<n>-<time ms>.a and .b      all of point n, twice, since nothing can be restored without it
    recent/<g>-<n>                         the changes from point n-2 to n, and the new bytes if there are few
    history/<g>-<first n>-<last n>         the changes of many points, merged from recent/
    packs/<g>-<number>-<size>              bytes only
    swept/<g>-<deletions>-<time ms>        when the last sweep was, and the streams that it left (tidying.py)

States, changes, packs and the notes of sweeps have the same layout, with little-endian numbers:

    magic "LMQBACKP" | version u32 | header size u32 | crc32c u32 of the 16 bytes before and of the header
    header   `Header` as MessagePack, compressed with zstd
    data     the bytes of the header's pieces, one after another

The version is the protocol number, so an older broker refuses the backup as it refuses the directory. In version 1, a
change has all of each changed log. A note of a sweep may have no header.
"""

import re
import struct
import zlib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

import cramjam
import msgspec
from msgspec import Struct
from msgspec.structs import asdict, replace

from logmq.errors import StartupError
from logmq.model import Format, Octets, TopicPartition
from logmq.records.checksum import crc32c
from logmq.storage.expiry import NO_JUMPS, ClockJumps
from logmq.storage.local import checkpoint
from logmq.storage.local.checkpoint import LogCheckpoint
from logmq.storage.local.index import IndexEntry
from logmq.storage.producers import Remembered
from logmq.storage.transactions import AbortEntry
from logmq.wire.protocol import PROTOCOL

STATES, RECENT, HISTORY, PACKS, SWEPT = "states/", "recent/", "history/", "packs/", "swept/"

_MAGIC = b"LMQBACKP"
_VERSION = PROTOCOL
_PREFIX = struct.Struct("<8sIII")
_CHECKED_SIZE = 16
_STREAM_BITS = 40
_NAME = re.compile(r"[a-z]+/(\d+)-(\d+)(?:-(\d+))?(?:\.[ab])?")


class BackupError(StartupError):
    """A backup cannot be written or restored as things are."""


class BytesLost(BackupError):
    """An object is missing or damaged, and the newest point may need it. Everything should be uploaded again."""


class StoreUnusable(BackupError):
    """The store does not answer, refuses requests, or keeps corrupting its responses."""


class ObjectDamaged(Exception):
    """An object's header does not match its checksum."""


class Run(NamedTuple):
    """The part of a file that one stream has: from the end of the run before it, up to position `end`."""

    stream: int
    end: int


class StoredSegment(Struct, frozen=True, array_like=True):
    """A segment at one point. Its index is the entries in `entries`, followed by `end` unless the segment is empty."""

    base_offset: int
    end: IndexEntry
    since: int
    """The position of the last boundary before `end`, from which the checksum in `end` counts."""
    is_first: bool
    """Whether everything before the segment is known to be deleted."""
    records: tuple[Run, ...]
    entries: tuple[Run, ...]
    entries_crc: int
    damaged: tuple[tuple[int, int], ...] = ()
    """The ranges of offsets whose bytes did not match the index when the broker read them."""


def difference[K, V](before: Mapping[K, V | None], after: Mapping[K, V | None]) -> dict[K, V | None]:
    """The entries that are new or have changed, and None for those that were removed."""
    changed = {key: value for key, value in after.items() if before.get(key) != value}
    return dict.fromkeys(before.keys() - after.keys()) | changed


def _updated[K, V](entries: dict[K, V | None], changes: dict[K, V | None], *, is_whole: bool) -> dict[K, V | None]:
    """Apply the changes that `difference` has found to some entries.

    If the entries are changes themselves, they keep what was removed as None.
    """
    if not changes:
        return entries
    updated = entries | changes
    for key, value in changes.items():
        if value is None and is_whole:
            del updated[key]
    return updated


class StoredLog(Struct, frozen=True, array_like=True):
    """A log at one point, or only what has changed in it. None means removed."""

    log_id: int
    format: Format
    ends: LogCheckpoint
    """The log's start, its end and its undecided transactions."""
    segments: dict[int, StoredSegment | None]
    """The log's segments, by base offset."""
    producers: dict[int, tuple[int, tuple[Remembered, ...]] | None]
    """The epoch and the last batches, by producer id."""
    aborted: dict[int, AbortEntry | None]
    """The log's aborted transactions, by the offset of the marker."""
    revision: int
    """The number of the last point that did more to its segments than extend the last one, or changed `aborted`."""
    base_revision: int | None = None
    """The revision to which these changes apply; None if this is the whole log."""
    was_compacted: bool = False
    """Whether compaction is known to have worked on the log, whatever its policy is now."""

    @classmethod
    def of(
        cls, log_id: int, format: Format, state: LogCheckpoint, segments: Iterable[StoredSegment], revision: int
    ) -> StoredLog:
        """The whole of a log."""
        known = state.transactions
        undecided = None if known is None else replace(known, aborted=[], aborted_count=0)
        return cls(
            log_id,
            format,
            state._replace(producers=(), transactions=undecided),
            {segment.base_offset: segment for segment in segments},
            {producer_id: (epoch, batches) for producer_id, epoch, batches in state.producers},
            {} if known is None else {one.marker_offset: one for one in known.aborted[: known.aborted_count]},
            revision,
        )

    def changes_since(self, before: StoredLog | None) -> StoredLog:
        """What distinguishes this whole log from the one at the point before."""
        if before is None or before.log_id != self.log_id:
            return self
        segments, aborted = difference(before.segments, self.segments), difference(before.aborted, self.aborted)
        is_revised = aborted or segments.keys() - {before.ends.base_offset}
        return StoredLog(
            log_id=self.log_id,
            format=self.format,
            ends=self.ends,
            segments=segments,
            producers=difference(before.producers, self.producers),
            aborted=aborted,
            revision=self.revision if is_revised else before.revision,
            base_revision=before.revision,
            was_compacted=self.was_compacted,
        )

    def followed_by(self, change: StoredLog) -> StoredLog:
        """The log with its next changes. If a revision between them is lost, it stays as it is, which is consistent."""
        if change.base_revision is None:
            return change
        if self.revision < change.base_revision:
            return self
        is_whole = self.base_revision is None
        return replace(
            change,
            segments=_updated(self.segments, change.segments, is_whole=is_whole),
            producers=_updated(self.producers, change.producers, is_whole=is_whole),
            aborted=_updated(self.aborted, change.aborted, is_whole=is_whole),
            base_revision=self.base_revision,
        )

    def state(self) -> LogCheckpoint:
        """What a checkpoint says of it."""
        producers = tuple([(producer_id, *one) for producer_id, one in self.producers.items() if one is not None])
        known, aborted = self.ends.transactions, sorted(filter(None, self.aborted.values()))
        transactions = None if known is None else replace(known, aborted=aborted, aborted_count=len(aborted))
        return self.ends._replace(producers=producers, transactions=transactions)

    def stored_segments(self) -> list[StoredSegment]:
        """The log's segments, in order."""
        return [segment for _, segment in sorted(self.segments.items()) if segment is not None]

    def streams(self) -> set[int]:
        """The streams of its files."""
        return {run.stream for segment in self.stored_segments() for run in (*segment.records, *segment.entries)}


class Point(Struct, frozen=True):
    """The data directory at one commit, or only what has changed since the point before. None means removed."""

    generation: int
    token: str
    """Drawn at random for the generation."""
    number: int
    """Counts the points of a generation, from 1."""
    time_ms: int
    commit: int
    next_stream: int
    """All streams that begin later have this id or a higher one."""
    deletions: int
    """Grows whenever streams go out of use during the generation."""
    logs: dict[TopicPartition, StoredLog | None]
    rows: dict[str, str | None]
    """The contents of `meta.sqlite`; see `SqliteMeta.frozen`."""
    skipped: int = 0
    """How many earlier changes are merged into this one. Their points cannot be restored."""
    clock_jumps: ClockJumps = NO_JUMPS
    """The contents of `date.jumps`, also in a change."""

    def followed_by(self, change: Point) -> Point:
        """The next point, if this is a whole one."""
        return self._with(change, is_whole=True)

    def merged_with(self, change: Point) -> Point:
        """One change that does what this one and the next do."""
        return replace(self._with(change, is_whole=False), skipped=self.skipped + change.skipped + 1)

    def _with(self, change: Point, *, is_whole: bool) -> Point:
        logs: dict[TopicPartition, StoredLog | None] = {}
        for partition, log in change.logs.items():
            if log is not None and (before := self.logs.get(partition)) is not None:
                logs[partition] = before.followed_by(log)
            elif log is None or log.base_revision is None or not is_whole:  # else its creation is lost
                logs[partition] = log
        rows = _updated(self.rows, change.rows, is_whole=is_whole)
        return replace(change, logs=_updated(self.logs, logs, is_whole=is_whole), rows=rows, skipped=0)

    def stored_logs(self) -> Iterator[tuple[TopicPartition, StoredLog]]:
        """The logs that exist."""
        return ((partition, log) for partition, log in self.logs.items() if log is not None)

    def streams(self) -> set[int]:
        """The streams of all logs."""
        return {stream for _, log in self.stored_logs() for stream in log.streams()}


class Piece(Struct, frozen=True, array_like=True, gc=False):
    """Bytes of a stream, which belong at `position` of its file."""

    stream: int
    position: int
    size: int
    crc: int
    offset: int
    """The offset of the record at `position`; -1 if none is known to begin there."""
    is_index: bool = False

    def matches(self, data: Octets) -> bool:
        """Whether these are its bytes."""
        return len(data) == self.size and checksum_of(data, is_index=self.is_index) == self.crc


def checksum_of(data: Octets, before: int = 0, *, is_index: bool) -> int:
    """CRC32C, but CRC32 for index entries: each ends with its own CRC32C, so any two have the same one as a whole."""
    return zlib.crc32(data, before) if is_index else crc32c(data, before)


class PackSummary(Struct, frozen=True, array_like=True):
    """The streams in some packs. Packs never change, so it is valid for as long as the same ones exist."""

    digest: bytes
    """A hash of the names of the packs."""
    streams: list[int]


class Header(Struct, frozen=True, omit_defaults=True):
    """What an object holds."""

    points: list[Point] = []
    pieces: list[Piece] = []
    summaries: list[PackSummary] = []
    """The summaries of packs, which only the note of a sweep has."""


class _FirstPoint(Point, frozen=True):
    """A point of version 1. Each log is its id, its format, a checkpoint file with it alone, and its segments."""

    logs: dict[TopicPartition, tuple[int, Format, bytes, list[StoredSegment]] | None]  # type: ignore[assignment]

    def upgraded(self) -> Point:
        logs: dict[TopicPartition, StoredLog | None] = dict.fromkeys(self.logs)
        for partition, log in self.logs.items():
            if log is not None:
                log_id, format, state, segments = log
                known = checkpoint.decode(state) or checkpoint.EMPTY
                logs[partition] = StoredLog.of(log_id, format, known.logs[log_id], segments, self.number)
        return Point(**{**asdict(self), "logs": logs})


class _FirstHeader(Struct, frozen=True):
    points: list[_FirstPoint] = []
    pieces: list[Piece] = []


def encode_header(
    points: Iterable[Point] = (), pieces: Sequence[Piece] = (), summaries: Iterable[PackSummary] = ()
) -> bytes:
    """The bytes of an object up to its data."""
    encoded = msgspec.msgpack.encode(Header(list(points), list(pieces), list(summaries)))
    header = bytes(cramjam.zstd.compress(encoded, level=1))
    checked = _PREFIX.pack(_MAGIC, _VERSION, len(header), 0)[:_CHECKED_SIZE]
    return _PREFIX.pack(_MAGIC, _VERSION, len(header), crc32c(header, crc32c(checked))) + header


def data_position(beginning: bytes) -> int:
    """Where the data begins in an object that begins with these bytes; 0 if it is none of a backup."""
    if len(beginning) < _PREFIX.size or not beginning.startswith(_MAGIC):
        return 0
    return _PREFIX.size + int(_PREFIX.unpack_from(beginning)[2])


def has_intact_header(data: bytes) -> bool:
    """Whether these bytes begin with a whole header that matches its checksum."""
    end = data_position(data)
    return end > 0 and crc32c(data[_PREFIX.size : end], crc32c(data[:_CHECKED_SIZE])) == _PREFIX.unpack_from(data)[3]


def decode_header(data: bytes) -> Header:
    """The intact header at the beginning of these bytes. Raises: BackupError."""
    version = _PREFIX.unpack_from(data)[1]
    if version > _VERSION:
        raise BackupError(
            f"the backup has version {version}, this LogMQ knows version {_VERSION}: use the newer LogMQ that wrote it"
        )
    header = bytes(cramjam.zstd.decompress(data[_PREFIX.size : data_position(data)]))
    if version == 1:
        first = msgspec.msgpack.decode(header, type=_FirstHeader)
        return Header([point.upgraded() for point in first.points], first.pieces)
    return msgspec.msgpack.decode(header, type=Header)


def first_stream(generation: int, token: str) -> int:
    """The lowest id of a generation's streams. The token keeps two writers apart even if their backup was emptied."""
    return (generation << _STREAM_BITS) + (int(token, 16) >> (4 * len(token) - _STREAM_BITS + 1))


def generation_of(stream: int) -> int:
    """The generation that has uploaded a stream."""
    return stream >> _STREAM_BITS


class ObjectName(NamedTuple):
    """The numbers in the name of an object, by which objects of one kind are ordered."""

    generation: int
    number: int
    detail: int
    """The time of a state, the size of a pack, or the number of the last point in an object of changes."""
    name: str


def parse_names(names: Iterable[str]) -> list[ObjectName]:
    """The names in order, without those that are not a backup's."""
    found = [match for match in map(_NAME.fullmatch, names) if match]
    return sorted(ObjectName(int(one[1]), int(one[2]), int(one[3] or one[2]), one[0]) for one in found)


def state_names(point: Point) -> list[str]:
    """The two objects that hold all of a point."""
    return [f"{STATES}{point.generation:08}-{point.number:010}-{point.time_ms}.{copy}" for copy in "ab"]


def recent_name(generation: int, number: int) -> str:
    """The object that adds a point."""
    return f"{RECENT}{generation:08}-{number:010}"


def history_name(first: Point, last: Point) -> str:
    """The object with the changes of these points, and of those between them."""
    return f"{HISTORY}{first.generation:08}-{first.number - first.skipped:010}-{last.number:010}"


def pack_name(generation: int, number: int, size: int) -> str:
    """The object with `size` bytes of data."""
    return f"{PACKS}{generation:08}-{number:010}-{size}"


def swept_name(oldest: Point, time_ms: int) -> str:
    """The note that no object has streams that went out of use before this point."""
    return f"{SWEPT}{oldest.generation:08}-{oldest.deletions:010}-{time_ms}"
