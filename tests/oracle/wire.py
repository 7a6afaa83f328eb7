"""A blocking connection that sends single Kafka requests, to LogMQ or to Apache Kafka alike."""

import select
import socket
from collections.abc import Callable
from typing import Any

from tests.support.waiting import attempts
from tests.unit.protocols.kafka.kafka_session import decode_response, encode_request

PATIENCE_S = 60.0


class Wire:
    """One connection, with at most one request under way."""

    def __init__(self, port: int) -> None:
        self._socket = socket.create_connection(("127.0.0.1", port), PATIENCE_S)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._sent: tuple[str, int] | None = None

    def ask(self, api: str, version: int, **fields: Any) -> Any:
        """Send a request and return its response."""
        self.send(api, version, **fields)
        return self.receive()

    def send(self, api: str, version: int, **fields: Any) -> None:
        """Send a request whose response may take a while."""
        assert self._sent is None
        self._socket.sendall(encode_request(api, version, fields))
        self._sent = api, version

    def has_response(self) -> bool:
        """Whether the response has arrived."""
        poller = select.poll()
        poller.register(self._socket, select.POLLIN)
        return bool(poller.poll(0))

    def receive(self) -> Any:
        """Wait for the response."""
        assert self._sent is not None
        size = self._read(4)
        data = size + self._read(int.from_bytes(size))
        (api, version), self._sent = self._sent, None
        if api == "describe_transactions":  # kio refuses -1, the start time of no transaction
            data = data.replace(b"\xff" * 8, bytes(8))
        return decode_response(api, version, data)

    def _read(self, size: int) -> bytes:
        data = b""
        while len(data) < size:
            if not (more := self._socket.recv(size - len(data))):
                raise ConnectionError("the broker closed the connection")
            data += more
        return data

    def close(self) -> None:
        self._socket.close()


def poll[T](ask: Callable[[], T], is_done: Callable[[T], object], interval_s: float = 0.01) -> T:
    """Ask until the answer is final, and return it. Raises: AssertionError."""
    answer = None
    for _ in attempts(PATIENCE_S, pause_s=interval_s, failure=lambda: f"the answer is still {answer}"):
        if is_done(answer := ask()):
            break
    return answer
