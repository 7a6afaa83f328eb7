"""The requests and responses of ShareFetch and ShareAcknowledge, parsed and packed by hand: a worker sends one for
every batch of jobs, and kio would take longer than the queue does.

    request    group id | member id | session epoch i32
               | ShareFetch: max wait, min bytes, max bytes, max records, batch size (all i32), acquire mode i8 (v2+)
               | is renew bool (v2+)
               | topics: id | partitions: index i32 | batches: first offset i64, last offset i64, types array of i8
               | ShareFetch: forgotten topics: id | partitions array of i32

    response   throttle time i32 | error i16 | message | lock time i32 (ShareAcknowledge from v2 on)
               | topics: id | partitions: index i32 | ShareFetch: error i16, message | acknowledgement's error i16,
                 message | current leader: id i32, epoch i32
                 | ShareFetch: records | acquired: first offset i64, last offset i64, delivery count i16
               | node endpoints

Arrays and strings are compact, and each structure ends with tagged fields. Sources: KIP-932, KIP-1206, KIP-1222.
"""

import struct
from collections.abc import Mapping, Sequence

from kio.schema.errors import ErrorCode
from msgspec import Struct

from logmq.limits import KAFKA_REQUEST_ITEMS_MAX
from logmq.protocols.kafka.api import SHARE_FETCH
from logmq.protocols.kafka.framing import Frame, gathered
from logmq.protocols.kafka.messages import MalformedKafkaRequest
from logmq.wire.kafka_reader import KafkaReader, MalformedMessage
from logmq.wire.kafka_writer import string_of, uvarint

RENEW_SINCE = 2

_I32 = struct.Struct(">i")
_LIMITS = struct.Struct(">iiiii")
_RANGE = struct.Struct(">qq")
_I16 = struct.Struct(">h")
_ACQUIRED = struct.Struct(">qqhx")
_ID = struct.Struct("16s")
_BOOL = struct.Struct("?")
_NO_ERROR = b"\x00\x00\x00"
_NO_LEADER = struct.pack(">iix", -1, -1)

type AckBatch = tuple[int, int, bytes]
"""The first and the last offset, and one acknowledgement type for all of them or one for each."""


class ShareRequest(Struct, gc=False):
    """Either request. Topics are keyed by the bytes of their ids."""

    group: str
    member: str
    epoch: int
    wait_ms: int = 0
    size_min: int = 0
    size_max: int = 0
    count_max: int = 0
    is_renew: bool = False
    topics: dict[bytes, dict[int, list[AckBatch]]] = {}
    forgotten: dict[bytes, list[int]] = {}
    has_acks: bool = False


class Failure(Struct, frozen=True):
    """An error as a response reports it."""

    code: ErrorCode
    message: str


class PartitionAnswer(Struct, gc=False):
    """What a response says about one partition."""

    failure: Failure | None = None
    ack_failure: Failure | None = None
    records: bytes = b""
    offsets: Sequence[int] = ()
    """The offsets of the acquired records, in ascending order."""
    attempts: Sequence[int] = ()


type Answers = dict[bytes, dict[int, PartitionAnswer]]
"""By topic id and partition."""


def parse_request(frame: Frame) -> ShareRequest:
    """Decode a request. Raises: MalformedKafkaRequest."""
    reader = KafkaReader(frame.data, frame.position, KAFKA_REQUEST_ITEMS_MAX)
    try:
        return _read_request(reader, frame.key == SHARE_FETCH, frame.version >= RENEW_SINCE)
    except MalformedMessage as error:
        raise MalformedKafkaRequest(f"API {frame.key} version {frame.version}: {error}") from error


def _read_request(reader: KafkaReader, is_fetch: bool, has_renew: bool) -> ShareRequest:
    group = reader.string() or ""
    member = reader.string() or ""
    (epoch,) = reader.unpack(_I32)
    request = ShareRequest(group, member, epoch)
    if is_fetch:
        request.wait_ms, request.size_min, request.size_max, request.count_max, _ = reader.unpack(_LIMITS)
    if is_fetch and has_renew:
        reader.skip(1)  # the acquire mode makes no difference: the count is never exceeded
    if has_renew:
        (request.is_renew,) = reader.unpack(_BOOL)

    for _ in reader.array(nullable=False):
        _read_topic(reader, request)
    if is_fetch:
        for _ in reader.array(nullable=False):
            _read_forgotten_topic(reader, request)
    reader.skip_tags()
    return request


def _read_topic(reader: KafkaReader, request: ShareRequest) -> None:
    (topic_id,) = reader.unpack(_ID)
    partitions = request.topics.setdefault(topic_id, {})
    for _ in reader.array(nullable=False):
        (index,) = reader.unpack(_I32)
        batches = partitions.setdefault(index, [])
        for _ in reader.array(nullable=False):
            first, last = reader.unpack(_RANGE)
            start = reader.skip(len(reader.array()))  # the types, of one byte each
            batches.append((first, last, bytes(reader.data[start : reader.position])))
            request.has_acks = True
            reader.skip_tags()
        reader.skip_tags()
    reader.skip_tags()


def _read_forgotten_topic(reader: KafkaReader, request: ShareRequest) -> None:
    (topic_id,) = reader.unpack(_ID)
    indexes = request.forgotten.setdefault(topic_id, [])
    for _ in reader.array(nullable=False):
        indexes += reader.unpack(_I32)
    reader.skip_tags()


def pack_response(
    frame: Frame, failure: Failure | None, lock_ms: int, answers: Answers, throttle_time_ms: int = 0
) -> list[bytes]:
    """The response in pieces, so that the records are not copied."""
    is_fetch = frame.key == SHARE_FETCH
    parts = [b"", _I32.pack(throttle_time_ms), _error(failure)]
    if is_fetch or frame.version >= RENEW_SINCE:
        parts.append(_I32.pack(lock_ms))
    parts.append(uvarint(len(answers) + 1))
    for id, partitions in answers.items():
        parts += (id, uvarint(len(partitions) + 1))
        _pack_partitions(parts, partitions, is_fetch)
        parts.append(b"\x00")
    parts.append(b"\x01\x00")
    return gathered(frame, parts)


def _pack_partitions(parts: list[bytes], partitions: Mapping[int, PartitionAnswer], is_fetch: bool) -> None:
    for index, one in partitions.items():
        parts += (_I32.pack(index), _error(one.failure) if is_fetch else b"", _error(one.ack_failure), _NO_LEADER)
        if is_fetch:
            ranges = _acquired(one.offsets, one.attempts)
            parts += (uvarint(len(one.records) + 1), one.records, uvarint(len(ranges) + 1), *ranges)
        parts.append(b"\x00")


def _error(failure: Failure | None) -> bytes:
    if failure is None:
        return _NO_ERROR
    return _I16.pack(failure.code.value) + string_of(failure.message, True)


def _acquired(offsets: Sequence[int], attempts: Sequence[int]) -> list[bytes]:
    """The runs of consecutive offsets with the same delivery count."""
    count = len(offsets)
    if count and offsets[-1] - offsets[0] == count - 1 and attempts.count(attempts[0]) == count:
        return [_ACQUIRED.pack(offsets[0], offsets[-1], attempts[0])]
    ranges = []
    first = 0
    for number in range(1, count + 1):
        if number == count or offsets[number] != offsets[number - 1] + 1 or attempts[number] != attempts[first]:
            ranges.append(_ACQUIRED.pack(offsets[first], offsets[number - 1], attempts[first]))
            first = number
    return ranges
