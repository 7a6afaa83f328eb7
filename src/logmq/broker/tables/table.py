"""A table that is kept in memory and, as a log of rows, in one partition of an internal topic.

A change is a list of rows. They are appended to the log, and applied to the table once they are durable, so reading the
log from its start rebuilds the table. When the log has grown to several times the size of the table, a snapshot is
appended and everything before it is trimmed. That also happens some minutes after any change, since the old rows
have users' data that must not stay on the disk.

A table with unreadable rows gets no snapshot, which would replace them if they came back (gaps.py).
"""

import asyncio
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Hashable, Iterable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from typing import Any

from logmq.diagnostics.log_relay import logger
from logmq.errors import Damaged, LogMQError, NotCoordinator, TableIncomplete
from logmq.limits import OFFSETS_LOG_SIZE_MIN, READ_SIZE
from logmq.model import TopicPartition
from logmq.records import frames
from logmq.runtime.turns import in_turns, uninterrupted
from logmq.storage.calls import all_stored
from logmq.storage.engine import Append, Appended, LogStore
from logmq.storage.read_checks import check_next_frames

_log = logger(__name__)


NO_ROWS = b"{}"
"""The snapshot of an empty table, which gives the log an offset to be trimmed up to."""

_TURN_ROW_COUNT = 1_000
"""Rows that are encoded before other clients get their turn, in some 3 ms."""


async def read_rows(store: LogStore, partition: TopicPartition) -> AsyncIterator[bytes | Damaged]:
    """The rows of a log from its start, with an error in place of each damaged range, which is logged.

    Raises: Unavailable.
    """
    offset = store.bounds(partition).log_start_offset
    while offset < store.bounds(partition).high_watermark:  # an empty log takes no thread to read
        try:
            chunk = await store.read(partition, offset, READ_SIZE)
        except Damaged as damage:
            _log.error("rows of a table cannot be read", extra={"table": partition.topic, "reason": str(damage)})
            yield damage
            offset = damage.next_offset
            continue
        check_next_frames(partition, offset, chunk, store.bounds(partition).log_start_offset)
        for data in frames.cut(chunk.data, *frames.walk(chunk.data)):
            yield data
        offset = chunk.next_offset


class Table[Row](ABC):
    """The base class of all tables. Belongs to the event loop's thread."""

    def __init__(self, store: LogStore, partition: TopicPartition) -> None:
        """`store` must be this broker's own: a former leader must not append through another broker."""
        self.store = store
        self.partition = partition
        self.closed = False
        """Whether another broker has taken the table over."""
        self.gaps: list[Damaged] = []
        """The ranges that could not be read when the table was loaded."""
        self.has_invalid_rows = False
        """Set by `decode`. Such rows may be a client's messages, so no time limit deletes them."""
        self._has_old_rows = False
        """Whether the log may have data that a snapshot would leave out."""
        self._writing: Counter[Hashable] = Counter()
        """The number of writes in progress, by key."""
        self._locks: dict[Hashable, tuple[asyncio.Lock, int]] = {}
        """The lock of each key that is in use, and the number of its users."""
        self._snapshotting: asyncio.Task[None] | None = None
        self._gate = asyncio.Lock()
        """Held while a snapshot waits for the rows in flight. Without it, a busy table would never get one."""
        self._in_flight = 0
        self._none_in_flight = asyncio.Event()
        self._none_in_flight.set()

    # -- what a feature supplies -------------------------------------------------------------------------------------

    @abstractmethod
    def encode(self, row: Row) -> bytes:
        """The row as it is stored."""

    @abstractmethod
    def decode(self, data: bytes) -> Row:
        """Parse a row from the bytes that `encode` has made."""

    @abstractmethod
    def key(self, row: Row) -> Hashable:
        """What the row is about, such as the name of a group."""

    @abstractmethod
    def apply(self, row: Row) -> None:
        """Change the state in memory. It must do no I/O and never fail, as it also runs when the log is read."""

    @abstractmethod
    def snapshot(self) -> Iterable[Row]:
        """The rows that rebuild the current state. No row is applied while they are being iterated."""

    @abstractmethod
    def snapshot_size(self) -> int:
        """A quick estimate of the size of a snapshot in bytes."""

    def may_replace(self, row: Row) -> bool:
        """Whether a row may replace or delete the data of earlier ones."""
        return True

    def rows_lost(self) -> None:  # noqa: B027
        """Called while the log is read, in place of rows that are damaged."""

    # -- loading -----------------------------------------------------------------------------------------------------

    async def load(self) -> None:
        """Apply all rows of the log. Those in a damaged range are left out, which is logged. Raises: Unavailable."""
        async for data in read_rows(self.store, self.partition):
            if isinstance(data, Damaged):
                self.rows_lost()
                self.gaps.append(data)
            elif data != NO_ROWS:
                self._apply(self.decode(data))

    def _apply(self, row: Row) -> None:
        self.apply(row)
        self._has_old_rows = self._has_old_rows or self.may_replace(row)

    @property
    def damage(self) -> Damaged | None:
        """The last of the gaps. If there is one, the table may lack rows, or have old ones."""
        return self.gaps[-1] if self.gaps else None

    def check_complete(self) -> None:
        """Call this before an answer or a change that unreadable rows could make wrong. Raises: TableIncomplete."""
        if self.gaps:
            raise TableIncomplete(self.gaps[-1])

    async def accept_loss(self) -> None:
        """Replace the log by the rows that could be read. Raises: as `write`."""
        await self._replace_log()
        self.gaps = []

    @property
    def end(self) -> int:
        """The offset after the last row."""
        return self.store.bounds(self.partition).high_watermark

    def close(self) -> None:
        """Refuse all later writes with NotCoordinator, because another broker leads the partition now."""
        self.closed = True
        if self._snapshotting is not None:
            self._snapshotting.cancel()

    async def wait_for_writes(self) -> None:
        """Return when the writes that began before `close` have ended."""
        await self._none_in_flight.wait()

    # -- changing ----------------------------------------------------------------------------------------------------

    async def write(self, rows: Sequence[Row]) -> None:
        """Store rows and apply them. Durability and errors: as for `write_together`."""
        if rows:
            await write_together(self.store, [], [(self, rows)])

    def is_writing(self, key: Hashable) -> bool:
        """Whether rows with this key are being stored."""
        return key in self._writing

    async def in_order[T](self, key: Hashable, change: Callable[[], Awaitable[T]]) -> T:
        """Run `change` after all earlier ones with the same key, and to its end even if the caller is cancelled.

        Use it wherever a write depends on what was read: no other change of the key can come between the two.
        """

        async def run() -> T:
            async with self.lock(key):
                return await change()

        return await uninterrupted(run())

    @asynccontextmanager
    async def lock(self, key: Hashable) -> AsyncIterator[None]:
        """Hold the lock that `in_order` uses, for a change that spans several tables."""
        lock, count = self._locks.get(key) or (asyncio.Lock(), 0)
        self._locks[key] = lock, count + 1
        try:
            async with lock:
                yield
        finally:
            _, count = self._locks.pop(key)
            if count > 1:
                self._locks[key] = lock, count - 1

    def is_locked(self, key: Hashable) -> bool:
        """Whether a change of this key is running or waiting."""
        return key in self._locks

    @asynccontextmanager
    async def _changing(self, rows: Sequence[Row]) -> AsyncIterator[Append]:
        """The append for some rows, which are applied if the block ends without an error. Raises: NotCoordinator."""
        append = await self._append_of(rows)
        async with self._gate:
            self._in_flight += 1
            self._none_in_flight.clear()
        try:
            if self.closed:
                raise NotCoordinator(str(self.key(rows[0])))
            yield append
            for row in rows:
                self._apply(row)
        finally:
            self._in_flight -= 1
            if not self._in_flight:
                self._none_in_flight.set()
        self._snapshot_if_due()

    async def _append_of(self, rows: Iterable[Row]) -> Append:
        encoded = [self.encode(row) async for row in in_turns(rows, _TURN_ROW_COUNT)]
        data, starts = frames.encode(encoded or [NO_ROWS])
        return Append(self.partition, data, starts, starts, len(data))

    # -- snapshots ---------------------------------------------------------------------------------------------------

    def delete_old_rows(self, size_max: float) -> None:
        """Start a snapshot, if the log has old rows and the table is no larger than this."""
        is_wanted = self._has_old_rows and not self.has_invalid_rows
        if is_wanted and self._may_start_snapshot and self.snapshot_size() <= size_max:
            self._snapshotting = asyncio.ensure_future(self._write_snapshot())

    @property
    def _may_start_snapshot(self) -> bool:
        return not (self.closed or self.gaps) and self._snapshotting is None

    def _snapshot_if_due(self) -> None:
        if not self._may_start_snapshot:
            return
        bounds = self.store.bounds(self.partition)
        if bounds.high_watermark - bounds.log_start_offset > max(OFFSETS_LOG_SIZE_MIN, 4 * self.snapshot_size()):
            self._snapshotting = asyncio.ensure_future(self._write_snapshot())

    async def _write_snapshot(self) -> None:
        try:
            await self._replace_log()
        except LogMQError:
            self._has_old_rows = True  # the log keeps its length until the next attempt
        finally:
            self._snapshotting = None

    async def _replace_log(self) -> None:
        async with self._gate:
            await self._none_in_flight.wait()
            self._has_old_rows = False
            # The next change of a row must follow the snapshot in the log, or it would be undone.
            appending = self.store.append([await self._append_of(self.snapshot())])
        (appended,) = all_stored(await appending)
        await self.store.trim(self.partition, appended.first_offset)


type Change = tuple[Table[Any], Sequence[Any]]
"""A table, and at least one row for it."""


async def write_together(store: LogStore, appends: Sequence[Append], changes: Sequence[Change]) -> list[Appended]:
    """Store records and the rows of several tables in one atomic commit, and apply the rows.

    This broker must lead all the partitions. Returns the places of `appends`. The write is finished even if the caller
    is cancelled, so that memory and log agree. Durability: when it returns, as for an append.
    Raises: NotCoordinator, NotLeader, DiskFull, Throttled, Unavailable.
    """
    keys = [(table, Counter(set(map(table.key, rows)))) for table, rows in changes]
    for table, counts in keys:
        table._writing += counts

    async def write() -> list[Appended]:
        try:
            async with AsyncExitStack() as stack:
                together = list(appends)
                for table, rows in sorted(changes, key=lambda change: change[0].partition):  # one order: no deadlock
                    together.append(await stack.enter_async_context(table._changing(rows)))
                return all_stored(await store.append(together, atomic=len(together) > 1))[: len(appends)]
        finally:
            for table, counts in keys:
                table._writing -= counts

    return await uninterrupted(write())
