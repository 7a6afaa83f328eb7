"""The life of one process: the engine's synchronous core on a simulated disk, with a ledger of what was sent."""

from collections.abc import Sequence
from random import Random
from typing import Literal

from tests.simulation.audit import check_chunk, read
from tests.simulation.disk import SimulatedDisk
from tests.simulation.ledger import Ledger, Stream, Violation
from tests.support.clocks import SteppingClock

from logmq.errors import LogMQError
from logmq.model import TopicPartition
from logmq.storage.calls import AppendCall
from logmq.storage.engine import LogSpec
from logmq.storage.local.checkpointer import CheckpointPlan
from logmq.storage.local.commit import Commits
from logmq.storage.local.index import IndexEntry
from logmq.storage.local.journal import create_journal_file
from logmq.storage.local.log import LogState, PartitionLog, create_segment
from logmq.storage.local.recovery.recovery import recover
from logmq.storage.local.recovery.repair import is_damaged, repair_index

SyncMode = Literal["always", "interval", "never"]


class Session:
    """Does what the store's commit thread does, one step at a time."""

    def __init__(
        self, disk: SimulatedDisk, specs: Sequence[LogSpec], ledger: Ledger, rng: Random, mode: SyncMode = "always"
    ) -> None:
        """Recover the disk. Raises: as `recover`."""
        self.disk = disk
        self.ledger = ledger
        self.rng = rng
        self.mode = mode
        clock = SteppingClock(Random(rng.getrandbits(32)))
        recovered = recover(disk, specs, clock, write_ahead=mode == "always")
        self.report = recovered.report
        self.logs = recovered.logs
        self.journal = recovered.journal
        self.checkpointer = recovered.checkpointer
        self.commits = Commits(recovered.logs, recovered.journal, recovered.checkpointer, clock)
        self.opened = recovered.opened
        self._plan: CheckpointPlan | None = None
        self.reads_along = True
        """Whether commits are mixed with reads."""
        self.overlaps = False
        """Whether some syncs run while the next commit is written."""
        self.stopped = False
        """Whether an error has occurred that would have stopped the store."""

    def commit(self, calls: Sequence[AppendCall]) -> None:
        """Write a commit; sync or publish it as the mode says. Raises: as `Commits.write` and `Commits.sync`."""
        self._write_plan_if_waited_for(calls)
        self.ledger.propose(calls)
        try:
            self.commits.write(calls)
        except OSError:
            self.stopped = True
            raise
        self.ledger.settle(calls)
        if self.reads_along and self.rng.random() < 0.2:
            self.read_somewhere()
        if self.mode == "always" and self.overlaps and self.rng.random() < 0.4:
            self.commits.begin_sync(self._synced)
        elif self.mode == "always":
            self.sync()
        elif self.mode == "never":
            self.commits.publish()

    def _write_plan_if_waited_for(self, calls: Sequence[AppendCall]) -> None:
        """Write the checkpoint in progress if the commit would wait for it, as there is no other thread to do so."""
        if self._plan is None or self._plan.written.is_set() or self.journal.free:
            return
        size = sum(len(append.data) for call in calls for append in call.appends)
        if not self.journal.has_space(sum(len(call.appends) + call.atomic for call in calls), size):
            self.checkpointer.write(self._plan)

    def forget_open_files(self) -> None:
        """Forget all open files, as if many others had been opened since."""
        for name in self.disk.sizes():
            self.opened.forget(name)

    def _synced(self, error: BaseException | None) -> None:
        if error is None:
            self.ledger.synced()

    def sync(self) -> None:
        """Make everything written durable. Raises: SyncFailed."""
        self.commits.sync()
        self.ledger.synced()

    def read_somewhere(self) -> None:
        """Read from a random offset of a random log, and compare the result with the ledger."""
        log = self.rng.choice(list(self.logs.values()))
        stream = self.ledger.streams.get(log.spec.partition, Stream())
        offset = self.rng.randint(log.log_start_offset, log.committed.offset)
        try:
            chunk = read(log, offset, self.rng.choice((1, 1_000, 1 << 20)), self.rng)
        except LogMQError as error:
            raise Violation(f"{log.spec.partition} cannot be read: {error!r}") from error
        check_chunk(chunk, offset, log, stream)
        if self.mode != "never":
            self.ledger.read(log.spec.partition, chunk.next_offset)

    def repair_indexes(self, log: PartitionLog) -> None:
        """Rebuild the log's damaged indexes, as the store does when a read meets one."""
        self.commits.sync()
        log.tail.close(log.last_append_ms)
        log.publish()
        ends = [*(segment.base_offset for segment in log.segments[1:]), log.tail.offset]
        for segment, end in zip(log.segments, ends, strict=True):
            if is_damaged(segment, end):
                size = log.tail.position if segment is log.segments[-1] else segment.file.size()
                repair_index(segment, log.codec, IndexEntry(end, size, log.last_append_ms, 0))
                log.dirty.setdefault(segment, segment.file)

    def trim(self, partition: TopicPartition, offset: int) -> None:
        """Let a log begin at `offset` and delete the segments before it. Raises: OSError, SyncFailed."""
        log = self.logs[partition]
        offset = min(offset, log.committed.offset)
        if offset <= log.log_start_offset or self._plan is not None:
            return  # the store lets no log be trimmed while a checkpoint is under way
        self._write_plan_if_waited_for(())
        self.ledger.propose_trim(partition, offset)
        try:
            self.commits.trim(log, offset)
        except OSError:
            self.ledger.reject()
            raise
        self.ledger.accept()
        self.sync()
        gone = log.trim(offset)
        for segment in gone:
            segment.delete()
        if gone:
            self.disk.sync_names()

    def advance_checkpoint(self) -> None:
        """The next step of a checkpoint: begin, write or finish it. Raises: OSError, SyncFailed."""
        if self._plan is None:
            self.sync()
            self._plan = self.checkpointer.begin()
        elif not self._plan.written.is_set():
            self.checkpointer.write(self._plan)
        else:
            plan, self._plan = self._plan, None
            self.checkpointer.finish(plan)

    @property
    def checkpoint_under_way(self) -> bool:
        """Whether `advance_checkpoint` has more to do."""
        return self._plan is not None

    def checkpoint(self) -> None:
        """Make a whole checkpoint. Raises: OSError, SyncFailed."""
        while self._plan is not None:
            self.advance_checkpoint()
        self.sync()
        self.checkpointer.run()

    def add_journal_file(self, size: int) -> None:
        """Add another journal file. Raises: OSError, SyncFailed."""
        self.journal.free.append(create_journal_file(self.disk, self.journal.next_number, size))

    def create(self, spec: LogSpec) -> None:
        """Create a log. Raises: OSError, SyncFailed."""
        self.commits.wait_for_sync()
        segment = create_segment(self.opened, spec, 0)
        self.disk.sync_names()
        log = PartitionLog(self.disk, self.opened, spec, LogState((segment,), 0, segment.origin()))
        self.logs[spec.partition] = log

    def expire(self, partition: TopicPartition) -> None:
        """Close the last segment and trim the whole log, as retention does. Raises: OSError, SyncFailed."""
        log = self.logs[partition]
        if log.tail.position and self._plan is None:
            self.sync()
            log.roll()
            log.publish()
            self.trim(partition, log.committed.offset)

    def drop(self, partition: TopicPartition) -> None:
        """Delete a log with its files. Raises: OSError, SyncFailed."""
        self.commits.wait_for_sync()
        log = self.logs.pop(partition)
        log.dirty.clear()
        for segment in log.segments:
            segment.delete()
        self.disk.sync_names()

    def close(self) -> None:
        """Stop cleanly. Raises: OSError, SyncFailed."""
        while self._plan is not None:
            self.advance_checkpoint()
        self.sync()
        if self.checkpointer.due:
            self.checkpointer.run()
