"""Produce requests and responses in version 12, packed by hand since every `send` waits for them.

    request     transactional id | acks i16 | timeout i32 | topics: name | partitions: index i32 | batch
    response    topics: name | partitions: index i32 | code i16 | base offset i64 | append time i64
                    | log start offset i64 | record errors | reason; then the throttle time

Headers, topics and partitions end with tagged fields. fields.py has the types.
"""

import struct
from collections.abc import Collection, Mapping, Sequence
from functools import lru_cache

from msgspec import Struct

from logmq.api.kafka.fields import INT32, STRING, array, response_reader, structure
from logmq.records.batches import CHOSEN_TIMES_TAG, ORIGINAL_SIZE_TAG
from logmq.wire.fencing import TOKENS_TAG
from logmq.wire.follow_ups import FOLLOW_UP_TAG
from logmq.wire.kafka_writer import uvarint
from logmq.wire.key_layouts import layout_field
from logmq.wire.refusal_causes import CAUSE_TAG, RefusalCause

PRODUCE_KEY = 0
PRODUCE_VERSION = 12
SENDERS_TIME = -1
"""The append time of records that have kept their own timestamps."""

_ALL_REPLICAS = -1
_LIMITS = struct.Struct(">hi")
_INDEX = struct.Struct(">i")
_RESULT = struct.Struct(">ihqqq")
_OFFSETS = struct.Struct(">qqq")
_AFTER_LAST_BATCH = b"\x00\x00\x00"
_ORIGINAL_SIZE = uvarint(ORIGINAL_SIZE_TAG) + b"\x04"
"""A tagged field of four bytes."""
_FOLLOW_UP = b"\x01" + uvarint(FOLLOW_UP_TAG) + b"\x00"
_NO_ERRORS = b"\x01\x00\x00"
"""No record errors, no reason, and no tagged fields."""
_RECORD_ERRORS = array(structure(index=INT32, reason=STRING))
_string = lru_cache(maxsize=1024)(STRING.write)
_OTHER_CAUSE: int = RefusalCause.OTHER


class ProduceResult(Struct, gc=False):
    """The broker's answer for the batch of one partition."""

    topic: str
    partition: int
    code: int
    reason: str
    first_offset: int
    """-1 if the broker does not tell it."""
    append_time_ms: int | None
    """The timestamp that the broker has given the records, or `SENDERS_TIME`. None in a plain topic."""
    is_plain: bool
    """Whether the topic is plain, so that offsets count bytes."""
    cause: int = RefusalCause.OTHER
    """The `RefusalCause`, if the broker tells it."""


def produce_request(
    batches: Mapping[str, Sequence[tuple[int, bytes, int]]],
    timeout_s: float,
    transactional_id: str | None = None,
    with_chosen_times: Collection[tuple[str, int]] = (),
    fencing_tokens: Mapping[int, bytes] | None = None,
    *,
    is_follow_up: bool = False,
    layout_versions: Mapping[tuple[str, int], int] | None = None,
) -> bytes:
    """The request for some topics, each with index, batch and size before compression of some partitions.

    `with_chosen_times` has the partitions for the `CHOSEN_TIMES_TAG`. `fencing_tokens` are those of one topic.
    A request with tokens comes from the relay of an outbox, and so is never a follow-up.
    `layout_versions` are those by which keys were placed, by topic and partition.
    """
    limits = _LIMITS.pack(_ALL_REPLICAS, int(timeout_s * 1000))
    parts = [b"\x00", _string(transactional_id), limits, uvarint(len(batches) + 1)]
    for topic, partitions in batches.items():
        parts += _string(topic), uvarint(len(partitions) + 1)
        for index, batch, original_size in partitions:
            version = layout_versions.get((topic, index), 0) if layout_versions else 0
            parts += _INDEX.pack(index), uvarint(len(batch) + 1), batch, _tags(batch, original_size, version)
        dated = b"".join([_INDEX.pack(index) for name, index in with_chosen_times if name == topic])
        parts.append(b"\x01" + uvarint(CHOSEN_TIMES_TAG) + uvarint(len(dated)) + dated if dated else b"\x00")

    if fencing_tokens is None:
        parts.append(_FOLLOW_UP if is_follow_up else b"\x00")
    else:
        indexes = [index for partitions in batches.values() for index, _, _ in partitions]
        tokens = b"".join([fencing_tokens.get(index, b"") for index in indexes])  # a new partition has none
        parts += b"\x01", uvarint(TOKENS_TAG), uvarint(len(tokens)), tokens
    return b"".join(parts)


def _tags(batch: bytes, original_size: int, layout_version: int) -> bytes:
    """The tagged fields of a partition."""
    if original_size <= len(batch):
        return b"\x01" + layout_field(layout_version) if layout_version else b"\x00"
    size = _ORIGINAL_SIZE + original_size.to_bytes(4)
    return b"\x02" + size + layout_field(layout_version) if layout_version else b"\x01" + size


class PreparedProduce:
    """Requests for one partition, and their responses, with everything that never changes encoded in advance."""

    __slots__ = ("_head", "_stored")

    def __init__(self, topic: str, partition: int, timeout_s: float) -> None:
        self._head = produce_request({topic: [(partition, b"", 0)]}, timeout_s)[: -len(b"\x01" + _AFTER_LAST_BATCH)]
        self._stored = b"\x00\x02%b\x02%b\x00\x00" % (_string(topic), _INDEX.pack(partition))
        """How a response begins if it has one topic and one partition, whose code is 0."""

    def request(
        self, batch: bytes, original_size: int, layout_version: int = 0, *, is_follow_up: bool = False
    ) -> bytes:
        """The request for a batch that had this size before compression."""
        if is_follow_up or layout_version or original_size > len(batch):
            tags = _FOLLOW_UP if is_follow_up else b"\x00"
            own_tags = _tags(batch, original_size, layout_version)
            return b"".join((self._head, uvarint(len(batch) + 1), batch, own_tags, b"\x00", tags))
        return b"".join((self._head, uvarint(len(batch) + 1), batch, _AFTER_LAST_BATCH))

    def stored(self, response: bytes) -> tuple[int, int | None] | None:
        """The first offset and the append time; None unless the batch was stored. Raises: struct.error."""
        if not response.startswith(self._stored):
            return None
        return _place_of(*_OFFSETS.unpack_from(response, len(self._stored)))


def _place_of(base_offset: int, append_time_ms: int, log_start_offset: int) -> tuple[int, int | None]:
    """The first offset and the append time of a stored batch, from the fields of a Produce response.

    For a plain topic, `pack_stored` in protocols/kafka/produce_response.py hides the offset in the log start offset.
    """
    return (-2 - log_start_offset, None) if log_start_offset < -1 else (base_offset, append_time_ms)


def produce_results(data: bytes) -> list[ProduceResult]:
    """The results in a response. Raises: MalformedMessage."""
    reader = response_reader(data)
    results = []
    for _ in reader.array():
        topic = STRING.read(reader)
        for _ in reader.array():
            index, code, offset, time_ms, log_start_offset = reader.unpack(_RESULT)
            if data.startswith(_NO_ERRORS, reader.position):
                reader.skip(len(_NO_ERRORS))
                reason = ""
                cause = _OTHER_CAUSE
            else:
                _RECORD_ERRORS.read(reader)
                reason = STRING.read(reader)
                cause = field[0] if (field := reader.tagged(CAUSE_TAG)) else _OTHER_CAUSE
            place = _place_of(offset, time_ms, log_start_offset)
            results.append(ProduceResult(topic, index, code, reason, *place, log_start_offset < -1, cause))
        reader.skip_tags()
    return results
