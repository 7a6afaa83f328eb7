"""Checksums of a partition's contents, so that two copies can be compared, and the producers found in it."""

from collections import deque
from collections.abc import AsyncIterator, Callable, Iterable
from dataclasses import dataclass, field
from typing import NamedTuple

from msgspec.structs import replace

from logmq.errors import Damaged
from logmq.model import Format, Octets, TopicPartition
from logmq.records import batches
from logmq.records.checksum import crc32c
from logmq.records.codec import CODECS
from logmq.storage.compaction.start import from_start
from logmq.storage.engine import ActiveProducer, Appended, Chunk, LogStore, ProducerBatch, Role
from logmq.storage.producers import BATCHES_REMEMBERED

READ_SIZE = 512 * 1024
"""Bytes read, checked and appended at a time: half of an extent in a cluster."""


class Lost(NamedTuple):
    """Offsets whose records can no longer be read."""

    first_offset: int
    next_offset: int


class RangeChecksum(NamedTuple):
    """Consecutive records and the CRC32C of their bytes; None if they are lost."""

    first_offset: int
    next_offset: int
    crc: int | None


async def pieces(store: LogStore, partition: TopicPartition, start: int, end: int) -> AsyncIterator[Chunk | Lost]:
    """All of `[start, end)` in order.

    The first batch may begin before the log start. It comes without the deleted records, whether or not the store has
    erased them yet.
    """
    offset = start
    while offset < end:
        try:
            log_start = store.bounds(partition).log_start_offset
            chunk = await store.read(partition, max(offset, log_start), READ_SIZE, uncommitted=True)
        except Damaged as damage:
            yield Lost(offset, min(damage.next_offset, end))
            offset = damage.next_offset
        else:
            if chunk.first_offset < log_start:
                chunk = replace(chunk, data=from_start(Format.BATCH, chunk.data, chunk.first_offset, log_start)[1])
            yield chunk
            offset = chunk.next_offset


async def checksums(
    store: LogStore, partition: TopicPartition, see: Callable[[Chunk], None] = lambda chunk: None
) -> list[RangeChecksum]:
    """The partition from its log start to its high watermark; `see` is called with each readable chunk."""
    bounds = store.bounds(partition)
    found: list[RangeChecksum] = []
    async for piece in pieces(store, partition, bounds.log_start_offset, bounds.high_watermark):
        if not isinstance(piece, Lost):
            see(piece)
        add_piece(found, piece)
    return found


def add_piece(found: list[RangeChecksum], piece: Chunk | Lost) -> None:
    """Extend the last range by the next piece of a partition, or begin a new one."""
    last = found[-1] if found else None
    if isinstance(piece, Lost):
        follows = last is not None and last.crc is None
        new = RangeChecksum(piece.first_offset, piece.next_offset, None)
    else:
        follows = last is not None and last.crc is not None and last.next_offset == piece.first_offset
        before = last.crc or 0 if last is not None and follows else 0
        new = RangeChecksum(piece.first_offset, piece.next_offset, crc32c(_without_epochs(piece), before))
    if last is not None and follows:
        found[-1] = RangeChecksum(last.first_offset, new.next_offset, new.crc)
    else:
        found.append(new)


def _without_epochs(chunk: Chunk) -> Octets:
    """A chunk's bytes without the leader epochs of its batches, which each store sets by itself."""
    codec = CODECS[chunk.format or Format.PLAIN]
    return codec.place(chunk.data, codec.walk(chunk.data, READ_SIZE).starts, chunk.first_offset)


type _Batch = tuple[ProducerBatch, int]
"""A batch of a producer, and its first offset."""


@dataclass(slots=True)
class SeenProducers:
    """The last batches of each idempotent producer in a partition of the `batch` format, and those that say which
    transactions are undecided or aborted."""

    _by_id: dict[int, deque[_Batch]] = field(default_factory=dict)
    _begun: dict[int, _Batch] = field(default_factory=dict)
    """The first batch of each undecided transaction, by producer id."""
    _aborted: list[_Batch] = field(default_factory=list)
    """The first batch of each aborted transaction, and its marker."""

    def see(self, chunk: Chunk) -> None:
        """Record the producers of a chunk; chunks must come in order."""
        for position, header in batches.headers(chunk.data):
            if header.producer_id != batches.NO_PRODUCER:
                kept = self._by_id.setdefault(header.producer_id, deque(maxlen=BATCHES_REMEMBERED))
                kept.append((ProducerBatch.of(header, chunk.data, position), header.base_offset))
                self._follow_transaction(kept[-1])

    def _follow_transaction(self, seen: _Batch) -> None:
        batch = seen[0]
        if batch.role == Role.PART:
            self._begun.setdefault(batch.producer_id, seen)
        elif batch.role != Role.ALONE:
            begun = self._begun.pop(batch.producer_id, None)
            if begun is not None and batch.role == Role.ABORT:
                self._aborted += [begun, seen]

    def of(self, active: Iterable[ActiveProducer]) -> list[tuple[ProducerBatch, Appended]]:
        """The batches of producers that the store still remembers, and of transactions, for `LogStore.remember`.

        Each gets the time at which its producer was last active, from which its expiry is counted.
        """
        times = {producer.producer_id: producer.last_timestamp_ms for producer in active}
        epochs = {producer.producer_id: producer.epoch for producer in active}
        found = {first: batch for batch, first in (*self._aborted, *self._begun.values())}
        for producer_id, epoch in epochs.items():
            found |= {first: batch for batch, first in self._by_id.get(producer_id, ()) if batch.epoch == epoch}
        return [
            (batch, Appended(first, first + batch.record_count, times.get(batch.producer_id, 0)))
            for first, batch in sorted(found.items())
        ]
