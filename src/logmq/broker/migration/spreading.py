"""Spreads a table of a single broker over several partitions, so that the brokers of a cluster share its work.

A single broker keeps all groups, transactional ids and queues in one partition each. Every row is copied unchanged, and
in order, to the partition where coordinators look for its key. A row that concerns all keys goes to all partitions, and
so does a damaged range, since nobody knows whose rows it held.
"""

import json
from collections.abc import AsyncIterator, Callable, Mapping, Sequence

from logmq.broker.copying.window import AppendWindow
from logmq.broker.migration.contents import Lost, RangeChecksum, add_piece, checksums, pieces
from logmq.broker.queues.state.changes import Created
from logmq.broker.queues.storing.log_format import SnapshotEnd, SnapshotStart, decode_row
from logmq.broker.tables.coordinators import index_of
from logmq.errors import MigrationRefused
from logmq.model import OFFSETS_TOPIC, QUEUES_TOPIC, TRANSACTIONS_TOPIC, Format, TopicPartition
from logmq.records import frames
from logmq.storage.engine import Append, Chunk, LogStore

type KeyOf = Callable[[bytes], str | None]
"""Returns the key of a row, or None if the row concerns all keys. It is called for the rows of one log, in order."""


def _group_of(row: bytes) -> str | None:
    """Decisions and uptimes have an empty group, and the snapshot of an empty table has none."""
    return json.loads(row).get("group") or None


def _transactional_id_of(row: bytes) -> str | None:
    return json.loads(row).get("id") or None


class _GroupOfQueue:
    """Finds the group of a queue's rows. Only the first row names it, and the others have the queue's number."""

    def __init__(self) -> None:
        self._groups: dict[int, str] = {}

    def __call__(self, data: bytes) -> str | None:
        row = decode_row(data)
        if isinstance(row, SnapshotStart | SnapshotEnd):
            return None
        if isinstance(row, Created):
            self._groups[row.queue] = row.group
        return self._groups.get(row.queue, "")  # the rows of an unknown queue are ignored wherever they are


TABLES: Mapping[str, Callable[[], KeyOf]] = {
    OFFSETS_TOPIC: lambda: _group_of,
    TRANSACTIONS_TOPIC: lambda: _transactional_id_of,
    QUEUES_TOPIC: _GroupOfQueue,
}
"""The tables that can have several partitions. That of durable streams has only one, also in a cluster."""


class Spread:
    """The copy of a table from its only partition in the source to `partition_count` partitions in the target."""

    def __init__(self, source: LogStore, target: LogStore, topic: str, partition_count: int) -> None:
        self._source = source
        self._target = target
        self._whole = TopicPartition(topic, 0)
        self._parts = [TopicPartition(topic, index) for index in range(partition_count)]

    async def run(self, advance: Callable[[int], None]) -> None:
        """Copy the whole table, replacing what an interrupted run has left. Durability and errors: as `Copy.run`."""
        for part in self._parts:
            # No log may end before the source's: see `TransactionTable.next_decision`.
            start = max(self._source.bounds(self._whole).high_watermark, self._target.bounds(part).high_watermark)
            await self._target.skip_to(part, start)
            await self._target.trim(part, start)
        window = AppendWindow(self._target)
        async for part, piece in self._pieces(advance):
            if isinstance(piece, Lost):
                await window.drain()
                await self._target.skip_to(part, piece.next_offset)
            else:
                starts = frames.walk(piece.data)[0]
                await window.add([Append(part, piece.data, starts, starts, len(piece.data))])
        await window.drain()

    async def compare(self, advance: Callable[[int], None]) -> None:
        """Check that each partition of the target has exactly its rows. Raises: MigrationRefused."""
        expected: dict[TopicPartition, list[RangeChecksum]] = {part: [] for part in self._parts}
        async for part, piece in self._pieces(advance):
            add_piece(expected[part], piece)
        for part in self._parts:
            if await checksums(self._target, part) != expected[part]:
                raise MigrationRefused(f"{part} differs between source and target: empty the target and start over")

    async def _pieces(self, advance: Callable[[int], None]) -> AsyncIterator[tuple[TopicPartition, Chunk | Lost]]:
        """What each partition of the target has to contain, from its log start on."""
        key_of, bounds = TABLES[self._whole.topic](), self._source.bounds(self._whole)
        ends = {part: self._target.bounds(part).log_start_offset for part in self._parts}
        async for piece in pieces(self._source, self._whole, bounds.log_start_offset, bounds.high_watermark):
            if isinstance(piece, Lost):
                for part, start in ends.items():
                    ends[part] += piece.next_offset - piece.first_offset
                    yield part, Lost(start, ends[part])
                continue
            for part, rows in self._divide(frames.cut(piece.data, *frames.walk(piece.data)), key_of).items():
                data, start = frames.encode(rows)[0], ends[part]
                ends[part] += len(data)
                yield part, Chunk(data=data, first_offset=start, next_offset=ends[part], format=Format.PLAIN)
            advance(len(piece.data))

    def _divide(self, rows: Sequence[bytes], key_of: KeyOf) -> dict[TopicPartition, list[bytes]]:
        divided: dict[TopicPartition, list[bytes]] = {}
        for row in rows:
            key = key_of(row)
            for part in self._parts if key is None else [self._parts[index_of(key, len(self._parts))]]:
                divided.setdefault(part, []).append(row)
        return divided
