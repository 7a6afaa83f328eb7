"""The disk space that new messages must leave for the work that frees space (decision 41).

    |<------------------------ space: free, or in the reserve's file ------------------------>|
    |       room        |<----------------------------- reserve ----------------------------->|
    |                   |    for unfinished jobs    |<---------------- base ----------------->|
    messages ---------->|                           |                    |                    |
    results, records and dead letters ---------------------------------->|                    |
    the state of queues, offsets, markers, checkpoints and deletions ------------------------>|

Follow-ups, the messages of running jobs, must leave half of the base and what the outcomes of unfinished jobs need.

The disk is measured once a second, and whenever appends have used a small part of the room.
"""

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from math import inf

from msgspec import Struct

from logmq.diagnostics.log_relay import logger
from logmq.diagnostics.problems import ProblemKind, Problems
from logmq.errors import DiskFull
from logmq.limits import GIB, MIB, RETAINED_SEGMENT_SIZE_MIN
from logmq.model import INTERNAL_TOPICS, TopicPartition
from logmq.storage.engine import Append, PendingWork, Role
from logmq.storage.local.files import Files
from logmq.storage.local.log import PartitionLog
from logmq.storage.local.reserve_file import ReserveFile

_log = logger(__name__)

BASE_SIZE_MAX = 16 * MIB
"""Enough for the internal tables to grow until their next snapshots."""
_BASE_SHARE = 1 / 8
_RESERVE_SHARE_MAX = 7 / 8
"""Both are shares of the most space that there has been, so a disk that was always tight still takes messages."""
_FOLLOW_UP_FACTOR = 3
"""A small job that another enqueues takes, with its own outcome, about three times the space of an outcome."""
_FOLLOW_UP_SHARE_MAX = 1 / 8
_FILE_SIZE_MAX = 256 * MIB
_AMPLE_ROOM = 4 * GIB
"""With more room there is no file: it can be written before another program has written this much."""
_UNMEASURED_SHARE = 1 / 64
"""Of the room. It is small because the jobs of a queue that is not known yet need many times their own size."""
_LOW_SHARE = 0.15
_RECOVERED_SHARE = 0.2
"""The shares of the capacity at which the room becomes a problem, and stops being one."""
_SEGMENT_SHARE = 1 / 16
_SEGMENT_SIZE_MIN = MIB
_CHECKS_PER_COUNT = 10
"""While there is room, unfinished jobs are not counted at every check, since there may be thousands of queues."""

_REFUSAL = "the remaining space is reserved for finishing jobs and committing offsets"
_ADVICE = "add space, lower a topic's retention or delete a topic"


class SegmentLimits(Struct):
    """The sizes at which logs go on in a new segment whatever their settings, since only whole segments free space."""

    topic_size: float = inf
    table_size: float = inf
    """For internal topics."""


class Reserve:
    """Decides which appends the disk has space for, and reports when it runs low. Belongs to the event loop."""

    def __init__(
        self,
        files: Files,
        logs: Mapping[TopicPartition, PartitionLog],
        problems: Problems,
        count_work: Callable[[], PendingWork],
        is_copying: Callable[[], bool],
        *,
        is_enabled: bool,
    ) -> None:
        """`is_copying` says whether a segment is being rewritten, perhaps with space that the file has released.

        A reserve that is not enabled is empty, and only reports. Raises: OSError.
        """
        self.is_low = False
        self.segment_limits = SegmentLimits()
        self._files = files
        self._logs = logs
        self._problems = problems
        self._count_work = count_work
        self._is_copying = is_copying
        self._is_enabled = is_enabled
        self._file = ReserveFile(files)
        self._work = PendingWork()
        self._is_work_outdated = True
        self._check_count = 0
        self._space = 0
        self._peak_space = min(self._file.read_peak_size(), files.disk_size()) if is_enabled else 0
        self._capacity = 0
        """The most that the logs and the space have been together since the start."""
        self._capacity_space = -1
        """The space at which that was last computed."""
        self._unmeasured_size = 0
        """What may be appended before the disk is measured again."""
        self._refused_size = 0
        """The room that the last message needed, if it was refused."""
        self._has_logged_refusal = False

    @property
    def size(self) -> int:
        """The bytes that messages must leave."""
        return self._size_with(0)

    @property
    def room(self) -> int:
        """The bytes that were left for messages at the last measurement; negative while the reserve is in use."""
        return self._space - self.size

    @property
    def _base_size(self) -> int:
        return min(BASE_SIZE_MAX, int(self._peak_space * _BASE_SHARE))

    def _size_with(self, work_size: int) -> int:
        outcomes_size = self._work.size + work_size
        follow_ups_size = min(_FOLLOW_UP_FACTOR * outcomes_size, int(self._peak_space * _FOLLOW_UP_SHARE_MAX))
        wanted = self._base_size + outcomes_size + follow_ups_size
        return min(wanted, int(self._peak_space * _RESERVE_SHARE_MAX))

    # -- appends -------------------------------------------------------------------------------------------------------

    def refusals(self, appends: Sequence[Append], size: int, waiting_size: int) -> list[DiskFull | None] | None:
        """The error or None for each append of a call with `size` bytes, or just None if all are admitted.

        `waiting_size` bytes of earlier calls have yet to be written.
        """
        work_size = 0
        for append in appends:
            work_size += self._work.job_size_in(append.partition.topic) * append.offset_count
        self._unmeasured_size -= size + work_size
        if self._unmeasured_size >= 0:
            self._is_work_outdated = True
            return None

        if self._is_work_outdated:
            self._recount()
        self._measure_space()
        if not self.size:
            return None  # the file system decides, which may have more space for root than it reports

        unwritten_size = size + waiting_size
        unwritten_work_size = work_size * unwritten_size // max(1, size)  # as if those that wait were like these
        refusals = [self._refusal(append, unwritten_size, unwritten_work_size) for append in appends]
        if None in refusals:
            self._resize_file(unwritten_size)
        return refusals if any(refusals) else None

    def _refusal(self, append: Append, size: int, work_size: int) -> DiskFull | None:
        topic = append.partition.topic
        is_marker = append.producer is not None and append.producer.role in (Role.COMMIT, Role.ABORT)
        if topic in INTERNAL_TOPICS or is_marker:
            return None
        if append.is_outcome or topic in self._work.outcome_topics:
            return None if self._space - size >= self._base_size // 2 else DiskFull(_REFUSAL)
        if append.is_follow_up and self._space - size >= self._base_size // 2 + self._work.size + work_size:
            self._is_work_outdated = True
            return None

        needed_size = size + self._size_with(work_size) - self.size
        if needed_size <= self.room:
            self._is_work_outdated = True
            self._refused_size = 0
            return None
        self._refused_size = needed_size
        self._report()
        self._limit_segments()
        return DiskFull(_REFUSAL)

    def admits(self, size: int) -> bool:
        """Whether a file of this size, which is about to be written, leaves the reserve alone."""
        self._measure_space()
        self._unmeasured_size -= size
        return not self.size or size <= self.room

    # -- measuring -----------------------------------------------------------------------------------------------------

    def check(self) -> None:
        """Follow what deletions, workers and other programs have changed. To be called every second or so."""
        if self.is_low or self._check_count % _CHECKS_PER_COUNT == 0:
            self._recount()
        self._check_count += 1
        self._measure_space()
        self._resize_file(0)
        self._report()
        self._limit_segments()

    def _limit_segments(self) -> None:
        if not self.size:
            return
        limits = self.segment_limits
        limits.topic_size = max(_SEGMENT_SIZE_MIN, self._capacity * _SEGMENT_SHARE)
        small_size = max(RETAINED_SEGMENT_SIZE_MIN, self._base_size * _SEGMENT_SHARE)
        limits.table_size = small_size if self.is_low else limits.topic_size

    def _recount(self) -> None:
        self._work = self._count_work()
        self._is_work_outdated = False

    def _measure_space(self) -> None:
        with suppress(OSError):  # if the disk has failed, the next write finds out
            self._space = self._files.free_size() + self._file.size()
        if self._space > self._capacity_space:
            log_size = sum([log.size() for log in list(self._logs.values())])
            self._capacity = max(self._capacity, log_size + self._space)
            self._capacity_space = self._space
        if self._is_enabled:
            self._peak_space = max(self._peak_space, self._space)
        self._unmeasured_size = int(self.room * _UNMEASURED_SHARE)

    def _resize_file(self, unwritten_size: int) -> None:
        """Let the file occupy the reserve, but for these bytes and a margin for checkpoints, indexes and SQLite."""
        ample_room = 2 * _AMPLE_ROOM if self._file.exists else _AMPLE_ROOM
        margin = self._base_size // 4
        wanted = min(self.size, self._space - unwritten_size, _FILE_SIZE_MAX) - margin
        with suppress(OSError):  # the next check tries again
            lacking = wanted - self._file.size()
            if not self.size or self.room > ample_room:
                self._file.delete()
            elif lacking < -margin // 2:
                self._file.shrink(-lacking)
            elif lacking > margin // 2 and not self._is_copying():
                self._file.grow(lacking, self._peak_space)

    def _report(self) -> None:
        room = self.room
        if room >= self._refused_size:
            self._refused_size = 0
        is_refusing = room < self._refused_size
        was_low = self.is_low
        self.is_low = is_refusing or room < self._capacity * (_RECOVERED_SHARE if was_low else _LOW_SHARE)
        facts = {"left_bytes": max(0, room), "reserve_bytes": self.size}

        if is_refusing:
            message = f"the disk is full, so new messages are refused until retention frees space; {_ADVICE}"
            self._problems.report(ProblemKind.DISK_SPACE, message)
            if not self._has_logged_refusal:
                _log.error(message, extra=facts)
            self._has_logged_refusal = True
        elif self.is_low:
            message = f"the disk is almost full, with {room / MIB:,.1f} MiB left for new messages; {_ADVICE}"
            self._problems.report(ProblemKind.DISK_SPACE, message)
            if not was_low:
                _log.warning("the disk is almost full", extra=facts)
        elif was_low:
            self._problems.clear(ProblemKind.DISK_SPACE)
            self._has_logged_refusal = False
            _log.info("the disk has enough space again", extra=facts)
