"""Reads all partitions of a topic, wherever they are led, to find the keys that are in more than one.

The first pass notes the partition of each key, in little memory. Only if some key is in two, a second pass collects the
last records of those keys. If the keys do not fit, they are divided into shares by a hash, and each share has its own
passes.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from contextlib import suppress
from typing import NamedTuple

from logmq.broker.consuming.chunks import read
from logmq.broker.generations import Generations
from logmq.broker.moved_keys.verdicts import LastRecord, Verdicts
from logmq.broker.topic_logs import TopicLogs
from logmq.errors import Damaged, OffsetOutOfRange
from logmq.limits import COMPACTION_KEYS_MAX, DECOMPRESSED_SIZE_MAX, MOVED_KEYS_MAX, READ_SIZE
from logmq.model import TopicPartition
from logmq.records import batches
from logmq.records.checksum import crc32c
from logmq.records.compression import CannotDecompress
from logmq.records.records import MalformedRecord, decode
from logmq.storage.compaction.latest_keys import LatestKeys
from logmq.storage.compaction.outdated import Pause
from logmq.storage.moved_keys import MovedKeys
from logmq.wire.partitioner import PARTITIONERS

_SAMPLE_COUNT = 100
"""Added partitions move at least half of the keys, so a grown topic cannot hide behind so many that have stayed."""

type _Visit = Callable[[bytes, LastRecord], None]


class _Piece(NamedTuple):
    """Batches of a partition, and the offset from which their records count."""

    partition: int
    data: bytes
    start: int
    is_hidden: bool


class _TooManyKeys(Exception):
    """A share of the keys does not fit into memory."""


class Survey:
    """One look at a topic. Records are decoded on threads, which call `pause` between them."""

    def __init__(self, logs: TopicLogs, generations: Generations, pause: Pause) -> None:
        self._logs = logs
        self._generations = generations
        self._topic = generations.topic
        self._pause = pause

    async def are_keys_at_home(self) -> bool:
        """Whether one hash explains the partitions of the oldest keys, with today's number of partitions.

        Raises: NotLeader, Unavailable, UnknownTopic.
        """
        count = self._topic.partition_count
        hashes = list(PARTITIONERS.values())
        for partition in self._topic.partitions():
            keys = await self._oldest_keys(partition)
            hashes = [place for place in hashes if await asyncio.to_thread(_are_in, partition, keys, place, count)]
        return bool(hashes)

    async def _oldest_keys(self, partition: TopicPartition) -> set[bytes]:
        """Damage ends the sample, so that it does not keep the other partitions from being compacted."""
        keys: set[bytes] = set()

        def add(piece: _Piece) -> None:
            for key, _ in self._records_in(piece):
                keys.add(key)
                if len(keys) >= _SAMPLE_COUNT:
                    return

        with suppress(Damaged, MalformedRecord, CannotDecompress):
            async for piece in self._pieces(partition):
                await asyncio.to_thread(add, piece)
                if len(keys) >= _SAMPLE_COUNT:
                    break
        return keys

    async def moved_keys(self, ends: list[int]) -> Mapping[int, MovedKeys]:
        """What compaction has to know, by partition. `ends` are their ends now. Raises: LogMQError."""
        share_count = 1
        while True:
            try:
                return await self._in_shares(Verdicts(self._generations, ends), share_count)
            except _TooManyKeys:
                share_count *= 2

    async def _in_shares(self, verdicts: Verdicts, share_count: int) -> Mapping[int, MovedKeys]:
        has_noted_places = False
        for share in range(share_count):
            records = await self._shared_keys(share, share_count)
            if records:
                await self._collect(records, None if has_noted_places else verdicts)
                has_noted_places = True
                await asyncio.to_thread(self._judge, records, verdicts)
        return await asyncio.to_thread(verdicts.by_partition)

    async def _shared_keys(self, share: int, share_count: int) -> dict[bytes, tuple[LastRecord, ...]]:
        """The keys of a share that are in several partitions, as yet without records. Raises: _TooManyKeys."""
        config = self._logs.topics.config
        keys_max = config.scaled(COMPACTION_KEYS_MAX)
        shared_max = config.scaled(MOVED_KEYS_MAX)
        partitions = LatestKeys(0)
        shared: dict[bytes, tuple[LastRecord, ...]] = {}

        def visit(key: bytes, record: LastRecord) -> None:
            if crc32c(key) % share_count != share:
                return
            if partitions.put(key, record.partition) not in {None, record.partition}:
                shared[key] = ()
            if partitions.count > keys_max or len(shared) > shared_max:
                raise _TooManyKeys

        await self._read_all(visit)
        return shared

    async def _collect(self, records: dict[bytes, tuple[LastRecord, ...]], verdicts: Verdicts | None) -> None:
        """Fill in the last records of these keys, and tell `verdicts` where all keys are."""

        def visit(key: bytes, record: LastRecord) -> None:
            if verdicts is not None and not record.is_hidden:
                verdicts.note_place(key, record.partition)
            if (known := records.get(key)) is not None:
                others = [
                    one for one in known if (one.partition, one.is_hidden) != (record.partition, record.is_hidden)
                ]
                records[key] = (*others, record)

        await self._read_all(visit)

    def _judge(self, records: dict[bytes, tuple[LastRecord, ...]], verdicts: Verdicts) -> None:
        while records:  # emptied here, since freeing it all at once would hold the event loop
            key, found = records.popitem()
            if found:
                verdicts.judge(key, found)
            self._pause()

    # -- reading -------------------------------------------------------------------------------------------------------

    async def _read_all(self, visit: _Visit) -> None:
        def visit_piece(piece: _Piece) -> None:
            for key, record in self._records_in(piece):
                visit(key, record)

        for partition in self._topic.partitions():
            async for piece in self._pieces(partition):
                await asyncio.to_thread(visit_piece, piece)

    async def _pieces(self, partition: TopicPartition) -> AsyncIterator[_Piece]:
        """The committed batches of a partition, and then those that an open transaction hides."""
        await self._logs.refresh_bounds([partition])
        bounds = self._logs.records.bounds(partition)
        offset = bounds.log_start_offset
        while offset < bounds.high_watermark:
            is_hidden = offset >= bounds.last_stable_offset
            try:
                chunk = await read(self._logs, partition, offset, READ_SIZE, uncommitted=is_hidden)
            except OffsetOutOfRange as error:  # deleted meanwhile
                offset = max(error.log_start_offset, offset + 1)
                continue
            if chunk.is_plain(self._topic) or (is_hidden and chunk.next_offset <= offset):
                return
            yield _Piece(partition.index, chunk.data, offset, is_hidden)
            offset = chunk.next_offset if chunk.next_offset > offset else bounds.last_stable_offset

    def _records_in(self, piece: _Piece) -> Iterator[tuple[bytes, LastRecord]]:
        for position, header in batches.headers(piece.data):
            if header.attributes & batches.CONTROL:
                continue
            for one in decode(piece.data[position : position + header.size], DECOMPRESSED_SIZE_MAX):
                if one.key is not None and one.offset >= piece.start:
                    is_tombstone = one.value is None
                    yield (
                        one.key,
                        LastRecord(piece.partition, one.offset, one.timestamp_ms, is_tombstone, piece.is_hidden),
                    )
                self._pause()


def _are_in(partition: TopicPartition, keys: set[bytes], place: Callable[[bytes, int], int], count: int) -> bool:
    return all(place(key, count) == partition.index for key in keys)
