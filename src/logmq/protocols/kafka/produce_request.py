"""Decodes the body of a Produce request by hand, without a copy of the records.

With kio this takes longer than all the rest of a small request, and copies the records of a large one twice.

    transactional id nullable string | acks i16 | timeout i32 | topics array: name string (id, 16 bytes, from v13 on)
      | partitions array: index i32 | records nullable bytes | tags (v9+)
    | tags (v9+)
"""

import struct

from msgspec import Struct

from logmq.limits import KAFKA_REQUEST_ITEMS_MAX
from logmq.model import Octets
from logmq.protocols.kafka.framing import Frame
from logmq.protocols.kafka.messages import MalformedKafkaRequest
from logmq.records.batches import CHOSEN_TIMES_TAG, ORIGINAL_SIZE_TAG
from logmq.wire.fencing import TOKEN_SIZE, TOKENS_TAG
from logmq.wire.follow_ups import FOLLOW_UP_TAG
from logmq.wire.kafka_reader import ItemLimitExceeded, KafkaReader, MalformedMessage
from logmq.wire.key_layouts import LAYOUT_TAG

_FLEXIBLE = 9
_IDS_SINCE = 13
_ID = struct.Struct("16s")
_I32 = struct.Struct(">i")
_ACKS_AND_TIMEOUT = struct.Struct(">hi")
_COPIED_SIZE_MAX = 4096
"""Below this size a copy costs less than a view."""


class PartitionData(Struct, frozen=True):
    """The records for one partition. Large ones are a view of the request, which is writable if the request is."""

    partition: int
    records: Octets
    original_size: int = 0
    """The size of the records before LogMQ's client compressed them; 0 for other clients."""
    layout_version: int = 0
    """The version of the key layout that chose the partition; 0 for other clients, and for records without keys."""


class TopicData(Struct, frozen=True):
    """The records for one topic, which has either a name or an id."""

    name: str
    partitions: list[PartitionData]
    topic_id: bytes = b""
    chosen_times: frozenset[int] | None = None
    """The partitions in the `CHOSEN_TIMES_TAG`; None without that tag."""


class ProduceRequest(Struct, frozen=True):
    """A decoded request."""

    transactional_id: str | None
    acks: int
    timeout_ms: int
    topics: list[TopicData]
    records_position: int = 0
    """Where in the frame's data the length of the last records stands."""
    fencing_tokens: frozenset[bytes] | None = None
    """Only the relay of an outbox has them."""
    is_follow_up: bool = False
    """Whether a running job is waiting for this request (`FOLLOW_UP_TAG`)."""
    has_layout_versions: bool = False


class TooManyItems(MalformedKafkaRequest):
    """A request names more topics and partitions than the caller's limit."""


def read_produce(frame: Frame, items_max: int = KAFKA_REQUEST_ITEMS_MAX) -> ProduceRequest:
    """Decode the request in a frame. Raises: MalformedKafkaRequest, TooManyItems."""
    reader = KafkaReader(frame.data, frame.position, items_max, flexible=frame.version >= _FLEXIBLE)
    try:
        return _read_request(reader, has_ids=frame.version >= _IDS_SINCE)
    except ItemLimitExceeded as error:
        raise TooManyItems(str(error)) from error
    except MalformedMessage as error:
        raise MalformedKafkaRequest(f"Produce version {frame.version}: {error}") from error


def _read_request(reader: KafkaReader, *, has_ids: bool) -> ProduceRequest:
    """Decode the fields of a Produce request, including LogMQ's own tagged fields.

    With `has_ids`, the request names its topics by id. Raises: MalformedMessage.
    """
    transactional_id = reader.string()
    acks, timeout_ms = reader.unpack(_ACKS_AND_TIMEOUT)

    topics = []
    name: str | None
    records_position = 0
    has_versions = False
    for _ in reader.array():
        if has_ids:
            name = ""
            (topic_id,) = reader.unpack(_ID)
        else:
            name = reader.string()
            topic_id = b""
        if name is None:
            raise MalformedMessage("a topic has no name")

        partitions = []
        for _ in reader.array():
            (index,) = reader.unpack(_I32)
            records_position = reader.position
            records = _read_records(reader)
            numbers = {}
            for _ in reader.tags():
                tag = reader.uvarint()
                start = reader.skip(reader.uvarint())
                numbers[tag] = int.from_bytes(reader.data[start : min(start + 4, reader.position)])
            if numbers:
                size = numbers.get(ORIGINAL_SIZE_TAG, 0)
                partitions.append(PartitionData(index, records, size, numbers.get(LAYOUT_TAG, 0)))
                has_versions |= LAYOUT_TAG in numbers
            else:
                partitions.append(PartitionData(index, records))
        dated = reader.tagged(CHOSEN_TIMES_TAG)
        topics.append(
            TopicData(name, partitions, topic_id, None if dated is None else _partitions_in(dated, partitions))
        )

    is_follow_up = False
    field = None
    for _ in reader.tags():
        tag = reader.uvarint()
        start = reader.skip(reader.uvarint())
        if tag == FOLLOW_UP_TAG:
            is_follow_up = True
        elif tag == TOKENS_TAG:
            field = bytes(reader.data[start : reader.position])
    tokens = None if field is None else _tokens_in(field, topics)
    return ProduceRequest(
        transactional_id, acks, timeout_ms, topics, records_position, tokens, is_follow_up, has_versions
    )


def _tokens_in(field: bytes, topics: list[TopicData]) -> frozenset[bytes]:
    if len(field) > TOKEN_SIZE * sum(len(topic.partitions) for topic in topics):
        raise MalformedMessage("there are more fencing tokens than partitions")
    return frozenset(field[start : start + TOKEN_SIZE] for start in range(0, len(field), TOKEN_SIZE))


def _partitions_in(field: Octets, partitions: list[PartitionData]) -> frozenset[int]:
    """The numbers in a tagged field, of which there cannot be more than the request has partitions."""
    size = min(len(field), _I32.size * len(partitions))
    return frozenset([int.from_bytes(field[at : at + _I32.size]) for at in range(0, size, _I32.size)])


def _read_records(reader: KafkaReader) -> Octets:
    """Read the record batches of one partition as bytes. Large ones are returned as a view, without a copy."""
    size = reader.length()
    if size <= 0:
        return b""
    start = reader.skip(size)
    if size < _COPIED_SIZE_MAX:
        return reader.data[start : reader.position]
    return memoryview(reader.data)[start : reader.position]
