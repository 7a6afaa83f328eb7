"""Retention: records that are too old, or too many for their log, are deleted in whole segments.

A segment is too old when its newest record is. So that this is soon after the oldest one, a log also goes on in a new
segment when the last one has a certain age. A full one is closed by the next append (`PartitionLog.place`), or here
if the log is compacted.

A segment from before a limit was lowered can be far too large, or begin with records that are far too old, as can that
of an import. Then the log's start moves into it, and erasure frees the space.

All logs are checked from time to time. Those that would exceed their retention by much until then are checked more
often: they keep records for seconds only, or have received more than they may keep.
"""

import asyncio
import logging
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from functools import partial
from typing import Protocol

from logmq.diagnostics.log_relay import logger
from logmq.diagnostics.problems import ProblemKind, Problems
from logmq.errors import UnknownTopic
from logmq.limits import RETAINED_SEGMENT_SIZE_MIN, RETAINED_SEGMENTS
from logmq.model import Format, TopicPartition
from logmq.runtime.clock import DATE_CHANGE_MIN_MS, Clock, moved_date
from logmq.storage.engine import unheld_end
from logmq.storage.expiry import ClockJumps, Cutoffs, DatedOffset
from logmq.storage.local import jump_note, overdue
from logmq.storage.local.commit import Commits
from logmq.storage.local.files import Files
from logmq.storage.local.index import IndexDamaged
from logmq.storage.local.log import PartitionLog
from logmq.storage.local.segment import Segment

_PLAIN = Format.PLAIN

_log = logger(__name__)

PAUSE_S = 1.0
"""The least time between two checks of the same log."""
PAUSE_WITH_PRODUCERS_S = 5.0
"""The least time between two checks of a log with idempotent producers: deleting its end takes a checkpoint."""
_LOGS_AT_ONCE = 1_000
"""Logs after which other tasks may run, if none of them needs anything."""


class RetentionHost(Protocol):
    """What retention needs from the rest of the background work."""

    problems: Problems
    lock: asyncio.Lock
    """Held by whoever changes segments, and during a checkpoint."""

    def held_from(self, partition: TopicPartition, /) -> int | None:
        """The offset from which retention must keep a partition's records; None if it need not keep any."""
        ...

    def report_problem(self, kind: ProblemKind, log: PartitionLog, message: str) -> None:
        """Report a problem of a log, under its partition."""
        ...

    async def between_checkpoints[T](self, function: Callable[[], T], /) -> T:
        """Run `function` on the commit thread while no checkpoint is in progress. Raises: what it raises."""
        ...

    async def in_thread[T](self, function: Callable[..., T], /, *arguments: object) -> T:
        """Run `function` on a work thread. Raises: what it raises, Unavailable."""
        ...

    async def trim(self, log: PartitionLog, offset: int, /) -> None:
        """Delete the records before `offset`. Raises: UnknownTopic, Unavailable, OSError."""
        ...

    async def repair(self, log: PartitionLog, /) -> None:
        """Rebuild a log's damaged indexes. Raises: OSError, Unavailable."""
        ...


class Retention:
    """Deletes expired segments. Runs on the event loop, and passes the deletions to the commit thread."""

    def __init__(
        self,
        files: Files,
        logs: Mapping[TopicPartition, PartitionLog],
        commits: Commits,
        clock: Clock,
        interval_ms: int,
        maintenance: RetentionHost,
    ) -> None:
        """`interval_ms` is the time between two calls of `check_all`."""
        self._files = files
        self._logs = logs
        self._commits = commits
        self._clock = clock
        self._interval_ms = interval_ms
        self._maintenance = maintenance
        self._started_ms = clock.now_ms()
        self._urgent: dict[PartitionLog, float] = {}
        """Logs that cannot wait for the next `check_all`, and when they are due."""
        self._limited: dict[PartitionLog, None] = {}
        """Logs with a limit to their size."""
        self._oldest: dict[PartitionLog, DatedOffset] = {}
        """For logs with a limit to their age, the start at which they were last read."""
        self.jumps = jump_note.read(files)
        """How the clock was set forward. A backup reads this on the commit thread."""
        self._noted_jumps = self.jumps

    def watch(self, logs: Iterable[PartitionLog]) -> None:
        """Apply the settings of these logs, which are new or have changed."""
        for log in logs:
            self._schedule(log, self._clock.monotonic())

    def allow_for(self, jumps: ClockJumps) -> None:
        """Keep the records that only look expired, because their producers' dates were behind."""
        self.jumps = self.jumps.covering(jumps)

    async def check_all(self) -> None:
        """Delete what has expired in any log."""
        self._urgent.clear()
        self._limited.clear()
        self._oldest = {log: oldest for log, oldest in self._oldest.items() if self._is_open(log)}
        await self._note_jumps()
        for number, log in enumerate(list(self._logs.values())):
            if number % _LOGS_AT_ONCE == _LOGS_AT_ONCE - 1:
                await asyncio.sleep(0)
            await self._check(log, logging.INFO)

    async def check_urgent(self) -> None:
        """Delete what has expired in logs that cannot wait. To be called every second or so."""
        now_s = self._clock.monotonic()
        due = [log for log, due_s in self._urgent.items() if now_s >= due_s]
        due += [log for log in self._limited if log not in self._urgent and _is_far_too_large(log)]
        for log in due:
            await self._check(log, logging.DEBUG)

    async def follow_date(self, change_ms: int) -> None:
        """Move all stored times by what the clock was moved, so that ages remain the time that has passed.

        Durability: the times in the indexes of segments that no checkpoint is about to write; those of the last
        appends and of other segments follow with the next checkpoint.
        """
        self._started_ms += change_ms
        self.jumps = self.jumps.after(change_ms, self._clock.now_ms())
        await self._note_jumps()

        # Logs with retention come first, since wrong times can cost them records.
        for log in sorted(self._logs.values(), key=lambda log: not log.spec.settings.has_retention):
            for segment in log.segments:
                try:
                    await self._maintenance.between_checkpoints(partial(self._move_segment, log, segment, change_ms))
                except (IndexDamaged, OSError) as error:
                    reason = {"partition": str(log.spec.partition), "reason": str(error)}
                    _log.warning("cannot adjust a segment's timestamps to the new clock", extra=reason)

    async def _note_jumps(self) -> None:
        """Store how the clock was set forward, unless that is stored already."""
        jumps = self.jumps
        if jumps != self._noted_jumps:
            with suppress(OSError):  # the disk may be full, and the next `check_all` tries again
                await self._maintenance.between_checkpoints(partial(jump_note.write, self._files, jumps))
                self._noted_jumps = jumps

    def _is_open(self, log: PartitionLog) -> bool:
        """Whether a log has been neither dropped nor replaced."""
        return self._logs.get(log.spec.partition) is log

    def _schedule(self, log: PartitionLog, due_s: float) -> None:
        settings = log.spec.settings
        if settings.segment_age_max_ms < self._interval_ms:
            self._urgent[log] = due_s
        if settings.has_retention and settings.retention_bytes is not None:
            self._limited[log] = None

    async def _check(self, log: PartitionLog, level: int) -> None:
        pause_s = PAUSE_WITH_PRODUCERS_S if len(log.producers) else PAUSE_S
        pause_s = max(pause_s, log.spec.settings.segment_age_max_ms / 1_000)
        self._schedule(log, self._clock.monotonic() + pause_s)
        if not (log.spec.settings.has_retention or self._may_end_segment(log)):
            return
        partition = str(log.spec.partition)
        try:
            start = await self._maintenance.between_checkpoints(partial(self._first_kept_offset, log))
            await self._trim(log, start, level)
            await self._trim(log, await self._start_without_overdue(log), level)
            self._maintenance.problems.clear(ProblemKind.RETENTION, partition)
        except UnknownTopic:
            self._urgent.pop(log, None)  # dropped in the meantime
            self._limited.pop(log, None)
        except IndexDamaged as error:
            _log.warning("repairing an index", extra={"partition": partition, "reason": str(error)})
            await self._maintenance.repair(log)  # for the next time
        except OSError as error:
            _log.warning("retention skipped a log", extra={"partition": partition, "reason": str(error)})
            message = f"cannot delete expired records of {partition}: {error}"
            self._maintenance.report_problem(ProblemKind.RETENTION, log, message)

    async def _trim(self, log: PartitionLog, start: int, level: int) -> None:
        if start > log.log_start_offset:
            await self._maintenance.trim(log, start)
            _log.log(level, "retention", extra={"partition": str(log.spec.partition), "log_start_offset": start})

    async def _start_without_overdue(self, log: PartitionLog) -> int:
        """Where a log has to start inside its first segment; unchanged unless its first record is overdue.

        Raises: IndexDamaged, OSError, Unavailable.
        """
        async with self._maintenance.lock:
            start = log.log_start_offset
            settings = log.spec.settings
            if settings.retention_ms is None or not settings.may_delete or not self._is_open(log):
                return start
            if self._unheld_end(log) <= start:
                return start
            cutoffs = Cutoffs.of(settings.retention_ms, self._clock.now_ms(), self.jumps)

            oldest = self._oldest.get(log)
            if oldest is None or oldest.offset != start:
                oldest = DatedOffset(start, await self._maintenance.in_thread(overdue.oldest_ms, log))
                self._oldest[log] = oldest
            if oldest.time_ms >= cutoffs.overdue_ms:
                return start

            del self._oldest[log]  # even if the start stays, as when compaction has removed that record
            kept = await self._maintenance.in_thread(overdue.first_unexpired_offset, log, cutoffs.expired_ms)
            if log.spec.settings != settings:  # the retention may have been raised during the reads
                return start
            return min(kept, self._unheld_end(log))

    def _unheld_end(self, log: PartitionLog) -> int:
        """The offset from which unfinished jobs and open transactions keep their records, however old those are."""
        return unheld_end(self._maintenance.held_from, log.spec.partition, log.stable_end)

    def _may_end_segment(self, log: PartitionLog) -> bool:
        """Whether the last segment may be too old; for a log without retention, and without reading its index."""
        if log.segments[-1].began_s is None:
            return log.spec.settings.is_compacted or log.last_append_ms >= self._started_ms
        return self._is_last_segment_old(log)

    # -- on the commit thread ----------------------------------------------------------------------------------------

    def _first_kept_offset(self, log: PartitionLog) -> int:
        if not self._is_open(log):
            raise UnknownTopic(log.spec.partition.topic)
        now_ms = self._clock.now_ms()
        has_retention = log.spec.settings.has_retention
        self._date_back(log, now_ms)

        # Only closed segments can be deleted or compacted.
        if (has_retention and is_last_expired(log, now_ms)) or self._is_last_segment_old(log):
            with suppress(OSError):  # the disk may be full, and other segments free space
                self._commits.roll(log)
        if not has_retention:
            return log.log_start_offset

        end = self._unheld_end(log)
        return min(first_kept_offset(log, now_ms), end)

    def _move_segment(self, log: PartitionLog, segment: Segment, change_ms: int) -> None:
        """Move the time of a segment's last append by `change_ms`, after the date has changed.

        Raises: IndexDamaged, OSError.
        """
        if not self._is_open(log) or not log.has_segment(segment):
            return  # deleted or converted in the meantime, so its file names may belong to another log
        now_ms = self._clock.now_ms()
        if segment is log.segments[-1]:
            log.last_append_ms = moved_date(log.last_append_ms, change_ms, now_ms)
        if len(segment.index):
            _redate(log, segment, moved_date(_last_append_ms(segment), change_ms, now_ms))

    def _date_back(self, log: PartitionLog, now_ms: int) -> None:
        """Let no frame have a time in the future.

        After the clock was set back, commits keep using their latest timestamp. Raises: IndexDamaged, OSError.
        """
        if log.spec.format is not _PLAIN or log.last_append_ms <= now_ms + DATE_CHANGE_MIN_MS:
            return
        log.last_append_ms = now_ms
        for segment in reversed(log.segments):
            if len(segment.index):
                if _last_append_ms(segment) <= now_ms:
                    return
                _redate(log, segment, now_ms)

    def _is_last_segment_old(self, log: PartitionLog) -> bool:
        """Whether the log should go on in a new segment. Raises: IndexDamaged, OSError."""
        segment = log.segments[-1]
        settings = log.spec.settings
        if not log.tail.position:
            return False
        if settings.is_compacted and log.tail.position >= log.spec.segment_size_max_bytes:
            return True  # otherwise only the next record would close it
        if segment.began_s is None:
            segment.began_s = self._clock.monotonic() - self._age_ms(segment) / 1_000
        age_ms = (self._clock.monotonic() - segment.began_s) * 1_000
        if age_ms < settings.segment_age_max_ms:
            return False
        if settings.has_retention or settings.is_compacted:
            return True

        # Nothing is deleted from this log, so a new segment is useful only if records still arrive.
        overdue_ms = age_ms - settings.segment_ms
        return log.last_append_ms >= self._clock.now_ms() - overdue_ms

    def _age_ms(self, segment: Segment) -> int:
        """The age of a segment that is looked at for the first time: it is new, or from before the start."""
        if not segment.reopened:
            return 0
        began_ms = segment.boundary(1).timestamp_ms
        return max(0, self._clock.now_ms() - began_ms)


def first_kept_offset(log: PartitionLog, now_ms: int) -> int:
    """The log's start offset after all expired segments are deleted; unchanged if none has expired.

    It lies inside a segment only if the log would otherwise remain far too large. Raises: IndexDamaged, OSError.
    """
    settings = log.spec.settings
    if not settings.has_retention:  # the event loop may have changed them since the caller looked
        return log.log_start_offset
    excess = -1  # without a limit, not even an empty segment is too much
    if settings.retention_bytes is not None:
        excess = log.size() - settings.retention_bytes

    first_kept = log.segments[-1]
    for segment in log.segments[:-1]:
        size = segment.file.size()
        too_old = settings.retention_ms is not None and _last_append_ms(segment) < now_ms - settings.retention_ms
        if not too_old and size > excess:
            first_kept = segment
            break
        excess -= size

    if excess > max((settings.retention_bytes or 0) // RETAINED_SEGMENTS, RETAINED_SEGMENT_SIZE_MIN):
        boundary = first_kept.boundary(first_kept.index.find_position(excess))
        if boundary.position:
            return max(boundary.offset, log.log_start_offset)
    if first_kept is log.segments[0]:
        return log.log_start_offset  # records that are missing before the first segment stay reported
    return max(first_kept.base_offset, log.log_start_offset)


def is_last_expired(log: PartitionLog, now_ms: int) -> bool:
    """Whether even the newest record is too old, so that the last segment should be closed and deleted."""
    retention_ms = log.spec.settings.retention_ms
    if retention_ms is None or log.tail.position == 0:
        return False
    return log.last_append_ms < now_ms - retention_ms


def _last_append_ms(segment: Segment) -> int:
    return segment.boundary(len(segment.index)).timestamp_ms


def _redate(log: PartitionLog, segment: Segment, timestamp_ms: int) -> None:
    """Let this be the time of a segment's last record. Raises: IndexDamaged, OSError."""
    if timestamp_ms == _last_append_ms(segment):
        return
    log.index_changes += 1
    segment.index.redate(timestamp_ms)
    if segment not in log.dirty:  # else the next checkpoint writes it
        segment.index.write(len(segment.index))
        segment.index.written(len(segment.index))


def _is_far_too_large(log: PartitionLog) -> bool:
    """Whether a whole segment is certainly too many."""
    limit = log.spec.settings.retention_bytes
    return limit is not None and log.sealed_size > limit + log.spec.segment_size_max_bytes
