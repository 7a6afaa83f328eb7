"""Rewriting segments in the background, to compact or cut them: one log at a time, with pauses for everybody else."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractAsyncContextManager, contextmanager, nullcontext, suppress
from functools import partial
from typing import TYPE_CHECKING, Protocol

from msgspec.structs import replace

from logmq.config import Config
from logmq.diagnostics.log_relay import logger
from logmq.diagnostics.problems import ProblemKind, Problems
from logmq.errors import LogMQError, Unavailable
from logmq.model import TopicPartition
from logmq.runtime.clock import Clock
from logmq.runtime.turns import in_turns
from logmq.storage.compaction.due import Compacted
from logmq.storage.compaction.outdated import aborted_in
from logmq.storage.compaction.pace import Pace, Stopped
from logmq.storage.local.commit import Commits
from logmq.storage.local.compaction import cleaner, cutting, notes, replacement
from logmq.storage.local.compaction.cleaner import Group
from logmq.storage.local.files import Files
from logmq.storage.local.index import IndexDamaged
from logmq.storage.local.log import PartitionLog
from logmq.storage.local.names import COMPACTION_RECORDS
from logmq.storage.local.opened import OpenFiles
from logmq.storage.moved_keys import FindMovedKeys, MovedKeys

if TYPE_CHECKING:
    from logmq.storage.local.backup.staging import Staging


_log = logger(__name__)

_RETRY_S = 600.0
"""Time after which a log that could not be compacted is tried again."""
_NOTHING = Compacted()


class CompactionHost(Protocol):
    """What compaction needs from the rest of the background work."""

    problems: Problems
    staging: Staging | None
    find_moved_keys: FindMovedKeys
    lock: asyncio.Lock
    """Held by whoever changes segments, and during a checkpoint."""

    def held_from(self, partition: TopicPartition, /) -> int | None:
        """The offset from which compaction must keep a partition's records; None if it need not keep any."""
        ...

    def report_problem(self, kind: ProblemKind, log: PartitionLog, message: str) -> None:
        """Report a problem of a log, under its partition."""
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

    async def repair(self, log: PartitionLog, /) -> None:
        """Rebuild a log's damaged indexes. Raises: OSError, Unavailable."""
        ...


class LocalCompaction:
    """Compacts the logs of compacted topics. Runs on the event loop, and passes file operations to threads."""

    def __init__(
        self,
        files: Files,
        opened: OpenFiles,
        logs: Mapping[TopicPartition, PartitionLog],
        config: Config,
        clock: Clock,
        maintenance: CompactionHost,
        commits: Commits,
    ) -> None:
        self._files = files
        self._opened = opened
        self._logs = logs
        self._config = config
        self._clock = clock
        self._maintenance = maintenance
        self._loop = asyncio.get_running_loop()
        self._pace = Pace(commits.metrics)
        self._journal = commits.journal
        self._compacted = notes.read(files) or {}
        self._retry_s: dict[int, float] = {}
        """When to look again at logs that could not be compacted, by log id."""
        self._work_files = asyncio.Lock()
        self.task: asyncio.Task[None] | None = None
        """What is in progress."""

    @property
    def is_copying(self) -> bool:
        """Whether the work files are in use."""
        return self._work_files.locked()

    def begin(self) -> None:
        """Compact the logs that are due, in the background."""
        if self.task is None and not self._pace.is_stopped:
            logs = [log for log in list(self._logs.values()) if self._is_candidate(log)]
            if logs:
                self.task = self._loop.create_task(self._run(logs))

    async def close(self) -> None:
        """Stop soon, and leave the log that is being compacted in a good state."""
        self._pace.is_stopped = True
        if self.task is not None:
            await asyncio.wait([self.task])

    def state_of(self, log: PartitionLog) -> Compacted:
        """How far a log is compacted."""
        return self._compacted.get(log.spec.log_id, _NOTHING)

    def follow_date(self, change_ms: int) -> None:
        """Move the times of past compactions by what the clock was moved."""
        self._compacted = {log_id: one.moved(change_ms) for log_id, one in self._compacted.items()}

    def _is_candidate(self, log: PartitionLog) -> bool:
        has_closed_segments = log.is_compacted and len(log.segments) > 1
        return has_closed_segments and self._clock.monotonic() >= self._retry_s.get(log.spec.log_id, 0.0)

    async def _run(self, logs: list[PartitionLog]) -> None:
        try:
            async for log in in_turns(logs):
                moved = await self._maintenance.find_moved_keys(log.spec.partition, self._pace)
                compacted = self._compacted.get(log.spec.log_id, _NOTHING)
                is_current = self._logs.get(log.spec.partition) is log
                if is_current and cleaner.may_be_due(log, compacted, self._clock.now_ms(), moved):
                    await self._try(log, moved)
        except Stopped, Unavailable:
            pass  # the store is closing, or has failed and has reported it
        finally:
            self.task = None

    async def _try(self, log: PartitionLog, moved: MovedKeys) -> None:
        try:
            async with self._work_files:
                with self._yielding_to_deletion(log):
                    await self._compact(log, moved)
            self._maintenance.problems.clear(ProblemKind.COMPACTION, str(log.spec.partition))
        except Unavailable:
            raise
        except (LogMQError, OSError) as error:
            self._retry_s[log.spec.log_id] = self._clock.monotonic() + _RETRY_S
            reason = {"partition": str(log.spec.partition), "reason": str(error)}
            _log.warning("compaction failed; will retry", extra=reason)
            message = f"cannot compact {log.spec.partition}: {error}"
            self._maintenance.report_problem(ProblemKind.COMPACTION, log, message)
            if isinstance(error, IndexDamaged):
                with suppress(OSError):
                    await self._maintenance.repair(log)

    @contextmanager
    def _yielding_to_deletion(self, log: PartitionLog) -> Iterator[None]:
        """End the block without an error if a trim or a drop removes a file that it needs."""
        start_offset = log.log_start_offset
        try:
            yield
        except FileNotFoundError:
            if log.log_start_offset == start_offset and self._logs.get(log.spec.partition) is log:
                raise

    async def _compact(self, log: PartitionLog, moved: MovedKeys) -> None:
        """One round. Raises: LogMQError, OSError, Stopped."""
        began_s, log_id = self._clock.monotonic(), log.spec.log_id
        async with self._maintenance.lock:
            found = await self._maintenance.run_job(partial(cleaner.look, log, self._maintenance.held_from))
        work = await self._maintenance.in_thread(
            cleaner.begin, found, self._compacted.get(log_id, _NOTHING), self._clock, moved
        )
        if work is None:
            return
        if not log.was_compacted:  # also if the round is interrupted, the log may have gaps
            await self._note(log, _NOTHING)
            log.was_compacted = True
        elif moved.superseded:  # if the round is interrupted once they are gone, no other may follow
            await self._note(log, self.state_of(log).touched(self._clock.now_ms()))
        before_size, is_aborted = log.size(), aborted_in(log.transactions)
        async with self._maintenance.lock:
            if await self._maintenance.run_job(partial(cleaner.prepare, work)):
                await self._maintenance.write_checkpoint()
        outdated = await self._maintenance.in_thread(cleaner.collect, work, is_aborted, self._pace, self._config)
        try:
            groups = cleaner.rewrite(self._files, self._opened, work, outdated, self._pace)
            while (group := await self._maintenance.in_thread(next, groups, None)) is not None:
                if not await self._replace(log, group):
                    return  # the log was dropped or trimmed meanwhile
        finally:
            await self._maintenance.in_thread(replacement.discard, self._files)
        compacted = await self._maintenance.in_thread(cleaner.after, work, outdated, self._clock.now_ms())
        await self._note(log, compacted.touched(self.state_of(log).round_ms + 1))
        moved.note_removed_before(compacted.next_offset)
        freed = {"freed_bytes": before_size - log.size(), "seconds": round(self._clock.monotonic() - began_s, 1)}
        _log.info("compacted", extra={"partition": str(log.spec.partition), **freed})

    async def _note(self, log: PartitionLog, compacted: Compacted) -> None:
        existing = {one.spec.log_id for one in list(self._logs.values())}  # the commit thread changes them
        others = {one: noted for one, noted in self._compacted.items() if one in existing}
        self._compacted = {**others, log.spec.log_id: compacted}
        await self._maintenance.in_thread(notes.write, self._files, self._compacted)

    async def cut(self, log: PartitionLog) -> bool:
        """Cut the records before a log's start off its first segment, which a checkpoint must cover.

        Returns False if the log has changed meanwhile. Raises: LogMQError, OSError.
        """
        try:
            async with self._work_files:
                with self._yielding_to_deletion(log):
                    return await self._cut(log)
                return False
        except Stopped:
            raise Unavailable("the broker is stopping") from None
        except IndexDamaged:
            await self._maintenance.repair(log)
            return False

    async def _cut(self, log: PartitionLog) -> bool:
        in_thread, segment, start_offset = self._maintenance.in_thread, log.segments[0], log.log_start_offset
        if segment is log.segments[-1]:
            return start_offset <= segment.base_offset
        cut = await in_thread(cutting.find, log, segment, start_offset)
        if cut is None:
            return True
        if cut.leaves_nothing:
            async with self._maintenance.lock:
                if self._logs.get(log.spec.partition) is log:
                    await self._maintenance.run_job(partial(cutting.remove, self._files, log, cut))
            return True
        try:
            group = await in_thread(cutting.copy, self._files, self._opened, log, cut, self._pace)
            if not await self._replace(log, group):
                return False
        finally:
            await in_thread(replacement.discard, self._files)
        noted = self._compacted.get(log.spec.log_id, _NOTHING)
        if noted.sizes.get(segment.base_offset) == group.parts[0].size:
            await self._note(log, replace(noted, sizes={**noted.sizes, group.new.base_offset: group.replacement.size}))
        return True

    async def _replace(self, log: PartitionLog, group: Group) -> bool:
        """Let a group's new segment take its place. Returns False if the log has changed."""

        def is_current() -> bool:
            return self._logs.get(log.spec.partition) is log and cleaner.is_current(log, group)

        def swap() -> None:
            cleaner.swap(self._files, self._opened, log, group)
            self._journal.mark_for_erasure()

        async with self._staged(log, group), self._maintenance.lock:
            if not await self._maintenance.run_job(is_current):
                return False
            await self._maintenance.in_thread(replacement.announce, self._files, group.replacement)
            await self._maintenance.run_job(swap)
            await self._maintenance.in_thread(replacement.conclude, self._files)
        await self._maintenance.in_thread(group.files.clear)
        return True

    def _staged(self, log: PartitionLog, group: Group) -> AbstractAsyncContextManager[None]:
        if (staging := self._maintenance.staging) is None:
            return nullcontext()
        return staging.replacing(log, group.new, self._opened.get(COMPACTION_RECORDS), group.replacement.size)
