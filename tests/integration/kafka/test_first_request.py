"""The first Kafka clients of a broker, which has loaded nothing of Kafka until they come."""

import socket
import struct
from contextlib import ExitStack
from pathlib import Path

from tests.integration.broker import BrokerProcess

API_VERSIONS = struct.pack(">ihhih", 10, 18, 0, 7, -1)


def answer(client: socket.socket) -> tuple[int, int]:
    """The correlation id and the error code of the next response."""
    with client.makefile("rb") as file:
        (size,) = struct.unpack(">i", file.read(4))
        found: tuple[int, int] = struct.unpack_from(">ih", file.read(size))
        return found


def test_all_who_come_first_are_answered(tmp_path: Path) -> None:
    """Whether they have sent a whole request or a part; clients of `nc` are served meanwhile."""
    with BrokerProcess(tmp_path / "data", anew=True) as broker, ExitStack() as stack:
        clients = [stack.enter_context(socket.create_connection(("127.0.0.1", broker.port), 30)) for _ in range(10)]
        for client in clients:
            client.sendall(API_VERSIONS[:9])
        assert broker.ask(b"PING") == [b"PONG"]
        for client in clients:
            client.sendall(API_VERSIONS[9:])
        assert [answer(client) for client in clients] == [(7, 0)] * 10


def test_hypothesis_stays_out_of_the_broker(tmp_path: Path) -> None:
    """It is installed here. For kio it would take seconds to make tables, and leave them in the working directory."""
    with (
        BrokerProcess(tmp_path / "data", cwd=tmp_path, anew=True) as broker,
        socket.create_connection(("127.0.0.1", broker.port), 30) as client,
    ):
        client.sendall(API_VERSIONS)
        assert answer(client) == (7, 0)
    assert [path.name for path in tmp_path.iterdir()] == ["data"]
