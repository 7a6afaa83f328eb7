"""Finds the messages of a job in a log, by the job's uuid or id, with little memory and no work at a start.

The log is divided into blocks of some thousand messages. The queue's state has only the ranges of uuids and ids in each
block (key_ranges.py). Both grow with time, which rules out most blocks. For the others, a table has a hash of each key:

    | uuid hashes, 4 bytes each | id hashes, 4 bytes each | offsets, 8 bytes each |      all little-endian

A table can always be made again from its block. Those of a results topic are also stored in it, since jobs that were
delayed or retried widen its ranges, and a lookup may then need many tables.

A job's *key* here is its uuid or its id. The newest block is *open*: it is only in memory, and still grows. Once it is
full, it is *closed*, and its ranges are added to the queue's state.
"""

import asyncio
import struct
from collections.abc import AsyncGenerator, Awaitable, Callable, Collection, Iterator, Sequence
from contextlib import suppress
from itertools import compress
from typing import NamedTuple
from zlib import crc32

from logmq.broker.consuming.chunks import read
from logmq.broker.consuming.records import page_of
from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.records.key_ranges import KeyRanges, rank_of
from logmq.broker.queues.state.changes import Indexed
from logmq.broker.queues.state.job_list import NEVER
from logmq.broker.queues.state.values import RESULTS_LOG, Block, JobKeys, Range
from logmq.errors import Damaged, LogMQError, OffsetOutOfRange, UnreadableBatch
from logmq.limits import JOB_INDEX_BLOCK_COUNT, READ_SIZE
from logmq.model import TopicMetadata, TopicPartition
from logmq.records.records import BatchRecord
from logmq.storage.engine import Chunk
from logmq.wire.jobs import JobId

_HASH = struct.Struct("<I")
_OFFSET = struct.Struct("<q")
_ROW_SIZE = 2 * _HASH.size + _OFFSET.size
_EVERYTHING = KeyRanges(Range(0, NEVER))
"""The ranges of a block that may have any key."""
_BLOCKS_PER_TURN = 50
_MESSAGES_PER_TURN = 500


class IndexedLog(NamedTuple):
    """One partition with the messages of a queue's jobs, or with their records."""

    topic: TopicMetadata
    partition: int
    number: int
    """Names the log in the queue's state: a partition of the queue's topic, or `RESULTS_LOG`."""
    generation: int
    """Changes when the offsets of the log may stand for other messages. Blocks of other generations do not count."""
    keys_of: Callable[[BatchRecord], JobKeys]
    store_table: Callable[[bytes, bytes], Awaitable[int]] | None = None
    """Appends a key and a table to the partition, and returns the offset."""


def _uuid_hashes(uuids: Sequence[str | None]) -> bytes:
    """A hash of four bytes for each uuid, or 0 for None."""
    return struct.pack(f"<{len(uuids)}I", *[0 if uuid is None else crc32(uuid.encode()) for uuid in uuids])


def _id_hashes(ids: Sequence[JobId | None]) -> bytes:
    """A hash of four bytes for each job's id, or 0 for None."""
    return struct.pack(f"<{len(ids)}I", *[0 if id is None else crc32(b"%d-%d" % id) for id in ids])


def _uuid_ranges(block: Block) -> KeyRanges:
    """Where the uuids of a closed block are."""
    return KeyRanges(block.uuids, block.uuid_gaps)


def _id_ranges(block: Block) -> KeyRanges:
    """Where the ids of a closed block are."""
    return KeyRanges(block.ids, block.id_gaps)


class _OpenBlock:
    """The keys of the messages from `start` on."""

    def __init__(self, start: int) -> None:
        self.start = start
        self.count = 0

        # The keys themselves, for `ranges`.
        self._uuids: list[str] = []
        self._ids: list[JobId] = []

        # The three columns of the table.
        self._uuid_hashes = bytearray()
        self._id_hashes = bytearray()
        self._offsets = bytearray()

    def add(self, offsets: Sequence[int], keys: list[JobKeys]) -> None:
        """Add the messages at these offsets to the block, each with the uuid and the id of its job."""
        uuids = [uuid for uuid, _ in keys]
        ids = [id for _, id in keys]
        self.count += len(keys)
        self._offsets += struct.pack(f"<{len(offsets)}q", *offsets)
        self._uuid_hashes += _uuid_hashes(uuids)
        self._id_hashes += _id_hashes(ids)
        self._uuids += filter(None, uuids)
        self._ids += filter(None, ids)

    def table(self) -> bytes:
        """The block's table, as the docstring of this module draws it."""
        return b"".join((self._uuid_hashes, self._id_hashes, self._offsets))

    def ranges(self) -> tuple[KeyRanges, KeyRanges]:
        """The key ranges of its uuids, and of its ids."""
        return KeyRanges.of(self._uuids), KeyRanges.of(self._ids)


def _offsets_in(table: bytes, key: str | JobId) -> Iterator[int]:
    """The offsets of the messages in a block's table that may have this key, the newest first.

    The bytes of the column for uuids or for ids are searched backwards for the key's hash.
    """
    column_size = len(table) // _ROW_SIZE * _HASH.size
    if isinstance(key, str):
        column_start = 0
        wanted = _uuid_hashes([key])
    else:
        column_start = column_size
        wanted = _id_hashes([key])

    search_end = column_start + column_size
    while (position := table.rfind(wanted, column_start, search_end)) >= 0:
        row, misalignment = divmod(position - column_start, _HASH.size)
        if not misalignment:  # otherwise the bytes belong to two hashes
            (offset,) = _OFFSET.unpack_from(table, 2 * column_size + row * _OFFSET.size)
            yield offset
        search_end = position + _HASH.size - 1  # the next match may overlap this one


def _offsets_of_uuids(table: bytes, hashes: set[int]) -> list[int]:
    """The offsets of the messages that may have uuids with these hashes, in ascending order."""
    count = len(table) // _ROW_SIZE
    uuid_hashes = struct.unpack_from(f"<{count}I", table)
    rows = compress(range(count), map(hashes.__contains__, uuid_hashes))
    offsets_start = 2 * count * _HASH.size
    return [_OFFSET.unpack_from(table, offsets_start + row * _OFFSET.size)[0] for row in rows]


class JobIndex:
    """The index of one log. Not thread-safe."""

    def __init__(self, queue: Queue, log: IndexedLog) -> None:
        self.log = log
        self.is_replaced = False
        """Set once another index has the log. Work that is under way must then leave the queue's blocks alone."""

        self._queue = queue
        self._logs = queue.context.logs
        self._reader = queue.context.queue_reader
        self._cache = queue.context.index_tables
        """The tables of recently used blocks, shared by all queues of the broker."""
        self._partition = TopicPartition(log.topic.name, log.partition)

        self._following = asyncio.Lock()
        """Held while `catch_up` reads the log and moves the cursor."""
        blocks = self._blocks()
        self._cursor = blocks[-1].end if blocks else 0
        """The offset up to which the log is indexed, and so the end of the open block."""
        self._open = _OpenBlock(self._cursor)

    def _blocks(self) -> list[Block]:
        """The log's closed blocks, as the very list in the queue's state; empty if they are from another generation."""
        blocks = self._queue.state.blocks.get(self.log.number, [])
        return blocks if blocks and blocks[-1].generation == self.log.generation else []

    # -- following the log -------------------------------------------------------------------------------------------

    def add(self, first_offset: int, keys: list[JobKeys]) -> None:
        """Note messages that were just appended, which saves reading them. Otherwise `catch_up` reads them later."""
        if self._cursor != first_offset or self._following.locked():
            return
        self._open.add(range(first_offset, first_offset + len(keys)), keys)
        self._cursor += len(keys)

    @property
    def is_block_full(self) -> bool:
        """Whether `catch_up` would close a block at once."""
        return self._open.count >= JOB_INDEX_BLOCK_COUNT and not self._following.locked()

    def lag(self, start: int = 0) -> int:
        """About how many offsets from `start` on are in no closed block."""
        return self._logs.records.bounds(self._partition).last_stable_offset - max(start, self._open.start)

    async def catch_up(self, start: int = 0) -> None:
        """Index the log up to its end. Nobody will search for messages before `start`.

        Reading stops at the first open transaction. A broker with a *sync interval* acknowledges messages before they
        are on disk, and only then are they *visible* to readers. The index of a queue's own topic then ends at the last
        visible message. Raises: LogMQError.
        """
        if self._needs_sync():
            await self._logs.sync_acknowledged([self._partition])
        async with self._following:
            await self._logs.refresh_bounds([self._partition])
            bounds = self._logs.records.bounds(self._partition)
            # With a sync interval, `add` may have indexed messages that are acknowledged, but not visible yet.
            acknowledged_end = max(bounds.high_watermark, self._logs.acknowledged_end(self._partition))
            first_kept = await self._first_kept(bounds.log_start_offset)
            self._fit_to(first_kept, acknowledged_end)
            start = max(start, first_kept)
            if start > self._cursor:
                # Skip the messages that nobody will search for, or that retention has deleted.
                self._cursor = start
                self._open = _OpenBlock(start)

            while True:
                if self._open.count >= JOB_INDEX_BLOCK_COUNT:
                    await self._close_block()
                if self._cursor >= bounds.last_stable_offset or not await self._follow():
                    return

    async def _first_kept(self, log_start: int) -> int:
        """The offset before which every message has been deleted, both from the log and from the queue's bundles."""
        if self.log.number == RESULTS_LOG:
            return log_start
        await self._reader.find_bundles()
        return self._reader.first_kept(self.log.partition, log_start)

    def _may_have_copies(self, offset: int) -> bool:
        """Whether the queue's bundles may have messages of this log, from an offset on."""
        return self.log.number != RESULTS_LOG and self._reader.may_have_copies(self.log.partition, offset)

    def _needs_sync(self) -> bool:
        """Whether this is the index of a results topic, and that topic has to be synced before `catch_up` reads it.

        That is so if the open block is full, since a closed block must not name unsynced records, or if the topic has
        acknowledged records that the index lacks.
        """
        if self.log.number != RESULTS_LOG:
            return False
        return self._open.count >= JOB_INDEX_BLOCK_COUNT or self._cursor < self._logs.acknowledged_end(self._partition)

    def _fit_to(self, log_start: int, log_end: int) -> None:
        """Forget the blocks that retention has deleted, and those that the log has lost."""
        blocks = self._blocks()
        while blocks and blocks[0].end <= log_start:
            del blocks[0]
        while blocks and blocks[-1].end > log_end:
            blocks.pop()
        if self._cursor > log_end:
            self._cursor = blocks[-1].end if blocks else 0
            self._open = _OpenBlock(self._cursor)

    async def _follow(self) -> bool:
        """Add the messages after the cursor to the open block, as many as one read has. Returns whether it moved on."""
        cursor = self._cursor
        try:
            self._cursor = await self._read_into(self._open, cursor, NEVER)
        except Damaged as error:
            # The unreadable range becomes a block that may have any key. So each lookup tries to read that block, and
            # finds its messages once the files are put back.
            await self._close_block()
            self._cursor = max(cursor + 1, error.next_offset)
            self._store_block(_EVERYTHING, _EVERYTHING)
        return self._cursor > cursor

    async def _read_into(self, block: _OpenBlock, offset: int, end: int) -> int:
        """Add the messages of one read from `offset` on to a block, except those from `end` on.

        Returns the offset at which to continue. Deleted messages and batches that cannot be decoded are skipped.
        Raises: Damaged, Unavailable.
        """
        await asyncio.sleep(0)
        try:
            chunk, chunk_end = await self._read_chunk(offset)
            if chunk is None:
                return chunk_end
            page = await page_of(self.log.topic, chunk, offset, count_max=JOB_INDEX_BLOCK_COUNT, size_max=READ_SIZE)
        except OffsetOutOfRange as error:
            return max(offset, error.log_start_offset)
        except UnreadableBatch as error:
            return error.next_offset
        messages = [message for message in page.records if message.offset < min(end, chunk_end)]
        block.add([message.offset for message in messages], list(map(self.log.keys_of, messages)))
        return min(page.next_offset, chunk_end)

    async def _read_chunk(self, offset: int) -> tuple[Chunk | None, int]:
        """Read from the log or a bundle. Returns the chunk, if any, and the offset up to which it counts.

        Raises: OffsetOutOfRange, Damaged, Unavailable.
        """
        if self.log.number == RESULTS_LOG:
            return await read(self._logs, self._partition, offset, READ_SIZE), NEVER
        rest = Range(offset, NEVER)
        found = await self._reader.read_merged(self.log.topic, self.log.partition, rest, READ_SIZE, uncommitted=False)
        return None if found.window is None else found.window.chunk, found.span.end

    async def _close_block(self) -> None:
        """Close the open block unless it is empty, and store its table if the log takes tables."""
        block = self._open
        if not block.count:
            return
        table_offset = None
        if self.log.store_table is not None:
            with suppress(LogMQError):  # it is made again when it is needed
                table_offset = await self.log.store_table(_table_key(block.start, self._cursor), block.table())

        uuids, ids = block.ranges()
        self._store_block(uuids, ids, table_offset)
        if table_offset == self._cursor:  # the next message is the table itself, which need not be read
            self._cursor += 1

    def _store_block(self, uuids: KeyRanges, ids: KeyRanges, table_offset: int | None = None) -> None:
        """Add the open block, which ends at the cursor, to the queue's state, and open the next block."""
        self._queue.topic()  # raises an error if the queue is closed, or its topic is gone
        block = Block(
            log=self.log.number,
            generation=self.log.generation,
            start=self._open.start,
            end=self._cursor,
            uuids=uuids.outer,
            ids=ids.outer,
            table_offset=table_offset,
            uuid_gaps=uuids.gaps,
            id_gaps=ids.gaps,
        )
        if not self.is_replaced:
            self._queue.apply(Indexed(self._queue.state.number, [block]))
        self._open = _OpenBlock(self._cursor)

    # -- looking up --------------------------------------------------------------------------------------------------

    async def messages_of(self, key: str | JobId, start: int = 0) -> AsyncGenerator[list[BatchRecord]]:
        """The messages with a key, block by block: first the open one, and then the most likely ones.

        Those of a block are the newest first. Raises: Unavailable; Damaged, after all that can be read.
        """
        await self.catch_up(start)
        blocks = [None, *self._likely_blocks(key, start)]  # None stands for the open block

        damage = None
        for number, block in enumerate(blocks, 1):
            try:
                table = self._open.table() if block is None else await self._table_of(block)
                found = [await self._message_at(offset) for offset in _offsets_in(table, key)]
            except Damaged as error:
                damage = error
                continue
            # Other keys may have the same hash.
            matching = [one for one in found if one is not None and key in self.log.keys_of(one)]
            if matching:
                yield matching
            if not number % _BLOCKS_PER_TURN:
                await asyncio.sleep(0)
        if damage is not None:
            raise damage

    def _likely_blocks(self, key: str | JobId, start: int) -> list[Block]:
        """The closed blocks that may have a key and end after `start`, by where their range around the key ends."""
        # The lowest end comes first. Ranks grow with time, so that block's keys end the soonest after this key.
        ranks = [rank_of(key)]
        ranges_of = _uuid_ranges if isinstance(key, str) else _id_ranges
        candidates = []
        for block in self._blocks():
            for around_key in ranges_of(block).ranges_with(ranks):
                candidates.append((around_key.end, block.start, block))
        return [block for _, _, block in sorted(candidates) if block.end > start]

    async def messages_of_uuids(
        self, uuids: Collection[str], damage: list[Damaged], start: int = 0
    ) -> AsyncGenerator[BatchRecord]:
        """The messages that may have any of these uuids, in ascending order. Raises: Unavailable.

        Unlike `messages_of`, it reads each block and each batch only once, however many of the uuids it has. Unreadable
        ranges that may have more such messages are added to `damage`.
        """
        await self.catch_up(start)
        ranks = sorted(map(rank_of, uuids))
        hashes = {crc32(uuid.encode()) for uuid in uuids}
        open_table = self._open.table()  # now, since the block may be closed during the reads
        likely = [one for one in self._blocks() if one.end > start and any(_uuid_ranges(one).ranges_with(ranks))]

        for block in [*likely, None]:  # None stands for the open block
            try:
                table = open_table if block is None else await self._table_of(block)
            except Damaged as error:
                damage.append(error)
                continue

            offsets = _offsets_of_uuids(table, hashes)
            while offsets:
                some = offsets[:_MESSAGES_PER_TURN]
                selection = await self._queue.context.reader.select(self.log.topic, self.log.partition, some, READ_SIZE)
                damage += [Damaged(str(self._partition), *one) for one in selection.damaged]
                messages = selection.records()
                for message in filter(None, messages.values()):
                    yield message
                del offsets[: len(messages)]  # the read may have covered only the first of `some`
                await asyncio.sleep(0)

    async def _table_of(self, block: Block) -> bytes:
        """A closed block's table: from the cache, from the log, or else made again. Raises: Damaged, Unavailable."""
        key = (self.log.topic.id, self.log.partition, block)
        if (table := self._cache.get(key)) is None:
            table = await self._stored_table(block) or await self._rebuilt_table(block)
            self._cache.put(key, table)
        return table

    async def _stored_table(self, block: Block) -> bytes | None:
        """A block's table as the log has it; None if it was not stored, or cannot be read."""
        if block.table_offset is None:
            return None
        with suppress(Damaged):
            stored = await self._message_at(block.table_offset)
            if stored is not None and stored.key == _table_key(block.start, block.end):
                return stored.value
        return None

    async def _rebuilt_table(self, block: Block) -> bytes:
        """Make a block's table from the block's messages."""
        rebuilt = _OpenBlock(block.start)
        offset = block.start
        while offset < block.end:
            following = await self._read_into(rebuilt, offset, block.end)
            if following <= offset:  # the log has nothing more to read
                break
            offset = following
        return rebuilt.table()

    async def _message_at(self, offset: int) -> BatchRecord | None:
        """The message at an offset; None if it has been deleted. Raises: Damaged, Unavailable."""
        message = await self._stored_message_at(offset)
        if message is not None or not self._may_have_copies(offset):
            return message
        selection = await self._reader.select(self.log.topic, self.log.partition, [offset], READ_SIZE)
        if selection.damaged:
            raise Damaged(str(self._partition), *selection.damaged[0])
        return selection.records()[offset]

    async def _stored_message_at(self, offset: int) -> BatchRecord | None:
        """The message at an offset of the log itself, if it has one there. Raises: Damaged, Unavailable."""
        await self._logs.make_visible(self._partition, offset)  # with a sync interval, it may not be synced yet
        try:
            # The size 1 asks for just the batch that has this offset.
            chunk = await read(self._logs, self._partition, offset, 1)
            page = await page_of(self.log.topic, chunk, offset, count_max=1, size_max=READ_SIZE)
        except OffsetOutOfRange, UnreadableBatch:
            return None
        return next((one for one in page.records if one.offset == offset), None)


def _table_key(start: int, end: int) -> bytes:
    """The key of the message that stores the table of the block `[start, end)`."""
    return b"index %d %d" % (start, end)
