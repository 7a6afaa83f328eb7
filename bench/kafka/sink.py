"""A Kafka broker that does nothing: what a client reaches against it is the client's own ceiling.

What is produced is received and forgotten. With a file it is written there and synced before it is acknowledged,
which shows what the disk and the system calls allow. What is fetched is one batch made beforehand, at whatever offset
was asked for. Topics are named `<word>-<size of a value>` and have one partition. Only librdkafka's requests are known:

    Produce 3-7   Fetch 4   ListOffsets 1   Metadata 1   ApiVersions 0
"""

import socket
import struct
import sys
import threading
from collections.abc import Callable
from contextlib import suppress
from functools import cache
from pathlib import Path

from bench.kafka.batches import BASE_OFFSET_SIZE, batch
from bench.kafka.requests import receive, string
from bench.kafka.synced_file import SyncedFile

_PRODUCE, _FETCH, _LIST_OFFSETS, _METADATA, _API_VERSIONS = 0, 1, 2, 3, 18
_VERSIONS = ((_PRODUCE, 3, 7), (_FETCH, 4, 4), (_LIST_OFFSETS, 1, 1), (_METADATA, 1, 1), (_API_VERSIONS, 0, 0))
_UNSUPPORTED_VERSION = 35
_HIGH_WATERMARK = 1 << 40
_BATCH_SIZE = 1_000_000
_REQUEST_SIZE_MAX = 2 << 20
"""Twice what the client puts into a batch."""

type Keep = Callable[[memoryview, Callable[[], None]], None]
"""Takes a Produce request, and calls back when it may be answered and its memory used again."""


@cache
def stored(size: int) -> bytes:
    """The batch that every fetch gets, without its base offset: about 1 MB."""
    return batch(size, max(_BATCH_SIZE // (size + 10), 1))[BASE_OFFSET_SIZE:]


class Connection:
    """One client, served by a thread of its own."""

    def __init__(self, connection: socket.socket, port: int, keep: Keep) -> None:
        self._socket = connection
        self._port = port
        self._keep = keep
        self._free: list[bytearray] = []

    def serve(self) -> None:
        """Answer until the client leaves."""
        try:
            while True:
                self._serve_one()
        except EOFError, OSError:
            self._socket.close()

    def _serve_one(self) -> None:
        size, key, version, correlation_id = struct.unpack(">ihhi", receive(self._socket, 12))
        if key == _PRODUCE:
            self._produce(size - 8, correlation_id)
            return
        body = receive(self._socket, size - 8)
        (client_id_size,) = struct.unpack_from(">h", body)
        body = body[2 + max(client_id_size, 0) :]
        if key == _FETCH:
            self._fetch(body, correlation_id)
        elif key == _LIST_OFFSETS:
            topic = _string(body, 8)
            self._answer(correlation_id, _topic(topic), struct.pack(">ihqq", 0, 0, -1, 0))
        elif key == _METADATA:
            self._answer(correlation_id, self._metadata(body))
        else:
            self._answer(correlation_id, _api_versions(_UNSUPPORTED_VERSION if version else 0))

    def _produce(self, size: int, correlation_id: int) -> None:
        buffer = self._free.pop() if self._free else bytearray(_REQUEST_SIZE_MAX)
        request = memoryview(buffer)[:size]
        if self._socket.recv_into(request, size, socket.MSG_WAITALL) < size:
            raise EOFError
        (client_id_size,) = struct.unpack_from(">h", request)
        # Behind the client's id: no transactional id, acks, timeout, topic count.
        topic = bytes(_string(request, 2 + max(client_id_size, 0) + 2 + 2 + 4 + 4))

        def kept() -> None:
            self._free.append(buffer)
            with suppress(OSError):  # the client may have left meanwhile
                self._answer(correlation_id, _topic(topic), struct.pack(">ihqqqi", 0, 0, 0, -1, 0, 0))

        self._keep(request, kept)

    def _fetch(self, body: bytes, correlation_id: int) -> None:
        topic = _string(body, 17 + 4)
        _, offset = struct.unpack_from(">iq", body, 17 + 4 + 2 + len(topic) + 4)
        records = stored(_size(topic))
        head = struct.pack(">ihqqi", 0, 0, _HIGH_WATERMARK, _HIGH_WATERMARK, 0)
        size = struct.pack(">i", BASE_OFFSET_SIZE + len(records))
        throttle = struct.pack(">i", 0)
        self._answer(correlation_id, throttle, _topic(topic), head, size, struct.pack(">q", offset), records)

    def _metadata(self, body: bytes) -> bytes:
        (count,) = struct.unpack_from(">i", body)
        topics, position = [], 4
        for _ in range(max(count, 0)):
            topics.append(_string(body, position))
            position += 2 + len(topics[-1])
        answer = struct.pack(">ii", 1, 1) + string(b"127.0.0.1") + struct.pack(">ihi", self._port, -1, 1)
        answer += struct.pack(">i", len(topics))
        partition = struct.pack(">ihiiiiii", 1, 0, 0, 1, 1, 1, 1, 1)
        for topic in topics:
            stored(_size(topic))  # made now, so that the first fetch need not wait for it
            answer += struct.pack(">h", 0) + string(topic) + b"\x00" + partition
        return answer

    def _answer(self, correlation_id: int, *parts: bytes) -> None:
        size = 4 + sum(map(len, parts))
        self._socket.sendall(b"".join((struct.pack(">ii", size, correlation_id), *parts)))


def _size(topic: bytes) -> int:
    return int(topic.rpartition(b"-")[2])


def _string(body: bytes, position: int) -> bytes:
    (size,) = struct.unpack_from(">h", body, position)
    return body[position + 2 : position + 2 + size]


def _topic(topic: bytes) -> bytes:
    """The head of an answer about one partition of one topic."""
    return struct.pack(">i", 1) + string(topic) + struct.pack(">i", 1)


def _api_versions(error: int) -> bytes:
    ranges = b"".join(struct.pack(">hhh", *each) for each in _VERSIONS)
    return struct.pack(">hi", error, len(_VERSIONS)) + ranges


def _forget(_: memoryview, kept: Callable[[], None]) -> None:
    kept()


def main(port: int, file: str = "") -> None:
    """Serve until killed."""
    keep = SyncedFile(Path(file)).append if file else _forget
    with socket.create_server(("127.0.0.1", port)) as listener:
        while True:
            connection, _ = listener.accept()
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            threading.Thread(target=Connection(connection, port, keep).serve, daemon=True).start()


if __name__ == "__main__":
    main(int(sys.argv[1]), *sys.argv[2:])
