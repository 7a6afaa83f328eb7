"""The end of a connection that the broker closes while its client is still sending."""

import socket
import struct

from tests.integration.broker import BrokerProcess

API_VERSIONS = struct.pack(">ihhih", 10, 18, 0, 7, -1)


def test_answers_arrive_before_the_end(broker: BrokerProcess) -> None:
    """All requests before invalid bytes are answered, and the client can read that, whatever it has sent since."""
    with socket.create_connection(("127.0.0.1", broker.port), timeout=30) as client:
        client.sendall(API_VERSIONS * 20 + b"\xff" * 8)
        for _ in range(50):
            client.sendall(bytes(100_000))
        received = b""
        while chunk := client.recv(1 << 16):
            received += chunk
    answers = 0
    while received:
        size, correlation_id = struct.unpack_from(">ii", received)
        assert correlation_id == 7
        received, answers = received[4 + size :], answers + 1
    assert answers == 20
