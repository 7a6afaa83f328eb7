"""The transactional ids of one partition of `__transaction_state`, in memory and as a log of JSON lines.

A line is the new state of an id (`TransactionState`), or `{"id": "my-app", "forgotten": true}`.
"""

from __future__ import annotations

from collections.abc import Iterator

import msgspec

from logmq.broker.tables.table import Table
from logmq.broker.transactions.transaction import TransactionState
from logmq.errors import NotCoordinator
from logmq.model import TopicPartition
from logmq.storage.engine import LogStore

_ROW_SIZE_TYPICAL = 200


class Forgotten(msgspec.Struct, frozen=True):
    """The row that deletes an id."""

    id: str
    forgotten: bool = False


_STATE = msgspec.json.Decoder(TransactionState)
_FORGOTTEN = msgspec.json.Decoder(Forgotten)
_ENCODER = msgspec.json.Encoder(order="deterministic")


class TransactionTable(Table[TransactionState | Forgotten]):
    """The state of each transactional id."""

    def __init__(self, store: LogStore, partition: TopicPartition) -> None:
        super().__init__(store, partition)
        self._rows: dict[str, TransactionState] = {}
        self._open: set[str] = set()
        """The ids with a transaction that has not ended everywhere."""
        self._certain: set[str] = set()
        """The ids with a row after the last gap."""

    def encode(self, row: TransactionState | Forgotten) -> bytes:
        """The row as JSON."""
        return _ENCODER.encode(row)

    def decode(self, data: bytes) -> TransactionState | Forgotten:
        """The opposite of `encode`."""
        row = _FORGOTTEN.decode(data)
        return row if row.forgotten else _STATE.decode(data)

    def key(self, row: TransactionState | Forgotten) -> str:
        """Its transactional id."""
        return row.id

    def apply(self, row: TransactionState | Forgotten) -> None:
        """Replace or delete the state of an id."""
        if self.gaps:
            self._certain.add(row.id)
        self._open.discard(row.id)
        if isinstance(row, Forgotten):
            self._rows.pop(row.id, None)
            return
        self._rows[row.id] = row
        if row.is_open:
            self._open.add(row.id)

    def rows_lost(self) -> None:
        """See `Table.rows_lost`."""
        self._certain.clear()

    def check_certain(self, id: str) -> None:
        """Make sure that the latest state of an id is not among unreadable rows. Raises: TableIncomplete."""
        if id not in self._certain:
            self.check_complete()

    def snapshot(self) -> Iterator[TransactionState]:
        """The state of each id."""
        return iter(self)

    def snapshot_size(self) -> int:
        """An estimate in bytes."""
        return _ROW_SIZE_TYPICAL * len(self._rows)

    def __len__(self) -> int:
        return len(self._rows)

    def __iter__(self) -> Iterator[TransactionState]:
        return iter(list(self._rows.values()))

    def open(self) -> list[TransactionState]:
        """The states with a transaction that has not ended everywhere: few, compared to all."""
        return [self._rows[id] for id in sorted(self._open)]

    def get(self, id: str) -> TransactionState | None:
        """The state of an id; None if it is unknown."""
        return self._rows.get(id)

    def next_decision(self, row: TransactionState) -> int:
        """A number for the next decision on a producer's transaction, higher than all before.

        Even if `row` is an old one, as newer ones were lost to damage: the log's end is after those.
        Raises: NotCoordinator.
        """
        if self.closed:
            raise NotCoordinator(row.id)
        return max(row.decision + 1, self.end)
