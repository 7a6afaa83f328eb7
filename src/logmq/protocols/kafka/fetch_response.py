"""Packs the response to a Fetch request by hand. Its records are passed to the connection as they were read.

throttle time i32 | error i16, session id i32 (v7+) | topics array: name (id from v13 on)
  | partitions array: index i32 | error i16 | high watermark i64 | last stable offset i64
    | log start offset i64 (v5+) | aborted transactions array | preferred replica i32 (v11+)
    | records nullable bytes | tags (v12+)
  | tags (v12+)
| tags (v12+); arrays, strings and bytes are compact from v12 on
"""

import struct
from collections.abc import Iterator, Sequence

from kio.schema.errors import ErrorCode
from msgspec import Struct

from logmq.model import Bounds
from logmq.protocols.kafka.fetch_request import FLEXIBLE_SINCE, FetchTopic
from logmq.protocols.kafka.framing import Frame, gathered, response_header
from logmq.storage.engine import Aborted
from logmq.wire.kafka_writer import count_of, string_of

NO_TAGS = b"\x00"
NO_SESSION = 0
_I32 = struct.Struct(">i")
_I16 = struct.Struct(">h")
_SESSION_ID_POSITION = _I32.size + _I16.size
"""In the body of a response, after the throttle time and the error code."""
_PARTITION = struct.Struct(">ihqqq")
_ABORTED = struct.Struct(">qq")
"""Producer id and first offset of an aborted transaction."""


class Fetched(Struct, frozen=True):
    """The result for one partition; `more` means that there are more records to read already."""

    records: bytes
    bounds: Bounds
    code: ErrorCode
    more: bool = False
    aborted: Sequence[Aborted] = ()
    """The aborted transactions in the records, which a client that reads only committed ones leaves out."""
    hint: bytes = NO_TAGS
    """Tagged fields that name the partition's leader, if that is another broker."""


def pack(
    frame: Frame,
    code: ErrorCode,
    topics: Sequence[FetchTopic],
    fetched: Iterator[Fetched],
    throttle_time_ms: int = 0,
    tags: bytes = NO_TAGS,
    session_id: int = NO_SESSION,
) -> list[bytes]:
    """The response in the request's version, in pieces, so that the records are not copied here."""
    version = frame.version
    flexible = version >= FLEXIBLE_SINCE
    parts = [b"", _I32.pack(throttle_time_ms)]
    if version >= 7:
        parts += (_I16.pack(code), _I32.pack(session_id))
    parts.append(count_of(len(topics), flexible))
    for topic in topics:
        if isinstance(topic.name_or_id, bytes):
            parts.append(topic.name_or_id)
        else:
            parts.append(string_of(topic.name_or_id, flexible))
        parts.append(count_of(len(topic.partitions), flexible))
        for one in topic.partitions:
            _pack_partition(parts, version, one.index, next(fetched))
        if flexible:
            parts.append(NO_TAGS)
    if flexible:
        parts.append(tags)
    return gathered(frame, parts)


def with_session_id(frame: Frame, response: bytes, session_id: int) -> list[bytes]:
    """The response to an equal request of another session, for this request."""
    other_header = response_header(frame, 0)
    body = memoryview(response)[len(other_header) :]
    before, after = body[:_SESSION_ID_POSITION], body[_SESSION_ID_POSITION + _I32.size :]
    return [b"".join((response_header(frame, len(body)), before, _I32.pack(session_id), after))]


def _pack_partition(parts: list[bytes], version: int, index: int, fetched: Fetched) -> None:
    flexible = version >= FLEXIBLE_SINCE
    bounds = fetched.bounds
    fixed = _PARTITION.pack(
        index, fetched.code, bounds.high_watermark, bounds.last_stable_offset, bounds.log_start_offset
    )
    parts.append(fixed if version >= 5 else fixed[:-8])
    parts.append(count_of(len(fetched.aborted), flexible))
    for aborted in fetched.aborted:
        parts.append(_ABORTED.pack(*aborted[:2]))
        if flexible:
            parts.append(NO_TAGS)
    if version >= 11:
        parts.append(_I32.pack(-1))  # preferred read replica
    parts.append(count_of(len(fetched.records), flexible))
    parts.append(fetched.records)
    if flexible:
        parts.append(fetched.hint)
