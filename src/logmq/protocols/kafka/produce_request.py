"""Decodes the body of a Produce request by hand, without a copy of the records.

With kio this takes longer than all the rest of a small request, and copies the records of a large one twice.

    transactional id nullable string | acks i16 | timeout i32 | topics array: name string (id, 16 bytes, from v13 on)
      | partitions array: index i32 | records nullable bytes | tags (v9+)
    | tags (v9+)

Strings have an i16 length, arrays and bytes an i32 length. From version 9 on all are compact: the length plus one as a
varint, or 0 for null (KIP-482).
"""

from __future__ import annotations

import struct
from collections.abc import Callable
from typing import TypeVar

from msgspec import Struct

from logmq.limits import KAFKA_REQUEST_ITEMS_MAX
from logmq.model import Octets
from logmq.protocols.kafka.framing import BadFrame, Frame, skip_tags, uvarint_at
from logmq.protocols.kafka.messages import MalformedKafkaRequest

_FLEXIBLE = 9
_IDS_SINCE = 13
_ID_SIZE = 16
_I16 = struct.Struct(">h")
_I32 = struct.Struct(">i")
_ACKS_AND_TIMEOUT = struct.Struct(">hi")
_COPIED_SIZE_MAX = 4096
"""Below this size a copy costs less than a view."""

T = TypeVar("T")


class PartitionData(Struct, frozen=True):
    """The records for one partition. Large ones are a view of the request, which is writable if the request is."""

    partition: int
    records: Octets


class TopicData(Struct, frozen=True):
    """The records for one topic, which has either a name or an id."""

    name: str
    partitions: list[PartitionData]
    topic_id: bytes = b""


class ProduceRequest(Struct, frozen=True):
    """A decoded request."""

    transactional_id: str | None
    acks: int
    timeout_ms: int
    topics: list[TopicData]
    records_position: int = 0
    """Where in the frame's data the length of the last records stands."""


class TooManyItems(MalformedKafkaRequest):
    """A request names more topics and partitions than the caller's limit."""


def read_produce(frame: Frame, items_max: int = KAFKA_REQUEST_ITEMS_MAX) -> ProduceRequest:
    """Decode the request in a frame. Raises: MalformedKafkaRequest, TooManyItems."""
    reader = _Reader(frame.data, frame.position, items_max, flexible=frame.version >= _FLEXIBLE)
    try:
        transactional_id = reader.string()
        acks, timeout_ms = _ACKS_AND_TIMEOUT.unpack_from(frame.data, reader.position)
        reader.position += _ACKS_AND_TIMEOUT.size
        topics = reader.array(_topic if frame.version < _IDS_SINCE else _topic_by_id)
        reader.tags()
    except (BadFrame, IndexError, struct.error, UnicodeDecodeError) as error:
        raise MalformedKafkaRequest(f"Produce version {frame.version}: {error}") from error
    return ProduceRequest(transactional_id, acks, timeout_ms, topics, reader.records_position)


class _Reader:
    """Reads a request's fields one after the other."""

    __slots__ = ("_data", "_flexible", "_items_left", "position", "records_position")

    def __init__(self, data: bytes | bytearray, position: int, items_max: int, *, flexible: bool) -> None:
        self._data = data
        self._items_left = items_max
        self._flexible = flexible
        self.position = position
        self.records_position = 0
        """Where the last records began, with their length."""

    def i32(self) -> int:
        """A 32-bit integer."""
        self.position += 4
        return int(_I32.unpack_from(self._data, self.position - 4)[0])

    def string(self) -> str | None:
        """A string or null."""
        data = self._cut(self._length(_I16))
        return None if data is None else data.decode()

    def octets(self) -> Octets | None:
        """Bytes or null."""
        length = self._length(_I32)
        if length < _COPIED_SIZE_MAX:
            return self._cut(length)
        begin = self._move(length)
        return memoryview(self._data)[begin : self.position]

    def topic_id(self) -> bytes:
        """The id of a topic."""
        begin = self._move(_ID_SIZE)
        return bytes(self._data[begin : self.position])

    def array(self, item: Callable[[_Reader], T]) -> list[T]:
        """A list; null is treated as empty."""
        count = max(self._length(_I32), 0)
        # Each item takes at least one byte, so a larger count is refused before any memory is allocated.
        if count > len(self._data) - self.position:
            raise MalformedKafkaRequest(f"an array of {count} items reaches beyond its request")
        self._count_items(count)
        return [item(self) for _ in range(count)]

    def tags(self) -> None:
        """Skip tagged fields, as none is defined."""
        if self._flexible and self._data[self.position] == 0:
            self.position += 1
        elif self._flexible:
            count, _ = uvarint_at(self._data, self.position)
            self._count_items(count)
            self.position = skip_tags(self._data, self.position)

    def _count_items(self, count: int) -> None:
        self._items_left -= count
        if self._items_left < 0:
            raise TooManyItems("the request has too many topics, partitions and tagged fields")

    def _length(self, fixed: struct.Struct) -> int:
        if self._flexible:
            first = self._data[self.position]
            if first < 0x80:
                self.position += 1
                return first - 1
            length, self.position = uvarint_at(self._data, self.position)
            return length - 1
        self.position += fixed.size
        return int(fixed.unpack_from(self._data, self.position - fixed.size)[0])

    def _cut(self, length: int) -> bytes | bytearray | None:
        if length < 0:
            return None
        begin = self._move(length)
        return self._data[begin : self.position]

    def _move(self, length: int) -> int:
        """Advance by `length` bytes; returns their start. Raises: MalformedKafkaRequest."""
        begin, self.position = self.position, self.position + length
        if self.position > len(self._data):
            raise MalformedKafkaRequest("a field reaches beyond its request")
        return begin


def _topic(reader: _Reader) -> TopicData:
    name = reader.string()
    if name is None:
        raise MalformedKafkaRequest("a topic has no name")
    partitions = reader.array(_partition)
    reader.tags()
    return TopicData(name, partitions)


def _topic_by_id(reader: _Reader) -> TopicData:
    topic_id = reader.topic_id()
    partitions = reader.array(_partition)
    reader.tags()
    return TopicData("", partitions, topic_id)


def _partition(reader: _Reader) -> PartitionData:
    index = reader.i32()
    reader.records_position = reader.position
    records = reader.octets()
    reader.tags()
    return PartitionData(index, records or b"")
