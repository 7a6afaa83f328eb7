"""What the store does in the background: checkpoints, spare journal files, retention, compaction, erasure, forgetting
silent producers, and drops that could not be finished at once."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from concurrent.futures import Executor
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Protocol

from logmq.config import Config
from logmq.diagnostics.log_relay import logger
from logmq.diagnostics.problems import ProblemKind
from logmq.errors import RetriableError, Unavailable, UnknownTopic
from logmq.limits import JOURNAL_FILE_COUNT_MAX, PRODUCER_GRACE_MS
from logmq.model import Format, TopicPartition
from logmq.runtime.background import shielded
from logmq.runtime.clock import Clock, DateChanges
from logmq.runtime.pacing import Backoff
from logmq.storage.engine import HeldFrom
from logmq.storage.local import date_note
from logmq.storage.local.checkpointer import CheckpointPlan
from logmq.storage.local.commit import Commits
from logmq.storage.local.erasure import LocalErasure
from logmq.storage.local.files import Files, SyncFailed
from logmq.storage.local.index import IndexEntry
from logmq.storage.local.journal import create_journal_file
from logmq.storage.local.log import PartitionLog
from logmq.storage.local.meta import SqliteMeta, delete_logs
from logmq.storage.local.recovery.recovery import Recovered
from logmq.storage.local.refusal import NO_SPACE
from logmq.storage.local.reserve import Reserve
from logmq.storage.local.retention import Retention
from logmq.storage.moved_keys import FindMovedKeys, find_none

if TYPE_CHECKING:
    from logmq.storage.local.backup.staging import Staging
    from logmq.storage.local.compaction.compaction import LocalCompaction


_log = logger(__name__)

CHECKPOINT_RETRY_S = 5.0
"""After a checkpoint that failed, most often for lack of space."""
DROP_RETRY_MAX_S = 300.0
"""A drop is tried again after one second, and then at growing intervals."""


class RunJob(Protocol):
    """Runs a function on the commit thread, between two commits."""

    async def __call__[T](self, function: Callable[[], T], /) -> T:
        """Run `function` on the commit thread, between two commits, and return its result.

        Raises: what the function raises; Unavailable if the store has failed.
        """
        ...


class LocalMaintenance:
    """One thing at a time, beside commits. Belongs to the event loop, except `trim`."""

    def __init__(
        self,
        files: Files,
        recovered: Recovered,
        commits: Commits,
        config: Config,
        clock: Clock,
        executor: Executor,
        job: RunJob,
    ) -> None:
        self._files = files
        self._opened = recovered.opened
        self._logs = recovered.logs
        self._journal = recovered.journal
        self._checkpointer = recovered.checkpointer
        self._commits = commits
        self._config = config
        self._clock = clock
        self._executor = executor
        self.run_job = job
        self.problems = commits.metrics.problems
        self._loop = asyncio.get_running_loop()
        self.held_by_queues: HeldFrom = lambda _: None
        self.on_trimmed: Callable[[TopicPartition], None] = lambda _: None
        self.find_moved_keys: FindMovedKeys = find_none
        self.is_deletion_suspended: Callable[[], bool] = lambda: False
        self.lock = asyncio.Lock()
        """Held by whoever changes segments, and during a checkpoint."""
        self._checkpoint_task: asyncio.Task[None] | None = None
        self._checkpoint_due = clock.monotonic() + config.checkpoint_interval_ms / 1000
        self._checkpoint_allowed = clock.monotonic()
        self._retention_due = clock.monotonic()
        self._drops_due = clock.monotonic()
        self._drop_backoff = Backoff(2.0, DROP_RETRY_MAX_S)
        self.retention = Retention(files, recovered.logs, commits, clock, config.retention_check_interval_ms, self)
        self.erasure = LocalErasure(files, recovered.logs, commits, clock, config.checkpoint_interval_ms, self)
        self._compaction: LocalCompaction | None = None
        self._boot = date_note.boot_id()
        noted_ms = date_note.read(files, self._boot)
        self._date_changes = DateChanges(clock, _latest_date(recovered), noted_ms)
        if noted_ms is None:
            self._note_date()
        grace_ms = min(config.producer_id_expiration_ms, PRODUCER_GRACE_MS)
        self._producers_kept_until = clock.monotonic() + grace_ms / 1000
        self._stopped = False
        self.meta: SqliteMeta | None = None
        """Where drops are marked; None if nobody asked for them to be finished."""
        self.staging: Staging | None = None
        """Set by a continuous backup, which uploads rewritten files before they replace the old ones."""
        self.reserve: Reserve | None = None
        """Set once a broker serves the store."""

    def is_space_low(self) -> bool:
        """Whether the disk is almost full, so that nothing which frees space should be put off."""
        return self.reserve is not None and self.reserve.is_low

    def is_copying(self) -> bool:
        """Whether a segment is being compacted or cut."""
        return self._compaction is not None and self._compaction.is_copying

    def held_from(self, partition: TopicPartition, /) -> int | None:
        """The offset from which retention and compaction must keep the records; None if they need not keep any."""
        return 0 if self.is_deletion_suspended() else self.held_by_queues(partition)

    async def maintain(self) -> None:
        """Do the background work that is due: checkpoints, retention, compaction, erasure and unfinished drops."""
        if self._stopped:
            return
        if self.reserve is not None:
            self.reserve.check()
        now = self._clock.monotonic()
        if change_ms := self._date_changes.take():
            await self._follow_date(change_ms)
            await self.run_job(self._note_date)
        if now >= self._checkpoint_due and self._checkpointer.due:
            self.begin_checkpoint()
        if now >= self._retention_due:
            self._retention_due = now + self._config.retention_check_interval_ms / 1000
            await self.retention.check_all()
            await self._expire_producers()
            if self._journal.begin_later is None:  # else recovery may still need the old places of records
                self._compact()
        else:
            await self.retention.check_urgent()
        if self._journal.begin_later is None and not self._stopped:
            self.erasure.begin()
        if not self._journal.free and self._journal.used_size > self._journal.active_size // 2:
            self.begin_checkpoint()
        if self.meta is not None and self.meta.unfinished_drops and now >= self._drops_due:
            await self._finish_drops(self.meta)

    @property
    def compaction(self) -> LocalCompaction:
        """The compaction of logs, which is loaded with the first one that is to be compacted or cut."""
        if self._compaction is None:
            from logmq.storage.local.compaction.compaction import LocalCompaction  # noqa: PLC0415

            self._compaction = LocalCompaction(
                self._files, self._opened, self._logs, self._config, self._clock, self, self._commits
            )
        return self._compaction

    def _compact(self) -> None:
        if not self._stopped and any(log.is_compacted for log in list(self._logs.values())):
            self.compaction.begin()

    async def _follow_date(self, change_ms: int) -> None:
        _log.info("the system clock was changed", extra={"forward_ms": change_ms})
        self._producers_kept_until = self._clock.monotonic() + self._config.producer_id_expiration_ms / 1000
        self.compaction.follow_date(change_ms)
        await self.retention.follow_date(change_ms)
        try:
            async with self.lock:
                await self.write_checkpoint()
        except OSError as error:
            _log.warning("a checkpoint could not be written", extra={"reason": error.strerror})

    def _note_date(self) -> None:
        with suppress(OSError):  # the disk may be full
            date_note.write(self._files, self._boot, self._date_changes.ahead_ms)

    async def between_checkpoints[T](self, function: Callable[[], T]) -> T:
        """Run `function` on the commit thread while no checkpoint is in progress. Raises: as `RunJob`."""
        async with self.lock:
            return await self.run_job(function)

    async def in_thread[T](self, function: Callable[..., T], /, *arguments: object) -> T:
        """Run `function` on a work thread. Raises: what it raises; Unavailable after a failed sync, which is final."""
        try:
            return await self._loop.run_in_executor(self._executor, partial(function, *arguments))
        except SyncFailed as error:
            failure = error

        def stop() -> None:
            raise failure

        await self.run_job(stop)  # on the commit thread a failed sync ends the store
        raise failure

    def report_problem(self, kind: ProblemKind, log: PartitionLog, message: str) -> None:
        """Report a problem of a log, under its partition. It ends with the log at the latest."""
        partition = log.spec.partition
        self.problems.report(kind, message, str(partition), lasts=lambda: self._logs.get(partition) is log)

    def stop(self) -> None:
        """Begin nothing more."""
        self._stopped = True

    async def close(self) -> None:
        """Wait for the checkpoint in progress, then write a last one if there is anything new, and erase."""
        is_erasing = not (self._stopped or self._config.sync.is_temporary or self._journal.begin_later)
        self.stop()
        if is_erasing:
            await self.erasure.hurry()
        if self._compaction is not None:
            await self._compaction.close()
        await self.erasure.wait()
        if self._checkpoint_task is not None:
            await asyncio.wait([self._checkpoint_task])
        with suppress(Unavailable):  # the store has failed
            await self.run_job(self._last_checkpoint)
            if is_erasing:
                await self.erasure.finish()

    def _last_checkpoint(self) -> None:
        self._commits.sync()
        if self._checkpointer.due:
            try:
                self._checkpointer.run()
            except OSError as error:
                _log.warning("no checkpoint was written at shutdown", extra={"reason": error.strerror})

    # -- checkpoints -------------------------------------------------------------------------------------------------

    def begin_checkpoint(self) -> None:
        """Write a checkpoint in the background, unless one is in progress or has just failed."""
        if self._checkpoint_task is not None or self._stopped:
            return
        if self._clock.monotonic() >= self._checkpoint_allowed:
            self._checkpoint_task = self._loop.create_task(self._checkpoint())

    async def _checkpoint(self) -> None:
        try:
            async with self.lock:
                await self._add_spare_journal_file()
                await self.write_checkpoint()
        except OSError as error:
            self._checkpoint_allowed = self._clock.monotonic() + CHECKPOINT_RETRY_S
            _log.warning("a checkpoint could not be written", extra={"reason": error.strerror})
            self.problems.report(ProblemKind.CHECKPOINT, f"cannot write a checkpoint: {error.strerror}", tolerated=1)
        except Unavailable:
            pass  # the store has failed in the meantime, and has reported it
        finally:
            self._checkpoint_due = self._clock.monotonic() + self._config.checkpoint_interval_ms / 1000
            self._checkpoint_task = None

    async def write_checkpoint(self) -> None:
        """Write a checkpoint beside commits. Needs the lock. Raises: OSError, Unavailable.

        If the caller is cancelled, it keeps the lock until the checkpoint has ended. No other can begin before that.
        """
        writing = self._loop.create_task(self._write_checkpoint())
        try:
            await shielded(writing)
        except asyncio.CancelledError:
            while not writing.done():
                with suppress(asyncio.CancelledError):
                    await asyncio.wait([writing])
            if not writing.cancelled():
                writing.exception()  # nobody waits for it, and the next checkpoint meets a lasting error again
            raise

    async def _write_checkpoint(self) -> None:
        plan = await self.run_job(self._begin_plan)
        await self._loop.run_in_executor(self._executor, self._checkpointer.write, plan)
        await self.run_job(lambda: self._checkpointer.finish(plan))
        self._commits.metrics.checkpoints += 1
        self.problems.clear(ProblemKind.CHECKPOINT)

    def _begin_plan(self) -> CheckpointPlan:
        self._commits.sync()
        return self._checkpointer.begin()

    async def _add_spare_journal_file(self) -> None:
        """Have a free journal file ready before the one in use is full."""
        journal = self._journal
        if journal.free or journal.begin_later is not None or journal.file_count >= JOURNAL_FILE_COUNT_MAX:
            return
        number = journal.next_number
        size = self._config.journal_file_size_bytes
        room = self._files.free_size()
        if self.reserve is not None:
            room = min(room, self.reserve.room)
        if room < 2 * size:
            return  # what is left is for messages: the file in use can be restarted after a checkpoint
        create = partial(create_journal_file, is_temporary=self._config.sync.is_temporary)
        try:
            journal.free.append(await self.in_thread(create, self._files, number, size))
        except OSError as error:
            _log.warning("cannot create another journal file", extra={"reason": error.strerror})

    # -- drops -------------------------------------------------------------------------------------------------------

    def finish_drop_later(self, topic: str, error: OSError) -> None:
        """Leave the rest of a drop to `maintain`, as files could not be deleted. Raises: `error`, without `meta`."""
        if self.meta is None:
            raise error
        _log.warning("cannot delete a dropped topic's files; will retry", extra={"topic": topic, "reason": str(error)})
        self.meta.unfinished_drops.add(topic)

    async def _finish_drops(self, meta: SqliteMeta) -> None:
        names = set(meta.unfinished_drops)
        try:
            topics = [topic for topic in await meta.dropping() if topic.name in names]
            await self.between_checkpoints(lambda: delete_logs(self._files, topics, self._opened.delete))
        except (OSError, RetriableError) as error:
            pause_s = self._drop_backoff.next_pause_s()
            self._drops_due = self._clock.monotonic() + pause_s
            _log.warning(
                "cannot delete the files of dropped topics; will retry",
                extra={"reason": str(error), "again_in_s": pause_s},
            )
            self.problems.report(ProblemKind.ERASURE, f"cannot delete the files of deleted topics: {error}", "drops")
            return
        self.problems.clear(ProblemKind.ERASURE, "drops")
        self._drop_backoff.reset()
        meta.unfinished_drops -= names
        for name in names:
            await meta.finish_drop(name)

    # -- trimming ------------------------------------------------------------------------------------------------------

    async def trim(self, log: PartitionLog, offset: int) -> None:
        """Let a log begin at `offset`, and delete the segments before it. Erasure removes the other records later.

        Raises: UnknownTopic, Unavailable, OSError.
        """
        async with self.lock:
            going = log.segments if offset >= log.committed.offset else log.segments_before(offset)
            if len(log.producers) and any(segment in log.dirty for segment in going):
                # Only the records that are about to go would tell a recovery how far their producers have come.
                with suppress(OSError):  # the disk may be full, and this trim free space
                    await self.write_checkpoint()
            try:
                await self.run_job(lambda: self._trim(log, offset))
            finally:
                self.erasure.watch(log)
                self.on_trimmed(log.spec.partition)

    async def cut(self, log: PartitionLog) -> bool:
        """Remove the records before a log's start from its closed segments. Returns False if the log has changed.

        Raises: LogMQError, OSError.
        """
        async with self.lock:
            affected = [segment for segment in log.segments if segment.base_offset < log.log_start_offset]
            if any(segment in log.dirty for segment in affected):
                await self.write_checkpoint()
            await self.run_job(lambda: self._delete_trimmed(log, log.log_start_offset))
        return await self.compaction.cut(log)

    def _trim(self, log: PartitionLog, offset: int) -> None:
        if self._logs.get(log.spec.partition) is not log:
            raise UnknownTopic(log.spec.partition.topic)
        if offset <= log.log_start_offset:
            return
        if offset >= log.tail.offset and log.tail.position:
            with suppress(OSError):  # the disk may be full, and other segments free space
                self._commits.roll(log)
        is_in_journal = self._enter_trim(log, offset)
        self._journal.mark_for_erasure()
        self._delete_trimmed(log, offset)
        if not is_in_journal:
            self._checkpointer.run()

    def _delete_trimmed(self, log: PartitionLog, offset: int) -> None:
        if self._logs.get(log.spec.partition) is not log:
            return  # dropped, and its names may belong to a new topic
        gone = log.trim(offset)
        for segment in gone:
            segment.delete()
        if gone:
            self._files.sync_names()

    def _enter_trim(self, log: PartitionLog, offset: int) -> bool:
        """Record a trim in the journal. Returns False if the disk is full: then the trim itself frees space for it."""
        try:
            self._commits.trim(log, offset)
            self._commits.sync()
        except OSError as error:
            if error.errno not in NO_SPACE:
                raise
            return False
        return True

    # -- indexes -----------------------------------------------------------------------------------------------------

    async def repair(self, log: PartitionLog) -> None:
        """Rebuild a log's damaged indexes from its records. Raises: OSError, Unavailable."""
        await self.between_checkpoints(lambda: self._repair(log))

    def _repair(self, log: PartitionLog) -> None:
        from logmq.storage.local.recovery.repair import is_damaged, repair_index  # noqa: PLC0415 - hardly ever needed

        if self._logs.get(log.spec.partition) is not log:
            return  # dropped, and its names may belong to a new topic
        self._commits.sync()
        log.index_changes += 1
        log.tail.close(log.last_append_ms)
        log.publish()
        for number, segment in enumerate(log.segments):
            last = number == len(log.segments) - 1
            end_offset = log.tail.offset if last else log.segments[number + 1].base_offset
            if is_damaged(segment, end_offset):
                size = log.tail.position if last else segment.file.size()
                with log.replacements.made():  # entries may get other numbers
                    repair_index(segment, log.codec, IndexEntry(end_offset, size, log.last_append_ms, 0))
                log.dirty.setdefault(segment, segment.file)

    # -- producers ---------------------------------------------------------------------------------------------------

    async def _expire_producers(self) -> None:
        """Forget producers that have been silent for too long: each costs some 500 bytes.

        After a start, or after the clock was changed, their times say nothing for a while.
        """
        if self._clock.monotonic() < self._producers_kept_until:
            return
        before_ms = self._clock.now_ms() - self._config.producer_id_expiration_ms
        logs = [log for log in list(self._logs.values()) if len(log.producers)]

        def expire() -> None:
            for log in logs:
                log.producers.expire(before_ms)

        if logs:
            await self.run_job(expire)


def _latest_date(recovered: Recovered) -> int:
    """A date that has certainly come: that of the latest append.

    Producers may date batches ahead, so these count only up to the time at which the broker last wrote anything.
    """
    return max(
        [
            log.last_append_ms if log.spec.format is Format.PLAIN else min(log.last_append_ms, recovered.written_ms)
            for log in recovered.logs.values()
        ],
        default=0,
    )
