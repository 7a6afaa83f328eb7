"""Reads the rows of a state log in order, and decides which state each one changes. log_format.py shows that order.

The rows of an *interleaved* snapshot are mixed with changes, and are *negated*: they have the negative of their queue's
number. An *exclusive* snapshot holds the changes back. A snapshot is *provisional* if earlier rows were unreadable when
it was written. The *weight* of rows estimates how long they take to load.
"""

import asyncio
from collections.abc import AsyncIterator, Callable

from logmq.broker.queues.state.changes import Created
from logmq.broker.queues.state.state import QueueState
from logmq.broker.queues.storing.log_format import (
    ROW_WEIGHT,
    InterleavedStart,
    QueueRow,
    SnapshotEnd,
    SnapshotStart,
    decode_queue_row,
    decode_row,
    negated,
)
from logmq.errors import Damaged

type Queues = dict[int, QueueState]


class _OpenSnapshot:
    """A snapshot whose end has not been read yet."""

    def __init__(self, start: SnapshotStart) -> None:
        self.is_interleaved = isinstance(start, InterleavedStart)
        self.is_provisional = start.is_provisional
        self.queues: Queues = {}
        """The queues whose rows have begun, as far as those have been read."""
        self.weight = 0
        self.later_changes: list[bytes] = []
        """The interleaved changes that the snapshot lacks. They are kept encoded, since two states cannot share the
        objects in a row."""
        self._new_queues: set[int] = set()
        """The queues that were created after the snapshot's start. It has no rows for them."""

    def keep_if_missing(self, change: QueueRow, data: bytes) -> None:
        """Keep an interleaved change for the end, unless the snapshot will reach its queue later and include it."""
        if isinstance(change, Created):
            self._new_queues.add(change.queue)
        if change.queue in self.queues or change.queue in self._new_queues:
            self.later_changes.append(data)


class Replay:
    """One pass over a state log. Its public fields have the result."""

    def __init__(self, apply: Callable[[Queues, QueueRow], None], turn_weight: int) -> None:
        """`apply` makes the changes of one row. Other clients get their turn after rows of `turn_weight`."""
        self.queues: Queues = {}
        self.is_behind = False
        """Whether `queues` lacks changes of the log, because of damage or an unfinished exclusive snapshot."""
        self.damage: Damaged | None = None
        """The last unreadable range, if no complete snapshot follows it."""
        self.gap: Damaged | None = None
        """The last unreadable range, if only provisional snapshots follow it. This is no gap of a cursor."""
        self.restored: Queues | None = None
        """The state from before a provisional snapshot, if the rows that were unreadable then are back."""
        self.snapshot_weight = 0
        """The weight of the last complete snapshot."""
        self.change_weight = 0
        """The weight of the changes since the last snapshot began."""
        self.unfinished_count = 0
        """How many snapshots were begun after the last complete one."""

        self._apply = apply
        self._snapshot: _OpenSnapshot | None = None
        self._turn_weight = turn_weight
        self._weight_in_turn = 0
        """The weight of the rows that were read since other clients last had their turn."""

    async def run(self, rows: AsyncIterator[bytes | Damaged]) -> None:
        """Read all rows. A snapshot replaces the queues only once its end has been read. Raises: as `rows`."""
        async for data in rows:
            if isinstance(data, Damaged):
                self.damage = self.gap = data
                self.is_behind = True
                self._snapshot = None  # an open snapshot may have lost rows, so it is given up
                continue

            row = decode_row(data)
            if isinstance(row, SnapshotStart):
                self._begin_snapshot(row)
            elif isinstance(row, SnapshotEnd):
                await self._end_snapshot()
            else:
                self._read_queue_row(row, data)
            await self._take_turns(data)

    def _begin_snapshot(self, start: SnapshotStart) -> None:
        """Begin to collect a snapshot, and give up any unfinished one."""
        self._snapshot = _OpenSnapshot(start)
        self.unfinished_count += 1
        self.change_weight = 0
        # The changes before an exclusive snapshot may never have been stored, so `queues` is behind until its end.
        if not self._snapshot.is_interleaved:
            self.is_behind = True

    def _read_queue_row(self, row: QueueRow, data: bytes) -> None:
        """Apply a row to the open snapshot if it is a part of that, and otherwise to the queues."""
        is_negated = row.queue < 0
        if is_negated and self._snapshot is None and not self.is_behind:
            # The log's first file is lost, and the snapshot's start with it. Its later queues can still be loaded.
            self._begin_snapshot(InterleavedStart())

        snapshot = self._snapshot
        weight = len(data) + ROW_WEIGHT
        # All rows between the start and the end of an exclusive snapshot are a part of it.
        if snapshot is not None and (is_negated or not snapshot.is_interleaved):
            self._apply(snapshot.queues, negated(row) if is_negated else row)
            snapshot.weight += weight
            return

        self.change_weight += weight
        if snapshot is not None:
            snapshot.keep_if_missing(row, data)
        if not self.is_behind:  # otherwise the changes that this one builds on are missing
            self._apply(self.queues, row)

    async def _end_snapshot(self) -> None:
        """Replace the queues by those of the open snapshot. An end whose start was not read is ignored."""
        snapshot = self._snapshot
        if snapshot is None:
            return
        for data in snapshot.later_changes:
            self._apply(snapshot.queues, decode_queue_row(data))
            await self._take_turns(data)

        # A snapshot that is not provisional settles all before it: unreadable rows were merged or given up.
        if not snapshot.is_provisional:
            self.gap = None
            self.restored = None
        elif self.gap is None and self.restored is None:  # the rows that it was written without are readable again
            self.restored = self.queues

        self.queues = snapshot.queues
        self.is_behind = False
        self.damage = None
        self.snapshot_weight = snapshot.weight
        self.unfinished_count = 0
        self._snapshot = None

    async def _take_turns(self, data: bytes) -> None:
        """Count a row that has been applied, and let other clients have their turn if this one is used up."""
        self._weight_in_turn += len(data) + ROW_WEIGHT
        if self._weight_in_turn >= self._turn_weight:
            self._weight_in_turn = 0
            await asyncio.sleep(0)
