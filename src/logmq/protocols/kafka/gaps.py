"""Fetching from logs in which empty batches take the place of removed records.

Compaction and the deletion of records both leave them, so any log may have some, whatever its settings are today.

Kafka's own logs simply skip those offsets, and some clients cope badly with empty batches. kafka-go panics if two of
them follow each other, and goes back to offset 1 if a response has nothing else and arrives before its time limit.
So a response has an empty batch only at its end, where it tells the client how far it has read.
"""

from logmq.model import TopicPartition
from logmq.records import batches
from logmq.storage.engine import Chunk
from logmq.storage.read_checks import wrong_read

LATE_S = 0.005
"""How long after the client's time limit a response without records is sent, since the client rounds that limit."""


def without_gaps(chunk: Chunk, end: int) -> Chunk:
    """The batches of a chunk that begin before the offset `end`, without empty ones except for the last."""
    data = chunk.data
    if not batches.has_empty(data):
        return chunk
    found = [(position, header) for position, header in batches.headers(data) if header.base_offset < end]
    kept = [one for one in found[:-1] if one[1].record_count] + found[-1:]
    if len(kept) == len(found):
        return chunk
    data = b"".join([data[position : position + header.size] for position, header in kept])
    return Chunk(kept[0][1].base_offset, kept[-1][1].next_offset, data, chunk.marks)


def has_records(data: bytes) -> bool:
    """Whether any of some batches is not empty."""
    return any(header.record_count for _, header in batches.headers(data))


def check_sent(partition: TopicPartition, stored: Chunk, sent: bytes, next_offset: int) -> None:
    """Check that a consumer which gets `sent` and continues at `next_offset` misses nothing of a chunk (decision 3).

    Raises: Unavailable.
    """
    if sent is stored.data or (sent and stored.data.startswith(sent)):  # a consumer continues where these end
        return
    counts = {header.base_offset: header.record_count for _, header in batches.headers(sent)}
    for _, header in batches.headers(stored.data):
        if header.base_offset < next_offset and counts.get(header.base_offset, 0) != header.record_count:
            raise wrong_read(partition, header.base_offset, next_offset)
