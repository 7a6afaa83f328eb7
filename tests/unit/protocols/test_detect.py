"""A client's protocol is detected from its first bytes."""

import asyncio
import json
import logging

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.unit.protocols.text_session import FakeTransport, ManualTime, settle

from logmq.protocols.detect import PREFIX_SIZE_MAX, Detector, WireProtocol, detect
from logmq.protocols.text.commands import COMMANDS

FIRST_BYTES: list[tuple[bytes, WireProtocol | None]] = [
    (b"", None),
    (b"\x16\x03\x01\x02\x00", WireProtocol.TLS),
    (b"\x00\x00\x00\x2c\x00\x12", WireProtocol.KAFKA),
    (b"\x00", WireProtocol.KAFKA),
    (b"\x07\xff\xff\xff", WireProtocol.KAFKA),
    (b"\x08", WireProtocol.TEXT),
    (b"GET / HTTP/1.1\r\n", WireProtocol.HTTP),
    (b"PRI * HTTP/2.0\r\n", WireProtocol.HTTP),
    (b"OPTIONS *", WireProtocol.HTTP),
    (b"CONNECT x:1", WireProtocol.HTTP),
    (b"G", None),
    (b"GET", None),
    (b"GETX", WireProtocol.TEXT),
    (b"get / HTTP/1.1", WireProtocol.TEXT),
    (b"GET\n", WireProtocol.TEXT),
    (b"P", None),
    (b"PR", None),
    (b"PRO", WireProtocol.TEXT),
    (b"PI", WireProtocol.TEXT),
    (b"PRODUCE t x\n", WireProtocol.TEXT),
    (b"CON", None),
    (b"CONS", WireProtocol.TEXT),
    (b"COMMIT", WireProtocol.TEXT),
    (b"D", None),
    (b"DR", WireProtocol.TEXT),
    (b"DES", WireProtocol.TEXT),
    (b"H", None),
    (b"HELP\n", WireProtocol.TEXT),
    (b"TOPICS\n", WireProtocol.TEXT),
    (b"\n", WireProtocol.TEXT),
    (b"\xff\xff", WireProtocol.TEXT),
]


@pytest.mark.parametrize(("prefix", "wire"), FIRST_BYTES, ids=[repr(prefix) for prefix, _ in FIRST_BYTES])
def test_the_first_bytes_decide_the_protocol(prefix: bytes, wire: WireProtocol | None) -> None:
    """TLS, Kafka and HTTP have known first bytes, and anything else is text, as soon as that is certain."""
    assert detect(prefix) is wire


@given(st.binary(min_size=PREFIX_SIZE_MAX, max_size=20))
def test_decided_within_the_prefix(data: bytes) -> None:
    """Eight bytes always decide, and more bytes do not change the decision."""
    verdicts = [detect(data[:size]) for size in range(1, len(data) + 1)]
    decided = [verdict for verdict in verdicts if verdict is not None]
    assert len(set(decided)) == 1
    assert len(verdicts) - len(decided) < PREFIX_SIZE_MAX


def test_no_text_command_is_an_http_method() -> None:
    """No text command is the beginning of an HTTP request, in upper or lower case."""
    for name in COMMANDS:
        assert detect(name + b" ") is WireProtocol.TEXT and detect(name.lower() + b"\n") is WireProtocol.TEXT


class Listening(asyncio.Protocol):
    """A protocol that records its calls."""

    def __init__(self) -> None:
        self.heard: list[bytes | str] = []

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.heard.append("made")

    def data_received(self, data: bytes) -> None:
        self.heard.append(data)

    def eof_received(self) -> bool:
        self.heard.append("eof")
        return True


class Port:
    """A detector with its transport, and the protocols that it has passed the transport on to."""

    def __init__(self, *wires: WireProtocol, requires_tls: bool = False, has_tls: bool = False) -> None:
        self.made: list[Listening] = []
        self.ended: list[Detector] = []
        self.time = ManualTime()
        self.detector = Detector(
            dict.fromkeys(wires or (WireProtocol.TEXT,), self.make),
            loop=self.time.loop,
            timeout_s=10,
            silence_s=600,
            on_end=self.ended.append,
            requires_tls=requires_tls,
            address="198.51.100.9",
        )
        self.transport = FakeTransport(self.detector)
        if has_tls:
            self.transport.extra["sslcontext"] = object()
        self.detector.connection_made(self.transport)

    def make(self) -> Listening:
        self.made.append(Listening())
        return self.made[-1]


async def test_the_connection_is_handed_to_its_protocol() -> None:
    """The protocol gets the transport and all bytes, however they were divided."""
    for pieces in ([b"PRODUCE t x\n"], [b"P", b"R", b"ODUCE t x\n"], [b"C", b"ONSUME t 0\n"]):
        port = Port()
        for piece in pieces:
            port.detector.data_received(piece)
            if port.made:
                break
        assert port.transport.protocol is port.made[0]
        given_on = b"".join(piece for piece in port.made[0].heard if isinstance(piece, bytes))
        assert port.made[0].heard[0] == "made" and b"".join(pieces).startswith(given_on)
        assert port.ended == [port.detector] and port.time.timer_count == 0


async def test_every_wire_has_its_protocol() -> None:
    """Each protocol that has a factory gets its clients."""
    for first, wire in (
        (b"\x00\x00\x00\x10", WireProtocol.KAFKA),
        (b"GET / ", WireProtocol.HTTP),
        (b"\x16\x03", WireProtocol.TLS),
    ):
        port = Port(wire)
        port.detector.data_received(first)
        assert port.made[0].heard == ["made", first]


async def test_an_undecidable_prefix_falls_back_to_text() -> None:
    """A client whose first bytes have not decided after ten seconds is a person with nc."""
    port = Port()
    port.time.advance(60)
    port.detector.data_received(b"P")
    port.time.advance(9.9)
    assert not port.made
    port.time.advance(0.2)
    assert port.made[0].heard == ["made", b"P"]


async def test_silence_may_be_anybody() -> None:
    """Browsers open connections before they need them: a request counts whenever it comes, until the silence is too
    long."""
    port = Port(WireProtocol.TEXT, WireProtocol.HTTP)
    port.time.advance(599)
    assert not port.made and not port.transport.closed
    port.detector.data_received(b"GET / HTTP/1.1\r\n")
    assert port.made[0].heard == ["made", b"GET / HTTP/1.1\r\n"]
    silent = Port()
    silent.time.advance(601)
    assert silent.transport.closed and not silent.made


async def test_too_little_for_the_one_protocol() -> None:
    """On a port for one protocol, a client that begins otherwise is refused after a while."""
    port = Port(WireProtocol.KAFKA)
    port.detector.data_received(b"P")
    port.time.advance(10.1)
    assert not port.made and port.transport.written.startswith(b"ERR WRONG_PROTOCOL ")


async def test_http_is_told(caplog: pytest.LogCaptureFixture) -> None:
    """An HTTP client without a protocol gets a 501 with the protocols of this port, and its connection is closed."""
    caplog.set_level(logging.INFO)
    port = Port()
    port.detector.data_received(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n")
    answer = bytes(port.transport.written)
    head, body = answer.split(b"\r\n\r\n")
    assert head.startswith(b"HTTP/1.1 501 ") and b"Connection: close" in head
    assert b"Content-Length: %d" % len(body) in head and body == b"this port speaks text, not HTTP\n"
    assert port.transport.closed
    (record,) = caplog.records
    assert (record.__dict__["wire"], record.__dict__["peer"]) == ("HTTP", "198.51.100.7:4711")
    port = Port()
    port.detector.data_received(b"HEAD / HTTP/1.1\r\n\r\n")
    assert port.transport.written.endswith(b"\r\n\r\n")


async def test_a_refused_client_is_logged_after_it_disconnects(caplog: pytest.LogCaptureFixture) -> None:
    """By the address that it came from, since a socket that was reset no longer has a peer name."""
    caplog.set_level(logging.INFO)
    port = Port()
    port.transport.extra["peername"] = None
    port.detector.data_received(b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03")
    (record,) = caplog.records
    assert (record.__dict__["wire"], record.__dict__["peer"]) == ("TLS", "198.51.100.9")


@pytest.mark.parametrize(
    ("first", "answer", "words"),
    [
        (b"\x16\x03\x01", bytes.fromhex("15030300020228"), "TLS is not enabled on this port"),
        (b"\x00\x00\x00\x20", b"", "its protocol is not enabled on this port"),
    ],
)
async def test_others_are_closed(first: bytes, answer: bytes, words: str, caplog: pytest.LogCaptureFixture) -> None:
    """A TLS client gets an alert; a Kafka client gets nothing, as it would not understand an answer. The reason is
    logged."""
    caplog.set_level(logging.INFO)
    port = Port()
    port.detector.data_received(first)
    port.detector.data_received(b"more")
    assert port.transport.closed and port.transport.written == answer and not port.made
    assert [record.message for record in caplog.records] == [f"refused a client: {words}"]
    await settle()
    assert port.ended == [port.detector] and port.time.timer_count == 0


async def test_text_is_told() -> None:
    """A person who types text on a port for another protocol gets an ERR line that names it, and is disconnected."""
    port = Port(WireProtocol.KAFKA)
    port.detector.data_received(b"PRODUCE t x\n")
    assert port.transport.written == b"ERR WRONG_PROTOCOL this port speaks Kafka, not text\n"
    assert port.transport.closed and not port.made


async def test_text_is_told_that_tls_is_required() -> None:
    """With an ERR line, whatever the command, which is not executed."""
    port = Port(requires_tls=True)
    port.detector.data_received(b"PRODUCE t x\n")
    assert port.transport.written.startswith(b"ERR TLS_REQUIRED this port requires TLS: ")
    assert port.transport.written.endswith(b"\n") and port.transport.closed and not port.made


async def test_http_is_told_that_tls_is_required() -> None:
    """With a problem document; a HEAD request gets only the headers."""
    port = Port(WireProtocol.HTTP, requires_tls=True)
    port.detector.data_received(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n")
    head, body = bytes(port.transport.written).split(b"\r\n\r\n")
    assert head.startswith(b"HTTP/1.1 400 ") and b"Content-Type: application/problem+json" in head
    assert b"Content-Length: %d\r\n" % len(body) in head and json.loads(body)["code"] == "TLS_REQUIRED"
    assert port.transport.closed and not port.made
    port = Port(WireProtocol.HTTP, requires_tls=True)
    port.detector.data_received(b"HEAD / HTTP/1.1\r\n")
    assert port.transport.written == head + b"\r\n\r\n"


async def test_kafka_is_closed_where_tls_is_required(caplog: pytest.LogCaptureFixture) -> None:
    """The client gets no answer, and the reason is logged."""
    caplog.set_level(logging.INFO)
    port = Port(WireProtocol.KAFKA, requires_tls=True)
    port.detector.data_received(b"\x00\x00\x00\x20")
    assert port.transport.closed and not port.transport.written and not port.made
    (record,) = caplog.records
    assert "without TLS, which is required" in record.message and record.__dict__["wire"] == "Kafka"


async def test_clients_with_tls_are_served_where_it_is_required() -> None:
    """In any protocol."""
    port = Port(WireProtocol.KAFKA, requires_tls=True, has_tls=True)
    port.detector.data_received(b"\x00\x00\x00\x20")
    assert port.made[0].heard == ["made", b"\x00\x00\x00\x20"]


async def test_eof_before_the_protocol_is_known() -> None:
    """A client that closes early is treated as text if it has sent something, and dropped if not."""
    port = Port()
    assert port.detector.eof_received() is False
    port = Port()
    port.detector.data_received(b"P")
    assert port.detector.eof_received() is True
    assert port.made[0].heard == ["made", b"P", "eof"]


async def test_connection_lost_before_the_protocol_is_known() -> None:
    """A connection that is lost before any bytes arrive leaves no timer."""
    port = Port()
    port.detector.connection_lost(None)
    assert port.ended == [port.detector] and port.time.timer_count == 0
    port.detector.close()


async def test_shutdown_before_the_protocol_is_known() -> None:
    """When the broker stops, clients that have sent nothing yet are disconnected."""
    port = Port()
    port.detector.close()
    await settle()
    assert port.transport.closed and port.ended
