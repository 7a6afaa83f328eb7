"""The log of the queues in one partition of `__share_group_state`.

Unlike a `Table`, queues change their memory first and are stored afterwards, since two workers must never get the same
job while a write is in progress. The log is therefore always a prefix of what has happened, and any prefix is a correct
state: it lacks only acknowledgements that were not confirmed, and jobs that will be read from their topic again.

    SnapshotStart | Created, changes ... | SnapshotEnd | change | change | Created | change ...

A snapshot is written while the queues keep changing. Each queue is in it as it was when its turn came, and its later
changes follow the end. After a failed write, the log continues with a snapshot. After damage, the rows up to the next
snapshot are ignored.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import suppress

import msgspec

from logmq.broker.queues.state import Change, Created, Deleted, QueueState
from logmq.broker.tables.table import read_rows
from logmq.errors import Damaged, LogMQError, Unavailable
from logmq.limits import KIB, MIB, QUEUE_LOG_SIZE_MIN, QUEUE_RETRY_S, QUEUE_WRITE_DELAY_S
from logmq.log_relay import logger
from logmq.model import TopicPartition
from logmq.records import frames
from logmq.storage.calls import all_stored, wait_for_capacity
from logmq.storage.engine import Append, LogStore
from logmq.storage.waiters import set_outcome

_log = logger(__name__)


class SnapshotStart(msgspec.Struct, array_like=True, tag=20):
    """The rows up to `SnapshotEnd` replace everything before."""


class SnapshotEnd(msgspec.Struct, array_like=True, tag=21):
    """The snapshot is complete."""


Row = Created | Deleted | Change | SnapshotStart | SnapshotEnd

_encode = msgspec.msgpack.Encoder().encode
decode_row = msgspec.msgpack.Decoder(Row).decode

_APPEND_SIZE = 2 * MIB
_ROW_WEIGHT = 64
"""Loading a row takes as long as loading this many bytes of rows."""
_TURN_WEIGHT = 128 * KIB
"""What is loaded or encoded before other clients get their turn."""
_SNAPSHOT_FACTOR = 6
"""Changes take much longer to load than a snapshot of the same size, so the next one is due at a fraction of it."""


class StateLog:
    """Stores the changes of the queues of one partition, and loads them again. Not thread-safe."""

    def __init__(self, store: LogStore, partition: TopicPartition) -> None:
        """`store` must be this broker's own."""
        self.queues: dict[int, QueueState] = {}
        """By their numbers."""
        self.damage: Damaged | None = None
        """Set if the state that was loaded is older than what had been stored."""
        self._store = store
        self._partition = partition
        self._loop = asyncio.get_running_loop()
        self._pending: list[bytes] = []
        self._waiting: list[asyncio.Future[None]] = []
        """Callers that wait for the pending rows, or for the write in progress."""
        self._writer: asyncio.Task[None] | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._weight = 0
        """The size of the rows since the last snapshot, with `_ROW_WEIGHT` for each."""
        self._snapshot_size = 0
        self._needs_snapshot = False
        self._unsaved: set[int] = set()
        """The queues that the snapshot in progress has not reached. It will include their changes."""
        self._last_number = 0
        self._is_failing = False
        self.is_closed = False

    async def load(self) -> None:
        """Rebuild the queues from the log. Raises: Unavailable."""
        target: dict[int, QueueState] | None = self.queues
        turn_weight = 0
        async for data in read_rows(self._store, self._partition):
            if isinstance(data, Damaged):
                self.damage = data
                target = None
                continue
            self._weight += len(data) + _ROW_WEIGHT
            if (turn_weight := turn_weight + len(data) + _ROW_WEIGHT) >= _TURN_WEIGHT:
                turn_weight = 0
                await asyncio.sleep(0)
            row = decode_row(data)
            if isinstance(row, SnapshotStart):
                target = {}
                self._weight = 0
            elif target is None:
                continue
            elif isinstance(row, SnapshotEnd):
                self.queues, self.damage, self._snapshot_size, self._weight = target, None, self._weight, 0
            else:
                _apply(target, row)
        self._needs_snapshot = target is not self.queues

    def close(self) -> None:
        """Store nothing more."""
        self.is_closed = True
        for task in (self._writer, self._timer):
            if task is not None:
                task.cancel()
        self._fail(self._waiting, "this broker no longer coordinates the group")

    # -- changing ----------------------------------------------------------------------------------------------------

    def next_number(self) -> int:
        """The number for a new queue. None is used twice, as a deleted queue may still make a change."""
        self._last_number = (self._last_number or max(self.queues, default=0)) + 1
        return self._last_number

    def change(self, row: Created | Deleted | Change) -> None:
        """Apply a change now, and store it soon."""
        data = _encode(row)
        _apply(self.queues, row)
        self._weight += len(data) + _ROW_WEIGHT
        if not self._needs_snapshot and row.queue not in self._unsaved:
            self._pending.append(data)
        if self._timer is None:
            self._write_soon()

    def rewrite(self) -> None:
        """Store a snapshot soon, because the state has been changed in a way for which there is no row."""
        self._needs_snapshot = True
        self._pending = []
        self._write_soon()

    def _write_soon(self) -> None:
        if self._timer is None and not self.is_closed:
            self._timer = self._loop.call_later(QUEUE_WRITE_DELAY_S, self._write_late)

    async def flush(self) -> None:
        """Wait until all changes so far are stored. Durability: as an append.

        Raises: Unavailable: they are in force, but may be undone by a restart.
        """
        if self.is_closed:
            raise _not_stored("this broker no longer coordinates the group")
        if self._pending or self._needs_snapshot or self._writer is not None:
            future = self._loop.create_future()
            self._waiting.append(future)
            self._start_writer()
            await future

    def _write_late(self) -> None:
        self._timer = None
        self._start_writer()

    def _start_writer(self) -> None:
        if self._writer is None and not self.is_closed:
            self._writer = self._loop.create_task(self._write_all())

    async def _write_all(self) -> None:
        """Write until nobody waits. Everything that arrives during one commit goes into the next."""
        while True:
            waiting = self._waiting
            self._waiting = []
            try:
                await self._write()
            except asyncio.CancelledError:
                self._fail(waiting, "this broker no longer coordinates the group")
                raise
            except LogMQError as error:
                await self._recover(waiting, error)
                continue
            self._is_failing = False
            for future in waiting:
                set_outcome(future, None, None)
            if not self._waiting and (self._timer is not None or not (self._pending or self._needs_snapshot)):
                self._writer = None
                return

    async def _recover(self, waiting: list[asyncio.Future[None]], error: LogMQError) -> None:
        self._needs_snapshot = True
        self._pending = []
        self._fail(waiting, str(error))
        if not self._is_failing:
            self._is_failing = True
            _log.warning("cannot store the state of queues; retrying", extra={"reason": str(error)})
        await asyncio.sleep(QUEUE_RETRY_S)

    def _fail(self, waiting: list[asyncio.Future[None]], reason: str) -> None:
        for future in waiting:
            set_outcome(future, None, _not_stored(reason))

    async def _write(self) -> None:
        rows = self._pending
        self._pending = []
        if self._needs_snapshot or self._weight > max(QUEUE_LOG_SIZE_MIN, self._snapshot_size // _SNAPSHOT_FACTOR):
            await self._write_snapshot()
        elif rows:
            await self._append(rows)

    async def _write_snapshot(self) -> None:
        self._needs_snapshot = False
        self._weight = 0
        self._snapshot_size = 0
        self._unsaved = set(self.queues)
        starts = []
        piece = []
        size = 0
        turn_weight = 0
        for row in self._snapshot():
            piece.append(_encode(row))
            weight = len(piece[-1]) + _ROW_WEIGHT
            size = size + weight
            turn_weight = turn_weight + weight
            self._snapshot_size = self._snapshot_size + weight
            if size >= _APPEND_SIZE or isinstance(row, SnapshotEnd):
                starts.append(await self._append(piece))
                piece = []
                size = 0
            elif turn_weight >= _TURN_WEIGHT:
                turn_weight = 0
                await asyncio.sleep(0)
        with suppress(LogMQError):  # the log keeps its length until the next snapshot
            await self._store.trim(self._partition, starts[0])

    def _snapshot(self) -> Iterator[Row]:
        yield SnapshotStart()
        for number in sorted(self._unsaved):
            self._unsaved.remove(number)
            if number in self.queues:
                yield from self.queues[number].snapshot()
        yield SnapshotEnd()

    async def _append(self, rows: list[bytes]) -> int:
        """Store rows, and return the offset of the first."""
        if self._store.backpressure() is not None:
            await wait_for_capacity(self._store)
        data, starts = frames.encode(rows)
        appending = self._store.append([Append(self._partition, data, starts, starts, len(data))], at_once=True)
        return all_stored(await appending)[0].first_offset


def _apply(queues: dict[int, QueueState], row: Created | Deleted | Change) -> None:
    if isinstance(row, Created):
        queues[row.queue] = QueueState(row)
    elif isinstance(row, Deleted):
        queues.pop(row.queue, None)
    elif (queue := queues.get(row.queue)) is not None:
        queue.apply(row)


def _not_stored(reason: str) -> Unavailable:
    return Unavailable(f"the change to the queue could not be stored, so a restart may undo it: {reason}")
