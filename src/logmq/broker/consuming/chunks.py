"""Reads a chunk, and checks that the store has not skipped any record before it (decision 3).

A chunk that contains the requested offset costs one comparison. Any other is accepted only with evidence:

    it is empty                     the log ends there
    it starts later, in batches     the batches before it are markers, or belong to aborted transactions
    it starts later, in frames      the offset is inside a frame, which a second read has to confirm
"""

from math import inf

from logmq.broker.topic_logs import TopicLogs
from logmq.errors import LogMQError, NotLeader
from logmq.limits import READ_SIZE, TRANSIT_SMALL_SIZE
from logmq.model import Format, TopicPartition
from logmq.records import batches
from logmq.records.batches import CONTROL, TRANSACTIONAL, BatchHeader
from logmq.records.compression import is_small
from logmq.runtime.transit import Share
from logmq.storage.engine import Chunk, RecordStore
from logmq.storage.read_checks import wrong_read


async def read(
    logs: TopicLogs, partition: TopicPartition, offset: int, size_max: int, *, uncommitted: bool = False
) -> Chunk:
    """Read a chunk from `offset` on, and check that the store has skipped no record.

    This does not wait if the data is in the page cache. Arguments and errors are those of `RecordStore.read`.
    """
    records = logs.records
    chunk = await _read(records, partition, offset, size_max, uncommitted=uncommitted)

    if chunk.next_offset <= offset:
        bounds = records.bounds(partition)
        if offset >= (bounds.high_watermark if uncommitted else bounds.last_stable_offset):
            return chunk
        # The records may have arrived after the read.
        chunk = await _read(records, partition, offset, size_max, uncommitted=uncommitted)
        if chunk.next_offset <= offset:
            raise wrong_read(partition, offset, chunk.first_offset)

    if chunk.first_offset > offset:
        await _check_gap(logs, partition, offset, chunk.first_offset, uncommitted=uncommitted)
    return chunk


async def wait_to_read(logs: TopicLogs, share: Share, partition: TopicPartition, offset: int, size_max: int) -> int:
    """Take memory for an answer with the records from an offset on. Returns how many bytes of them it may have.

    While other answers wait for memory, a reader whose next batch is small gets a small answer at once.
    """
    if (size := share.take_for_answer(size_max)) is not None:
        return size

    try:
        async with share.line.trial_in(partition.topic):  # even the smallest read returns a whole batch
            batch_size = unpacked_size(await _read(logs.records, partition, offset, 1, uncommitted=False))
    except LogMQError:
        batch_size = 0  # the caller's own read gets the error
    if batch_size <= TRANSIT_SMALL_SIZE:
        return min(size_max, TRANSIT_SMALL_SIZE)
    return await share.wait_for_answer(size_max)


def unpacked_size(chunk: Chunk) -> float:
    """The size of a chunk for a reader that decodes it. Compressed batches that are not small count as endless."""
    is_too_large = chunk.format is Format.BATCH and not is_small(chunk.data, TRANSIT_SMALL_SIZE)
    return inf if is_too_large else len(chunk.data)


async def _read(
    records: RecordStore, partition: TopicPartition, offset: int, size_max: int, *, uncommitted: bool
) -> Chunk:
    chunk = records.read_nowait(partition, offset, size_max, uncommitted=uncommitted)
    if chunk is None:
        return await records.read(partition, offset, size_max, uncommitted=uncommitted)
    return chunk


async def _check_gap(logs: TopicLogs, partition: TopicPartition, offset: int, end: int, *, uncommitted: bool) -> None:
    """Raise Unavailable if `[offset, end)` has a record that the reader should have seen."""
    records = logs.records
    stored = await _read(records, partition, offset, 1, uncommitted=True)
    if stored.is_plain(logs.topics.get(partition.topic)):
        if stored.first_offset != end or offset == 0:
            raise wrong_read(partition, offset, end)
        return

    while stored.data and not uncommitted:
        for _, header in batches.headers(stored.data):
            if not header.base_offset <= offset < header.next_offset or not _is_hidden(records, partition, header):
                raise wrong_read(partition, offset, end)
            offset = header.next_offset
            if offset >= end:
                return
        stored = await records.read(partition, offset, READ_SIZE, uncommitted=True)
    raise wrong_read(partition, offset, end)


def _is_hidden(records: RecordStore, partition: TopicPartition, header: BatchHeader) -> bool:
    """Whether a batch has nothing for readers of committed records."""
    if header.attributes & CONTROL or not header.record_count:
        return True
    if not header.attributes & TRANSACTIONAL:
        return False
    if header.next_offset <= records.bounds(partition).log_start_offset:
        return True  # it was deleted a moment ago, and its outcome is forgotten
    try:
        aborted = records.aborted(partition, header.base_offset, header.next_offset)
    except NotLeader:
        return True  # only the leader knows the outcome
    return any(one.producer_id == header.producer_id for one in aborted)
