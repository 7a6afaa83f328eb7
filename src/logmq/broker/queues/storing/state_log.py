"""The log of the queues in one partition of `__share_group_state`.

Unlike a `Table`, queues change their memory first and are stored afterwards, since two workers must never get the same
job while a write is in progress. The log is therefore always a prefix of what has happened, and any prefix is a correct
state: it lacks only acknowledgements that were not confirmed, and jobs that will be read from their topic again.

    SnapshotStart | Created, changes ... | SnapshotEnd | change | change | Created | change ...

A snapshot is written while the queues keep changing. Each queue is in it as it was when its turn came, and the changes
since then come before the end, so that all queues are of one moment. After a failed write, the log continues with a
snapshot. After damage, the rows up to the next snapshot are ignored. Rows have results, errors and deduplication ids,
so even a short log gets a snapshot after some minutes.

Unreadable rows may come back. Until they do, or the operator gives them up, snapshots are provisional: the rows before
them are kept, and a later load merges the two states (merging.py).

A row is *pending* until a write takes it. The *weight* of rows estimates how long they take to load.
"""

import asyncio
from bisect import bisect_right
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from itertools import accumulate

import msgspec

from logmq.broker.queues.state.changes import Change, Created, Deleted, Finished, Locked, Tagged, Untagged
from logmq.broker.queues.state.state import QueueState
from logmq.broker.queues.storing.merging import merge_states
from logmq.broker.queues.storing.rows import Scanned, changes_in, row_of
from logmq.broker.queues.storing.snapshots import snapshot_of
from logmq.broker.queues.storing.unstored_ends import UnstoredEnds
from logmq.broker.tables.table import read_rows
from logmq.diagnostics.callbacks import call_each
from logmq.diagnostics.log_relay import logger
from logmq.diagnostics.problems import ProblemKind
from logmq.errors import Damaged, LogMQError, Unavailable
from logmq.limits import KIB, MIB, QUEUE_LOG_SIZE_MIN, QUEUE_RETRY_S, QUEUE_WRITE_DELAY_S
from logmq.model import TopicPartition
from logmq.records import frames
from logmq.storage.calls import all_stored, wait_for_capacity
from logmq.storage.engine import Append, Appending, LogStore
from logmq.storage.waiters import set_outcome
from logmq.wire.jobs import JobId

_log = logger(__name__)


class SnapshotStart(msgspec.Struct, array_like=True, tag=20):
    """The rows up to `SnapshotEnd` replace everything before, unless it is provisional."""

    is_provisional: bool = False


class SnapshotEnd(msgspec.Struct, array_like=True, tag=21):
    """The snapshot is complete."""


Row = Created | Deleted | Tagged | Scanned | SnapshotStart | SnapshotEnd

_encode = msgspec.msgpack.Encoder().encode
decode_row = msgspec.msgpack.Decoder(Row).decode

type Stored = Callable[[LogMQError | None], None]
"""Called when changes are durable, or with the reason why they may not be."""

QUEUE_SHARING_DELAY_S = 0.005
"""How long an acknowledgement that holds up no backlog may wait for a commit that it can share."""
_CLOSED = "this broker no longer coordinates the group"
_APPEND_SIZE = 2 * MIB
_ROW_WEIGHT = 64
"""Loading a row takes as long as loading this many bytes of rows."""
_TURN_WEIGHT = 128 * KIB
"""What is loaded or encoded before other clients get their turn."""
_SNAPSHOT_FACTOR = 6
"""Changes take much longer to load than a snapshot of the same size, so the next one is due at a fraction of it."""


class StateLog:
    """Stores the changes of the queues of one partition, and loads them again. Not thread-safe."""

    def __init__(self, store: LogStore, partition: TopicPartition, write_size_max: int) -> None:
        """Make the state log of a partition that this broker leads. `store` must be this broker's own.

        If the changes for one write exceed `write_size_max` bytes, they take several commits.
        """
        self.queues: dict[int, QueueState] = {}
        """By their numbers."""
        self.damage: Damaged | None = None
        """Set if the state that was loaded is older than what had been stored."""
        self.gap: Damaged | None = None
        """The last unreadable range that has not been given up, even if a provisional snapshot follows it."""
        self._store = store
        self._partition = partition
        self._write_size_max = write_size_max
        self._loop = asyncio.get_running_loop()
        self._pending: list[bytes] = []
        self._waiting: list[Stored] = []
        """Callers that wait for the pending rows, or for the write in progress."""
        self._writing: list[Stored] | None = None
        """The callers whose rows are being written; None while nothing is."""
        self._pending_ends = UnstoredEnds()
        self._writing_ends = UnstoredEnds()
        self._is_write_due = False
        """Whether a write has to start as soon as possible."""
        self._will_join_commit = False
        """Whether the store will call `_join_commit` before its next commit."""
        self._writer: asyncio.Task[None] | None = None
        """The task of a slow write: of a snapshot, or of rows that need several commits or wait for capacity."""
        self._timer: asyncio.TimerHandle | None = None
        self._sharing_timer: asyncio.TimerHandle | None = None
        self._weight_since_snapshot = 0
        """The size of the rows since the last snapshot, with `_ROW_WEIGHT` for each."""
        self._snapshot_size = 0
        self._needs_snapshot = False
        """Whether the next write is a snapshot. No rows are kept meanwhile, since it will include their changes."""
        self._has_old_rows = False
        """Whether the log may have rows from before its last snapshot."""
        self._snapshot_id_count = 0
        """The deduplication ids that the queues had when the last snapshot began. They expire without a row."""
        self._queues_left_to_snapshot: set[int] = set()
        """The queues that the snapshot in progress has not reached. It will include their changes."""
        self._last_number = 0
        self._is_failing = False
        self.is_closed = False

    async def load(self) -> None:
        """Rebuild the queues from the log, and set `damage` and `gap` if rows are unreadable. Raises: Unavailable.

        A snapshot replaces the queues only once its end has been read. If rows that were unreadable are back, their
        state is merged with that of the provisional snapshot after them.


        `damage` stays set only if no complete snapshot follows the unreadable rows. `gap` also stays set if only
        provisional snapshots follow them.
        """
        # Rows are applied to `target`: the queues, or those of a snapshot until it is complete. None after damage.
        target: dict[int, QueueState] | None = self.queues
        restored: dict[int, QueueState] | None = None  # the state from before a provisional snapshot
        is_provisional = False
        weight_since_pause = 0
        async for data in read_rows(self._store, self._partition):
            if isinstance(data, Damaged):
                self.damage = self.gap = data
                target = None
                continue

            weight = len(data) + _ROW_WEIGHT
            self._weight_since_snapshot += weight
            weight_since_pause += weight
            if weight_since_pause >= _TURN_WEIGHT:
                weight_since_pause = 0
                await asyncio.sleep(0)

            row = decode_row(data)
            if isinstance(row, SnapshotStart):
                target = {}
                is_provisional = row.is_provisional
                self._weight_since_snapshot = 0
            elif target is None:  # after damage, rows are ignored up to the next snapshot
                continue
            elif isinstance(row, SnapshotEnd):
                if not is_provisional:
                    self.gap = None
                    restored = None
                elif self.gap is None and restored is None:  # the rows that it was written without are readable again
                    restored = self.queues
                self.queues = target
                self.damage = None
                self._snapshot_size = self._weight_since_snapshot
                self._weight_since_snapshot = 0
            else:
                _replay(target, row)

        self._needs_snapshot = target is not self.queues  # the log ends with damage, or within a snapshot
        self._has_old_rows = self._snapshot_size > 0  # a crash may have come between that snapshot and its trim

        if restored is not None:
            self.queues = await merge_states(restored, self.queues)
            self._needs_snapshot = True
            _log.info("rows of the queues' state are back", extra={"partition": str(self._partition)})

    def accept_loss(self) -> None:
        """Give the unreadable rows up, with a snapshot that is stored soon."""
        self.gap = None
        self.rewrite()

    def close(self) -> None:
        """Stop storing changes, and fail all callers that are waiting for a write."""
        self.is_closed = True
        for task_or_timer in (self._writer, self._timer, self._sharing_timer):
            if task_or_timer is not None:
                task_or_timer.cancel()
        callbacks = [*(self._writing or ()), *self._waiting]
        self._writing = []  # not None, so that no further write starts
        self._waiting = []
        call_each(callbacks, _not_stored(_CLOSED))

    # -- changing ------------------------------------------------------------------------------------------------------

    def next_number(self) -> int:
        """Return the number for a new queue. No number is used twice, as a deleted queue may still make a change."""
        if not self._last_number:  # the first call since the load
            self._last_number = max(self.queues, default=0)
        self._last_number += 1
        return self._last_number

    def change(self, change: Created | Deleted | Change) -> None:
        """Apply a change to a queue's state in memory, and add its rows to the next write.

        That write starts after `QUEUE_WRITE_DELAY_S`, or earlier if somebody waits for it with `flush` or
        `when_stored`.
        """
        if isinstance(change, (Created, Deleted)):
            encoded_rows = [_encode(change)]
            _apply(self.queues, change)
        else:
            state = self.queues.get(change.queue)  # None if the queue has been deleted
            row: Tagged | Scanned
            if isinstance(change, Untagged):
                row = row_of(change, state.cursor_of if state else _no_cursor)
            else:
                row = change
            if isinstance(row, Finished):
                encoded_rows = list(map(_encode, row.rows()))
            else:
                encoded_rows = [_encode(row)]

            if state is not None:
                # Note which jobs the row may end, so that `flush_end` waits for it. This needs the state before the
                # change.
                if not isinstance(row, Locked):  # a lock ends no job
                    self._pending_ends.note(state, row)
                state.apply(change)

        self._weight_since_snapshot += sum(map(len, encoded_rows)) + len(encoded_rows) * _ROW_WEIGHT
        # A snapshot that has yet to capture this queue will include the change, and then its rows are not needed.
        will_be_in_snapshot = self._needs_snapshot or change.queue in self._queues_left_to_snapshot
        if not will_be_in_snapshot:
            self._pending += encoded_rows
        if self._timer is None:
            self._write_soon()

    def rewrite(self) -> None:
        """Store a snapshot soon, because the state has been changed in a way for which there is no row."""
        self._needs_snapshot = True
        self._pending = []
        self._write_soon()

    def delete_old_rows(self, size_max: float) -> None:
        """Store a snapshot soon, so that the log's older rows, which may have users' data, can be deleted.

        This does nothing if rows are unreadable, if the last snapshot was larger than `size_max`, or if the log has
        only a snapshot that is still up to date.
        """
        if self.gap is not None or self._snapshot_size > size_max:
            return
        # Deduplication ids expire without a row, so the last snapshot may have some that should be gone.
        if self._weight_since_snapshot or self._has_old_rows or self._dedup_id_count() != self._snapshot_id_count:
            self.rewrite()

    def _dedup_id_count(self) -> int:
        """How many deduplication ids all queues of this log remember."""
        return sum([len(state.dedup_ids) for state in self.queues.values()])

    def _write_soon(self) -> None:
        """Make sure that the pending rows are written after `QUEUE_WRITE_DELAY_S`, even if nobody waits for them."""
        if self._timer is None and not self.is_closed:
            self._timer = self._loop.call_later(QUEUE_WRITE_DELAY_S, self._write_late)

    async def flush(self, *, may_wait: bool = False) -> None:
        """Wait until all changes so far are stored. Durability: as an append.

        With `may_wait`, the changes wait a moment for a commit that is made anyway. Raises: Unavailable: the changes
        are in force, but may be undone by a restart.
        """
        future: asyncio.Future[None] = self._loop.create_future()
        self.when_stored(partial(set_outcome, future, None), may_wait=may_wait)
        await future

    async def flush_end(self, queue: int, id: JobId) -> None:
        """Wait until the changes that have ended one job are stored. `queue` is the number of the job's queue.

        This is a whole `flush` if a pending row may have ended the job, if a snapshot is due, or if a slow write is in
        progress. If only the write in progress may have ended the job, this waits for that write alone. Otherwise it
        returns at once. Raises: as `flush`.
        """
        is_writing_slowly = self._writer is not None and not self._writer.done()
        if self.is_closed or self._needs_snapshot or is_writing_slowly or self._pending_ends.includes(queue, id):
            await self.flush()
        elif self._writing is not None and self._writing_ends.includes(queue, id):
            future: asyncio.Future[None] = self._loop.create_future()
            self._writing.append(partial(set_outcome, future, None))
            await future

    def when_stored(self, stored: Stored, *, may_wait: bool = False) -> None:
        """Call `stored` once all changes so far are durable: with None, or with the error if they could not be stored.

        With `may_wait`, the changes wait a moment for a commit that is made anyway.
        """
        if self.is_closed:
            stored(_not_stored(_CLOSED))
            return
        # If no further write is needed, only a write in progress can have unstored changes.
        if not (self._pending or self._needs_snapshot):
            if self._writing is None:
                stored(None)
            else:
                self._writing.append(stored)
            return

        self._waiting.append(stored)
        if not may_wait:
            self._request_write()
            return
        # Join the store's next commit, or request one after `QUEUE_SHARING_DELAY_S` if none has come.
        if not self._will_join_commit:
            self._will_join_commit = True
            self._store.before_next_commit(self._join_commit)
        if self._sharing_timer is None:
            self._sharing_timer = self._loop.call_later(QUEUE_SHARING_DELAY_S, self._stop_sharing)

    def _join_commit(self) -> None:
        """Add the pending rows to a commit that is about to be made anyway, if anybody is waiting for them."""
        self._will_join_commit = False
        if self._waiting:
            self._write(at_once=False)

    def _stop_sharing(self) -> None:
        """Stop waiting for a commit to share, and request one if anybody is still waiting."""
        self._sharing_timer = None
        if self._waiting:
            self._request_write()

    def _write_late(self) -> None:
        """Request a write, since the pending rows have waited for `QUEUE_WRITE_DELAY_S`."""
        self._timer = None
        self._request_write()

    def _request_write(self) -> None:
        """Mark a write as due, and request a commit for it. The write includes all changes until that commit.

        If another write is in progress, the commit is requested when that write ends.
        """
        if not self._is_write_due:
            self._is_write_due = True
            if self._writing is None:
                self._store.request_commit(self._write_if_due)

    def _write_if_due(self) -> None:
        """Write the pending rows now, unless another write has taken them since this one was requested."""
        if self._is_write_due:
            self._write(at_once=True)

    def _write(self, *, at_once: bool) -> None:
        """Start to store the pending rows, or a snapshot in their place if one is due.

        There is one write at a time, so that a failed write leaves no gap in the log. If another write is in progress,
        this only notes that the next one is due. `at_once` is passed to `LogStore.append`, and is False if the rows
        join a commit that is made anyway.
        """
        if self._writing is not None:
            self._is_write_due = True
            return

        # This write takes over the pending rows, the callers that wait for them, and the jobs that they may end.
        rows = self._pending
        self._writing = self._waiting
        self._pending = []
        self._waiting = []
        self._writing_ends = self._pending_ends
        self._pending_ends = UnstoredEnds()
        self._is_write_due = False

        is_log_long = self._weight_since_snapshot > max(QUEUE_LOG_SIZE_MIN, self._snapshot_size // _SNAPSHOT_FACTOR)
        # A snapshot shortens a long log, but not while rows are unreadable (`gap`), since the older rows are kept then.
        if self._needs_snapshot or (is_log_long and self.gap is None and not self._would_copy_results()):
            self._needs_snapshot = True  # so that no row is kept until the snapshot has begun
            self._writer = self._loop.create_task(self._write_slowly(rows=None))
        elif not rows:
            self._end_write(error=None)
        elif self._store.backpressure() is not None or sum(map(len, rows)) > self._write_size_max:
            self._writer = self._loop.create_task(self._write_slowly(rows))
        else:
            self._start_append(rows, at_once=at_once).add_done_callback(self._appended)

    def _would_copy_results(self) -> bool:
        """Whether a snapshot should wait, since it would mostly repeat large results that are about to be moved."""
        size = sum([state.unmoved_size for state in self.queues.values()])
        return (
            size > 2 * MIB and 3 * size > self._weight_since_snapshot
        )  # over a third of the rows since the last snapshot

    def _appended(self, appending: Appending) -> None:
        """End the write in progress with the result of its append."""
        (result,) = appending.result()
        self._end_write(result if isinstance(result, LogMQError) else None)

    async def _write_slowly(self, rows: list[bytes] | None) -> None:
        """Write rows once the store has capacity, or with None a snapshot. Then tell the callers that wait."""
        try:
            if rows is None:
                await self._write_snapshot()
            else:
                await self._write_in_pieces(rows)
        except LogMQError as error:
            self._end_write(error)
        else:
            self._end_write(None)

    async def _write_in_pieces(self, rows: list[bytes]) -> None:
        """Store rows in commits of about `write_size_max` bytes each, and remove them from the list as they are stored.

        That limits the memory in use: a commit is copied several times, and many large results can come at once.
        """
        while rows:
            cumulative_sizes = list(accumulate(map(len, rows)))
            count = max(1, bisect_right(cumulative_sizes, self._write_size_max))  # a row that is too large goes alone
            await self._append(rows[:count])
            del rows[:count]

    def _end_write(self, error: LogMQError | None) -> None:
        """End the write in progress. Allow the next write or recover from `error`, then tell the callers that wait."""
        if self.is_closed:
            return
        callbacks = self._writing or ()
        if error is None:
            self._is_failing = False
            self._allow_write()
        else:
            self._recover(error)
        call_each(callbacks, None if error is None else _not_stored(str(error)))

    def _recover(self, error: LogMQError) -> None:
        """After a failed write, drop the pending rows, plan a snapshot for after a pause, and report the problem.

        The log would lack the rows of the failed write, so it can continue only with a snapshot.
        """
        self._needs_snapshot = True
        self._pending = []
        self._writing = []  # not None, so that no write starts until `_allow_write`
        self._is_write_due = True
        self._loop.call_later(QUEUE_RETRY_S, self._allow_write)
        if not self._is_failing:
            self._is_failing = True
            _log.warning("cannot store the state of queues; retrying", extra={"reason": str(error)})
        self._store.metrics.problems.report(
            ProblemKind.MAINTENANCE,
            f"cannot store the state of queues: {error}",
            str(self._partition),
            tolerated=2,
            lasts=lambda: self._is_failing and not self.is_closed,
        )

    def _allow_write(self) -> None:
        """Note that no write is in progress, and request a commit if the next write is due."""
        if not self.is_closed:
            self._writing = None
            if self._is_write_due:
                self._store.request_commit(self._write_if_due)

    async def _write_snapshot(self) -> None:
        """Store the state of all queues in pieces, while the queues keep changing, and then trim the older rows.

        The older rows are kept if some of them are unreadable, since those may come back.
        """
        self._needs_snapshot = False
        self._weight_since_snapshot = 0
        self._snapshot_size = 0
        self._has_old_rows = True
        self._snapshot_id_count = self._dedup_id_count()
        self._queues_left_to_snapshot = set(self.queues)

        piece_offsets = []
        piece = []
        piece_weight = 0
        weight_since_pause = 0
        for row in self._snapshot():
            data = row if isinstance(row, bytes) else _encode(row)
            piece.append(data)
            weight = len(data) + _ROW_WEIGHT
            piece_weight += weight
            weight_since_pause += weight
            self._snapshot_size += weight

            if piece_weight >= _APPEND_SIZE or isinstance(row, SnapshotEnd):
                piece_offsets.append(await self._append(piece))
                piece = []
                piece_weight = 0
            elif weight_since_pause >= _TURN_WEIGHT:
                weight_since_pause = 0
                await asyncio.sleep(0)

        if self.gap is None:
            with suppress(LogMQError):  # if the trim fails, the next snapshot tries again
                await self._store.trim(self._partition, piece_offsets[0])  # up to the snapshot's start
                self._has_old_rows = False

    def _snapshot(self) -> Iterator[Row | bytes]:
        """Yield the rows of a snapshot. Each queue is captured only when the iteration reaches it.

        The changes that queues have made after being captured follow before the end, as encoded rows.
        """
        yield SnapshotStart(is_provisional=self.gap is not None)
        for number in sorted(self._queues_left_to_snapshot):
            self._queues_left_to_snapshot.remove(number)
            if number in self.queues:
                yield from snapshot_of(self.queues[number])

        # These changes bring all queues to the same moment. Otherwise the snapshot could have a job as released in a
        # queue that was captured late, and lack the end of the job that released it in a queue that was captured early.
        changes = self._pending
        self._pending = []
        yield from changes
        yield SnapshotEnd()

    async def _append(self, rows: list[bytes]) -> int:
        """Store rows, and return the offset of the first."""
        if self._store.backpressure() is not None:
            await wait_for_capacity(self._store)
        (place,) = all_stored(await self._start_append(rows, at_once=True))
        return place.first_offset

    def _start_append(self, rows: list[bytes], *, at_once: bool) -> Appending:
        """Encode rows as frames, and start to append them to the state log's partition."""
        data, starts = frames.encode(rows)
        # The offsets of a plain log count bytes, so each row's offset is its position in `data`.
        append = Append(self._partition, data, starts=starts, offsets=starts, offset_count=len(data))
        return self._store.append([append], at_once=at_once)


def _replay(queues: dict[int, QueueState], row: Created | Deleted | Tagged | Scanned) -> None:
    """Apply the changes in one stored row to the queues that are being loaded."""
    if isinstance(row, Scanned):
        for change in changes_in(row):
            _apply(queues, change)
    else:
        _apply(queues, row)


def _apply(queues: dict[int, QueueState], row: Created | Deleted | Change) -> None:
    """Create, delete or change a queue's state in memory. A change to a queue that does not exist is ignored."""
    if isinstance(row, Created):
        queues[row.queue] = QueueState(row)
    elif isinstance(row, Deleted):
        queues.pop(row.queue, None)
    elif (queue := queues.get(row.queue)) is not None:
        queue.apply(row)


def _no_cursor(_index: int) -> int:
    """Return 0 as the cursor of a deleted queue. The value does not matter, since loading ignores that queue's rows."""
    return 0


def _not_stored(reason: str) -> Unavailable:
    """The error for a change that is in force in memory, but could not be made durable."""
    return Unavailable(f"the change to the queue could not be stored, so a restart may undo it: {reason}")
