"""Packs the response to a Produce request by hand, since kio takes ten times as long for it as all the rest.

topics array: name (id from v13 on) | partitions array: index i32 | error i16 | base offset i64
  | log append time i64 (v2+) | log start offset i64 (v5+)
  | record errors array, error message nullable string (v8+) | tags (v9+)
throttle time i32 (v1+) | tags (v9+), which name leaders from v10 on (leader_hints.py); arrays and strings are
compact from v9 on
"""

import struct
from collections.abc import Iterator, Sequence

from msgspec import Struct

from logmq.broker.producing.batches import NO_APPEND_TIME
from logmq.errors import DiskFull, LogMQError, NotLeader
from logmq.model import TopicPartition
from logmq.protocols.kafka.api import PRODUCE
from logmq.protocols.kafka.context import KafkaContext
from logmq.protocols.kafka.counting import count_error
from logmq.protocols.kafka.errors import code_of
from logmq.protocols.kafka.framing import BadFrame, Frame, respond
from logmq.protocols.kafka.leader_hints import LeaderHints
from logmq.protocols.kafka.plain import reported_offset
from logmq.protocols.kafka.produce_request import TopicData
from logmq.storage.engine import Appended, AppendResult
from logmq.wire.kafka_writer import count_of, string_of, uvarint
from logmq.wire.key_layouts import KeysMoved
from logmq.wire.refusal_causes import CAUSE_TAG, BrokerReplaced, RefusalCause

_FLEXIBLE = 9
_HINTS_SINCE = 10
_LEADER_TAG = 0
_OWN_CLIENT = "logmq-python"
_I32 = struct.Struct(">i")
_PARTITION = struct.Struct(">ihqqq")
_NOTHING_WRONG = _I32.pack(0) + b"\xff\xff"
_NOTHING_WRONG_FLEXIBLE = b"\x01\x00\x00"
"""No record errors and no message; compact, followed by no tags."""
_BEFORE_CAUSE = b"\x01" + uvarint(CAUSE_TAG) + b"\x01"
"""One tagged field of one byte."""


class PartitionResult(Struct, frozen=True):
    """The result for one partition: `slot` is the position of its append in the call, `error` why there is none."""

    partition_index: int
    slot: int
    append_time_ms: int
    error: LogMQError | None
    plain_count: int = 0
    """The number of records, if the topic is plain."""
    faults: Sequence[int] = ()
    """The positions of the records that caused the error, if others did not."""


type Topics = list[tuple[TopicData, list[PartitionResult]]]


def finish(
    frame: Frame, context: KafkaContext, topics: Topics, wants_answer: bool, results: list[AppendResult]
) -> bytes | None:
    """Encode the response to a Produce request from the results of its appends; None if the client wants none.

    Raises: BadFrame: an append failed, and the client wants no response.
    """
    if wants_answer:
        return respond(frame, b"".join(parts(frame, context, topics, results)))
    for _, outcomes in topics:
        for outcome in outcomes:
            result = _result(outcome, results)
            if isinstance(result, LogMQError):
                count_error(PRODUCE, code_of(result), context)
                raise BadFrame(f"a Produce with acks=0 failed: {result}")
    return None


def _result(outcome: PartitionResult, results: list[AppendResult]) -> AppendResult:
    """The result for one partition: the error of its check, or else the result of its append."""
    return results[outcome.slot] if outcome.error is None else outcome.error


def parts(frame: Frame, context: KafkaContext, topics: Topics, results: list[AppendResult]) -> Iterator[bytes]:
    """The response in the request's version, with a part for each partition."""
    flexible = frame.version >= _FLEXIBLE
    hints = LeaderHints(context, _LEADER_TAG)
    yield count_of(len(topics), flexible)
    for topic, outcomes in topics:
        yield (topic.topic_id or string_of(topic.name, flexible)) + count_of(len(outcomes), flexible)
        for one in outcomes:
            yield _pack_partition(frame, context, hints, topic.name, one, _result(one, results))
        if flexible:
            yield b"\x00"
    bucket = context.session.rates.produce
    yield _I32.pack(0 if bucket is None else bucket.delay_ms())
    if flexible:
        yield hints.of_response()


def around_stored(frame: Frame, context: KafkaContext, topic: TopicData) -> tuple[bytes, bytes]:
    """What a response has before and after `pack_stored`, if `topic` with one partition is all that it is about."""
    outcome = PartitionResult(topic.partitions[0].partition, 0, NO_APPEND_TIME, None)
    count, name, _, *rest = parts(frame, context, [(topic, [outcome])], [Appended(0, 1, 0)])
    return count + name, b"".join(rest)


def pack_stored(
    frame: Frame, context: KafkaContext, partition: TopicPartition, outcome: PartitionResult, result: Appended
) -> bytes:
    """The part for a partition whose records were stored.

    For a plain topic, LogMQ's own client gets -2 minus the position of the first frame in place of the log start
    offset. From that it works out the offsets that Kafka's protocol cannot report.
    """
    version = frame.version
    first_offset = result.first_offset
    append_time_ms = outcome.append_time_ms
    if outcome.plain_count:
        first_offset = reported_offset(result, outcome.plain_count)
        append_time_ms = result.timestamp_ms
    if outcome.plain_count and frame.client_id.startswith(_OWN_CLIENT):
        log_start_offset = -2 - result.first_offset
    else:
        log_start_offset = _log_start_offset(context, partition)
    fixed = _PARTITION.pack(outcome.partition_index, 0, first_offset, append_time_ms, log_start_offset)
    if version < 5:
        return fixed[:-8]
    if version < 8:
        return fixed
    return fixed + (_NOTHING_WRONG_FLEXIBLE if version >= _FLEXIBLE else _NOTHING_WRONG)


def _log_start_offset(context: KafkaContext, partition: TopicPartition) -> int:
    """The partition's first offset for the response; -1 if this broker no longer has the partition."""
    try:
        return context.broker.led.bounds(partition).log_start_offset
    except LogMQError:  # it has been deleted or handed over since the commit
        return -1


def _pack_partition(
    frame: Frame, context: KafkaContext, hints: LeaderHints, name: str, outcome: PartitionResult, result: AppendResult
) -> bytes:
    """Encode the part of the response for one partition: where its records were stored, or why they were not."""
    version = frame.version
    tags = b"\x00"
    if isinstance(result, Appended):
        return pack_stored(frame, context, TopicPartition(name, outcome.partition_index), outcome, result)
    count_error(PRODUCE, code_of(result), context)
    fixed = _PARTITION.pack(outcome.partition_index, code_of(result).value, -1, NO_APPEND_TIME, -1)
    if version < 5:
        return fixed[:-8]
    if version < 8:
        return fixed
    if version >= _HINTS_SINCE and isinstance(result, NotLeader):
        tags = hints.of_partition(TopicPartition(name, outcome.partition_index))
    elif frame.client_id.startswith(_OWN_CLIENT):
        tags = _BEFORE_CAUSE + bytes([_cause_of(result)])
    flexible = version >= _FLEXIBLE
    reason = string_of(str(result), flexible)
    return fixed + _pack_faults(outcome.faults, reason, flexible=flexible) + reason + (tags if flexible else b"")


def _cause_of(error: LogMQError) -> RefusalCause:
    if isinstance(error, DiskFull):
        return RefusalCause.DISK_FULL
    if isinstance(error, KeysMoved):
        return RefusalCause.KEYS_MOVED
    if isinstance(error, BrokerReplaced):
        return RefusalCause.REPLACED
    return RefusalCause.OTHER


def _pack_faults(faults: Sequence[int], reason: bytes, *, flexible: bool) -> bytes:
    """The array of record errors. Only the first has a reason: librdkafka shows no other, and one is enough."""
    tags = b"\x00" if flexible else b""
    nothing = string_of(None, flexible)
    return count_of(len(faults), flexible) + b"".join(
        [_I32.pack(position) + (nothing if number else reason) + tags for number, position in enumerate(faults)]
    )
