"""Checkpoints: sync the logs' own files and write their indexes, so that journal files can be reused.

A checkpoint has three steps, so that commits need not wait for the slow one: `begin` and `finish` run on the committing
thread, `write` on any.
"""

import threading
from collections.abc import Callable, Iterable
from concurrent.futures import Executor
from traceback import clear_frames

from msgspec import Struct, field

from logmq.model import Format, TopicPartition
from logmq.runtime.clock import Clock
from logmq.storage.local import checkpoint
from logmq.storage.local.checkpoint import Checkpoint, LogCheckpoint
from logmq.storage.local.files import File, Files, SyncFailed
from logmq.storage.local.journal import Journal
from logmq.storage.local.log import PartitionLog
from logmq.storage.local.segment import Segment
from logmq.storage.local.tail import LogEnd


class DirtySegment(Struct):
    """A segment whose file and first `entry_count` index entries a checkpoint makes durable."""

    log: PartitionLog
    segment: Segment
    file: File
    entry_count: int


class CheckpointPlan(Struct):
    """A checkpoint in progress."""

    checkpoint: Checkpoint
    dirty: list[DirtySegment]
    written: threading.Event = field(default_factory=threading.Event)
    error: BaseException | None = None


class Checkpointer:
    """Makes checkpoints of a set of logs, one at a time."""

    def __init__(
        self,
        files: Files,
        logs: dict[TopicPartition, PartitionLog],
        journal: Journal,
        clock: Clock,
        executor: Executor | None = None,
    ) -> None:
        """`executor` syncs several files at once; without one they are synced one after the other."""
        self._files = files
        self._logs = logs
        self._journal = journal
        self._clock = clock
        self._executor = executor
        self._running: CheckpointPlan | None = None
        self.last_commit = journal.commit

    @property
    def due(self) -> bool:
        """Whether anything has changed since the last checkpoint."""
        return self._journal.commit > self.last_commit or any(log.dirty for log in list(self._logs.values()))

    def begin(self) -> CheckpointPlan:
        """Note the ends of all logs. Call it between commits, when everything is synced."""
        assert self._running is None
        dirty: list[DirtySegment] = []
        states: dict[int, LogCheckpoint] = {}
        for log in list(self._logs.values()):
            if log.dirty:
                log.tail.close(log.last_append_ms)
                log.publish()
                dirty += [DirtySegment(log, segment, file, len(segment.index)) for segment, file in log.dirty.items()]
                log.dirty = {}
            states[log.spec.log_id] = state_of(log, log.committed)
        self._running = CheckpointPlan(Checkpoint(self._journal.commit, self._clock.now_ms(), states), dirty)
        return self._running

    def write(self, plan: CheckpointPlan) -> None:
        """Sync the dirty segments, then replace the checkpoint file. `finish` raises the errors."""
        try:
            self._each(_write_segment, plan.dirty)
            checkpoint.write(self._files, plan.checkpoint)
        except BaseException as error:
            plan.error = error
        finally:
            plan.written.set()

    def finish(self, plan: CheckpointPlan) -> None:
        """Complete a written checkpoint and free journal files.

        Raises: the error of `write`. OSError: the old checkpoint remains, and another can be made later.
        SyncFailed: final.
        """
        if self._running is not plan:
            return  # `finish_running` has done so already
        self._running = None
        if plan.error is not None:
            _put_back(plan.dirty)
            clear_frames(plan.error.__traceback__)  # they refer to the files, too
            raise plan.error
        for one in plan.dirty:
            one.segment.index.written(one.entry_count)
        self.last_commit = plan.checkpoint.commit
        self._journal.release(self.last_commit)

    def check(self) -> None:
        """Raise SyncFailed if a sync of the checkpoint in progress has failed: bytes of this commit may be lost."""
        if self._running is not None and isinstance(self._running.error, SyncFailed):
            raise self._running.error

    def finish_running(self) -> None:
        """Wait for the checkpoint in progress, if there is one, and finish it. Raises: as `finish`."""
        if self._running is not None:
            self._running.written.wait()
            self.finish(self._running)

    def run(self) -> None:
        """Make a whole checkpoint now. Raises: as `finish`."""
        self.finish_running()
        plan = self.begin()
        self.write(plan)
        self.finish(plan)

    def _each(self, function: Callable[[DirtySegment], None], dirty: Iterable[DirtySegment]) -> None:
        results = map(function, dirty) if self._executor is None else self._executor.map(function, dirty)
        for _ in results:
            pass


def state_of(log: PartitionLog, end: LogEnd) -> LogCheckpoint:
    """What a checkpoint says of a log that ends there. Call it between commits."""
    # Of a plain log the journal does not say who wrote it, so after a crash older producers would be outdated.
    producers = log.producers.rows() if log.spec.format is Format.BATCH else ()
    return LogCheckpoint(
        log_start_offset=log.log_start_offset,
        base_offset=end.base_offset,
        end_offset=end.offset,
        end_position=end.position,
        last_append_ms=log.last_append_ms,
        producers=producers,
        transactions=log.producers.transactions,
    )


def _put_back(dirty: list[DirtySegment]) -> None:
    """Leave segments to the next checkpoint, and let go of their files, or a dropped topic would not free its space."""
    for one in dirty:
        one.log.dirty.setdefault(one.segment, one.file)
    dirty.clear()


def _write_segment(one: DirtySegment) -> None:
    one.file.sync()
    one.segment.index.write(one.entry_count)
