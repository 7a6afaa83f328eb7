"""The transactional ids of one partition of `__transaction_state`, in memory and as a log of JSON lines.

    {"id": "my-app", "producer_id": 7, ...}                the new state of an id (`TransactionState`)
    {"id": "my-app", "forgotten": true}                    deletes it
    {"id": "", "forgotten": true, "archived": {...}}       moves states into a `Block` of the archive
    {"id": "", "forgotten": true, "expired": 4096}         deletes the block with this number

No real id is empty, which tells the last two kinds from the others.
"""

from collections.abc import Iterator
from collections.abc import Set as AbstractSet
from itertools import islice, takewhile

import msgspec

from logmq.broker.tables.table import Table
from logmq.broker.transactions.archive import Archive, Block, as_archived
from logmq.broker.transactions.transaction import TransactionState
from logmq.errors import NotCoordinator
from logmq.model import TopicPartition
from logmq.runtime.turns import in_turns
from logmq.storage.engine import LogStore

_ROW_SIZE_TYPICAL = 200


class Forgotten(msgspec.Struct, frozen=True, omit_defaults=True):
    """The row that deletes an id, or changes the archive."""

    id: str
    forgotten: bool = False
    archived: Block | None = None
    expired: int | None = None


_STATE = msgspec.json.Decoder(TransactionState)
_FORGOTTEN = msgspec.json.Decoder(Forgotten)
_ENCODER = msgspec.json.Encoder(order="deterministic")


class TransactionTable(Table[TransactionState | Forgotten]):
    """The state of each transactional id. `len` and iteration leave out those in the archive."""

    def __init__(self, store: LogStore, partition: TopicPartition) -> None:
        super().__init__(store, partition)
        self._rows: dict[str, TransactionState] = {}
        """In the order of their last changes."""
        self.archive = Archive()
        self._open: set[str] = set()
        """The ids with a transaction that has not ended everywhere."""
        self._certain: set[str] = set()
        """The ids with a row after the last gap."""

    def encode(self, row: TransactionState | Forgotten) -> bytes:
        """The row as JSON."""
        return _ENCODER.encode(row)

    def decode(self, data: bytes) -> TransactionState | Forgotten:
        """Parse a stored row: the state of a transactional id, or the note that the id is forgotten."""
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
        self._rows.pop(row.id, None)

        if isinstance(row, TransactionState):
            self._rows[row.id] = row
            if row.is_open:
                self._open.add(row.id)
        elif row.archived is not None:
            self._move_to(row.archived)
        elif row.expired is not None:
            self.archive.discard(row.expired)

    def _move_to(self, block: Block) -> None:
        self.archive.add(block)
        if not self._rows:  # a snapshot begins with its blocks, so loading it decompresses none
            return
        for state in block.states():
            row = self._rows.get(state.id)
            if row is not None and as_archived(row) == state:  # or it was used while the block was being stored
                del self._rows[state.id]

    async def archive_oldest(self, count: int) -> None:
        """Move so many of the `idle_count` ids into the archive. Calls must not overlap. Raises: as `write`."""
        idle = (row for row in self._rows.values() if not row.is_open)
        number = max([self.end, *[block.number + 1 for block in self.archive]])  # an unreadable block may come back
        await self.write([Forgotten("", forgotten=True, archived=Block.of(number, list(islice(idle, count))))])

    async def expire_blocks(self, until_ms: int) -> None:
        """Delete the oldest blocks, as long as all their states are from this time or before. Raises: as `write`."""
        expired = takewhile(lambda block: block.changed_ms <= until_ms, self.archive)
        await self.write([Forgotten("", forgotten=True, expired=block.number) for block in expired])

    def rows_lost(self) -> None:
        """Forget which ids are certain, since the damaged rows that follow may have changed any of them."""
        self._certain.clear()

    def check_certain(self, id: str) -> None:
        """Make sure that the latest state of an id is not among unreadable rows. Raises: TableIncomplete."""
        if id not in self._certain:
            self.check_complete()

    def snapshot(self) -> Iterator[TransactionState | Forgotten]:
        """The archive, and the state of each other id."""
        for block in self.archive:
            yield Forgotten("", forgotten=True, archived=block)
        yield from self

    def snapshot_size(self) -> int:
        """An estimate in bytes."""
        return _ROW_SIZE_TYPICAL * len(self._rows) + self.archive.size

    def __len__(self) -> int:
        return len(self._rows)

    def __iter__(self) -> Iterator[TransactionState]:
        return iter(list(self._rows.values()))

    @property
    def idle_count(self) -> int:
        """The number of ids outside the archive that have no open transaction."""
        return len(self._rows) - len(self._open)

    def open(self) -> list[TransactionState]:
        """The states with a transaction that has not ended everywhere: few, compared to all."""
        return [self._rows[id] for id in sorted(self._open)]

    def get(self, id: str) -> TransactionState | None:
        """The state of an id; None if it is unknown."""
        return self._rows.get(id) or self.archive.get(id)

    async def with_producers(self, producer_ids: AbstractSet[int]) -> list[TransactionState]:
        """The states with these producer ids."""
        current = dict(self._rows)
        rows = [row for row in current.values() if row.producer_id in producer_ids]
        archived = await self.archive.with_producers(producer_ids - {row.producer_id for row in rows})
        return rows + [state for state in archived if state.id not in current]

    async def latest(self, count_max: int) -> list[TransactionState]:
        """The states outside the archive, and the latest archived ones until there are about `count_max` in all."""
        rows = dict(self._rows)
        async for block in in_turns(reversed(list(self.archive)), 1):
            if len(rows) >= count_max:
                break
            for state in block.states():
                rows.setdefault(state.id, state)
        return list(rows.values())

    def next_decision(self, row: TransactionState) -> int:
        """A number for the next decision on a producer's transaction, higher than all before.

        Even if `row` is an old one, as newer ones were lost to damage: the log's end is after those.
        Raises: NotCoordinator.
        """
        if self.closed:
            raise NotCoordinator(row.id)
        return max(row.decision + 1, self.end)
