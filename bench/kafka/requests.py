"""The few requests that the measurements build by hand, in versions without tagged fields.

    size i32 | api key i16 | version i16 | correlation id i32 | client id string | body         a request
    size i32 | correlation id i32 | body                                                        its answer

Source: https://kafka.apache.org/protocol.html
"""

import socket
import struct

from bench.kafka.batches import batch
from logmq.client.address import Address

_CLIENT_ID = b"bench"
_TIMEOUT_S = 30.0
_ACKS_ALL = -1
_PRODUCE = 0
_FETCH = 1
_API_VERSIONS = 18
_FETCHED = struct.Struct(">h32xi")
"""The error of a fetched partition, and the size of its batches."""


def string(value: bytes) -> bytes:
    """A string with its length."""
    return struct.pack(">h", len(value)) + value


def request(key: int, version: int, body: bytes) -> bytes:
    """A whole request with its size; the correlation id is 1."""
    head = struct.pack(">hhi", key, version, 1) + string(_CLIENT_ID)
    return struct.pack(">i", len(head) + len(body)) + head + body


def api_versions() -> bytes:
    """ApiVersions 0."""
    return request(_API_VERSIONS, 0, b"")


def produce(topic: str, size: int, count: int = 1) -> bytes:
    """Produce 7, acks=all: a batch of `count` records of `size` bytes into partition 0."""
    records = batch(size, count)
    body = struct.pack(">hhi", -1, _ACKS_ALL, 10_000)
    body += struct.pack(">i", 1) + string(topic.encode())
    body += struct.pack(">iii", 1, 0, len(records)) + records
    return request(_PRODUCE, 7, body)


def check_produced(body: bytes, topic: str) -> None:
    """Check the answer to `produce`. Raises: RuntimeError.

    1 i32 | topic string | 1 i32 | partition i32 | error i16 | ...
    """
    (error,) = struct.unpack_from(">h", body, 4 + 2 + len(topic) + 4 + 4)
    if error:
        raise RuntimeError(f"a record for {topic} was refused with error {error}")


def fetch(topic: str, partition: int, offset: int, size_max: int) -> bytes:
    """Fetch 11 for one partition, without a session. It waits half a second for a first byte."""
    body = struct.pack(">iiiibii", -1, 500, 1, size_max, 0, 0, -1)
    body += struct.pack(">i", 1) + string(topic.encode())
    body += struct.pack(">iiiqqi", 1, partition, -1, offset, -1, size_max)
    body += struct.pack(">i", 0) + string(b"")  # no forgotten topics, and no rack
    return request(_FETCH, 11, body)


def fetched_records(answer: memoryview, topic: str) -> memoryview:
    """The batches in the answer to `fetch`. Raises: RuntimeError.

    correlation id i32 | throttle time i32 | error i16 | session i32 | 1 i32 | topic string | 1 i32 | partition i32
    | error i16 | three offsets i64 | no aborted transactions i32 | preferred replica i32 | size i32 | batches
    """
    position = 4 + 4 + 2 + 4 + 4 + 2 + len(topic) + 4 + 4
    error, size = _FETCHED.unpack_from(answer, position)
    records = answer[position + _FETCHED.size :]
    if error or size != len(records):
        raise RuntimeError(f"a fetch of {topic} got error {error}, and {len(records)} of {size} bytes")
    return records


def ask(address: Address, asked: bytes) -> bytes:
    """Send one request on a connection of its own; the answer's body. Raises: OSError, EOFError."""
    with socket.create_connection((address.host, address.port), _TIMEOUT_S) as connection:
        return ask_on(connection, asked)


def ask_on(connection: socket.socket, asked: bytes) -> bytes:
    """Send one request on an open connection; the answer's body. Raises: OSError, EOFError."""
    connection.sendall(asked)
    (size,) = struct.unpack(">i", receive(connection, 4))
    return receive(connection, size)[4:]


def receive(connection: socket.socket, size: int) -> bytes:
    """Exactly `size` bytes. Raises: EOFError if the other side closes before."""
    received = bytearray()
    while len(received) < size:
        data = connection.recv(size - len(received))
        if not data:
            raise EOFError("the broker closed the connection")
        received += data
    return bytes(received)
