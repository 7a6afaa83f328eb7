"""Kafka's record batches: checked by their headers, and stored as the producer made them.

A plain topic stores only their values. Individual records are decoded only for plain and compacted topics, where a
batch's header lacks the largest timestamp, where they have job headers, and where they are compressed in several parts.
There, a batch is refused if it cannot be decompressed or its records are cut off.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import islice

from msgspec import Struct

from logmq.broker.producing.allowance import Allowance, TakesLong
from logmq.broker.producing.due_times import with_due_times
from logmq.broker.producing.joining import with_joined_parts
from logmq.broker.producing.rules import check_keyed, check_times, check_value_only
from logmq.errors import InvalidJobHeader, InvalidTimestamp, KeyMissing, LogMQError, MessageTooLarge, ValuesOnly
from logmq.limits import DECOMPRESSED_SIZE_MAX, MIB, RECORDS_EXAMINED_MAX, UNDATED_BATCH_SIZE_MAX
from logmq.model import Format, Octets, TopicMetadata, TopicPartition
from logmq.records import batches, frames
from logmq.records.batches import BatchHeader, InvalidBatch
from logmq.records.compression import CannotDecompress, ExpandsTooMuch
from logmq.records.job_headers import accept_headers
from logmq.records.records import BatchRecord, MalformedRecord, check_count, decode, has_key_everywhere, latest_time
from logmq.storage.engine import Append, ProducerBatch

type _Found = list[tuple[int, BatchHeader]]
"""The positions and headers of batches."""

NO_APPEND_TIME = -1

_RECORD_OVERHEAD_SIZE = 64
"""An upper bound on what a record without key and headers adds to its value."""
_BATCH_OVERHEAD_SIZE_MAX = 4 * MIB
"""An upper bound on what a batch adds to its values. It limits decompression: kilobytes can expand to gigabytes."""


class NoTransactions(InvalidBatch):
    """A plain topic cannot store a transaction."""

    def __init__(self, topic: str) -> None:
        super().__init__(
            f"topic {topic} is plain and does not support transactions; change it to format=batch with:"
            f" logmq topic convert {topic}"
        )


class EncodedBatches(Struct, frozen=True):
    """An append, and the time that the broker gave to its records; -1 if they keep their own times."""

    append: Append
    append_time_ms: int
    plain_count: int = 0
    """The number of records, if the topic is plain."""


def append_of(
    topic: TopicMetadata,
    partition: TopicPartition,
    data: Octets,
    now_ms: int,
    *,
    guard: int = 0,
    has_queues: bool = False,
    original_size: int = 0,
    allowance: Allowance | None = None,
) -> EncodedBatches:
    """Check one or more record batches for a partition by the rules of their topic, and return their append.

    The batches may be part of a transaction only with a `guard`, which becomes their `ProducerBatch.decision`.
    `original_size` is their size before LogMQ's client compressed them, to which the topic's limit applies.

    Raises: CorruptBatch, InvalidBatch, UnsupportedMagic, MessageTooLarge, KeyMissing, InvalidTimestamp, ValuesOnly,
    InvalidJobHeader, CannotDecompress, MalformedRecord; TakesLong, with an inline `allowance`.
    """
    allowance = allowance or Allowance(is_inline=False)
    found = batches.check(data, topic.settings.message_size_max_bytes)
    _check_batches(topic, found, original_size, transactional=guard != 0)
    if topic.settings.is_compacted:
        check_keyed(topic, _all_keyed(data, found, allowance))
    if topic.format is Format.PLAIN:
        append = _as_frames(topic, partition, bytes(data), found, allowance)
        return EncodedBatches(append, NO_APPEND_TIME, len(append.starts))
    data, found = with_joined_parts(data, found, topic.settings.message_size_max_bytes, allowance)
    data, found = with_due_times(topic, data, found, now_ms, allowance, has_queues=has_queues)
    starts = []
    offsets = []
    offset = 0
    latest_ms = -1
    append_time_ms = NO_APPEND_TIME
    dated = True
    for position, header in found:
        starts.append(position)
        offsets.append(offset)
        offset += header.record_count
        batch_ms = header.max_timestamp_ms
        if batch_ms > latest_ms:  # noqa: PLR1730 - max() takes longer
            latest_ms = batch_ms
        if batch_ms < header.base_timestamp_ms or batch_ms < 0:  # as `is_dated`, but faster
            dated = False
    if topic.settings.stamps_records:
        append_time_ms = latest_ms = now_ms
        data = batches.with_append_time(data, starts, append_time_ms)
    else:
        if not dated:
            data, latest_ms = _date_batches(data, found, now_ms, allowance)
        check_times(topic, found[0][1].base_timestamp_ms, latest_ms, now_ms)
    producer = _producer(data, found)
    if guard and producer is not None and producer.role:
        producer = producer._replace(decision=guard)
    return EncodedBatches(Append(partition, data, starts, offsets, offset, latest_ms, producer), append_time_ms)


def _check_batches(topic: TopicMetadata, found: _Found, original_size: int, *, transactional: bool) -> None:
    """Check the declared sizes of batches against the topic's limit, and whether they may be transactional.

    Raises: MessageTooLarge, NoTransactions, InvalidBatch.
    """
    limit = topic.settings.message_size_max_bytes
    size_max = limit + batches.HEADER_SIZE
    for _, header in found:
        if original_size > size_max or header.declared_size > size_max:
            raise MessageTooLarge(max(original_size, header.declared_size), limit)
        if header.attributes & batches.TRANSACTIONAL:
            if topic.format is Format.PLAIN:
                raise NoTransactions(topic.name)
            if not transactional:
                raise InvalidBatch("the batch is transactional, but the request has no transactional id")


def _all_keyed(data: Octets, found: _Found, allowance: Allowance) -> bool:
    """Whether every record has a key, as a compacted topic demands. Raises: MalformedRecord, CannotDecompress."""
    for position, header in found:
        batch = allowance.batch(header, data[position : position + header.size], DECOMPRESSED_SIZE_MAX)
        if not has_key_everywhere(batch, len(batch)):
            return False
    return True


def _producer(data: Octets, found: _Found) -> ProducerBatch | None:
    """The idempotent producer of the batches with its sequence, or None if they have none. Raises: InvalidBatch."""
    first = found[0][1]
    if len(found) > 1 and any(header.producer_id >= 0 for _, header in found):
        raise InvalidBatch("an idempotent producer may send only one batch per partition in a request")
    if first.producer_id < 0:
        return None
    return ProducerBatch.of(first, data, found[0][0])


def _as_frames(
    topic: TopicMetadata, partition: TopicPartition, data: bytes, found: _Found, allowance: Allowance
) -> Append:
    """Return the append for a plain topic, with the value of each record as a frame.

    Raises: ValuesOnly, MessageTooLarge, CannotDecompress, MalformedRecord.
    """
    limit = topic.settings.message_size_max_bytes
    payloads: list[bytes] = []
    for position, header in found:
        # A compressed batch may claim two billion records.
        overhead = min(_RECORD_OVERHEAD_SIZE * header.record_count, _BATCH_OVERHEAD_SIZE_MAX)
        batch = allowance.batch(header, data[position : position + header.size], limit + overhead)
        check_count(batch[batches.HEADER_SIZE :], header.record_count)
        for record in decode(batch, len(batch)):
            check_value_only(topic, record)
            value = record.value or b""
            if len(value) > limit:
                raise MessageTooLarge(len(value), limit)
            payloads.append(value)
    encoded, starts = frames.encode(payloads)
    return Append(partition, encoded, starts, starts, len(encoded), producer=_producer(data, found))


def _date_batches(data: Octets, found: _Found, now_ms: int, allowance: Allowance) -> tuple[Octets, int]:
    """Complete the headers that do not say when their latest record was made; returns the latest time of all batches.

    Kafka computes it for every batch, so some producers leave it out: Sarama before 1.45.1 sends -1. It is taken from
    the records, or is `now_ms` if these have no time or are too large. The records themselves stay as they are.
    """
    times = {}
    for position, header in found:
        batch = data[position : position + header.size]
        times[position] = header.max_timestamp_ms if header.is_dated else _latest_time(header, batch, now_ms, allowance)
    return batches.with_latest_times(data, times), max(times.values())


def _latest_time(header: BatchHeader, batch: Octets, now_ms: int, allowance: Allowance) -> int:
    """The latest timestamp among the records of a batch; `now_ms` if they have none, or are too large to look at."""
    if header.attributes & batches.LOG_APPEND_TIME:  # no reader looks at the times of its records
        return now_ms
    try:
        whole = allowance.batch(header, batch, UNDATED_BATCH_SIZE_MAX)
    except ExpandsTooMuch:
        return now_ms
    check_count(whole[batches.HEADER_SIZE :], header.record_count)
    latest_ms = latest_time(whole, len(whole))
    return latest_ms if 0 <= latest_ms < 1 << 63 else now_ms


# -- which records of a refused batch are invalid, so that clients can resend the others (KIP-467) ---------------------

type _Rule = Callable[[TopicMetadata, BatchRecord, int], object]

_RULES: Mapping[type[LogMQError], _Rule] = {
    KeyMissing: lambda topic, record, _: check_keyed(topic, record.key is not None),
    ValuesOnly: lambda topic, record, _: check_value_only(topic, record),
    InvalidJobHeader: lambda _, record, now: accept_headers(record.headers, now),
    InvalidTimestamp: lambda topic, record, now: check_times(topic, record.timestamp_ms, record.timestamp_ms, now),
}
"""For each error that single records cause, the check that raises it."""

RECORD_ERRORS = tuple(_RULES)
"""The errors that single records cause."""


def records_at_fault(topic: TopicMetadata, data: Octets, error: LogMQError, now_ms: int) -> Sequence[int]:
    """The positions of the records that caused `error`, one of `RECORD_ERRORS`; none if all did.

    The size of the data limits how many are named, so that an answer is not much larger than its request.
    """
    rule = _RULES[type(error)]
    limit = min(RECORDS_EXAMINED_MAX, len(data) // batches.RECORD_SIZE_MIN)
    try:
        good = [_passes(rule, topic, record, now_ms) for record in islice(_records(data), limit)]
    except CannotDecompress, MalformedRecord, TakesLong:
        return ()
    if any(good):
        return [position for position, passes in enumerate(good) if not passes]
    return ()


def _passes(rule: _Rule, topic: TopicMetadata, record: BatchRecord, now_ms: int) -> bool:
    """Whether a record passes one rule of its topic."""
    try:
        rule(topic, record, now_ms)
    except LogMQError:
        return False
    return True


def _records(data: Octets) -> Iterator[BatchRecord]:
    """Decode and yield the records of all batches, within the allowance for work on the event loop."""
    allowance = Allowance(is_inline=True)
    for position, header in batches.check(data):
        batch = allowance.batch(header, data[position : position + header.size], DECOMPRESSED_SIZE_MAX)
        yield from decode(batch, len(batch))
