"""Reads a log as any reader sees it, and turns it into entries, a few milliseconds' work at a time."""

import asyncio
from collections.abc import AsyncGenerator, Iterator, Sequence
from itertools import islice

from logmq.broker.consuming.chunks import read
from logmq.broker.consuming.index.entries import entries_of, offset_in
from logmq.broker.consuming.index.memtable import Portion
from logmq.broker.consuming.keys import has_few_records
from logmq.broker.topic_logs import TopicLogs
from logmq.errors import Damaged, LogMQError, OffsetOutOfRange
from logmq.limits import KIB, READ_SIZE
from logmq.model import TopicPartition
from logmq.records import batches
from logmq.records.batches import BatchHeader
from logmq.records.compression import is_small
from logmq.runtime.turns import in_thread
from logmq.storage.engine import Chunk
from logmq.storage.key_storage import POSITION_MASK

_PORTION_COUNT = 500
"""Entries that the event loop makes in about a millisecond."""

_NOWAIT_SIZE = 16 * KIB
"""What `portions_nowait` reads. If that is not enough, `read_portions` may read it again."""


async def read_portions(
    logs: TopicLogs, partition: TopicPartition, offset: int, position: int
) -> AsyncGenerator[Portion]:
    """The portions of one read from `offset`, where the log has reached `position`.

    Raises: UnknownTopic, UnknownPartition, NotLeader, Unavailable.
    """
    try:
        chunk = await read(logs, partition, offset, READ_SIZE)
        hidden = [] if _is_whole(chunk, offset) else await _hidden_batches(logs, partition, chunk, offset)
    except OffsetOutOfRange as error:  # retention has deleted these records
        yield Portion(error.log_start_offset)
        return
    except Damaged as error:
        yield Portion(error.next_offset, is_unreadable=True)
        return

    portions = _portions(chunk, hidden, offset, position)
    if not is_small(chunk.data, READ_SIZE + len(chunk.data)):  # decompression may take long
        while some := await in_thread(portions):
            for portion in some:
                yield portion
        return

    count = 0
    for portion in portions:
        yield portion
        count += 1 + len(portion.entries)
        if count > _PORTION_COUNT:
            count = 0
            await asyncio.sleep(0)


def portions_nowait(logs: TopicLogs, partition: TopicPartition, offset: int, position: int) -> list[Portion]:
    """The portions of one read from `offset`, if that needs no waiting and little work; otherwise an empty list.

    Raises: as `RecordStore.read`.
    """
    chunk = logs.led.read_nowait(partition, offset, _NOWAIT_SIZE)
    if chunk is None or not has_few_records(chunk.data) or not _is_whole(chunk, offset):
        return []
    return list(_portions(chunk, (), offset, position))


def _is_whole(chunk: Chunk, offset: int) -> bool:
    """Whether no batch is left out of a chunk that was read at `offset`."""
    for _, header in batches.headers(chunk.data):
        if header.base_offset > offset:
            return False
        offset = header.next_offset
    return offset >= chunk.next_offset


async def _hidden_batches(logs: TopicLogs, partition: TopicPartition, chunk: Chunk, offset: int) -> list[BatchHeader]:
    """The markers and aborted batches that are left out of a chunk. Their bytes count for the positions of others."""
    visible = {header.base_offset for _, header in batches.headers(chunk.data)}
    hidden = []
    while offset < chunk.next_offset:
        stored = await read(logs, partition, offset, READ_SIZE, uncommitted=True)
        for _, header in batches.headers(stored.data):
            if header.base_offset < chunk.next_offset and header.base_offset not in visible:
                hidden.append(header)
        offset = max(stored.next_offset, offset + 1)
        await asyncio.sleep(0)
    return hidden


def _portions(chunk: Chunk, hidden: Sequence[BatchHeader], offset: int, position: int) -> Iterator[Portion]:
    starts = {header: start for start, header in batches.headers(chunk.data)}
    for header in sorted([*starts, *hidden]):
        size = header.size
        if header.base_offset < offset:  # it was counted with its first records
            position -= size
        position &= POSITION_MASK
        if (start := starts.get(header)) is None:
            yield Portion(header.base_offset, header, position)
        else:
            yield from _of_batch(header, chunk.data[start : start + size], position, offset)
        position += size
    yield Portion(chunk.next_offset)


def _of_batch(header: BatchHeader, batch: bytes, position: int, offset: int) -> Iterator[Portion]:
    entries = entries_of(header, batch, position, offset)
    try:
        while len(some := list(islice(entries, _PORTION_COUNT))) == _PORTION_COUNT:
            if (end := offset_in(some[-1]) + 1) == header.next_offset:
                next(entries, None)  # checks the end of the batch
                break
            yield Portion(end, header, position, some)
    except LogMQError:
        yield Portion(header.next_offset, header, position, is_unreadable=True)
    else:
        yield Portion(header.next_offset, header, position, some)
