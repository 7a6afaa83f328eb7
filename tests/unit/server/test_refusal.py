"""How a client that is one too many learns it."""

from typing import Any, cast

import pytest
from tests.unit.protocols.http.connection_session import HalfOpenTransport
from tests.unit.protocols.text_session import ManualTime

from logmq.limits import REFUSED_TIME_MAX_S
from logmq.protocols.refusals import TLS_ALERT
from logmq.server.refusal import RefusingProtocol

LINE = b"ERR TOO_MANY_CONNECTIONS full\n"


class Refused:
    """A client that is being refused."""

    def __init__(self) -> None:
        self.time = ManualTime()
        self.gone = 0
        self.protocol = RefusingProtocol(LINE, loop=cast(Any, self.time), at_once=False, on_end=self._end)
        self.transport = HalfOpenTransport()
        self.transport.set_protocol(self.protocol)
        self.protocol.connection_made(self.transport)

    def _end(self, _: RefusingProtocol) -> None:
        self.gone += 1

    def send(self, data: bytes) -> bytes:
        """What is answered to these bytes."""
        before = len(self.transport.written)
        self.protocol.data_received(data)
        return bytes(self.transport.written[before:])


@pytest.mark.parametrize(
    ("sent", "answer"),
    [
        (b"PING\n", LINE),
        (b"GET / HTTP/1.1\r\n\r\n", b"HTTP/1.1 503 Service Unavailable\r\n"),
        (b"\x00\x00\x00\x0a\x00\x12", b""),
        (b"\x16\x03\x01", TLS_ALERT),
        (b"\xf5LMQ", b""),
    ],
)
async def test_the_first_bytes_decide(sent: bytes, answer: bytes) -> None:
    """Also if they come one by one. What follows is not answered, and does not cut the answer off."""
    client = Refused()
    answers = b"".join([client.send(bytes([byte])) for byte in sent])
    assert answers.startswith(answer) and bool(answers) == bool(answer)
    assert client.transport.ended and not client.transport.closed
    assert client.send(b"GET / HTTP/1.1\r\n\r\n" * 100) == b""
    client.time.advance(REFUSED_TIME_MAX_S)
    assert client.transport.closed


async def test_who_stops_in_the_middle_is_told_as_text() -> None:
    """Nobody holds a place for longer than the time for it."""
    client = Refused()
    assert client.send(b"GE") == b""
    client.time.advance(REFUSED_TIME_MAX_S)
    assert (bytes(client.transport.written), client.transport.closed) == (LINE, True)
    client.transport.lose()
    assert client.gone == 1
