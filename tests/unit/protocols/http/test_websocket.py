"""A WebSocket's connection, frame by frame, with a clock that the test moves."""

import pytest
from tests.support.waiting import turns
from tests.unit.protocols.http.connection_session import HttpConnectionSession
from websockets.client import ClientProtocol
from websockets.frames import Frame, Opcode
from websockets.uri import parse_uri

from logmq.limits import HTTP_SOCKET_CLOSE_TIME_MAX_S, HTTP_SOCKET_PING_INTERVAL_S


async def echo(scope, receive, send):
    await receive()
    await send({"type": "websocket.accept"})
    while (message := await receive())["type"] != "websocket.disconnect":
        await send({"type": "websocket.send", "text": message["text"]})


class Client(ClientProtocol):
    def __init__(self):
        super().__init__(parse_uri("ws://localhost/"))
        self.session = HttpConnectionSession(echo)
        self.transport = self.session.transport

    async def exchange(self):
        """Send what is pending, and return what the broker has sent since the last call."""
        if pending := b"".join(self.data_to_send()):
            self.transport.get_protocol().data_received(pending)
        await turns()
        self.receive_data(bytes(self.transport.written))
        self.transport.written.clear()
        return self.events_received()


@pytest.fixture
async def client():
    client = Client()
    client.send_request(client.connect())
    (response,) = await client.exchange()
    assert response.status_code == 101
    yield client
    client.transport.abort()
    await turns()
    assert not client.session.state.connections


async def test_fragments_are_joined_around_a_ping(client):
    client.send_text(b"caf\xc3", fin=False)
    client.send_ping(b"1")
    client.send_continuation(b"\xa9", fin=True)
    assert await client.exchange() == [Frame(Opcode.PONG, b"1"), Frame(Opcode.TEXT, "café".encode())]


async def test_invalid_utf8_closes_the_websocket(client):
    client.send_text(b"\xff")
    await client.exchange()
    assert client.close_rcvd.code == 1007
    assert client.transport.ended
    assert not client.transport.is_closing(), "that would reset the connection if the client is still sending"
    client.session.time.advance(HTTP_SOCKET_CLOSE_TIME_MAX_S)
    assert client.transport.is_closing()


async def test_a_client_stays_only_while_it_answers_pings(client):
    for _ in range(3):
        client.session.time.advance(HTTP_SOCKET_PING_INTERVAL_S)
        assert await client.exchange() == [Frame(Opcode.PING, b"")]
        await client.exchange()
    client.session.time.advance(HTTP_SOCKET_PING_INTERVAL_S)
    assert not client.transport.is_closing()
    client.session.time.advance(HTTP_SOCKET_PING_INTERVAL_S)
    assert client.transport.is_closing()


async def test_a_client_that_does_not_read_gets_only_the_last_pong(client):
    client.transport.get_protocol().pause_writing()
    for payload in (b"1", b"2", b"3"):
        client.send_ping(payload)
        assert await client.exchange() == []
    client.transport.get_protocol().resume_writing()
    assert await client.exchange() == [Frame(Opcode.PONG, b"3")]


async def test_a_client_that_ignores_the_close_frame_is_dropped(client):
    client.transport.get_protocol().close(1001, "stopping")
    assert not client.transport.is_closing()
    client.session.time.advance(HTTP_SOCKET_CLOSE_TIME_MAX_S)
    assert client.transport.is_closing()
