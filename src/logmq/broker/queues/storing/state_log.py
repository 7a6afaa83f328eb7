"""The log of the queues in one partition of `__share_group_state`.

Unlike a `Table`, queues change their memory first and are stored afterwards, since two workers must never get the same
job while a write is in progress. The log is therefore always a prefix of what has happened, and any prefix is a correct
state: it lacks only acknowledgements that were not confirmed, and jobs that will be read from their topic again.

A snapshot replaces the rows before it (log_format.py). It is *interleaved* with the changes, so that nobody waits for
it. If the log lacks a change, as after a failed write, later changes cannot be added to it. The log then continues with
an *exclusive* snapshot, for which they wait. Rows have results, errors and deduplication ids, so even a short log gets
a snapshot after some minutes.

A *gap* here is a range of unreadable rows, not of unread messages. Such rows may come back. Until they do, or the
operator gives them up, snapshots are *provisional*: the rows before them are kept, and a later load merges the two
states (merging.py).

A row is *pending* until a write takes it. The *weight* of rows estimates how long they take to load.
"""

import asyncio
from bisect import bisect_right
from collections.abc import Awaitable, Callable, Iterable, Iterator
from functools import partial
from itertools import accumulate

import msgspec

from logmq.broker.queues.state.changes import Change, Created, Deleted, Finished, Locked, Tagged, Untagged
from logmq.broker.queues.state.state import QueueState
from logmq.broker.queues.storing.log_format import (
    ROW_WEIGHT,
    InterleavedStart,
    QueueRow,
    Row,
    SnapshotEnd,
    SnapshotStart,
    negated,
)
from logmq.broker.queues.storing.merging import merge_states
from logmq.broker.queues.storing.replay import Replay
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
from logmq.storage.engine import Append, Appended, Appending, LogStore
from logmq.storage.waiters import set_outcome
from logmq.wire.jobs import JobId

_log = logger(__name__)

_encode = msgspec.msgpack.Encoder().encode

type Stored = Callable[[LogMQError | None], None]
"""Called when changes are durable, or with the reason why they may not be."""

QUEUE_SHARING_DELAY_S = 0.005
"""How long an acknowledgement that holds up no backlog may wait for a commit that it can share."""
_CLOSED = "this broker no longer coordinates the group"
_APPEND_SIZE = 2 * MIB
"""The weight of a snapshot's rows that is collected before they are written."""
_TURN_WEIGHT = 128 * KIB
"""What is loaded or encoded before other clients get their turn."""
_SNAPSHOT_FACTOR = 6
"""Changes take much longer to load than a snapshot of the same size, so the next one is due at a fraction of it."""
_SNAPSHOT_ATTEMPTS = 3
"""After this many unfinished snapshots in a row, the next one is exclusive. Otherwise a broker that is always stopped
soon after its start, as in a script, would never finish one, and its log would keep growing."""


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
        self.may_interleave: Callable[[], bool] = lambda: False
        """Whether every broker that may load this log can read interleaved snapshots. The coordinator sets it."""
        self.is_closed = False

        self._store = store
        self._partition = partition
        self._write_size_max = write_size_max
        self._loop = asyncio.get_running_loop()
        self._last_queue_number = 0  # what `next_number` has last returned; 0 before its first call

        # The next write, and the write in progress.
        self._pending: list[bytes] = []  # encoded rows
        self._waiting: list[Stored] = []
        """Callers that wait for the pending rows, or for the write in progress."""
        self._writing: list[Stored] | None = None
        """The callers whose rows are being written; None while nothing is."""
        self._pending_ends = UnstoredEnds()
        self._writing_ends = UnstoredEnds()
        """The jobs that the pending rows may have ended, and those that the rows being written may have."""
        self._is_write_due = False
        """Whether a write has to start as soon as possible."""
        self._will_join_commit = False
        """Whether the store will call `_join_commit` before its next commit."""
        self._writer: asyncio.Task[None] | None = None
        """The task of a slow write: one that begins a snapshot, needs several commits, or waits for capacity."""
        self._timer: asyncio.TimerHandle | None = None  # requests a write for rows that nobody waits for
        self._sharing_timer: asyncio.TimerHandle | None = None  # requests a write if no commit has come to share
        self._is_failing = False  # whether the last write has failed, so that a series is logged only once

        # Snapshots.
        self._interleaver: asyncio.Task[None] | None = None
        """The task that adds an interleaved snapshot to the pending rows, and then trims the log."""
        self._is_interleaving = False
        """Set when an interleaved snapshot begins, and cleared to give it up."""
        self._weight_since_snapshot = 0
        """The weight of the changes since the last snapshot began."""
        self._snapshot_weight = 0  # of the last snapshot, or so far of the one in progress
        self._needs_snapshot = False
        """Whether the next write is an exclusive snapshot. No rows are kept meanwhile, since it will include them."""
        self._wants_snapshot = False
        """Whether a snapshot is due even if the log is not long."""
        self._has_old_rows = False
        """Whether the log may have rows from before its last snapshot."""
        self._snapshot_id_count = 0
        """The deduplication ids that the queues had when the last snapshot began. They expire without a row."""
        self._queues_left_to_snapshot: set[int] = set()
        """The queues that an exclusive snapshot in progress has not reached. It will include their changes."""

    async def load(self) -> None:
        """Rebuild the queues from the log, and set `damage` and `gap` if rows are unreadable. Raises: Unavailable.

        If rows that were unreadable are back, their state is merged with that of the provisional snapshot after them.
        """
        replay = Replay(_replay, _TURN_WEIGHT)
        await replay.run(read_rows(self._store, self._partition))

        self.queues = replay.queues
        self.damage = replay.damage
        self.gap = replay.gap
        self._snapshot_weight = replay.snapshot_weight
        self._weight_since_snapshot = replay.change_weight
        # If the loaded state lacks some changes of the log, new changes would not fit the rows before them.
        self._needs_snapshot = replay.is_behind or replay.unfinished_count >= _SNAPSHOT_ATTEMPTS
        self._wants_snapshot = replay.unfinished_count > 0
        # A crash may have come within a snapshot, or between a snapshot and its trim.
        self._has_old_rows = replay.unfinished_count > 0 or replay.snapshot_weight > 0

        if replay.restored is not None:
            self.queues = await merge_states(replay.restored, self.queues)
            self._needs_snapshot = True  # no row stands for the merge
            _log.info("rows of the queues' state are back", extra={"partition": str(self._partition)})

    def accept_loss(self) -> None:
        """Give the unreadable rows up, with a snapshot that is stored soon."""
        self.gap = None
        self.rewrite()

    def close(self) -> None:
        """Stop storing changes, and fail all callers that are waiting for a write."""
        self.is_closed = True
        for task_or_timer in (self._writer, self._interleaver, self._timer, self._sharing_timer):
            if task_or_timer is not None:
                task_or_timer.cancel()
        callbacks = [*(self._writing or ()), *self._waiting]
        self._writing = []  # not None, so that no further write starts
        self._waiting = []
        call_each(callbacks, _not_stored(_CLOSED))

    # -- changing ------------------------------------------------------------------------------------------------------

    def next_number(self) -> int:
        """Return the number for a new queue. No number is used twice, as a deleted queue may still make a change."""
        if not self._last_queue_number:  # the first call since the load
            self._last_queue_number = max(self.queues, default=0)
        self._last_queue_number += 1
        return self._last_queue_number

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

        self._weight_since_snapshot += sum(map(len, encoded_rows)) + len(encoded_rows) * ROW_WEIGHT
        # An exclusive snapshot that has yet to capture this queue will include the change, so its rows are not needed.
        will_be_in_snapshot = self._needs_snapshot or change.queue in self._queues_left_to_snapshot
        if not will_be_in_snapshot:
            self._pending += encoded_rows
        if self._timer is None:  # saves a call for most changes
            self._write_soon()

    def rewrite(self) -> None:
        """Store a snapshot soon, because the state has been changed in a way for which there is no row.

        Later changes may build on that one, so they wait for the snapshot.
        """
        self._require_exclusive_snapshot()
        self._write_soon()

    def _require_exclusive_snapshot(self) -> None:
        """Make the next write an exclusive snapshot. It replaces the pending rows, and any interleaved snapshot."""
        self._needs_snapshot = True
        self._pending = []
        self._is_interleaving = False

    def delete_old_rows(self, size_max: float) -> None:
        """Store a snapshot soon, so that the log's older rows, which may have users' data, can be deleted.

        This does nothing if rows are unreadable, if the last snapshot's weight is above `size_max`, or if the log
        has only a snapshot that is still up to date.
        """
        if self.gap is not None or self._snapshot_weight > size_max:
            return
        # Deduplication ids expire without a row, so the last snapshot may have some that should be gone.
        if self._weight_since_snapshot or self._has_old_rows or self._dedup_id_count() != self._snapshot_id_count:
            self._wants_snapshot = True
            self._write_soon()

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

        This is a whole `flush` if a pending row may have ended the job, if an exclusive snapshot is due, or if a slow
        write is in progress. If only the write in progress may have ended the job, this waits for that write alone.
        Otherwise it returns at once. Raises: as `flush`.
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
        """Start to store the pending rows, and begin a snapshot if one is due.

        There is one write at a time, so that no rows are stored after those of a failed write. If another write is in
        progress, this only notes that the next one is due. `at_once` is passed to `LogStore.append`, and is False if
        the rows join a commit that is made anyway.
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

        is_log_long = self._weight_since_snapshot > max(QUEUE_LOG_SIZE_MIN, self._snapshot_weight // _SNAPSHOT_FACTOR)
        if self._needs_snapshot or ((is_log_long or self._wants_snapshot) and self._is_good_time_for_snapshot()):
            self._begin_snapshot(rows)
        elif not rows:
            self._end_write(error=None)
        elif self._store.backpressure() is not None or sum(map(len, rows)) > self._write_size_max:
            # The store has no capacity at the moment, or the rows need several commits.
            self._writer = self._loop.create_task(self._write_slowly(partial(self._write_in_pieces, rows)))
        else:
            self._start_append(rows, at_once=at_once).add_done_callback(self._appended)

    def _appended(self, appending: Appending) -> None:
        """End the write in progress with the result of its append."""
        (result,) = appending.result()
        self._end_write(result if isinstance(result, LogMQError) else None)

    async def _write_slowly(self, write: Callable[[], Awaitable[object]]) -> None:
        """Carry out a write that may have to wait for more than one commit. Then tell the callers that wait."""
        try:
            await write()
        except LogMQError as error:
            self._end_write(error)
        else:
            self._end_write(None)

    async def _write_in_pieces(self, rows: list[bytes]) -> int:
        """Store rows in commits of about `write_size_max` bytes each, and remove them from the list as they are stored.

        That limits the memory in use: a commit is copied several times, and many large results can come at once.
        There must be at least one row. Returns the offset after the last.
        """
        while rows:
            cumulative_sizes = list(accumulate(map(len, rows)))
            count = max(1, bisect_right(cumulative_sizes, self._write_size_max))  # a row that is too large goes alone
            appended = await self._append(rows[:count])
            del rows[:count]
        return appended.next_offset

    def _end_write(self, error: LogMQError | None) -> None:
        """End the write in progress. Allow the next write or recover from `error`, then tell the callers that wait."""
        if self.is_closed:  # `close` has told the callers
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

        The log would lack the rows of the failed write, so it can continue only with an exclusive snapshot.
        """
        self._require_exclusive_snapshot()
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
            tolerated=2,  # so many failures in a row are no problem yet
            lasts=lambda: self._is_failing and not self.is_closed,
        )

    def _allow_write(self) -> None:
        """Note that no write is in progress, and request a commit if the next write is due."""
        if not self.is_closed:
            self._writing = None
            if self._is_write_due:
                self._store.request_commit(self._write_if_due)

    async def _append(self, rows: list[bytes]) -> Appended:
        """Store rows in one commit once the store has capacity, and return the offsets that they have got."""
        if self._store.backpressure() is not None:
            await wait_for_capacity(self._store)
        (appended,) = all_stored(await self._start_append(rows, at_once=True))  # raises the error of a failed append
        return appended

    def _start_append(self, rows: list[bytes], *, at_once: bool) -> Appending:
        """Encode rows as frames, and start to append them to the state log's partition."""
        data, starts = frames.encode(rows)
        # The offsets of a plain log count bytes, so each row's offset is its position in `data`.
        append = Append(self._partition, data, starts=starts, offsets=starts, offset_count=len(data))
        return self._store.append([append], at_once=at_once)

    # -- snapshots -----------------------------------------------------------------------------------------------------

    def _is_good_time_for_snapshot(self) -> bool:
        """Whether to begin a snapshot that is due, but that the log can do without."""
        if self.gap is not None:  # the older rows are kept then, so the log would only grow
            return False
        if self._interleaver is not None and not self._interleaver.done():  # the last snapshot is still in progress
            return False
        return self._wants_snapshot or not self._would_copy_results()

    def _would_copy_results(self) -> bool:
        """Whether a snapshot should wait, since it would mostly repeat large results that are about to be moved."""
        size = sum([state.unmoved_size for state in self.queues.values()])
        is_over_a_third_of_the_changes = 3 * size > self._weight_since_snapshot
        return size > 2 * MIB and is_over_a_third_of_the_changes

    def _begin_snapshot(self, rows: list[bytes]) -> None:
        """Start the write that begins a snapshot, which is interleaved if possible. `rows` were pending until now."""
        write: Callable[[], Awaitable[None]]
        if self._needs_snapshot or not self.may_interleave():
            self._require_exclusive_snapshot()
            write = self._write_exclusive_snapshot  # it includes the changes of `rows`
        else:
            self._is_interleaving = True
            self._reset_snapshot_counts()
            write = partial(self._write_interleaved_start, rows)
        self._writer = self._loop.create_task(self._write_slowly(write))

    def _reset_snapshot_counts(self) -> None:
        """Note that a snapshot begins now, so that what decides on the next one is counted from here."""
        self._wants_snapshot = False
        self._weight_since_snapshot = 0
        self._snapshot_weight = 0
        self._has_old_rows = True
        self._snapshot_id_count = self._dedup_id_count()

    async def _write_interleaved_start(self, rows: list[bytes]) -> None:
        """Store rows, and the start of an interleaved snapshot after them. Its other rows follow in the background."""
        start = _encode(InterleavedStart())
        rows.append(start)
        end_offset = await self._write_in_pieces(rows)

        # The offsets of this log count bytes, and the start is the last row, so its offset follows from its size.
        start_frame, _ = frames.encode([start])
        self._interleaver = self._loop.create_task(self._interleave_snapshot(end_offset - len(start_frame)))

    async def _interleave_snapshot(self, start_offset: int) -> None:
        """Add the rows of a snapshot to the pending rows, a few in each turn, and trim the log once all are stored.

        A queue's first row becomes pending in the turn in which the queue is captured. So the changes before that row
        are in the snapshot, and those after it are not. Loading relies on that.
        """
        turns = self._encode_in_turns(self._interleaved_rows())
        unflushed_weight = 0
        try:
            while self._is_interleaving and (rows := next(turns, None)):
                self._pending += rows
                unflushed_weight += _weight_of(rows)
                if unflushed_weight >= _APPEND_SIZE:  # limits what a change has to share its commit with
                    unflushed_weight = 0
                    await self.flush()
                else:
                    await asyncio.sleep(0)
            await self.flush()
        except Unavailable:  # `_recover` has reported it, and has planned an exclusive snapshot
            return

        if self._is_interleaving:  # otherwise an exclusive snapshot has taken over
            await self._trim(start_offset)
            self._write_soon()  # the next snapshot may have come due meanwhile

    def _interleaved_rows(self) -> Iterator[Row]:
        """Yield the rows of an interleaved snapshot after its start. A queue is captured just before its first row."""
        for number in sorted(self.queues):
            if number in self.queues:  # it may have been deleted meanwhile
                yield from map(negated, snapshot_of(self.queues[number]))
        yield SnapshotEnd()

    async def _write_exclusive_snapshot(self) -> None:
        """Store the state of all queues in pieces, while their changes stay pending, and then trim the older rows.

        The older rows are kept if some of them are unreadable, since those may come back.
        """
        self._needs_snapshot = False
        self._reset_snapshot_counts()
        self._queues_left_to_snapshot = set(self.queues)

        stored_pieces = []
        piece: list[bytes] = []
        for rows in self._encode_in_turns(self._exclusive_rows()):
            piece += rows
            if _weight_of(piece) >= _APPEND_SIZE:
                stored_pieces.append(await self._append(piece))
                piece = []
            else:
                await asyncio.sleep(0)
            # A `rewrite` drops the pending changes, without which the queues would end up at different moments.
            if self._needs_snapshot and rows[-1] != _encode(SnapshotEnd()):
                await self._write_exclusive_snapshot()
                return
        if piece:
            stored_pieces.append(await self._append(piece))

        if self.gap is None:
            await self._trim(stored_pieces[0].first_offset)  # that of the snapshot's start

    def _exclusive_rows(self) -> Iterator[Row | bytes]:
        """Yield the rows of an exclusive snapshot. Each queue is captured only when the iteration reaches it.

        The changes that queues have made after being captured follow before the end, as encoded rows.
        """
        yield SnapshotStart(is_provisional=self.gap is not None)
        for number in sorted(self._queues_left_to_snapshot):
            self._queues_left_to_snapshot.remove(number)  # from now on, `change` keeps this queue's rows
            if number in self.queues:  # it may have been deleted meanwhile
                yield from snapshot_of(self.queues[number])

        # These changes bring all queues to the same moment. Otherwise the snapshot could have a job as released in a
        # queue that was captured late, and lack the end of the job that released it in a queue that was captured early.
        changes = self._pending
        self._pending = []
        yield from changes
        yield SnapshotEnd()

    def _encode_in_turns(self, snapshot: Iterable[Row | bytes]) -> Iterator[list[bytes]]:
        """Encode the rows of a snapshot, count their weight, and yield as many at a time as one turn allows."""
        weight_max = min(_TURN_WEIGHT, _APPEND_SIZE)
        rows = []
        weight = 0
        for row in snapshot:
            data = row if isinstance(row, bytes) else _encode(row)
            rows.append(data)
            weight += len(data) + ROW_WEIGHT
            if weight >= weight_max or isinstance(row, SnapshotEnd):  # the end is the last row
                self._snapshot_weight += weight
                yield rows
                rows = []
                weight = 0

    async def _trim(self, offset: int) -> None:
        """Delete the rows before the start of a complete snapshot. If that fails, the next snapshot tries again."""
        try:
            await self._store.trim(self._partition, offset)
        except LogMQError:
            self._has_old_rows = True
        else:
            self._has_old_rows = False


def _weight_of(rows: list[bytes]) -> int:
    """The weight of encoded rows."""
    return sum(map(len, rows)) + len(rows) * ROW_WEIGHT


def _replay(queues: dict[int, QueueState], row: QueueRow) -> None:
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
