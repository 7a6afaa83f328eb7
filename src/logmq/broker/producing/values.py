"""Payloads without keys, headers and times: one append of all that go to a partition."""

from collections.abc import Sequence

from logmq.errors import MessageTooLarge
from logmq.model import Format, TopicMetadata, TopicPartition
from logmq.records import frames
from logmq.records.batches import LOG_APPEND_TIME
from logmq.records.records import batch_of, encode_values
from logmq.storage.engine import Append


def too_large(topic: TopicMetadata, payloads: Sequence[bytes]) -> dict[int, MessageTooLarge]:
    """The errors of payloads that are larger than the topic allows, by their number."""
    limit = topic.settings.message_size_max_bytes
    if max(map(len, payloads), default=0) <= limit:
        return {}
    sizes = enumerate(map(len, payloads))
    return {number: MessageTooLarge(size, limit) for number, size in sizes if size > limit}


def append_of(topic: TopicMetadata, partition: TopicPartition, payloads: Sequence[bytes], now_ms: int) -> Append:
    """The append of these payloads, at least one: a frame for each, or one batch. None of them is `too_large`."""
    if topic.format is Format.PLAIN:
        data, starts = frames.encode(payloads)
        return Append(partition, data, starts, starts, len(data))
    data = encode_batch(payloads, now_ms, LOG_APPEND_TIME if topic.settings.stamps_records else 0)
    return Append(partition, data, (0,), (0,), len(payloads), now_ms)


def encode_batch(payloads: Sequence[bytes], now_ms: int, attributes: int = 0) -> bytes:
    """One batch of these payloads, at least one, all with the same time."""
    count = len(payloads)
    return batch_of(
        body=encode_values(payloads, range(count)),
        base_offset=0,
        last_offset_delta=count - 1,
        record_count=count,
        base_timestamp_ms=now_ms,
        max_timestamp_ms=now_ms,
        attributes=attributes,
    )


def offsets_of(topic: TopicMetadata, append: Append) -> Sequence[int]:
    """The offsets of an append's records, relative to the first one."""
    if topic.format is Format.PLAIN:
        return append.offsets
    return range(append.offset_count)
