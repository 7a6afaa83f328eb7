"""Erasure: removing the bytes of deleted records from the files that outlive them.

A segment without any live record is deleted at once. Two other kinds of files may have deleted records:

    a log's first segment   if the log starts inside it; the rest is copied to a new one (compaction/cutting.py)
    the journal's files     they are reused, so they hold old commits; they are overwritten with zeros

Both are done in the background, at most once per checkpoint interval, and at a clean stop.
Nothing needs to be remembered across a crash: a start sees which logs begin inside a segment, and erases the journal in
any case. The mirrors of internal tables follow their segments every second (mirrors.py).
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from math import inf
from typing import Protocol

from logmq.diagnostics.log_relay import logger
from logmq.diagnostics.problems import ProblemKind, Problems
from logmq.errors import LogMQError, Unavailable
from logmq.limits import MIB
from logmq.model import INTERNAL_TOPICS, OFFSETS_TOPIC, TRANSACTIONS_TOPIC, Format, TopicPartition
from logmq.runtime.clock import Clock
from logmq.storage.local.commit import Commits
from logmq.storage.local.files import Files
from logmq.storage.local.journal import erase
from logmq.storage.local.log import PartitionLog
from logmq.storage.local.mirrors import Mirror
from logmq.storage.local.refusal import NO_SPACE

_log = logger(__name__)

LARGE_COPY_SIZE = 64 * MIB
LARGE_COPY_DELAY_S = 600.0
"""A larger copy waits this long: applications that delete what they have processed may delete the rest meanwhile."""
_PROGRESS_TOPICS = (OFFSETS_TOPIC, TRANSACTIONS_TOPIC)
_PROGRESS_DELAY_S = 3600.0
"""These tables hold no messages, and are trimmed so often that a cut after each trim would not be worth its cost."""
_RETRY_S = 600.0
"""Time after which a segment that could not be cut is tried again."""
_STOP_S = 3.0
"""How long a stop waits for segments to be cut. The next start continues."""


class ErasureHost(Protocol):
    """What erasure needs from the rest of the background work."""

    problems: Problems
    lock: asyncio.Lock
    """Held by whoever changes segments, and during a checkpoint."""

    def report_problem(self, kind: ProblemKind, log: PartitionLog, message: str) -> None:
        """Report a problem of a log, under its partition."""
        ...

    def is_space_low(self) -> bool:
        """Whether the disk is almost full, so that nothing which frees space should be put off."""
        ...

    async def run_job[T](self, function: Callable[[], T], /) -> T:
        """Run `function` on the commit thread. Raises: what it raises, Unavailable."""
        ...

    async def in_thread[T](self, function: Callable[..., T], /, *arguments: object) -> T:
        """Run `function` on a work thread. Raises: what it raises, Unavailable."""
        ...

    async def write_checkpoint(self) -> None:
        """Needs the lock. Raises: OSError, Unavailable."""
        ...

    async def cut(self, log: PartitionLog, /) -> bool:
        """Remove the records before a log's start from its closed segments; returns False if the log has changed."""
        ...


class LocalErasure:
    """Removes deleted records from the disk. Runs on the event loop, and passes file operations to threads."""

    def __init__(
        self,
        files: Files,
        logs: Mapping[TopicPartition, PartitionLog],
        commits: Commits,
        clock: Clock,
        interval_ms: int,
        maintenance: ErasureHost,
    ) -> None:
        self._files = files
        self._logs = logs
        self._mirrors: dict[PartitionLog, Mirror] = {}
        self._mirrors_allowed_s = -inf
        self._commits = commits
        self._journal = commits.journal
        self._clock = clock
        self._interval_s = interval_ms / 1000
        self._maintenance = maintenance
        self._journal_allowed_s = clock.monotonic() + self._interval_s if self._journal.needs_erasure else -inf
        self._cuts_allowed_s = -inf
        self._trimmed: dict[PartitionLog, float] = {}
        """The logs whose first segments may have deleted records, and since when."""
        self._postponed_s: dict[PartitionLog, float] = {}
        """The times before which some of them are not cut."""
        self._is_closing = False
        self.tasks: dict[str, asyncio.Task[None]] = {}
        """What is in progress. The journal does not wait for a long copy."""
        for log in logs.values():
            self.watch(log)
        # No cut waits after a start, or frequent restarts would prevent it.
        self._postponed_s.clear()
        self._trimmed = dict.fromkeys(self._trimmed, -inf)

    def watch(self, log: PartitionLog) -> None:
        """Note that a log's start has moved."""
        if log.log_start_offset <= log.segments[0].base_offset or log in self._trimmed:
            return
        now_s = self._clock.monotonic()
        self._trimmed[log] = now_s
        if log.spec.partition.topic in _PROGRESS_TOPICS:
            self._postponed_s[log] = now_s + _PROGRESS_DELAY_S

    def begin(self) -> None:
        """Start what is due. To be called every second or so, once the journal has begun."""
        now_s = self._clock.monotonic()
        if now_s >= self._journal_allowed_s and self._journal.needs_erasure:
            self._start("journal", self._erase_journal)
        if now_s >= self._mirrors_allowed_s and self._outdated_mirrors():
            self._start("mirrors", self._update_mirrors)
        if now_s >= self._cuts_allowed_s and self._trimmed:
            self._start("segments", self._cut_segments)

    def _start(self, name: str, work: Callable[[], Awaitable[None]]) -> None:
        async def run() -> None:
            try:
                with suppress(Unavailable):  # the store is closing, or has failed and has reported it
                    await work()
            finally:
                del self.tasks[name]

        if name not in self.tasks:
            self.tasks[name] = asyncio.create_task(run())

    async def hurry(self) -> None:
        """Give the segments that can be cut quickly a moment for it, as the store is about to close."""
        with suppress(TimeoutError):
            async with asyncio.timeout(_STOP_S):
                await self.wait()
                if self._trimmed:
                    self._start("segments", self._cut_segments)
                    await self.wait()
        self._is_closing = True

    async def finish(self) -> None:
        """Delete the mirrors and erase the journal, after the last commit. Raises: Unavailable."""
        for mirror in self._all_mirrors():
            await self._maintenance.run_job(mirror.delete)
        try:
            await self._maintenance.run_job(self._commits.erase_journal)
        except OSError as error:
            _warn_of_journal(error)

    async def wait(self) -> None:
        """Wait for what is in progress."""
        if self.tasks:
            await asyncio.wait(list(self.tasks.values()))

    # -- the journal -------------------------------------------------------------------------------------------------

    async def _erase_journal(self) -> None:
        """Erase the files that are marked. One that commits have reused meanwhile is left to the next call."""
        async with self._maintenance.lock:
            try:
                await self._maintenance.run_job(self._commits.leave_journal_file)
                await self._maintenance.write_checkpoint()
                await self._erase_free_files()
                if self._journal.file_count == 1:  # it is the small first one, so commits do not wait for long
                    await self._maintenance.run_job(self._commits.erase_journal)
                if self._journal.needs_erasure:
                    return
            except OSError as error:
                _warn_of_journal(error)
                message = f"cannot erase deleted records from the journal: {error.strerror}"
                self._maintenance.problems.report(
                    ProblemKind.ERASURE, message, "journal", lasts=lambda: self._journal.needs_erasure
                )
            self._journal_allowed_s = self._clock.monotonic() + self._interval_s

    async def _erase_free_files(self) -> None:
        while (file := await self._maintenance.run_job(self._journal.take_marked)) is not None:
            try:
                await self._maintenance.in_thread(erase, file)
            finally:
                await self._maintenance.run_job(self._journal.put_back)

    # -- mirrors -----------------------------------------------------------------------------------------------------

    def _all_mirrors(self) -> list[Mirror]:
        for topic in sorted(INTERNAL_TOPICS):
            index = 0
            while (log := self._logs.get(TopicPartition(topic, index))) is not None:
                if log not in self._mirrors and log.spec.format is Format.PLAIN:
                    self._mirrors[log] = Mirror(self._files, log)
                index += 1
        return list(self._mirrors.values())

    def _outdated_mirrors(self) -> list[Mirror]:
        is_space_low = self._maintenance.is_space_low()
        return [mirror for mirror in self._all_mirrors() if not mirror.is_current(is_space_low)]

    async def _update_mirrors(self) -> None:
        for mirror in self._outdated_mirrors():
            try:
                async with self._maintenance.lock:
                    await self._maintenance.in_thread(mirror.update, self._maintenance.is_space_low())
            except OSError as error:
                self._mirrors_allowed_s = self._clock.monotonic() + self._interval_s
                _log.warning(
                    "cannot write the mirror of an internal table; will retry", extra={"reason": error.strerror}
                )

    # -- first segments ----------------------------------------------------------------------------------------------

    async def _cut_segments(self) -> None:
        self._cuts_allowed_s = self._clock.monotonic() + self._interval_s
        ready = [log for log in list(self._trimmed) if await self._try(log, self._close_segment)]
        for log in ready:  # the first one makes the checkpoint that all of them need
            since_s = self._trimmed.pop(log)
            if not await self._try(log, self._maintenance.cut):
                self._trimmed[log] = since_s

    async def _try(self, log: PartitionLog, step: Callable[[PartitionLog], Awaitable[bool]]) -> bool:
        """Whether a step has succeeded. Raises: Unavailable."""
        if self._is_closing:
            return False
        if self._logs.get(log.spec.partition) is not log:  # dropped
            self._trimmed.pop(log, None)
            self._postponed_s.pop(log, None)
            return False
        if self._clock.monotonic() < self._postponed_s.get(log, -inf):
            return False
        try:
            is_done = await step(log)
        except Unavailable:
            raise
        except (LogMQError, OSError) as error:
            pause_s = 0 if self._maintenance.is_space_low() else _RETRY_S  # other cuts may free the space for it
            self._postponed_s[log] = self._clock.monotonic() + pause_s
            reason = {"partition": str(log.spec.partition), "reason": str(error)}
            _log.warning("cannot erase deleted records from a segment; will retry", extra=reason)
            message = f"cannot erase deleted records of {log.spec.partition}: {error}"
            if isinstance(error, OSError) and error.errno in NO_SPACE:
                command = f"logmq topic empty {log.spec.partition.topic}"
                message += f"; add space, or delete all messages and jobs of the topic with `{command}`"
            self._maintenance.report_problem(ProblemKind.ERASURE, log, message)
            return False
        self._maintenance.problems.clear(ProblemKind.ERASURE, str(log.spec.partition))
        return is_done

    async def _close_segment(self, log: PartitionLog) -> bool:
        """Close the segment in which a log starts; returns False if its copy is large and can wait."""
        may_wait = self._clock.monotonic() < self._trimmed[log] + LARGE_COPY_DELAY_S
        may_wait = may_wait and not self._maintenance.is_space_low()

        def close() -> bool:
            if self._logs.get(log.spec.partition) is not log:
                return False
            segment = log.segments[len(log.segments_before(log.log_start_offset))]
            if log.log_start_offset <= segment.base_offset:
                return True
            is_last = segment is log.segments[-1]
            size = log.tail.position if is_last else segment.file.size()
            if (
                may_wait
                and size - segment.boundary(segment.index.find(log.log_start_offset)).position > LARGE_COPY_SIZE
            ):
                return False
            if is_last:
                self._commits.roll(log)
            return True

        async with self._maintenance.lock:
            return await self._maintenance.run_job(close)


def _warn_of_journal(error: OSError) -> None:
    _log.warning("cannot erase deleted records from the journal; will retry", extra={"reason": error.strerror})
