"""The store that is filled from Kafka: its topics, its records and its committed offsets."""

import asyncio
from collections.abc import AsyncGenerator, Mapping, Sequence
from itertools import zip_longest

import msgspec

from logmq.broker.applied_codecs import AppliedCodecs
from logmq.broker.groups.entries import OffsetEntry
from logmq.broker.groups.offsets import CommittedOffsets
from logmq.broker.key_layouts import next_generation
from logmq.broker.migration import MARK, mark
from logmq.broker.migration.contents import Lost, pieces
from logmq.broker.migration.from_kafka.batching import BATCH_SIZE, Piece, empty_piece
from logmq.broker.migration.from_kafka.errors import WrongCopy
from logmq.broker.migration.from_kafka.ledger import Ledger
from logmq.broker.tables.coordinators import KEEP_EVERYTHING, index_of
from logmq.config.ignored_settings import parse_overrides
from logmq.errors import MigrationRefused
from logmq.limits import DECOMPRESSED_SIZE_MAX
from logmq.model import OFFSETS_TOPIC, Boundary, Format, KeyLayout, SettingValue, TopicMetadata, TopicPartition
from logmq.records import batches
from logmq.records.codec import CODECS
from logmq.records.records import BatchRecord, decode
from logmq.storage.calls import all_stored, wait_for_capacity
from logmq.storage.engine import Append, LogStore, Meta, specs_of
from logmq.storage.epochs import CURRENT, ENTRY_KIND, encode_current

_POLL_S = 0.1
_DROP_TIMEOUT_S = 60.0
_TRIMS_AT_ONCE = 100
_ROWS_AT_ONCE = 10_000


class Target:
    """A store that nothing else uses. Its calls raise the errors of the store."""

    def __init__(self, meta: Meta, store: LogStore, table_partition_count: int = 1) -> None:
        """The table of committed offsets gets `table_partition_count` partitions."""
        self._meta = meta
        self._store = store
        self._table_partition_count = table_partition_count
        self._codecs = AppliedCodecs(meta)
        store.hold_back(lambda _: 0)  # neither retention nor compaction may change what the next run compares

    # -- the mark ------------------------------------------------------------------------------------------------------

    async def open(self, source: str) -> Ledger:
        """Mark an empty store, or go on with the copy of this source. Raises: MigrationRefused: it holds other data."""
        await self._await_drops()
        topics = await self._meta.topics()
        await mark.await_lead(self._store, topics)
        if all(topic.name != MARK for topic in topics):
            await mark.clear(self._meta, self._store)
            await self._create(MARK, Format.PLAIN, 1, parse_overrides(KEEP_EVERYTHING))

        # A directory without an epoch is taken for one of the first release, whose topics must not be compacted.
        if not self._store.is_remote and not await self._meta.entries(ENTRY_KIND):
            await self._meta.change_entries(ENTRY_KIND, {CURRENT: encode_current(self._store.epochs)})

        row = await mark.read_mark(self._store)
        ledger = Ledger(source) if row is None else msgspec.json.decode(row, type=Ledger)
        if ledger.source != source:
            raise MigrationRefused(mark.OTHER_SOURCE)
        return ledger

    async def seen_groups(self) -> list[str]:
        """The groups that earlier runs have seen. The store must have the mark."""
        await mark.await_lead(self._store, await self._meta.topics())
        row = await mark.read_mark(self._store)
        return [] if row is None else msgspec.json.decode(row, type=Ledger).groups

    async def _await_drops(self) -> None:
        """A cluster finishes in the background the drops that a killed run has begun."""
        for _ in range(int(_DROP_TIMEOUT_S / _POLL_S)):
            if not await self._meta.dropping():
                return
            await asyncio.sleep(_POLL_S)
        raise MigrationRefused("the target is still deleting a topic: run the command again")

    async def save(self, ledger: Ledger) -> None:
        """Store the ledger. Durability: as for an append."""
        await mark.write_mark(self._store, msgspec.json.encode(ledger))

    async def release(self) -> None:
        """Let brokers start on the store."""
        await mark.remove_mark(self._meta, self._store)

    # -- topics --------------------------------------------------------------------------------------------------------

    async def topics(self) -> dict[str, TopicMetadata]:
        """The copied topics by name."""
        return {topic.name: topic for topic in await self._meta.topics() if not topic.internal}

    async def drop(self, name: str) -> None:
        """Delete the copy of a topic."""
        await mark.drop_topic(self._meta, self._store, name)

    async def shape(
        self, name: str, held: TopicMetadata | None, partition_count: int, overrides: Mapping[str, SettingValue]
    ) -> None:
        """Create a topic, or give the one that is `held` these partitions and settings."""
        if held is None or held.overrides != overrides:
            await self._codecs.note_set(name, overrides)
        if held is None:
            await self._create(name, Format.BATCH, partition_count, overrides)
            return

        if held.overrides != overrides:
            await self._store.configure(specs_of(await self._meta.alter_topic(name, overrides)))
        if held.partition_count < partition_count:
            grown = await self._meta.add_partitions(name, partition_count)
            await self._store.create(specs_of(grown, first=held.partition_count))
            await mark.await_lead(self._store, [grown])

    async def set_boundaries(self, name: str, boundaries: Sequence[tuple[int, ...]]) -> None:
        """Store where the partitions of a topic ended at each of its growths."""
        layout = KeyLayout()
        for ends in boundaries:
            layout = next_generation(layout, Boundary(ends, None, self._store.epochs.current))
        await self._meta.revise_layout(name, lambda _: layout)

    async def _create(
        self, name: str, format: Format, partition_count: int, overrides: Mapping[str, SettingValue]
    ) -> TopicMetadata:
        topic = await self._meta.create_topic(name, format, partition_count, overrides)
        await self._store.create(specs_of(topic))
        await mark.await_lead(self._store, [topic])
        return topic

    # -- records -------------------------------------------------------------------------------------------------------

    def end(self, partition: TopicPartition) -> int:
        """Where the copy of a partition ends."""
        return self._store.bounds(partition).high_watermark

    def size(self, partition: TopicPartition) -> int:
        """The bytes of a partition's copy."""
        return self._store.statistics(partition).size_bytes

    async def start_at(self, starts: Mapping[TopicPartition, int]) -> None:
        """Let partitions begin at these offsets, even if their copies end before."""
        await self.append(
            [empty_piece(one, self.end(one), start) for one, start in starts.items() if start > self.end(one)]
        )
        moved = [(one, start) for one, start in starts.items() if start > self._store.bounds(one).log_start_offset]
        for first in range(0, len(moved), _TRIMS_AT_ONCE):
            await asyncio.gather(*(self._store.trim(*one) for one in moved[first : first + _TRIMS_AT_ONCE]))

    async def append(self, new_pieces: Sequence[Piece]) -> None:
        """Store pieces in their order, and read them back.

        The store gives each append the next offsets. So a call must have ended before the next begins: after a failed
        append, the following one would get its offsets. Raises: WrongCopy: the store returns other bytes.
        """
        by_partition: dict[TopicPartition, list[Piece]] = {}
        for piece in new_pieces:
            by_partition.setdefault(piece.partition, []).append(piece)
        for step in zip_longest(*by_partition.values()):
            await self._append_one_each([piece for piece in step if piece is not None])

    async def _append_one_each(self, new_pieces: Sequence[Piece]) -> None:
        for piece in new_pieces:
            assert piece.first_offset == self.end(piece.partition), "each piece continues its log"
        await wait_for_capacity(self._store)
        all_stored(await self._store.append([_append_of(piece) for piece in new_pieces]))

        for piece in new_pieces:
            if await self._stored(piece) != _without_epochs(piece.data):
                reason = (
                    f"the target does not return what was stored at offset {piece.first_offset} of {piece.partition}"
                )
                raise WrongCopy(piece.partition.topic, reason)

    async def _stored(self, piece: Piece) -> list[tuple[int, bytes]]:
        found = []
        async for chunk in pieces(self._store, piece.partition, piece.first_offset, piece.next_offset):
            if not isinstance(chunk, Lost):
                found += _without_epochs(chunk.data)
        return found

    async def last_record(self, partition: TopicPartition) -> BatchRecord | None:
        """The last record of a partition's copy, if it has one."""
        bounds = self._store.bounds(partition)
        offset = bounds.high_watermark - 1
        while offset >= bounds.log_start_offset:
            batch = (await self._store.read(partition, offset, 1, uncommitted=True)).data
            if records := list(decode(batch, DECOMPRESSED_SIZE_MAX)):
                return records[-1] if records[-1].offset >= bounds.log_start_offset else None
            offset = batches.header_at(batch, 0).base_offset - 1
        return None

    async def records(self, partition: TopicPartition, start: int) -> AsyncGenerator[BatchRecord]:
        """The records of a partition's copy from an offset on."""
        bounds = self._store.bounds(partition)
        start = max(start, bounds.log_start_offset)
        while start < bounds.high_watermark:
            chunk = await self._store.read(partition, start, BATCH_SIZE, uncommitted=True)
            for position, header in batches.headers(chunk.data):
                for record in decode(chunk.data[position : position + header.size], DECOMPRESSED_SIZE_MAX):
                    if record.offset >= start:
                        yield record
            start = chunk.next_offset

    async def record_count(self, partition: TopicPartition) -> int:
        """Count the records of a partition's copy, which reads all of them."""
        bounds = self._store.bounds(partition)
        count = 0
        async for chunk in pieces(self._store, partition, bounds.log_start_offset, bounds.high_watermark):
            if not isinstance(chunk, Lost):
                count += sum(header.record_count for _, header in batches.headers(chunk.data))
        return count

    # -- committed offsets ---------------------------------------------------------------------------------------------

    async def store_commits(self, entries: Sequence[OffsetEntry]) -> None:
        """Store these committed offsets in place of any that a killed run has left."""
        if any(topic.name == OFFSETS_TOPIC for topic in await self._meta.topics()):
            await mark.drop_topic(self._meta, self._store, OFFSETS_TOPIC)
        count = self._table_partition_count
        topic = await self._create(OFFSETS_TOPIC, Format.PLAIN, count, parse_overrides(KEEP_EVERYTHING))

        rows: list[list[OffsetEntry]] = [[] for _ in range(count)]
        for entry in entries:
            rows[index_of(entry.group, count)].append(entry)
        for partition, those in zip(topic.partitions(), rows, strict=True):
            table = CommittedOffsets(self._store, partition)
            for first in range(0, len(those), _ROWS_AT_ONCE):
                await table.write(those[first : first + _ROWS_AT_ONCE])
            table.close()


def _append_of(piece: Piece) -> Append:
    found = CODECS[Format.BATCH].walk(piece.data)
    # Retention counts from this time. Records without a time get that of the commit, but a gap must not.
    latest_ms = max(header.max_timestamp_ms for _, header in batches.headers(piece.data)) if piece.record_count else 0
    return Append(
        piece.partition,
        piece.data,
        found.starts,
        found.offsets,
        found.offset_count,
        latest_ms,
        begins_segment=piece.begins_period,
    )


def _without_epochs(data: bytes) -> list[tuple[int, bytes]]:
    """The first offset of each batch, and its bytes after the leader epoch, which the store sets by itself."""
    epoch_end = batches.LENGTH_SIZE + 4
    return [
        (header.base_offset, data[position + epoch_end : position + header.size])
        for position, header in batches.headers(data)
    ]
