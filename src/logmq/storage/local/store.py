"""`LogStore` on local files.

All appends that arrive during one commit become the next (committer.py). Everything else that changes logs, such as
creating, trimming or dropping them, is a job on the commit thread, between two commits. Reads run on the loop if the
page cache has the bytes, otherwise on one of a few work threads. Readers that catch up have threads of their own, and
give way to commits (catch_up.py).

    loop            append -> waiting ─┐                        ┌─> futures, waiters
    commit thread                      └─> write, journal, sync ┘
    work threads    cold reads, checkpoints, syncs of spans
"""

from __future__ import annotations

import asyncio
import errno
from collections.abc import AsyncGenerator, Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING

from logmq.config import Config
from logmq.diagnostics.log_relay import logger
from logmq.errors import LogMQError, RetriableError, Throttled, Unavailable, UnknownPartition, UnknownTopic
from logmq.limits import CHECKPOINT_COMMITS_MAX, WORK_THREADS
from logmq.model import Bounds, Octets, TopicMetadata, TopicPartition
from logmq.runtime.clock import Clock
from logmq.runtime.threads import ThreadPool
from logmq.storage.calls import PendingCall
from logmq.storage.conversion import Gate
from logmq.storage.engine import (
    Aborted,
    ActiveProducer,
    AdjustDates,
    Append,
    Appended,
    Chunk,
    HeldFrom,
    Led,
    LogSpec,
    PendingWork,
    PlannedRead,
    ProducerBatch,
    Switched,
)
from logmq.storage.epochs import Epochs
from logmq.storage.local.catch_up import CATCH_UP_SIZE_MIN, CatchUpReads
from logmq.storage.local.commit import Commits
from logmq.storage.local.committer import Committer, Item, fail
from logmq.storage.local.compaction import gaps
from logmq.storage.local.files import Files
from logmq.storage.local.index import IndexDamaged, WrongEntry
from logmq.storage.local.key_files import KeyFiles
from logmq.storage.local.log import LogState, PartitionLog, create_segment
from logmq.storage.local.maintenance import LocalMaintenance
from logmq.storage.local.meta import SqliteMeta
from logmq.storage.local.names import index_name, log_name, parse_segment, stored_partition
from logmq.storage.local.recent import RecentCommits
from logmq.storage.local.recovery.inventory import RecoveryReport
from logmq.storage.local.recovery.recovery import Recovered, recover
from logmq.storage.local.refusal import refusal_of
from logmq.storage.local.reserve import Reserve
from logmq.storage.local.unsynced_keys import UnsyncedKeys
from logmq.storage.moved_keys import FindMovedKeys
from logmq.storage.read_checks import wrong_read
from logmq.storage.statistics import LogStatistics, RecoveryStatistics, StoreStatistics
from logmq.storage.waiters import Waiters, Watcher, set_outcome
from logmq.wire.refusal_causes import BrokerReplaced
from logmq.wire.status import BackupStatistics

if TYPE_CHECKING:
    from logmq.storage.local.backup.source import Source


_log = logger(__name__)

_QUEUE_IS_FULL = "too many bytes are waiting for the disk (append_queue_size_bytes); retry later"


class LocalStore:
    """Logs in one directory. Created by `open`, inside a running event loop."""

    def __init__(
        self,
        files: Files,
        recovered: Recovered,
        config: Config,
        clock: Clock,
        executor: ThreadPool,
        on_failure: Callable[[BaseException], None],
        recovery_s: float = 0.0,
    ) -> None:
        self.report: RecoveryReport = recovered.report
        self.recovery = _recovery_statistics(recovered.report, recovery_s)
        self.log_id_max = recovered.log_id_max
        """No new log may have this id or a smaller one."""
        self.epochs = Epochs()
        self._files = files
        self._opened = recovered.opened
        self._logs = recovered.logs
        self._journal = recovered.journal
        self._checkpointer = recovered.checkpointer
        self._commits = Commits(recovered.logs, recovered.journal, recovered.checkpointer, clock, executor)
        self.metrics = self._commits.metrics
        self._config = config
        self._executor = executor
        self._backup_thread = ThreadPool(1, "logmq-backup")
        self._catch_up_threads = ThreadPool(WORK_THREADS, "logmq-catch-up")
        self._catch_up = CatchUpReads(self.metrics)
        self._on_failure = on_failure
        self._loop = asyncio.get_running_loop()
        self._waiting_bytes = 0
        self._waiting_calls = 0
        self._capacity: asyncio.Future[None] | None = None
        self._waiters = Waiters()
        self.unwatch = self._waiters.unwatch
        self._recent = RecentCommits()
        self._unsynced_keys: dict[PartitionLog, UnsyncedKeys] = {}
        self._adjust_dates: AdjustDates | None = None
        self._refusal_size = config.append_refusal_size
        self._gate = Gate(self.append, self._refusal_size // 2)
        self._recovered = recovered
        self._clock = clock
        self._failure: LogMQError | None = None
        self._closed = False
        self.refusal: str | None = None
        """While this is set, it is the reason why nothing is appended or trimmed."""
        self.backup_statistics: Callable[[], BackupStatistics | None] = lambda: None
        """Set by the continuous backup, if there is one."""
        self._committer = Committer(self._commits, config.sync, self)
        self.before_next_commit = self._committer.before_next_commit
        self._maintenance = LocalMaintenance(files, recovered, self._commits, config, clock, executor, self._job)
        self._maintenance.on_trimmed = self._wake
        self.key_storage = KeyFiles(files, self._opened, self._find, self._maintenance)

    @classmethod
    def open(
        cls,
        files: Files,
        specs: Iterable[LogSpec],
        config: Config,
        clock: Clock,
        on_failure: Callable[[BaseException], None],
        found: Collection[TopicPartition] = (),
    ) -> LocalStore:
        """Recover the directory, which blocks, and start the commit thread.

        `on_failure` is called on the loop when a sync has failed: nothing can be acknowledged any more, and the process
        should stop. `found` are the partitions that are known by their files alone.

        Raises: SyncFailed, OSError.
        """
        executor = ThreadPool(WORK_THREADS, "logmq-work")
        began = clock.monotonic()
        recovered = recover(
            files,
            specs,
            clock,
            executor,
            write_ahead=config.sync.name == "always",
            is_temporary=config.sync.is_temporary,
            found=found,
        )
        return cls(files, recovered, config, clock, executor, on_failure, clock.monotonic() - began)

    def enter_epoch(self, epochs: Epochs, topics: Iterable[TopicMetadata]) -> None:
        """Mark new batches with the current epoch, and tell the logs where they lost records. Before any append."""
        self.epochs = epochs
        self._commits.leader_epoch = epochs.current
        for topic in topics if epochs.loss.epoch else ():
            for partition in topic.partitions():
                if (end := epochs.end_of(epochs.loss.epoch - 1, topic, partition.index)) is not None:
                    self._logs[partition].producers.lost_from = end.offset

    # -- appending ---------------------------------------------------------------------------------------------------

    def append(self, appends: Sequence[Append], *, atomic: bool = False, at_once: bool = False) -> PendingCall:
        """Queue appends for the next commit, and return the call that gets their results once the commit has ended.

        The call fails at once if the store has failed or is closed, or if too many bytes are waiting for the disk.
        Appends to a topic whose logs are being switched are held back. `RecordStore.append` has the arguments and the
        promises.
        """
        if self._gate.topic is not None and (held := self._gate.hold(appends, atomic=atomic)) is not None:
            return held
        if self._adjust_dates is not None and (jumps := self._adjust_dates(appends)) is not None:
            self._maintenance.retention.allow_for(jumps)
        size = sum([len(append.data) for append in appends]) if len(appends) > 1 else len(appends[0].data)
        call = PendingCall(appends, size, atomic=atomic)
        if self._failure is not None or self._closed:
            call.complete([self._failure or Unavailable("the broker is stopping")] * len(appends))
        elif self.refusal is not None:
            call.complete([BrokerReplaced(self.refusal)] * len(appends))
        elif self._waiting_bytes >= self._refusal_size:
            call.complete([Throttled(_QUEUE_IS_FULL)] * len(appends))
        else:
            if (reserve := self._maintenance.reserve) is not None:
                call.refusals = reserve.refusals(appends, size, self._waiting_bytes)
            self._waiting_bytes += size
            self._waiting_calls += 1
            self._committer.submit(call, at_once=at_once)
        return call

    def request_commit(self, callback: Callable[[], None]) -> None:
        """Call `callback` in the next turn of the loop. A local commit does not linger, so waiting would delay it."""
        self._loop.call_soon(callback)

    def has_waiting_appends(self) -> bool:
        """Whether an append has been accepted that is not committed yet."""
        return self._waiting_calls > 0

    async def sync_acknowledged(self, partitions: Iterable[TopicPartition]) -> None:
        """Sync now if readers cannot see all records of these partitions because the sync interval has not passed."""
        if self._config.sync.interval_ms is None:
            return
        logs = filter(None, map(self._logs.get, partitions))
        if any(log.committed.offset < log.written_offset for log in logs):
            await self._job(self._commits.sync)

    def acknowledged_end(self, partition: TopicPartition) -> int:
        """With a sync interval, the offset after the last acknowledged record of a partition. Otherwise it is 0."""
        if self._config.sync.interval_ms is None or (log := self._logs.get(partition)) is None:
            return 0
        return max(log.written_offset, log.committed.offset)

    def may_have_unsynced(self, partition: TopicPartition, key: bytes) -> bool:
        """Whether the records that wait for the sync interval may include a key. Their commits now stay in memory."""
        if self._config.sync.interval_ms is None or (log := self._logs.get(partition)) is None:
            return False
        log.recent = self._recent
        if log.committed.offset >= log.written_offset:
            return False
        if log not in self._unsynced_keys:
            self._unsynced_keys[log] = UnsyncedKeys(log, self._recent)
        return self._unsynced_keys[log].may_include(key)

    def linger_left_s(self) -> float:
        """Always 0: a single broker does not wait for more appends before it commits."""
        return 0

    def backpressure(self) -> asyncio.Future[None] | None:
        """A future to wait for while `append_queue_size_bytes` or more are waiting for a commit; otherwise None."""
        if self._waiting_bytes < self._config.append_queue_size_bytes:
            return None
        if self._capacity is None:
            self._capacity = self._loop.create_future()
        return self._capacity

    async def _job[T](self, function: Callable[[], T]) -> T:
        """Run `function` on the commit thread. Raises: what it raises, Unavailable when the store has failed."""
        if self._failure is not None:
            raise self._failure
        return await self._committer.job(function)

    # -- called by the committer, on the loop ------------------------------------------------------------------------

    def committed(self, calls: list[PendingCall]) -> None:
        """Give the calls of a finished commit their results, wake readers and producers, and begin a due checkpoint."""
        if self._failure is not None:
            return  # `failed` has answered these calls
        self._waiting_calls -= len(calls)
        for call in calls:
            self._waiting_bytes -= call.size
            call.complete(call.results)
        if awaited := self._waiters.partitions:
            for partition in {one.partition for call in calls for one in call.appends if one.partition in awaited}:
                self._wake(partition)
        if self._capacity is not None and self._waiting_bytes < self._config.append_queue_size_bytes:
            capacity = self._capacity
            self._capacity = None
            set_outcome(capacity, None, None)
        if self._journal.retired or self._journal.commit - self._checkpointer.last_commit > CHECKPOINT_COMMITS_MAX:
            self._maintenance.begin_checkpoint()

    def synced(self) -> None:
        """Wake all waiting readers, since a sync may have made more records visible."""
        self._unsynced_keys.clear()
        for partition in self._waiters:
            self._wake(partition)

    def failed(self, error: BaseException, items: list[Item]) -> None:
        """Fail these items and all waiting readers after an error of the committer.

        Nothing is acknowledged from here on.
        """
        first = self._failure is None
        self._failure = self._failure or Unavailable(f"the broker no longer accepts messages: {error}")
        self._waiting_calls = self._waiting_bytes = 0
        for item in items:
            fail(item, self._failure)
        for partition in self._waiters:
            self._waiters.fail(partition, self._failure)
        if self._capacity is not None:
            capacity = self._capacity
            self._capacity = None
            set_outcome(capacity, None, None)
        if first:
            self._maintenance.stop()
            self._on_failure(error)

    def _wake(self, partition: TopicPartition) -> None:
        """Wake the readers that wait for a partition to grow, or fail them if the partition has been dropped."""
        log = self._logs.get(partition)
        if log is None:
            self._waiters.fail(partition, UnknownPartition(partition.topic, partition.index, 0))
        else:
            self._waiters.wake(partition, log.stable_end, log.committed.offset)

    # -- reading -----------------------------------------------------------------------------------------------------

    def _find(self, partition: TopicPartition) -> PartitionLog:
        """The log of a partition. Raises: UnknownTopic, UnknownPartition."""
        log = self._logs.get(partition)
        if log is not None:
            return log
        if TopicPartition(partition.topic, 0) not in self._logs:
            raise UnknownTopic(partition.topic)

        logs = self._logs.copy()  # another thread may be creating or dropping the topic
        if partition in logs:
            return logs[partition]
        count = sum([other.topic == partition.topic for other in logs])
        raise UnknownPartition(partition.topic, partition.index, count) if count else UnknownTopic(partition.topic)

    def read_nowait(
        self, partition: TopicPartition, offset: int, size_max: int, *, uncommitted: bool = False
    ) -> Chunk | None:
        """Read records from the recent commits in memory, or from the page cache; None if the disk would be needed."""
        log = self._find(partition)
        chunk = log.read_recent(offset, size_max, uncommitted=uncommitted)
        if chunk is None:
            is_catching_up = _is_catching_up(log, offset, size_max)
            if is_catching_up and self._catch_up.is_contended():
                return None  # even asking the page cache makes the kernel read what is missing
            try:
                chunk = log.replacements.read_nowait(
                    lambda: gaps.read(self._find(partition), offset, size_max, may_wait=False, uncommitted=uncommitted)
                )
            except IndexDamaged, OSError:
                return None  # `read` handles it
            except WrongEntry as wrong:
                raise wrong_read(partition, *wrong.args) from None
            if is_catching_up and chunk is not None:  # the kernel has read ahead
                _advance_cold_offset(log, chunk, log.stable_end)
        if chunk is not None:
            self.metrics.reads += 1
            self.metrics.read_bytes += len(chunk.data)
        return chunk

    async def read(self, partition: TopicPartition, offset: int, size_max: int, *, uncommitted: bool = False) -> Chunk:
        """Read about `size_max` bytes of records from `offset` on, on a thread.

        A large read of a backlog waits for its turn on the catch-up threads. Raises: as `RecordStore.read`.
        """
        log = self._find(partition)
        end = log.stable_end
        read = partial(gaps.read, offset=offset, size_max=size_max, may_wait=True, uncommitted=uncommitted)
        try:
            if _is_catching_up(log, offset, size_max):
                async with self._catch_up.turn():
                    if self._closed:
                        raise Unavailable("the broker is stopping")
                    chunk = await self._read_in_thread(self._catch_up_threads, partition, read)
            else:
                chunk = await self._read_in_thread(self._executor, partition, read)
        except WrongEntry as wrong:
            raise wrong_read(partition, *wrong.args) from None
        assert chunk is not None

        if size_max >= CATCH_UP_SIZE_MIN:
            _advance_cold_offset(log, chunk, end)
        self.metrics.reads += 1
        self.metrics.cold_reads += 1
        self.metrics.read_bytes += len(chunk.data)
        return chunk

    async def _read_in_thread[T](
        self, threads: ThreadPool, partition: TopicPartition, read: Callable[[PartitionLog], T]
    ) -> T:
        """Call `read` with a partition's log on a thread. If the log's index is damaged, repair it and read again.

        Raises: what `read` raises; Unavailable, for an OSError.
        """
        consult = partial(self._read_current, partition, read)
        try:
            return await self._loop.run_in_executor(threads, consult)
        except IndexDamaged as error:
            _log.warning("repairing an index", extra={"partition": str(partition), "reason": str(error)})
            await self._maintenance.repair(self._find(partition))
        except OSError as error:
            raise _unreadable(partition, error) from error
        try:
            return await self._loop.run_in_executor(threads, consult)
        except OSError as error:
            raise _unreadable(partition, error) from error

    def _read_current[T](self, partition: TopicPartition, read: Callable[[PartitionLog], T]) -> T:
        """Call `read` with a partition's log, and repeat that if the log was converted or dropped meanwhile.

        The result would be unreliable then, since another log may have taken the names of the files.
        """
        while True:
            log = self._find(partition)
            first_segment = log.segments[0]  # if it is deleted, the read may fail for lack of a file
            try:
                found = log.replacements.read(partial(read, log))
            except Exception:
                if self._logs.get(partition) is log and log.segments[0] is first_segment:
                    raise
            else:
                if self._logs.get(partition) is log:
                    return found

    async def wait_any(
        self, offsets: Mapping[TopicPartition, int], timeout_s: float | None, *, uncommitted: bool = False
    ) -> bool:
        """Wait until one of the partitions has grown beyond its offset. Returns False if `timeout_s` runs out first."""
        for partition, offset in offsets.items():
            log = self._find(partition)
            if log.committed.offset > offset and (uncommitted or log.stable_end > offset):
                return True
            log.recent = self._recent
        if self._failure is not None:
            raise self._failure
        return await self._waiters.wait_any(offsets, timeout_s, uncommitted=uncommitted)

    def watch(self, partition: TopicPartition, watcher: Watcher) -> None:
        """Call `watcher` whenever readers may see more of a partition, whose recent commits then stay in memory."""
        if (log := self._logs.get(partition)) is not None:
            log.recent = self._recent
        self._waiters.watch(partition, watcher)

    def bounds(self, partition: TopicPartition) -> Bounds:
        """The readable range of a partition. Raises: UnknownTopic, UnknownPartition."""
        log = self._logs.get(partition) or self._find(partition)  # every response to a producer needs it
        return log.bounds()

    def statistics(self, partition: TopicPartition) -> LogStatistics:
        """The partition's current size, its number of segments, and the time of its last append."""
        log = self._find(partition)
        size = log.size()
        last_append_ms = log.last_append_ms or None
        has_transactions = log.transactions is not None
        appended_size = size + log.freed_size
        return LogStatistics(
            size, len(log.segments), last_append_ms, appended_size, has_transactions, log.was_compacted
        )

    def store_statistics(self) -> StoreStatistics:
        """How much the logs and the journal hold, how much is waiting, and how much room the disk has."""
        reserve = self._maintenance.reserve
        return StoreStatistics(
            waiting_bytes=self._waiting_bytes,
            waiting_calls=self._waiting_calls,
            log_size=sum([log.size() for log in list(self._logs.values())]),
            open_file_count=len(self._opened),
            journal_file_count=self._journal.file_count,
            journal_size=self._journal.size,
            disk_free_size=self._files.free_size(),
            disk_size=self._files.disk_size(),
            backup=self.backup_statistics(),
            disk_reserve_size=0 if reserve is None else reserve.size,
            disk_room_size=-1 if reserve is None else max(0, reserve.room),
        )

    @property
    def failure(self) -> LogMQError | None:
        """Why nothing can be appended until the broker is restarted; None while all is well."""
        return self._failure

    @property
    def is_synced(self) -> bool:
        """Whether everything that was acknowledged is on disk. Only reliable after `close`."""
        return not self._commits.unsynced

    async def read_around(self, partition: TopicPartition, offset: int, size_max: int) -> Chunk:
        """Read the whole batches from `offset` on, including uncommitted ones.

        Only whole batches have checksums here.
        """
        chunk = self.read_nowait(partition, offset, size_max, uncommitted=True)
        return chunk or await self.read(partition, offset, size_max, uncommitted=True)

    @property
    def is_remote(self) -> bool:
        """False: reads never wait for a network."""
        return False

    async def prefetch(self, reads: Sequence[PlannedRead], size_max: int) -> int:
        """Load nothing, and count all reads as dealt with. A local disk answers too quickly for it to matter."""
        return len(reads)

    async def find_timestamp(self, partition: TopicPartition, timestamp_ms: int) -> int:
        """Look up in the index, on a thread, the offset of the first record with this time or a later one."""
        return await self._read_in_thread(self._executor, partition, lambda log: log.find_timestamp(timestamp_ms))

    async def overview(self) -> None:
        """None: a single broker has no cluster to describe."""

    def date_appends_with(self, adjust: AdjustDates) -> None:
        """Pass all appends to `adjust` before they are stored, which may change their `timestamp_ms`."""
        self._adjust_dates = adjust

    def hold_back(self, held_from: HeldFrom) -> None:
        """Let retention and compaction leave the records alone that `held_from` names."""
        self._maintenance.held_by_queues = held_from

    def reserve_space_for(self, count_work: Callable[[], PendingWork]) -> None:
        """From now on, refuse messages that would leave the disk without space for this work, and for offsets.

        This does nothing if the file system does not tell its size.
        """
        if not self._files.disk_size():
            return  # the file system does not tell
        reserve = Reserve(
            self._files,
            self._logs,
            self.metrics.problems,
            count_work,
            self._maintenance.is_copying,
            is_enabled=self._config.disk_reserve,
        )
        reserve.check()
        self._maintenance.reserve = reserve
        self._commits.segment_limits = reserve.segment_limits

    def find_moved_keys_with(self, find: FindMovedKeys) -> None:
        """Let compaction ask `find` about a log's keys in other partitions."""
        self._maintenance.find_moved_keys = find

    def suspend_deletion(self, is_suspended: Callable[[], bool]) -> None:
        """Let retention and compaction leave all records alone while this is true. Any thread may call it."""
        self._maintenance.is_deletion_suspended = is_suspended

    def leads(self, partition: TopicPartition) -> bool:
        """Whether the partition exists, since a single broker leads every partition."""
        return partition in self._logs

    def on_led(self, callback: Led) -> None:
        """Ignore the callback, since the partitions of a single broker never change their leader."""

    # -- creating, trimming, dropping ----------------------------------------------------------------------------------

    async def create(self, specs: Iterable[LogSpec]) -> None:
        """Create empty logs on the commit thread, and let retention watch them. They are durable once this returns."""
        new_specs = list(specs)
        await self._job(lambda: self._create(new_specs))
        self._maintenance.retention.watch(
            [log for spec in new_specs if (log := self._logs.get(spec.partition)) is not None]
        )

    def _create(self, specs: list[LogSpec]) -> None:
        created: list[PartitionLog] = []
        empty: list[str] = []
        """Files that are not in use if this fails."""
        try:
            for spec in specs:
                name = log_name(spec.partition, 0)
                if self._opened.create(name).size():  # a file that belongs to no topic: never append to it
                    raise FileExistsError(errno.EEXIST, f"{name} is in the way: move it out of the data directory")
                empty += [name, index_name(spec.partition, 0)]
                segment = create_segment(self._opened, spec, 0)
                created.append(PartitionLog(self._files, self._opened, spec, LogState((segment,), 0, segment.origin())))
        except OSError as error:
            with suppress(OSError):
                self._delete_unused(empty, specs[0].partition.topic)
            reason = f"the topic's files cannot be created: {error.strerror}"
            raise refusal_of(error) or RetriableError(reason) from error
        # Without records it does not matter if a power cut takes the files: the next start creates them again.
        self._files.sync_names_later()
        self._logs.update({log.spec.partition: log for log in created})

    def _delete_unused(self, empty: list[str], topic: str) -> None:
        """Delete the files of a topic that cannot be created, or the next start would take them for one."""
        try:
            for name in empty:
                self._opened.delete(name)
        except OSError as error:
            self._maintenance.finish_drop_later(topic, error)
        self._files.sync_names_later()

    async def configure(self, specs: Iterable[LogSpec]) -> None:
        """Apply changed settings to existing logs, and let retention look at them again."""
        for spec in specs:
            log = self._find(spec.partition)
            log.spec = spec
            self._maintenance.retention.watch([log])

    async def switch_logs(self, topic: TopicMetadata, switched: Switched) -> None:
        """Complete the copies of a topic that is being converted, and replace all its logs by them."""
        from logmq.storage.local.switching import Switch  # noqa: PLC0415 - few brokers ever need it

        switch = Switch(topic, self._files, self._recovered, self._commits, self._maintenance, self._clock)
        await switch.run(self, self._gate, switched)

    async def drop(self, partitions: Iterable[TopicPartition]) -> None:
        """Delete the files of these logs between two checkpoints, and wake their readers.

        If a file cannot be deleted, maintenance finishes the drop later.
        """
        logs = [self._find(partition) for partition in partitions]

        def drop() -> None:
            for log in logs:
                self._logs.pop(log.spec.partition, None)
                log.dirty.clear()
            self._journal.mark_for_erasure()
            for log in logs:
                for segment in log.segments:
                    segment.delete()
                self._delete_torn_files(log.spec.partition)
            self._files.sync_names()

        try:
            await self._maintenance.between_checkpoints(drop)
        except OSError as error:
            self._maintenance.finish_drop_later(logs[0].spec.partition.topic, error)
        for log in logs:
            self._wake(log.spec.partition)

    def _delete_torn_files(self, partition: TopicPartition) -> None:
        for names in (self.report.torn_files, self.report.set_aside):
            for name in list(names):
                parsed = parse_segment(name)
                if parsed is not None and parsed.stored == stored_partition(partition):
                    self._opened.delete(name)
                    del names[name]

    def finish_drops_of(self, meta: SqliteMeta) -> None:
        """Let `maintain` finish what `meta` has marked as being dropped, if it could not be removed at once."""
        self._maintenance.meta = meta

    def undecided(self, partition: TopicPartition) -> Mapping[int, int]:
        """The first offset of each undecided transaction in a partition, by producer id."""
        transactions = self._find(partition).transactions
        return {} if transactions is None else transactions.first_offsets()

    def aborted(self, partition: TopicPartition, offset: int, end: int) -> list[Aborted]:
        """The aborted transactions with records in `[offset, end)` of a partition."""
        transactions = self._find(partition).transactions
        if transactions is None:
            return []
        return transactions.aborted_in(offset, end)

    async def producers(self, partition: TopicPartition) -> list[ActiveProducer]:
        """The idempotent producers that the partition remembers, read on the commit thread."""
        log = self._find(partition)
        return await self._job(log.producers.active)

    async def trim(self, partition: TopicPartition, offset: int) -> int:
        """Delete the records before `offset`, at most up to the committed end. Returns the new log start offset."""
        await self._gate.wait_until_open(partition.topic)
        if self.refusal is not None:
            raise BrokerReplaced(self.refusal)
        log = self._find(partition)
        await self._maintenance.trim(log, min(offset, log.committed.offset))
        return log.log_start_offset

    async def skip_to(self, partition: TopicPartition, offset: int) -> None:
        """Let a copied log continue at `offset`, unless it reaches that already. A checkpoint makes that durable."""
        log = self._find(partition)

        def skip() -> None:
            self._commits.sync()
            if offset > log.tail.offset:
                log.skip_to(offset)
                log.publish()
                self._checkpointer.run()

        await self._run_unjournaled(skip)

    async def remember(self, partition: TopicPartition, batches: Sequence[tuple[ProducerBatch, Appended]]) -> None:
        """Record that idempotent producers have appended these batches, which the log already holds.

        A checkpoint makes that durable.
        """
        log = self._find(partition)

        def remember() -> None:
            self._commits.sync()
            for batch, appended in batches:
                log.producers.add(batch, appended)
            log.publish()
            self._checkpointer.run()

        await self._run_unjournaled(remember)

    async def _run_unjournaled(self, change: Callable[[], None]) -> None:
        """Run a change that the journal does not record, so it must end with a checkpoint."""
        try:
            await self._maintenance.between_checkpoints(change)
        except OSError as error:
            raise refusal_of(error) or RetriableError(f"the change cannot be written: {error.strerror}") from error

    # -- backups -----------------------------------------------------------------------------------------------------

    def backup_source(self) -> Source:
        """What a backup reads. Call `finish_drops_of` first."""
        from logmq.storage.local.backup.source import Source  # noqa: PLC0415 - only a backup loads it

        meta = self._maintenance.meta
        assert meta is not None
        return Source(self._commits, self._maintenance, self._gate, meta, self._clock, self._backup_thread)

    def backup_objects(self, generation: int) -> AsyncGenerator[tuple[str, Sequence[Octets]]]:
        """The names and contents of the objects of a one-off backup, in the order in which they must be written."""
        from logmq.storage.local.backup.copy import copy_objects  # noqa: PLC0415

        return copy_objects(self.backup_source(), generation)

    # -- living and ending -------------------------------------------------------------------------------------------

    async def maintain(self) -> None:
        """Do the background work that is due, such as retention and checkpoints. Call this every second or so."""
        await self._maintenance.maintain()

    async def close(self) -> None:
        """Stop the background work, commit what is waiting, and end the threads. Waiting readers get Unavailable."""
        if self._closed:
            return
        self._closed = True
        await self._maintenance.close()
        self._failure = self._failure or Unavailable("the broker is stopping")
        await self._committer.close()
        self._executor.shutdown()
        self._catch_up_threads.shutdown()
        self._backup_thread.shutdown()
        for partition in self._waiters:
            self._waiters.fail(partition, Unavailable("the broker is stopping"))


def _is_catching_up(log: PartitionLog, offset: int, size_max: int) -> bool:
    """Whether a read counts as catching up: it is large, and in a part of the log that is expected to be on disk."""
    return offset <= log.cold_offset and size_max >= CATCH_UP_SIZE_MIN


def _advance_cold_offset(log: PartitionLog, chunk: Chunk, end: int) -> None:
    """Expect that what follows a cold chunk is cold too, unless its reader has reached the offset `end`."""
    if log.cold_offset < chunk.next_offset < end:
        log.cold_offset = chunk.next_offset


def _unreadable(partition: TopicPartition, error: OSError) -> Unavailable:
    """The error for a reader whose read of a partition's files has failed."""
    return Unavailable(f"reading {partition} failed: {error.strerror}")


def _recovery_statistics(report: RecoveryReport, seconds: float) -> RecoveryStatistics:
    return RecoveryStatistics(
        seconds=seconds,
        replayed_commits=report.replayed_commits,
        undone_commits=report.undone_commits,
        missing_commits=len(report.missing_commits),
        cut_bytes=sum(report.cut_bytes.values()),
        damaged_ranges=len(report.damaged) + len(report.missing),
        repaired_indexes=len(report.repaired_indexes),
        found_bytes=sum(report.found_bytes.values()),
        set_aside_bytes=sum([*report.torn_files.values(), *report.set_aside.values()]),
        unreadable=tuple(
            [(one.partition, one.first_offset, one.next_offset) for one in report.damaged + report.missing]
        ),
    )
