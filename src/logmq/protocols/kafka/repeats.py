"""Produce requests that differ from the client's last one only in their records, as most of those with few records do.

    size | API key, version | correlation id | the same as before | length | records
                                               12                            up to the end, but for empty tags

What is the same is compared instead of decoded, and its partition is not looked up again, which saves a tenth of the
broker's processor time for a send. Everything unusual is left to the general path, which knows all errors.
"""

import struct
from collections.abc import Callable
from typing import Any

from logmq.model import Octets
from logmq.protocols.kafka.api import PRODUCE
from logmq.protocols.kafka.framing import Frame
from logmq.wire.kafka_reader import KafkaReader, MalformedMessage
from logmq.wire.key_layouts import layout_field

_HEAD = struct.Struct(">ihhi")
_LENGTH = struct.Struct(">i")
_FLEXIBLE = 9
_EMPTY_TAGS = b"\x00\x00\x00"
"""The tagged fields of the partition, the topic and the request."""
_COPIED_SIZE_MAX = 4096
"""Below this size a copy costs less than a view."""
_SAME_SIZE_MAX = 1024
"""Bytes remembered for a client: names are at most 249 characters long."""


class Repeats:
    """What one client's next request probably has in common with its last one."""

    __slots__ = ("_frame", "_same", "_tags", "append", "fetch", "has_backlog")

    def __init__(self) -> None:
        self._same = b""
        self._tags = _EMPTY_TAGS
        self._frame = Frame(PRODUCE, -1, 0, "", b"", 0)
        """The last request, without its data."""
        self.append: Callable[[Frame, Octets], Any] | None = None
        """Appends the records of a repeated request; returns the response (`Later`), or None for the general path."""
        self.fetch: Any = None
        """The `FetchPlan` of the last Fetch request, if it has one."""
        self.has_backlog = False
        """Whether the response to the last Fetch request was large, and has left records out."""

    def wants_append(self, frame: Frame, records_position: int, layout_version: int = 0) -> bool:
        """Whether `append` should be set, because all before the records was the same in the last request, too."""
        same = bytes(frame.data[_HEAD.size : records_position])
        tags = b"\x01%b\x00\x00" % layout_field(layout_version) if layout_version else _EMPTY_TAGS
        if same == self._same and tags == self._tags and frame.version == self._frame.version:
            return self.append is None and _records_in(frame.data, records_position, frame.version, tags) is not None
        self.append = None
        self._tags = tags
        self._same = same if len(same) <= _SAME_SIZE_MAX else b""
        self._frame = Frame(PRODUCE, frame.version, 0, frame.client_id, b"", frame.position)
        return False

    def answer(self, chunk: bytes) -> tuple[Frame, Any] | None:
        """The request in `chunk` and its response, if it is exactly one that repeats the last one."""
        same = self._same
        last = self._frame
        if self.append is None or not chunk.startswith(same, _HEAD.size):
            return None
        size, key, version, correlation_id = _HEAD.unpack_from(chunk)
        if size != len(chunk) - _LENGTH.size or key != PRODUCE or version != last.version:
            return None
        records = _records_in(chunk, _HEAD.size + len(same), version, self._tags)
        if records is None:
            return None
        frame = Frame(PRODUCE, version, correlation_id, last.client_id, chunk, last.position)
        response = self.append(frame, records)
        return None if response is None else (frame, response)


def _records_in(data: bytes | bytearray, position: int, version: int, tags: bytes) -> Octets | None:
    """The records whose length is at `position`; None if anything but these tags follows them."""
    end = len(data)
    if version < _FLEXIBLE:
        begin = position + _LENGTH.size
        if begin > end or _LENGTH.unpack_from(data, position)[0] != end - begin:
            return None
    else:
        end -= len(tags)
        reader = KafkaReader(data, position, 0)
        try:
            length = reader.length()
        except MalformedMessage:
            return None
        begin = reader.position
        if begin + length != end or not data.endswith(tags):
            return None
    if end - begin < _COPIED_SIZE_MAX:
        return data[begin:end]
    return memoryview(data)[begin:end]
