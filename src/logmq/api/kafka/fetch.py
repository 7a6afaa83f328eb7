"""Fetch in version 13, written and read by hand: a subscription that keeps up sends one for each message.

`protocols/kafka/fetch_request.py` and `fetch_response.py` draw the formats.
"""

import struct
from collections.abc import Sequence
from typing import NamedTuple

from msgspec import Struct

from logmq.api.kafka.fields import response_reader
from logmq.wire.kafka_reader import KafkaReader, MalformedMessage
from logmq.wire.kafka_writer import count_of

FETCH_KEY = 1
FETCH_VERSION = 13

NO_SESSION = 0
SESSIONLESS_EPOCH = -1

_REQUEST = struct.Struct(">x iiiib ii")
"""The header's tags | replica, wait, least and most bytes, isolation | session and its epoch."""
_WANTED = struct.Struct(">iiqiqi x")
"""Index, leader epoch, offset, last epoch, log start offset, most bytes | tags."""
_ONE_TOPIC = count_of(1, True)
_NO_TOPICS = count_of(0, True)
_NO_TAGS = b"\x00"
_REQUEST_END = b"\x01\x01\x00"
"""No forgotten topics, no rack, the request's tags."""
_RESPONSE = struct.Struct(">4x h i")
_FOUND = struct.Struct(">i h qqq")
"""Index, error code, high watermark, last stable offset, log start offset."""
_ABORTED = struct.Struct(">qq")
_UNKNOWN = -1
_ID_SIZE = 16
_REPLICA_SIZE = 4


class AbortedTransaction(NamedTuple):
    """Its records are among those of a response, and have to be left out."""

    producer_id: int
    first_offset: int


class FetchResult(Struct, frozen=True):
    """What a response has for one partition."""

    code: int
    aborted: Sequence[AbortedTransaction]
    records: bytes
    held_back_from: int | None
    """The offset from which an open transaction hides all records; None if there is no such transaction."""
    start_offset: int
    stable_end: int
    """Where the records that can be read end."""


class FetchResponse(Struct, frozen=True):
    """The error code of the whole request, its session, and the results by partition."""

    code: int
    session_id: int
    results: dict[int, FetchResult]


def fetch_request(
    topic_id: bytes,
    epoch: int,
    offsets: Sequence[tuple[int, int]],
    wait_ms: int,
    size_max: int,
    *,
    committed_only: bool,
    session_id: int,
    session_epoch: int,
) -> bytes:
    """A request for the records of one topic. `offsets` has the index and the offset of each partition."""
    head = _REQUEST.pack(_UNKNOWN, wait_ms, 1, size_max, committed_only, session_id, session_epoch)
    if not offsets:
        return head + _NO_TOPICS + _REQUEST_END

    parts = [head, _ONE_TOPIC, topic_id, count_of(len(offsets), True)]
    for index, offset in offsets:
        parts.append(_WANTED.pack(index, epoch, offset, _UNKNOWN, _UNKNOWN, size_max))
    parts += (_NO_TAGS, _REQUEST_END)
    return b"".join(parts)


def fetch_response(data: bytes) -> FetchResponse:
    """Decode the response to such a request. Raises: MalformedMessage."""
    reader = response_reader(data)
    code, session_id = reader.unpack(_RESPONSE)
    response = FetchResponse(code, session_id, {})
    topic_count = 0 if code else reader.uvarint() - 1
    if not topic_count:
        return response
    if topic_count != 1:
        raise MalformedMessage("the response does not have one topic")
    reader.skip(_ID_SIZE)

    for _ in range(reader.uvarint() - 1):
        index, code, high_watermark, stable_offset, start_offset = reader.unpack(_FOUND)
        aborted_count = reader.uvarint() - 1
        aborted = _read_aborted(reader, aborted_count) if aborted_count > 0 else ()
        reader.position += _REPLICA_SIZE
        held_back_from = stable_offset if stable_offset < high_watermark else None
        records = reader.octets()
        response.results[index] = FetchResult(code, aborted, records, held_back_from, start_offset, stable_offset)
        reader.skip_tags()
    return response


def _read_aborted(reader: KafkaReader, count: int) -> list[AbortedTransaction]:
    aborted = []
    for _ in range(count):
        aborted.append(AbortedTransaction(*reader.unpack(_ABORTED)))
        reader.skip_tags()
    return aborted
