"""Decodes the body of a Fetch request by hand. A consumer that keeps up sends one for each message.

replica id i32 (before v15) | wait i32 | min bytes i32 | max bytes i32 | isolation level i8
| session id i32, session epoch i32 (v7+) | topics array: name string (id, 16 bytes, from v13 on)
  | partitions array: index i32 | leader epoch i32 (v9+) | offset i64 | last fetched epoch i32 (v12+)
    | log start offset i64 (v5+) | max bytes i32 | tags (v12+)
  | tags (v12+)
| forgotten topics array (v7+): name or id | array of i32 | tags (v12+)
| rack string (v11+) | tags (v12+)
"""

import struct
from functools import cache

from msgspec import Struct

from logmq.limits import KAFKA_REQUEST_ITEMS_MAX
from logmq.protocols.kafka.framing import Frame
from logmq.protocols.kafka.messages import MalformedKafkaRequest
from logmq.wire.kafka_reader import KafkaReader, MalformedMessage

FLEXIBLE_SINCE = 12
IDS_SINCE = 13
_INDEX = struct.Struct(">i")
_ID = struct.Struct("16s")


class FetchPartition(Struct, frozen=True):
    """What a client wants of one partition. `epoch` is the leader epoch that it knows, -1 for any."""

    index: int
    epoch: int
    offset: int
    size_max: int
    offset_position: int
    """Where the offset is in the request's frame."""


class FetchTopic(Struct, frozen=True):
    """The partitions of one topic."""

    name_or_id: str | bytes
    partitions: list[FetchPartition]


class FetchRequest(Struct, frozen=True):
    """The fields that matter to a broker without replicas."""

    topics: list[FetchTopic]
    wait_ms: int
    size_min: int
    size_max: int
    isolation_level: int
    session_id: int = 0
    session_epoch: int = -1
    forgotten: list[tuple[str | bytes, int]] = []
    """The topic and the index of each partition that leaves the session."""

    @property
    def partition_count(self) -> int:
        """How many partitions it names in `topics`."""
        return sum([len(topic.partitions) for topic in self.topics])


class FetchShape:
    """Recognises requests that differ from one only in their offsets."""

    __slots__ = ("_layout", "_same", "_version")

    def __init__(self, frame: Frame, request: FetchRequest) -> None:
        layout = ">"
        position = frame.position
        for topic in request.topics:
            for one in topic.partitions:
                layout += f"{one.offset_position - position}sq"
                position = one.offset_position + 8
        self._layout = struct.Struct(f"{layout}{len(frame.data) - position}s")
        self._same = self._layout.unpack_from(frame.data, frame.position)[0::2]
        self._version = frame.version

    def offsets_in(self, frame: Frame) -> list[int] | None:
        """The offsets of a request, if all else is the same."""
        if frame.version != self._version or len(frame.data) - frame.position != self._layout.size:
            return None
        fields = self._layout.unpack_from(frame.data, frame.position)
        return list(fields[1::2]) if fields[0::2] == self._same else None


def read_fetch(frame: Frame) -> FetchRequest:
    """Decode the request in a frame. Raises: MalformedKafkaRequest."""
    reader = KafkaReader(frame.data, frame.position, KAFKA_REQUEST_ITEMS_MAX, flexible=frame.version >= FLEXIBLE_SINCE)
    try:
        return _read_request(reader, frame.version)
    except MalformedMessage as error:
        raise MalformedKafkaRequest(f"Fetch version {frame.version}: {error}") from error


@cache
def _layouts(version: int) -> tuple[struct.Struct, struct.Struct]:
    """The fixed fields of the request and of a partition. Those that are not needed are padding."""
    replica = "4x" if version < 15 else ""
    session = "i i" if version >= 7 else ""
    epoch = "i" if version >= 9 else ""
    last_epoch = "4x" if version >= 12 else ""
    log_start = "8x" if version >= 5 else ""
    return struct.Struct(f">{replica} i i i b {session}"), struct.Struct(f">i {epoch} q {last_epoch} {log_start} i")


def _read_request(reader: KafkaReader, version: int) -> FetchRequest:
    head_layout, partition_layout = _layouts(version)
    request = FetchRequest([], *reader.unpack(head_layout))

    for _ in reader.array(nullable=False):
        topic = FetchTopic(_read_name_or_id(reader, version), [])
        for _ in reader.array(nullable=False):
            offset_position = reader.position + (8 if version >= 9 else 4)
            fields = reader.unpack(partition_layout)
            if version < 9:
                fields = (fields[0], -1, *fields[1:])
            index, epoch, offset, size_max = fields
            topic.partitions.append(FetchPartition(index, epoch, offset, size_max, offset_position))
            reader.skip_tags()
        reader.skip_tags()
        request.topics.append(topic)

    if version >= 7:
        for _ in reader.array(nullable=False):
            name_or_id = _read_name_or_id(reader, version)
            for _ in reader.array(nullable=False):
                request.forgotten.append((name_or_id, reader.unpack(_INDEX)[0]))
            reader.skip_tags()
    if version >= 11:
        reader.string()  # the rack is not used, but a request without it is malformed
    reader.skip_tags()
    return request


def _read_name_or_id(reader: KafkaReader, version: int) -> str | bytes:
    name_or_id: str | bytes | None = reader.unpack(_ID)[0] if version >= IDS_SINCE else reader.string()
    if name_or_id is None:
        raise MalformedMessage("a topic has no name")
    return name_or_id
