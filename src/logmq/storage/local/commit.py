"""Group commit: all appends that arrived while the disk was busy become durable by one sync.

Commit k:
  1. write one record to the journal, with the bytes (inline) or, for large ranges, only their checksum (span), and sync
     it: write-ahead logging;
  2. write the bytes to each touched log (page cache only);
  3. sync the log files that hold spans;
  4. let readers see the bytes; the callers may be answered.
So whatever a log has beyond the journal was written later, and is never taken for an unfinished commit. The sync of a
large commit can be started (`begin_sync`) and continue during steps 1 and 2 of the next.

With a sync interval, records are not synced in step 1. Commits are answered after step 2 and become visible with the
next sync.

Everything else runs on one thread and calls only the file layer, so that tests can drive it step by step.
"""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from concurrent.futures import Executor
from contextlib import suppress

from msgspec import Struct

from logmq.diagnostics.metrics import StorageMetrics
from logmq.errors import LogMQError, OutOfOrderSequence, RetriableError, Unavailable, UnknownPartition
from logmq.limits import INLINE_SIZE_MAX, SPAN_SIZE_MIN
from logmq.model import INTERNAL_TOPICS, Format, Octets, TopicPartition
from logmq.records.checksum import crc32c
from logmq.runtime.clock import SYSTEM_CLOCK, Clock
from logmq.storage.calls import AppendCall
from logmq.storage.conversion import fitted
from logmq.storage.engine import Append, Appended, AppendResult
from logmq.storage.guards import Guards
from logmq.storage.local.checkpointer import Checkpointer
from logmq.storage.local.files import File
from logmq.storage.local.journal import TOGETHER, Journal, PartKind, encode_part
from logmq.storage.local.log import PartitionLog, PlacedAppends
from logmq.storage.local.refusal import refusal_of
from logmq.storage.local.reserve import SegmentLimits
from logmq.storage.local.tail import LogEnd
from logmq.storage.producers import Before
from logmq.storage.transactions import LogTransactions

_INLINE, _SPAN, _VOID, _PLAIN = PartKind.INLINE, PartKind.SPAN, PartKind.VOID, Format.PLAIN
"""Module constants, because looking up a member of an enumeration takes longer than the rest of a test."""

type _Place = tuple[Append, AppendCall, int]
"""An append, its call, and its index in that call."""


class _LogAppends(Struct):
    """What a commit appends to one log."""

    log: PartitionLog
    guarded: bool
    """Whether some appends have guards, or the log is watched for those of later commits."""
    places: list[_Place] = []
    """All appends for the log, including those that are refused or were stored before."""
    producers_before: list[Before] = []
    """What was known of each idempotent producer before its batch was accepted."""
    accepted: list[tuple[AppendCall, int, Appended]] = []
    """The call and the index of each accepted append, and its result once it is written."""
    record_count: int = 0
    """How many records those have."""

    def fail(self, error: LogMQError) -> None:
        """Set this error as the result of every append for the log.

        That includes the appends that were left out as repetitions, since they may repeat an append that has failed.
        """
        for _, call, index in self.places:
            call.results[index] = error

    def restore_producers(self) -> None:
        """Undo what accepting the batches has changed in the log's state of producers, since they are not stored."""
        while self.producers_before:
            self.log.producers.restore(self.producers_before.pop())


type _Stored = tuple[_LogAppends, PlacedAppends]


class _RunningSync(Struct, frozen=True):
    """A sync that `begin_sync` has started."""

    commit: int
    """The last commit that it covers."""
    wait: Callable[[], None]


class Commits:
    """Writes appends to the journal and the logs, syncs them, and makes them visible. For one thread at a time."""

    def __init__(
        self,
        logs: dict[TopicPartition, PartitionLog],
        journal: Journal,
        checkpointer: Checkpointer,
        clock: Clock,
        executor: Executor | None = None,
    ) -> None:
        """`executor` syncs spans in parallel with the journal; without one they are synced one after another."""
        self.logs = logs
        self.journal = journal
        self.metrics = StorageMetrics()
        self.leader_epoch = 0
        """The epoch with which batches are marked."""
        self.segment_limits = SegmentLimits()
        self._checkpointer = checkpointer
        self._clock = clock
        self._executor = executor
        # Producers date the records of batches, so those say nothing about the broker's clock.
        dated_here = [log.last_append_ms for log in logs.values() if log.spec.format is Format.PLAIN]
        self._timestamp_ms = max(dated_here, default=0)
        self._spans: dict[str, File] = {}
        """Files to sync together with the journal."""
        self._ends: dict[PartitionLog, LogEnd] = {}
        """The ends of logs that have more than readers see."""
        self._running_sync: _RunningSync | None = None
        self._journal_s = 0.0
        """How long the last sync of the journal took."""
        self._transactions: dict[PartitionLog, LogTransactions] = {}
        """The transactions that readers of these logs do not know yet."""
        self._guards = Guards()
        self._durable = journal.commit
        """The last commit of which everything is durable, with its spans."""

    @property
    def unsynced(self) -> bool:
        """Whether any commit is not durable yet."""
        return self._durable < self.journal.commit

    def write(self, calls: Sequence[AppendCall]) -> None:
        """Write one commit to the journal and to the logs (steps 1 and 2). Afterwards each call has its results.

        A sync that was started continues meanwhile and has finished afterwards. Durability: none before `sync`.
        Raises: SyncFailed, OSError (not for a full disk), both final.
        """
        groups, size = self._by_log(calls)
        atomic = calls[0].atomic  # an atomic call always has a commit of its own

        try:
            self._reserve_journal_space(len(groups) + atomic, size)
        except OSError as error:
            refusal = _as_refusal(error)
            for group in groups:
                group.fail(refusal)
            return

        # Clocks may step back; the timestamps of a log never do, so that they can be searched.
        timestamp_ms = max(self._timestamp_ms, self._clock.now_ms())
        self._timestamp_ms = timestamp_ms

        # The journal names the offsets and positions, so they are assigned before anything is written.
        placed: list[_Stored] = []
        for group in groups:
            appends, size = self._accept(group, timestamp_ms)
            if not appends:
                continue
            is_table = group.log.spec.partition.topic in INTERNAL_TOPICS
            segment_size_max = self.segment_limits.table_size if is_table else self.segment_limits.topic_size
            try:
                if group.log.tail.end.position > segment_size_max:
                    group.log.roll()
                place = group.log.place(appends, size, timestamp_ms, self.leader_epoch)
            except OSError as error:
                group.restore_producers()
                group.fail(_as_refusal(error))
            else:
                placed.append((group, place))

        if atomic and any(map(_is_failure, calls[0].results)):
            self._undo(placed)
        elif placed and self._enter_into_journal(placed, timestamp_ms, atomic=atomic):
            self._write_to_logs(placed, timestamp_ms, atomic=atomic)

        # If one append of an atomic call has failed, none was stored.
        if atomic and (failure := next(filter(_is_failure, calls[0].results), None)) is not None:
            assert len(calls) == 1, "an atomic call has a commit of its own"
            calls[0].results = [failure] * len(calls[0].appends)

        if self._running_sync is not None:  # even if nothing was stored: a repeated batch may be in that commit
            self.wait_for_sync()

    def _by_log(self, calls: Sequence[AppendCall]) -> tuple[Collection[_LogAppends], int]:
        """Group the appends of these calls by log, in order. Returns the groups and the total size of the appends.

        An append for an unknown partition, or one that does not fit the log's format, gets its error here.
        """
        groups: dict[PartitionLog, _LogAppends] = {}
        size = 0
        for call in calls:
            call.results = [_NOT_YET] * len(call.appends)
            for index, given in enumerate(call.appends):
                log = self.logs.get(given.partition)
                if log is None:
                    call.results[index] = UnknownPartition(given.partition.topic, given.partition.index, 0)
                    continue
                append = fitted(given, log.spec.format, self._clock.now_ms)
                if isinstance(append, LogMQError):
                    call.results[index] = append
                    continue
                group = groups.get(log)
                if group is None:
                    group = groups[log] = _LogAppends(log, log.spec.log_id in self._guards.watched)
                group.places.append((append, call, index))
                size += len(append.data)
                if append.guard is not None:
                    group.guarded = True
        return groups.values(), size

    def _accept(self, group: _LogAppends, timestamp_ms: int) -> tuple[list[Append], int]:
        """Choose the appends that are to be stored in a log, and return them with their total size.

        An append that is a repetition, is out of order, was refused or fails its guard is left out, and gets its result
        here.
        """
        log = group.log
        offset = log.tail.end.offset
        appends = []
        size = 0
        for append, call, index in group.places:
            batch = append.producer
            known = None if batch is None else log.producers.check(batch)
            if known is None and append.guard is not None:
                known = self._guards.refusal(append.guard, log.spec.log_id, offset)
            # A batch is out of order if the one before it was refused too.
            if call.refusals is not None and (known is None or isinstance(known, OutOfOrderSequence)):
                known = call.refusals[index] or known
            if known is not None:
                call.results[index] = known
                continue

            appended = Appended(offset, offset + append.offset_count, timestamp_ms)
            if group.guarded:
                self._guards.note(append, log.spec.log_id, offset)
            if batch is not None:
                group.producers_before.append(log.producers.before(batch.producer_id))
                log.producers.add(batch, appended)

            group.accepted.append((call, index, appended))
            appends.append(append)
            size += len(append.data)
            offset += append.offset_count
            is_plain = log.spec.format is _PLAIN  # its offsets count bytes
            group.record_count += len(append.starts) if is_plain else append.offset_count
        return appends, size

    def _enter_into_journal(self, placed: Sequence[_Stored], timestamp_ms: int, *, atomic: bool) -> bool:
        """Write the commit's record to the journal (step 1). Returns False if there is no space."""
        parts, data = self._parts(placed)
        if atomic and len(placed) > 1:
            parts.append(TOGETHER)
        try:
            self.journal.append(timestamp_ms, parts, data, self._durable)
        except OSError as error:
            self._undo(placed)
            refusal = _as_refusal(error)
            for group, _ in placed:
                group.fail(refusal)
            return False
        if self.journal.write_ahead:
            self._sync_journal()
        self.metrics.commits += 1
        return True

    def _write_to_logs(self, placed: Sequence[_Stored], timestamp_ms: int, *, atomic: bool) -> None:
        """Write the appends to their logs (step 2), and give each append its result.

        If a log has no space, its appends fail, and a further record in the journal marks them as void.
        """
        failed: set[PartitionLog] = set()
        for group, place in placed:
            try:
                group.log.write(place)
            except OSError as error:
                group.fail(_as_refusal(error))
                failed.add(group.log)
        if failed:
            placed = self._without(failed, placed, timestamp_ms, atomic=atomic)
        for group, place in placed:
            log = group.log
            log.keep_recent(place)
            log.written_offset = place.after.offset
            self._ends[log] = place.after
            if group.producers_before and log.producers.transactions is not None:
                self._transactions[log] = log.producers.transactions

            for call, index, appended in group.accepted:
                call.results[index] = appended
            self.metrics.appends += len(group.accepted)
            self.metrics.records += group.record_count

    def _without(
        self, failed: Collection[PartitionLog], placed: Sequence[_Stored], timestamp_ms: int, *, atomic: bool
    ) -> list[_Stored]:
        """Take back the appends for the `failed` logs, which had no space, and return the appends that remain.

        An atomic commit is taken back as a whole.
        """
        if atomic:
            self._make_void(placed, timestamp_ms)
            return []
        self._make_void([(group, place) for group, place in placed if group.log in failed], timestamp_ms)
        return [(group, place) for group, place in placed if group.log not in failed]

    def _make_void(self, placed: Sequence[_Stored], timestamp_ms: int) -> None:
        """Mark appends of the last commit as void in the journal, durably, and remove them from their logs.

        No caller may have been told yet that they are stored. Raises: OSError, SyncFailed.
        """
        parts = []
        for group, place in placed:
            where = place.before
            parts.append(
                encode_part(group.log.spec.log_id, where.base_offset, where.position, where.offset, 0, 0, 0, _VOID)
            )
        self.journal.append(timestamp_ms, parts, [], self._durable)
        self.journal.sync()  # in any sync mode: the answers will say that nothing was stored
        self._undo(placed)

    def _parts(self, placed: Iterable[_Stored]) -> tuple[list[bytes], list[Octets]]:
        """Encode the journal's entry for each log of a commit. Returns the entries and the bytes that go inline.

        A large range becomes a span: the journal has only its checksum, and its log's file is noted for the next sync.
        """
        parts: list[bytes] = []
        inline: list[Octets] = []
        inline_size = 0
        for group, place in placed:
            before = place.before
            size = place.size
            crc = 0
            for buffer in place.buffers:
                crc = crc32c(buffer, crc)
            kind = _INLINE
            if size >= SPAN_SIZE_MIN or inline_size + size > INLINE_SIZE_MAX:
                kind = _SPAN
                self._spans[place.file.name] = place.file
                self.metrics.span_bytes += size
            else:
                inline += place.buffers
                inline_size += size
            log_id = group.log.spec.log_id
            offset_count = place.after.offset - before.offset
            parts.append(
                encode_part(log_id, before.base_offset, before.position, before.offset, offset_count, size, crc, kind)
            )
        self.metrics.inline_bytes += inline_size
        return parts, inline

    def _undo(self, placed: Iterable[_Stored]) -> None:
        """Put logs and their producers back into their state before the commit. Raises: OSError."""
        for group, place in placed:
            group.log.undo(place)
            group.restore_producers()

    def trim(self, log: PartitionLog, offset: int) -> None:
        """Record in the journal that a log now begins at `offset`. Durability: none before `sync`.

        All earlier commits are made durable first: if recovery finds a trim, it need not check the records before it,
        whose files may have been deleted. Raises: OSError, SyncFailed.
        """
        self._reserve_journal_space(1, 0)
        self.sync()
        part = encode_part(log.spec.log_id, 0, 0, offset, 0, 0, 0, PartKind.TRIM)
        self.journal.append(self._clock.now_ms(), [part], [], self._durable)

    def roll(self, log: PartitionLog) -> None:
        """Close a log's last segment and begin a new one. Raises: OSError, as if nothing had happened; SyncFailed."""
        self.sync()
        log.roll()
        log.publish()

    def leave_journal_file(self) -> None:
        """Continue in another journal file if this one is to be erased. Raises: OSError, SyncFailed."""
        self.sync()
        self.journal.leave_marked()

    def erase_journal(self) -> None:
        """Erase the journal files that may have deleted records, after a checkpoint if one is needed.

        No other checkpoint may be in progress. Raises: OSError, SyncFailed.
        """
        if self.journal.needs_erasure:
            self.sync()
            if self._checkpointer.due or self.journal.retired:
                self._checkpointer.run()
            self.journal.erase_marked()

    def sync(self) -> None:
        """Make everything written durable and visible: steps 3 and 4. Raises: SyncFailed, which is final."""
        if self._running_sync is not None:
            self.wait_for_sync()
        if self._durable < self.journal.commit:
            if self.journal.synced < self.journal.commit:
                self._sync_journal()
            self._sync_spans(self._spans, self._journal_s)
            self._spans.clear()
            self._durable = self.journal.commit
        self.publish()

    def begin_sync(self, done: Callable[[BaseException | None], None]) -> None:
        """Start to make everything written durable and visible in the background, so that the next `write` can overlap.

        `done` is called by another thread once everything is durable and visible, or with the error that
        `wait_for_sync` will raise. Without an executor all of this happens in `wait_for_sync`.
        """
        if self.journal.synced < self.journal.commit:
            self._sync_journal()

        # The sync takes these over, since the next commit collects its own meanwhile.
        spans = self._spans
        ends = self._ends
        commit = self.journal.commit
        journal_s = self._journal_s
        transactions = self._transactions
        self._spans = {}
        self._ends = {}
        self._transactions = {}

        def sync() -> None:
            """Sync the files with this commit's spans, let readers see the commit, and call `done`."""
            try:
                self._sync_spans(spans, journal_s)
                _publish(ends, transactions)
            except BaseException as error:
                done(error)
                raise
            done(None)

        if self._executor is None:
            wait = sync  # without a thread, whoever waits does the work
        else:
            wait = self._executor.submit(sync).result
        self._running_sync = _RunningSync(commit, wait)

    def wait_for_sync(self) -> None:
        """Wait for the sync that `begin_sync` has started, if any. Raises: SyncFailed, which is final."""
        running = self._running_sync
        if running is None:
            return
        self._running_sync = None
        running.wait()
        self._durable = running.commit

    def _sync_journal(self) -> None:
        """Make the journal durable, and note how long that took. Raises: SyncFailed, which is final."""
        began = SYSTEM_CLOCK.monotonic()
        self.journal.sync()
        self._journal_s = SYSTEM_CLOCK.monotonic() - began

    def _sync_spans(self, spans: Mapping[str, File], journal_s: float) -> None:
        """Sync the logs' own files. `journal_s` is how long the sync of the journal took for these commits."""
        took_s = journal_s
        if spans:
            began = SYSTEM_CLOCK.monotonic()
            if self._executor is None or len(spans) < 2:
                for file in spans.values():
                    file.sync()
            else:
                for sync in [self._executor.submit(file.sync) for file in spans.values()]:
                    sync.result()
            took_s += SYSTEM_CLOCK.monotonic() - began
        self._checkpointer.check()
        self.metrics.sync_seconds.observe(took_s)

    def publish(self) -> None:
        """Let readers see everything written, whether it is durable or not: the sync mode decides that."""
        _publish(self._ends, self._transactions)
        self._ends.clear()
        self._transactions.clear()

    def _reserve_journal_space(self, part_count: int, data_size: int) -> None:
        """Make sure that the journal has room for a record with `part_count` parts and `data_size` bytes of data.

        If the journal's file is full, the journal continues in a free file. If no file is free, a checkpoint frees one.
        """
        if self.journal.begin_later is not None:
            self._checkpointer.run()
            self.journal.begin_later()
            self.journal.begin_later = None
        if self.journal.has_space(part_count, data_size if data_size < INLINE_SIZE_MAX else INLINE_SIZE_MAX):
            return
        self.sync()
        if self.journal.roll():
            return
        with suppress(OSError):  # there may be space again by now
            self._checkpointer.finish_running()
        if not self.journal.roll():
            self._checkpointer.run()
            if not self.journal.roll():
                self.journal.restart()


def _publish(ends: Mapping[PartitionLog, LogEnd], transactions: Mapping[PartitionLog, LogTransactions]) -> None:
    """Let readers see each log up to its new end, together with the transactions that it now has."""
    for log, known in transactions.items():
        log.transactions = known  # first, so that nobody reads records without knowing that they are undecided
    for log, end in ends.items():
        log.committed = end


_NOT_YET = Unavailable("the append was not carried out")


def _is_failure(result: AppendResult) -> bool:
    """Whether an append has failed. The placeholder of an append that has no result yet does not count."""
    return isinstance(result, LogMQError) and result is not _NOT_YET


def _as_refusal(error: OSError) -> RetriableError:
    """Turn an error of the disk into the retriable error that the unwritten appends get as their result.

    Raises: OSError: the error itself, if it is final.
    """
    refusal = refusal_of(error)
    if refusal is None:
        raise error
    return refusal
