"""What a running broker has to back up: the ends of its logs between two commits, and the bytes before them.

No file is kept for the backup. Retention, compaction and drops remove files when they like, and a reader that
comes too late is told so and takes a new snapshot. So a backup that is behind costs the broker neither memory nor disk.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from concurrent.futures import Executor
from typing import TYPE_CHECKING, NamedTuple

from msgspec import Struct

from logmq.model import TopicPartition
from logmq.runtime.clock import Clock
from logmq.storage.conversion import CopySpec, Gate
from logmq.storage.expiry import ClockJumps
from logmq.storage.local.checkpoint import LogCheckpoint
from logmq.storage.local.checkpointer import state_of
from logmq.storage.local.commit import Commits
from logmq.storage.local.index import IndexDamaged, IndexEntry
from logmq.storage.local.log import PartitionLog
from logmq.storage.local.maintenance import LocalMaintenance
from logmq.storage.local.meta import SqliteMeta
from logmq.storage.local.segment import Segment
from logmq.storage.local.tail import LogEnd

if TYPE_CHECKING:
    from logmq.storage.local.backup.staging import Staging


type Version = tuple[int, int, tuple[Segment, ...], int, int]
"""Equal for as long as a log does not change: its end and start, segments, `index_changes` and last time."""


class Outdated(Exception):
    """Files were removed or changed after the snapshot."""


class Moment(NamedTuple):
    """A monotonic time, and counters that stay the same for as long as clients change nothing."""

    time_s: float
    changes: tuple[int, int]


class SegmentEnd(Struct, frozen=True):
    """How far a segment reaches: to `end`, after `entry_count` boundaries, of which the last is at position `since`."""

    end: IndexEntry
    since: int
    entry_count: int


class LogSnapshot(Struct, frozen=True):
    """One log at a commit."""

    log: PartitionLog
    version: Version
    segments: tuple[Segment, ...]
    index_changes: int
    end: LogEnd
    entry_count: int
    """Of the last segment."""
    state: LogCheckpoint

    def end_of(self, segment: Segment) -> SegmentEnd:
        """How far a segment reached when the snapshot was taken. Raises: IndexDamaged, OSError."""
        is_last, end = segment is self.segments[-1], self.end
        if is_last and end.since < end.position:
            entry = IndexEntry(end.offset, end.position, self.state.last_append_ms, end.crc)
            return SegmentEnd(entry, end.since, self.entry_count)
        count = self.entry_count if is_last else len(segment.index)
        before = max(0, count - 1)
        return SegmentEnd(segment.boundary(count), segment.boundary(before).position, before)


class Snapshot(Struct, frozen=True):
    """What has changed up to a commit."""

    commit: int
    time_ms: int
    changed: list[LogSnapshot]
    dropped: set[TopicPartition]
    rows: Mapping[str, str]
    """All of `meta.sqlite`; the same object for as long as it does not change."""
    clock_jumps: ClockJumps


class Source:
    """A running broker's store. Belongs to the event loop, except `read`."""

    def __init__(
        self,
        commits: Commits,
        maintenance: LocalMaintenance,
        gate: Gate,
        meta: SqliteMeta,
        clock: Clock,
        thread: Executor,
    ) -> None:
        self._commits = commits
        self._logs = commits.logs
        self._maintenance = maintenance
        self._gate = gate
        self.meta = meta
        self.problems = commits.metrics.problems
        self._clock = clock
        self._thread = thread
        self.in_thread = maintenance.in_thread
        self._damaged: set[PartitionLog] = set()
        """Logs whose indexes are to be repaired before the next snapshot."""

    @property
    def commit(self) -> int:
        """The number of the last commit."""
        return self._commits.journal.commit

    def now(self) -> Moment:
        """This moment."""
        return Moment(self._clock.monotonic(), (self.commit, self.meta.change_count))

    def logs(self) -> list[PartitionLog]:
        """The logs at this moment, with the copies of conversions."""
        return list(self._logs.values())

    def stage_with(self, staging: Staging | None) -> None:
        """Say whom compaction and conversion offer their new files."""
        self._maintenance.staging = staging

    async def in_backup_thread[T](self, function: Callable[[], T]) -> T:
        """Run a function that reads files into large buffers.

        glibc keeps freed memory for each thread, so every work thread would come to hold a few objects' worth of it.
        """
        return await asyncio.get_running_loop().run_in_executor(self._thread, function)

    async def snapshot(self, known: Mapping[TopicPartition, Version]) -> Snapshot:
        """The logs that differ from these versions, and the topics and users, all at the same moment.

        Raises: Unavailable, OSError.
        """
        while self._damaged:
            await self._maintenance.repair(self._damaged.pop())
        while True:
            async with self.meta.frozen() as rows:
                snapshot = await self._maintenance.run_job(lambda: self._between_commits(known, rows))
            if snapshot is not None:
                return snapshot
            await self._gate.wait_until_open(self._gate.topic or "")

    def _between_commits(self, known: Mapping[TopicPartition, Version], rows: Mapping[str, str]) -> Snapshot | None:
        if self._gate.topic is not None:
            return None  # a conversion is switching logs, so they may not be those that `rows` name
        self._commits.sync()  # or a power cut could leave the directory older than its backup
        changed = []
        for partition, log in self._logs.items():
            end, segments = log.tail.end, log.segments
            version = (end.offset, log.log_start_offset, segments, log.index_changes, log.last_append_ms)
            # The copies of a conversion are left out: a restored broker makes them again.
            if known.get(partition) != version and not isinstance(log.spec, CopySpec):
                count = len(segments[-1].index)
                changed.append(LogSnapshot(log, version, segments, log.index_changes, end, count, state_of(log, end)))
        return Snapshot(
            commit=self.commit,
            time_ms=self._clock.now_ms(),
            changed=changed,
            dropped=known.keys() - self._logs.keys(),
            rows=rows,
            clock_jumps=self._maintenance.retention.jumps,
        )

    def read[T](self, snapshot: LogSnapshot, segment: Segment, read: Callable[[], T]) -> T:
        """What `read` finds in the files of a segment. For the backup thread. Raises: Outdated, OSError."""
        log = snapshot.log

        def check() -> None:
            is_there = self._logs.get(log.spec.partition) is log and log.has_segment(segment)
            if not is_there or log.index_changes != snapshot.index_changes:
                raise Outdated

        def read_and_check() -> T:
            try:
                return read()
            finally:
                check()  # afterwards: a log lets go of a segment before the names of its files are used again

        try:
            return log.replacements.read(read_and_check)
        except IndexDamaged:
            self._damaged.add(log)
            raise Outdated from None
