"""Splits a byte stream into requests, without I/O.

    size i32 | API key i16 | API version i16 | correlation id i32 | client id i16-length string, nullable
    | from the API's flexible version on: tagged fields | body

Responses begin with size i32 and correlation id i32. Tagged fields follow if the request was flexible, except for
ApiVersions, whose client does not know yet what the broker supports.

Copies are avoided: a request that arrives in one piece is passed on as it is, a small one in several pieces is joined
once, and most of a large one is received into the buffer that its handler gets and may write to. That buffer can serve
again once the request is answered.
"""

import struct
from collections import deque

from msgspec import Struct

from logmq.errors import LogMQError
from logmq.limits import KAFKA_TAGGED_FIELDS_MAX, KIB, MIB, TRANSIT_SMALL_SIZE
from logmq.protocols.kafka.api import API_VERSIONS, APIS, OWN_APIS, PRODUCE
from logmq.wire.kafka_reader import KafkaReader, MalformedMessage
from logmq.wire.kafka_writer import uvarint
from logmq.wire.protocol import PLAIN_REQUEST_SIZE_MAX

_SIZE = struct.Struct(">i")
_PREFIX = struct.Struct(">ih")
_HEADER = struct.Struct(">hhih")
_HEADER_SIZE = _SIZE.size + _HEADER.size
_RESPONSE = struct.Struct(">ii")


_SMALL_CHUNK_SIZE = 4 * KIB
"""Smaller chunks are gathered, so that a request that arrives byte by byte is not stored as one object per byte."""
_GATHERED_SIZE_MAX = 256 * KIB

_SPARE_COUNT_MAX = 8
_SPARE_SIZE_MAX = 2 * MIB
"""The number and size of the pooled buffers: by default, a client has up to five requests of 1 MiB in flight."""
_LARGE_PIECE_SIZE = 64 * KIB
"""From this size on, sending a piece separately is cheaper than copying it."""


class BadFrame(LogMQError):
    """The rest of the stream cannot be read, so the connection must be closed."""


class Frame(Struct, frozen=True):
    """One request: `data` is all of it, with its size, and `data[position:]` is the body. The frame owns the data."""

    key: int
    version: int
    correlation_id: int
    client_id: str
    data: bytes | bytearray
    position: int

    @property
    def supported(self) -> bool:
        """Whether the broker supports this API in this version."""
        api = APIS.get(self.key) or OWN_APIS.get(self.key)
        return api is not None and api.min_version <= self.version <= api.max_version


class BufferPool:
    """A pool that reuses the buffers of large requests, because a new buffer would first be filled with zeros."""

    __slots__ = ("_spare",)

    def __init__(self) -> None:
        self._spare: deque[bytearray] = deque(maxlen=_SPARE_COUNT_MAX)

    def take(self, size: int) -> bytearray:
        """A buffer of this size with arbitrary contents."""
        if size > _SPARE_SIZE_MAX or not self._spare:
            return bytearray(size)
        buffer = self._spare.popleft()
        try:
            del buffer[min(size, len(buffer) - 1) :]  # changes its size, which fails while anybody has a view of it
            buffer += bytes(size - len(buffer))
        except BufferError:
            return bytearray(size)
        return buffer

    def give(self, data: bytes | bytearray) -> None:
        """Take back the data of a request that is answered."""
        if isinstance(data, bytearray) and TRANSIT_SMALL_SIZE < len(data) <= _SPARE_SIZE_MAX:
            self._spare.append(data)


class Frames:
    """Collects received bytes and returns whole requests.

    A Produce request may have up to `size_max` bytes, any other up to PLAIN_REQUEST_SIZE_MAX.
    """

    __slots__ = (
        "_buffer",
        "_buffers",
        "_chunks",
        "_have",
        "expects_large",
        "failure",
        "is_large",
        "pending_key",
        "pending_size",
        "size_max",
    )

    def __init__(self, size_max: int, buffers: BufferPool | None = None) -> None:
        self.size_max = size_max
        self._buffers = buffers or BufferPool()
        self._chunks: list[bytes | bytearray] = []
        self._have = 0
        self._buffer: bytearray | None = None
        """The buffer for a large request that has begun; its first `_have` bytes are filled."""
        self.pending_size = 0
        """The size in bytes of the incomplete request, with its size field; 0 if there is none or it is unknown."""
        self.pending_key = -1
        """The API of that request, if its size is known."""
        self.is_large = False
        """Whether a large request has begun, which is received into `rest`."""
        self.expects_large = False
        """Whether the last request was large, so that probably the next one is."""
        self.failure: BadFrame | None = None
        """Why the bytes after the last complete request are invalid."""

    @property
    def is_empty(self) -> bool:
        """Whether no request has begun."""
        return self._have == 0

    @property
    def received_size(self) -> int:
        """How many bytes of the incomplete request have arrived."""
        return self._have

    def whole(self, chunk: bytes) -> Frame | None:
        """The request in a chunk, if that has exactly one small and valid one, as most do. Otherwise call `feed`."""
        size = len(chunk)
        if self._have or not _HEADER_SIZE <= size <= min(self.size_max, TRANSIT_SMALL_SIZE):
            return None
        if _SIZE.unpack_from(chunk)[0] != size - _SIZE.size:
            return None
        self.expects_large = False
        try:
            return parse(chunk)
        except BadFrame:
            return None

    def feed(self, chunk: bytes) -> list[Frame]:
        """Add a chunk; returns the requests that are complete now.

        If invalid bytes follow them, `failure` is set. Raises: BadFrame: the first bytes are invalid.
        """
        frames: list[Frame] = []
        try:
            self._add(chunk, frames)
        except BadFrame as error:
            if not frames:
                raise
            self.failure = error
        return frames

    def _add(self, chunk: bytes, frames: list[Frame]) -> None:
        if self._buffer is not None:
            missing = self.rest()[: len(chunk)]
            missing[:] = memoryview(chunk)[: len(missing)]
            frames += self.received(len(missing))
            chunk = chunk[len(missing) :]
        elif self._have:
            chunk = self._complete(chunk, frames)
        position = 0
        end = len(chunk)
        while position < end:
            size = self._size_at(chunk, position)
            stop = position + size
            if not size or stop > end:
                self._keep(chunk[position:] if position else chunk, size)
                break
            frames.append(parse(chunk if size == end else chunk[position:stop]))
            self.expects_large = False
            position = stop

    def rest(self) -> memoryview:
        """The buffer for the missing bytes of a large request, whose memory is allocated as a whole. Then call
        `received`."""
        if self._buffer is None:
            self._buffer = self._buffers.take(self.pending_size)
            self._buffer[: self._have] = b"".join(self._chunks)
            self._chunks = []
        return memoryview(self._buffer)[self._have :]

    def received(self, count: int) -> list[Frame]:
        """Add `count` bytes that were written to `rest`; returns the request if it is complete. Raises: BadFrame."""
        self._have += count
        if self._have < self.pending_size:
            return []
        assert self._buffer is not None
        data = self._buffer
        self._drop()
        self.expects_large = True
        return [parse(data)]

    def _complete(self, chunk: bytes, frames: list[Frame]) -> bytes:
        """Add to the request that has begun; returns the rest of the chunk."""
        if not self.pending_size:
            chunk = b"".join((*self._chunks, chunk))
            self._drop()
            return chunk
        missing = self.pending_size - self._have
        if len(chunk) < missing:
            self._keep(chunk, self.pending_size)
            return b""
        data = bytearray().join((*self._chunks, chunk if len(chunk) == missing else memoryview(chunk)[:missing]))
        self._drop()
        frames.append(parse(data))
        return chunk[missing:]

    def _keep(self, chunk: bytes, pending_size: int) -> None:
        self.pending_size = pending_size
        self.is_large = pending_size > TRANSIT_SMALL_SIZE
        self._have += len(chunk)
        last = self._chunks[-1] if self._chunks else None
        if len(chunk) >= _SMALL_CHUNK_SIZE:
            self._chunks.append(chunk)
        elif isinstance(last, bytearray) and len(last) < _GATHERED_SIZE_MAX:
            last += chunk
        else:
            self._chunks.append(bytearray(chunk))

    def _drop(self) -> None:
        self._chunks = []
        self._buffer = None
        self._have = 0
        self.pending_size = 0
        self.is_large = False

    def _size_at(self, data: bytes, position: int) -> int:
        """The size in bytes of the request at `position`; 0 if too few bytes are there to tell. Raises: BadFrame."""
        if position + _PREFIX.size > len(data):
            if position + _SIZE.size <= len(data):
                _check_size(_SIZE.unpack_from(data, position)[0], self.size_max)
            return 0
        size, key = _PREFIX.unpack_from(data, position)
        self.pending_key = key
        is_plain = key != PRODUCE and self.size_max > PLAIN_REQUEST_SIZE_MAX
        _check_size(size, PLAIN_REQUEST_SIZE_MAX if is_plain else self.size_max)
        return _SIZE.size + int(size)


def _check_size(size: int, limit: int) -> None:
    if not _HEADER.size <= size <= limit:
        raise BadFrame(f"a request of {size} bytes is outside the limits ({_HEADER.size} to {limit})")


def parse(data: bytes | bytearray) -> Frame:
    """Parse the header of a whole request, whose data begin with its size. Raises: BadFrame."""
    key, version, correlation_id, length = _HEADER.unpack_from(data, _SIZE.size)
    position = _HEADER_SIZE + (length if length > 0 else 0)
    if position > len(data):
        raise BadFrame("a client id reaches beyond its request")
    client_id = data[_HEADER_SIZE:position].decode("utf-8", "replace")
    api = APIS.get(key)
    if api is not None and api.flexible_since <= version <= api.max_version:
        position = _after_header_tags(data, position)
    return Frame(key, version, correlation_id, client_id, data, position)


def _after_header_tags(data: bytes | bytearray, position: int) -> int:
    """The position after the tagged fields of a request's header. Raises: BadFrame."""
    if position < len(data) and not data[position]:  # none, as from all known clients: this saves making a reader
        return position + 1
    reader = KafkaReader(data, position, KAFKA_TAGGED_FIELDS_MAX)
    try:
        reader.skip_tags()
    except MalformedMessage as error:
        raise BadFrame(f"invalid tagged fields in a request's header: {error}") from error
    return reader.position


def respond(frame: Frame, body: bytes) -> bytes:
    """The whole response to a request: its size and header, followed by `body`."""
    if frame.key in OWN_APIS:
        return _RESPONSE.pack(len(body) + 4, frame.correlation_id) + body
    return response_header(frame, len(body)) + body


def respond_with_tag(frame: Frame, body: bytes, tag: int, value: bytes) -> bytes:
    """The whole response to a flexible request, with one tagged field in its header."""
    tags = uvarint(1) + uvarint(tag) + uvarint(len(value)) + value
    return _RESPONSE.pack(len(tags) + len(body) + 4, frame.correlation_id) + tags + body


def response_to(frame: Frame, other: bytes) -> bytes:
    """The response to an equal request, for this one."""
    return _RESPONSE.pack(len(other) - _SIZE.size, frame.correlation_id) + other[_RESPONSE.size :]


def response_header(frame: Frame, body_size: int) -> bytes:
    """The header of a response with a body of this size."""
    api = APIS.get(frame.key)
    if api is not None and frame.key != API_VERSIONS and frame.version >= api.flexible_since:
        return _RESPONSE.pack(body_size + 5, frame.correlation_id) + b"\x00"
    return _RESPONSE.pack(body_size + 4, frame.correlation_id)


def gathered(frame: Frame, parts: list[bytes]) -> list[bytes]:
    """Join small pieces, keep large ones as they are, and put the header in place of the first."""
    size = sum(map(len, parts))
    parts[0] = response_header(frame, size)
    if size < _LARGE_PIECE_SIZE:
        return [b"".join(parts)]
    pieces: list[bytes] = []
    small: list[bytes] = []
    for part in parts:
        if len(part) < _LARGE_PIECE_SIZE:
            small.append(part)
        else:
            pieces += (b"".join(small), part)
            small = []
    return [*pieces, b"".join(small)]
