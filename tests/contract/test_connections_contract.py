"""Pausing, deadlines, draining and closing are the same for text, Kafka and HTTP."""

import asyncio
from collections.abc import AsyncIterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from tests.support.security import no_security, required_security
from tests.support.waiting import turns
from tests.unit.protocols.http.connection_session import HalfOpenTransport, HttpConnectionSession, request
from tests.unit.protocols.kafka.kafka_session import Stage, encode_request, stage
from tests.unit.protocols.text_session import ManualTime

from logmq.config import Config
from logmq.limits import LOGIN_TIME_MAX_S
from logmq.protocols.connection import ClientConnection
from logmq.protocols.kafka.connection import KafkaConnection
from logmq.protocols.kafka.context import KafkaContext
from logmq.protocols.kafka.shared_state import SharedState
from logmq.protocols.text.connection import TextConnection
from logmq.security.security import Security

TIMEOUT_S = Config().slow_reader_timeout_ms / 1000
VERSIONS = encode_request("api_versions", 0, {})


@dataclass
class Client:
    """One end of a connection in memory, whose time is moved by hand."""

    connection: ClientConnection
    transport: HalfOpenTransport
    time: ManualTime
    question: bytes
    """A request whose answer has some hundred bytes."""

    async def ask(self, count: int = 1) -> None:
        self.connection.data_received(self.question * count)
        await turns()


async def _answer(_scope: Any, _receive: Any, send: Any) -> None:
    await send({"type": "http.response.start", "status": 200, "headers": [(b"content-length", b"500")]})
    await send({"type": "http.response.body", "body": bytes(500)})


def connect(protocol: str, staged: Stage, security: Security, config: Config) -> Client:
    if protocol == "http":
        session = HttpConnectionSession(_answer)
        return Client(session.connection, session.transport, session.time, request())
    time, transport = ManualTime(), HalfOpenTransport()
    if protocol == "text":
        connection, question = TextConnection(staged.broker, config, security, loop=time.loop, clock=time), b"HELP\n"
    else:
        context = KafkaContext(
            staged.broker, config, time, "::1", 8080, "c" * 22, security, security.session("kafka", ""), SharedState()
        )
        more = {
            "loop": time.loop,
            "clock": time,
            "transit": staged.broker.transit,
            "buffers": staged.buffers,
            "on_lost": lambda _: None,
        }
        connection, question = KafkaConnection(lambda _: context, config, **more), VERSIONS
    transport.set_protocol(connection)
    connection.connection_made(transport)
    return Client(connection, transport, time, question)


@pytest.fixture
async def staged(tmp_path: Path) -> AsyncIterator[Stage]:
    async with stage(tmp_path) as made:
        yield made


@pytest.fixture(params=["text", "kafka", "http"])
async def client(request: pytest.FixtureRequest, staged: Stage) -> Client:
    return connect(request.param, staged, no_security(), Config())


async def test_a_client_that_stops_reading_is_disconnected(client: Client, caplog: pytest.LogCaptureFixture) -> None:
    """This happens after slow_reader_timeout_ms, and is logged."""
    caplog.set_level("INFO")
    client.transport.room = 10
    client.time.advance(1)
    await client.ask()
    client.time.advance(TIMEOUT_S - 0.1)
    assert not client.transport.aborted
    client.time.advance(0.2)
    assert client.transport.aborted
    assert caplog.messages == ["disconnected a client that does not read its responses"]


async def test_a_client_that_reads_slowly_stays_connected(client: Client) -> None:
    """A large response may take long, as long as the client reads some of it within each timeout."""
    client.transport.room = 10
    await client.ask()
    for _ in range(20):
        client.time.advance(TIMEOUT_S - 1)
        client.transport.take(1)
    client.transport.read()
    client.time.advance(TIMEOUT_S)
    assert not client.transport.closed


async def test_draining_ends_if_the_client_never_reads_its_last_response(client: Client) -> None:
    """The connection is aborted, because a closing transport would wait forever."""
    client.transport.room = 1_000_000
    await client.ask()
    draining = asyncio.create_task(client.connection.drain())
    await turns()
    client.time.advance(TIMEOUT_S - 1)
    assert client.transport.closed and not client.transport.aborted
    client.time.advance(client.connection.LINGER_S + 1)
    assert client.transport.aborted
    await draining
    assert client.time.timer_count == 0


async def test_shutdown_waits_for_a_client_that_reads_its_last_response_slowly(client: Client) -> None:
    """The client only has to read some of it within each timeout."""
    client.transport.room = 1_000_000
    await client.ask()
    client.time.advance(10)
    client.connection.shutdown()
    for _ in range(10):
        client.time.advance(TIMEOUT_S - 1)
        client.transport.take(1)
    assert client.transport.closed and not client.transport.aborted


async def test_shutdown_half_closes_a_connection_whose_reading_is_paused(client: Client) -> None:
    """A full close could reset the connection and lose the last response, so further input is discarded instead."""
    await client.ask()
    client.time.advance(10)
    client.connection.pause_reading()
    client.connection.shutdown()
    assert client.transport.ended and client.transport.reading and not client.transport.closed
    written = len(client.transport.written)
    await client.ask()
    assert len(client.transport.written) == written
    assert not client.connection.eof_received()


async def test_draining_closes_an_idle_connection_at_once(client: Client) -> None:
    """The broker does not wait for the client to close its side."""
    await client.ask()
    client.time.advance(10)
    await client.connection.drain()
    assert client.transport.closed and not client.transport.ended


@pytest.mark.parametrize("has_tls", [False, True])
async def test_only_a_connection_without_tls_stays_half_open(client: Client, has_tls: bool) -> None:
    """asyncio logs a warning if a protocol asks for it with TLS."""
    client.transport.extra["sslcontext"] = object() if has_tls else None
    client.connection.data_received(client.question)
    assert client.connection.eof_received() is not has_tls
    await turns()
    assert client.transport.written and client.transport.closed


async def test_nothing_is_written_to_a_closed_transport(client: Client, caplog: pytest.LogCaptureFixture) -> None:
    """uvloop would raise an error. A connection that was accepted just before a stop is closed without notice."""
    client.connection.data_received(client.question)
    client.transport.abort()
    await client.ask()
    assert caplog.messages == []


async def test_requests_set_no_timers(client: Client) -> None:
    """A connection has a single timer for all its deadlines."""
    await client.ask(5)
    assert client.time.timers_set == 1


@pytest.mark.parametrize("protocol", ["text", "kafka"])
async def test_the_login_deadline_is_independent_of_other_timeouts(protocol: str, staged: Stage) -> None:
    """The connection is only half closed, so the client can still read its last responses."""
    config = Config(idle_timeout_ms=0, slow_reader_timeout_ms=3_600_000)
    client = connect(protocol, staged, required_security(), config)
    client.time.advance(LOGIN_TIME_MAX_S - 0.1)
    await client.ask()
    assert not client.transport.ended
    client.time.advance(0.2)
    assert client.transport.ended and not client.transport.closed
