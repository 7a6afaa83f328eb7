"""Rebuilding a data directory as it was at one point, and verifying that this is possible.

    1. `restoring` lists the files to be written.      a broker refuses the directory; another restore may continue
    2. Records and index entries are fetched.
    3. The indexes are completed, and the checkpoint, `meta.sqlite` and an empty journal are written.
    4. Everything is synced, and `restoring` is removed.

The result looks as if the broker had been stopped cleanly. Bytes that the backup has lost are recorded as damaged in
the index, so reading them fails with an error that names their offsets, and all others are served.
"""

import asyncio
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import closing
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

from msgspec import Struct

from logmq.config import Config
from logmq.limits import JOURNAL_FIRST_FILE_SIZE, MIB, OPEN_FILES_MAX, WORK_THREADS
from logmq.model import BUNDLES_TOPIC_PREFIX, INTERNAL_TOPICS, TopicMetadata, TopicPartition
from logmq.records.codec import CODECS
from logmq.runtime.clock import SYSTEM_CLOCK
from logmq.runtime.threads import ThreadPool
from logmq.storage.compaction.due import Compacted
from logmq.storage.expiry import NO_JUMPS
from logmq.storage.local import checkpoint, jump_note
from logmq.storage.local.backup.catalog import Found, StoredObject, find_point, has_expired, list_objects, show_time
from logmq.storage.local.backup.download import Download, Hole
from logmq.storage.local.backup.format import (
    HISTORY,
    STATES,
    BackupError,
    ObjectDamaged,
    Point,
    StoredLog,
    StoredSegment,
)
from logmq.storage.local.backup.ownership import Note, Restorer
from logmq.storage.local.backup.reserving import reserve
from logmq.storage.local.compaction import notes
from logmq.storage.local.confirmation import require_confirmation
from logmq.storage.local.files import Directory, File, Files
from logmq.storage.local.index import ENTRY_SIZE, HEADER_SIZE, IndexEntry, encode_entry, encode_header
from logmq.storage.local.journal import create_journal_file
from logmq.storage.local.meta import SqliteMeta
from logmq.storage.local.names import (
    BACKUP,
    CHECKPOINT,
    CHECKPOINT_NEW,
    COMPACTED,
    COMPACTED_NEW,
    DATE_JUMPS,
    META,
    RESTORING,
    SEAL,
    UNCONFIRMED,
    index_name,
    journal_name,
    log_name,
)
from logmq.storage.local.opened import OpenFiles
from logmq.storage.local.recovery.inventory import DamagedRange
from logmq.storage.local.recovery.repair import read_records, scan
from logmq.storage.local.segment import Segment
from logmq.storage.local.tail import Tail
from logmq.storage.objects.contract import ObjectMissing, Objects
from logmq.values.similar_names import did_you_mean

_FILLER = b"\x7f"
"""Takes the place of lost bytes. Zeros would pass for empty messages if the index were lost, too."""
_CHECK_DESCRIPTORS_MAX = 128
_BUNDLES_STEM_SIZE = 200
"""So much of the name of a topic of bundles is never cut off to make room for its hash."""
_POINTS_TRIED_MAX = 5
"""A restore that is slower than the broker's writes would never catch up."""
_META_FILES = tuple(META + suffix for suffix in ("", "-wal", "-shm", "-journal"))
_OTHER_FILES = (
    *_META_FILES,
    BACKUP,
    CHECKPOINT,
    CHECKPOINT_NEW,
    COMPACTED,
    COMPACTED_NEW,
    DATE_JUMPS,
    UNCONFIRMED,
    journal_name(1),
)
"""What a restore writes besides the segments."""

type Progress = Callable[[int], None]
"""Called with the size of the records that have just arrived."""


class Outcome(Struct, frozen=True):
    """What was restored, or would be."""

    point: Point
    logs: Mapping[TopicPartition, StoredLog]
    problems: list[str]
    """What is wrong with objects."""
    lost: list[DamagedRange]
    has_expired: bool = False
    """Whether bytes are missing because the point expired while it was read."""
    topics: Sequence[TopicMetadata] = ()
    """The topics in the restored directory. Their settings are their own, and otherwise LogMQ's defaults."""

    def expired_topics(self, now_ms: int) -> list[str]:
        """The topics with a partition whose messages are all older than their `retention.ms`, by name."""
        retentions_ms = {
            topic.name: topic.settings.retention_ms
            for topic in self.topics
            if topic.settings.may_delete and not topic.internal
        }
        names = set()
        for partition, log in self.logs.items():
            retention_ms = retentions_ms.get(partition.topic)
            has_messages = log.ends.log_start_offset < log.ends.end_offset
            if retention_ms is not None and has_messages and log.ends.last_append_ms < now_ms - retention_ms:
                names.add(partition.topic)
        return sorted(names)

    def findings(self) -> list[str]:
        """The problems, and a sentence for each lost range."""
        lost = [
            f"{one.partition}: offsets {one.first_offset} to {one.next_offset - 1} are missing" for one in self.lost
        ]
        return [*self.problems, *lost, *describe_copied_damage(self.logs)]


async def restore(
    objects: Objects,
    found: Found,
    files: Files,
    path: Path,
    *,
    topics: Collection[str] = (),
    progress: Progress = lambda size: None,
    restorer: Restorer = Restorer.COMMAND,
) -> Outcome:
    """Restore a point into the locked directory at `path`: all topics, or only these and the internal ones.

    Durability: the directory is complete once this returns. Raises: BackupError, OSError, SyncFailed.
    """
    found, logs, opened, download, expired = await _fetch(objects, found, files, path, topics, progress)
    point = found.point
    lost = await asyncio.to_thread(_complete_logs, opened, logs, download.holes())
    restored_topics = await _write_meta(path, point, {partition.topic for partition in logs} if topics else None)
    if found.skips_changes:
        await asyncio.to_thread(require_confirmation, files, "the backup had lost changes, perhaps of settings")
    if not topics:  # only a whole directory may continue the backup
        await asyncio.to_thread(Note(files, restorer).write, point.token, point.number)
    await asyncio.to_thread(_finish, files, point, logs)
    return Outcome(point, logs, _problems(found, download.damaged), lost, expired, restored_topics)


async def verify(objects: Objects, found: Found, progress: Progress = lambda size: None) -> Outcome:
    """Read all objects and check them, and find what a restore of this point would lack. Raises: BackupError."""
    with (
        TemporaryDirectory(prefix="logmq-verify-") as scratch,
        closing(Directory(Path(scratch), _CHECK_DESCRIPTORS_MAX, is_temporary=True)) as files,
    ):
        found, logs, opened, download, expired = await _fetch(
            objects, found, files, files.path, (), progress, only_check=True
        )
        lost = _complete_logs(opened, logs, download.holes(), has_records=False)
    for one in [*await list_objects(objects, STATES), *await list_objects(objects, HISTORY)]:
        try:
            await StoredObject.open(objects, one.name)
        except ObjectMissing:
            continue  # it has just expired
        except ObjectDamaged:
            download.damaged.add(one.name)
    return Outcome(found.point, logs, _problems(found, download.damaged), lost, expired)


class _Fetched(NamedTuple):
    found: Found
    logs: Mapping[TopicPartition, StoredLog]
    opened: OpenFiles
    download: Download
    has_expired: bool


async def _fetch(
    objects: Objects,
    found: Found,
    files: Files,
    path: Path,
    topics: Collection[str],
    progress: Progress,
    *,
    only_check: bool = False,
) -> _Fetched:
    """Steps 1 and 2. If the newest point expires meanwhile, continue with the one that is the newest by then."""
    attempts_left = _POINTS_TRIED_MAX
    while True:
        logs = select(found.point, topics)
        opened = OpenFiles(files, OPEN_FILES_MAX)
        sizes = await asyncio.to_thread(_begin, files, opened, logs, path)
        download = Download(objects, logs, opened, {} if only_check else sizes, only_check=only_check)
        await download.run(progress)
        attempts_left -= 1

        expired = bool(download.holes()) and await has_expired(objects, found.point)
        newer = None
        if expired and found.is_newest and attempts_left:
            newer = await find_point(objects)
        if newer is None:
            return _Fetched(found, logs, opened, download, expired)
        found = newer


def select(point: Point, topics: Collection[str]) -> dict[TopicPartition, StoredLog]:
    """The logs of these topics and of the internal ones; without any topics, all. Raises: BackupError."""
    logs = dict(point.stored_logs())
    for topic in topics:
        if TopicPartition(topic, 0) not in logs:
            question = did_you_mean(topic, {one.topic for one in logs})
            advice = question or "if it was deleted, choose a time before that with --until"
            raise BackupError(f"the backup has no topic {topic!r} at {show_time(point.time_ms)}; {advice}")
    return {one: log for one, log in logs.items() if not topics or _is_restored_with(one.topic, topics)}


def _is_restored_with(name: str, topics: Collection[str]) -> bool:
    """Whether a topic is one of the chosen `topics`, an internal table, or may have the bundles of a chosen topic."""
    stems = tuple([f"{BUNDLES_TOPIC_PREFIX}{topic}."[:_BUNDLES_STEM_SIZE] for topic in topics])
    return name in topics or name in INTERNAL_TOPICS or name.startswith(stems)


def size_of(logs: Mapping[TopicPartition, StoredLog]) -> int:
    """The bytes of the records of these logs."""
    return sum([segment.end.position for log in logs.values() for segment in log.stored_segments()])


def describe_copied_damage(logs: Mapping[TopicPartition, StoredLog]) -> list[str]:
    """A sentence for each range of offsets that the broker itself could not read when it backed them up."""
    return [
        f"{partition}: offsets {one.first_offset} to {one.next_offset - 1} were damaged in the broker's own log"
        for partition, log in logs.items()
        for one in _joined(partition, list(_copied_damage(log)), log.ends.log_start_offset)
    ]


def _copied_damage(log: StoredLog) -> Iterator[tuple[int, int]]:
    offset = log.ends.log_start_offset
    for segment in log.stored_segments():
        if offset < segment.base_offset and not segment.is_first:
            yield offset, segment.base_offset
        yield from segment.damaged
        offset = segment.end.offset


def _problems(found: Found, damaged: set[str]) -> list[str]:
    return list(dict.fromkeys([*found.problems, *(f"{name} is damaged" for name in sorted(damaged))]))


def _begin(files: Files, opened: OpenFiles, logs: Mapping[TopicPartition, StoredLog], path: Path) -> dict[str, int]:
    """Reserve the directory and create the files of a restore (step 1).

    Returns the sizes of the files that an interrupted restore has left.
    """
    names = [
        name(partition, segment.base_offset)
        for partition, log in logs.items()
        for segment in log.stored_segments()
        for name in (log_name, index_name)
    ]
    reserved = reserve(files, path, [*names, *_OTHER_FILES])
    for name in sorted((reserved & files.sizes().keys()) - {*names}):  # also those of another point
        files.unlink(name)
    for name in _META_FILES:
        (path / name).unlink(missing_ok=True)
    files.create(SEAL)  # tells the broker of the restore, even if the backup has no record of epochs
    sizes = files.sizes()
    for name in names:
        opened.create(name)
    return {name: sizes[name] for name in names if name in sizes}


def _complete_logs(
    opened: OpenFiles,
    logs: Mapping[TopicPartition, StoredLog],
    holes: Mapping[str, list[Hole]],
    *,
    has_records: bool = True,
) -> list[DamagedRange]:
    """Give all files their ends, and sync them. Returns the offsets that are lost."""

    def complete(partition: TopicPartition) -> list[DamagedRange]:
        log, lost = logs[partition], []
        for stored in log.stored_segments():
            segment = _complete_index(opened, partition, log.log_id, stored, holes)
            if has_records:
                _fill(segment.file, holes.get(segment.name, ()), 0)
                segment.file.truncate(stored.end.position)
            if segment.name in holes or segment.index.name in holes:
                lost += list(_mend(segment, log, holes.get(segment.name, []), has_records=has_records))
            segment.file.sync()
            opened.get(segment.index.name).sync()
        return _joined(partition, lost, log.ends.log_start_offset) if lost else []

    with ThreadPool(WORK_THREADS, "logmq-restore") as threads:
        return [one for lost in threads.map(complete, sorted(logs)) for one in lost]


def _joined(partition: TopicPartition, ranges: list[tuple[int, int]], start_offset: int) -> list[DamagedRange]:
    """Ranges of offsets, joined where they touch, and without those before the log's start."""
    joined: list[DamagedRange] = []
    for first, following in ranges:
        if joined and joined[-1].next_offset == first:
            joined[-1].next_offset = following
        elif following > start_offset:
            joined.append(DamagedRange(partition, max(first, start_offset), following))
    return joined


def _complete_index(
    opened: OpenFiles, partition: TopicPartition, log_id: int, stored: StoredSegment, holes: Mapping[str, list[Hole]]
) -> Segment:
    size = stored.entries[-1].end if stored.entries else 0
    last = encode_entry(stored.end) if stored.end.position else b""
    segment = Segment(opened, partition, stored.base_offset, (size + len(last)) // ENTRY_SIZE, log_id)
    segment.index.is_first = stored.is_first
    file = opened.get(segment.index.name)
    _fill(file, holes.get(segment.index.name, ()), HEADER_SIZE)
    file.write_at(0, [encode_header(stored.base_offset, log_id, is_first=stored.is_first)])
    file.truncate(HEADER_SIZE + size)
    file.write_at(HEADER_SIZE + size, [last])
    return segment


def _fill(file: File, holes: Sequence[Hole], shift: int) -> None:
    for hole in holes:
        for position in range(hole.start, hole.end, MIB):
            file.write_at(shift + position, [_FILLER * min(MIB, hole.end - position)])


def _mend(segment: Segment, log: StoredLog, holes: list[Hole], *, has_records: bool) -> Iterator[tuple[int, int]]:
    """Rewrite the index of a segment that lacks records or entries. Yields the ranges of offsets that are lost.

    Without the records, a range begins at the boundary before the hole instead of the last whole record.
    """
    boundaries = _boundaries(segment, holes)
    segment.index.cut(0)
    codec, tail = CODECS[log.format], Tail(segment.index, segment.origin())
    for entry, since in boundaries:
        hole = next((one for one in holes if one.start < entry.position and one.end > tail.position), None)
        if hole is None and (since == tail.position or not has_records):
            segment.index.append(entry)
            tail = Tail(segment.index, entry)
        elif hole is None:
            scan(segment.file, codec, tail, entry)
        else:
            for found in read_records(segment.file, codec, tail.position, hole.start) if has_records else ():
                whole = found.boundaries
                tail.add(found.data, whole.starts, whole.offsets, whole.offset_count, entry.timestamp_ms)
            tail.close(entry.timestamp_ms)
            yield tail.offset, entry.offset
            tail.skip(b"", entry)
    segment.index.write(len(segment.index))


def _boundaries(segment: Segment, holes: list[Hole]) -> list[tuple[IndexEntry, int | None]]:
    """The known boundaries, each with the position from which its checksum counts, if that is known."""
    ends = sorted([hole for hole in holes if hole.next_offset >= 0], reverse=True)
    found: list[tuple[IndexEntry, int | None]] = []
    since: int | None = 0
    for entry in segment.index.salvage():
        if entry is not None:
            while ends and ends[-1].end <= entry.position:
                if (hole := ends.pop()).end < entry.position:
                    found.append((IndexEntry(hole.next_offset, hole.end, entry.timestamp_ms, 0), None))
            found.append((entry, since))
        since = None if entry is None else entry.position
    return found


async def _write_meta(path: Path, point: Point, topics: Collection[str] | None) -> Sequence[TopicMetadata]:
    """Create `meta.sqlite`, with only these topics if there are any. Returns the topics that it has."""
    meta = SqliteMeta(path, Config(), SYSTEM_CLOCK)
    try:
        await meta.load_rows([row for row in point.rows.values() if row is not None])
        for topic in await meta.topics() if topics is not None else ():
            if topic.name not in (topics or ()):
                await meta.begin_drop(topic.name)
                await meta.finish_drop(topic.name)
        return await meta.topics()
    finally:
        await meta.close()


def _finish(files: Files, point: Point, logs: Mapping[TopicPartition, StoredLog]) -> None:
    """The rest of steps 3 and 4."""
    states = {log.log_id: log.state() for log in logs.values()}
    create_journal_file(files, 1, JOURNAL_FIRST_FILE_SIZE, beside_commits=False)
    notes.write(files, {log.log_id: Compacted() for log in logs.values() if log.was_compacted})
    if point.clock_jumps != NO_JUMPS:
        jump_note.write(files, point.clock_jumps)
    checkpoint.write(files, checkpoint.Checkpoint(point.commit, point.time_ms, states))
    files.unlink(RESTORING)
    files.sync_names()
