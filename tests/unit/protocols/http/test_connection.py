"""One HTTP connection: its timeouts, the limits on pipelining, and the order of responses."""

import asyncio
import json
from typing import Any

import pytest
from tests.support.waiting import turns
from tests.unit.protocols.http.connection_session import SLOW_READER_TIMEOUT_S, HttpConnectionSession, request

from logmq.limits import HTTP_HALF_CLOSED_S, HTTP_HEAD_TIME_MAX_S, HTTP_KEEP_ALIVE_S, HTTP_LINGER_S


class Held:
    """An application whose answers wait until they are let go; each says which path was asked for."""

    def __init__(self, size: int = 0) -> None:
        self.seen: list[str] = []
        self.bodies: list[bytes] = []
        self.gone: list[str] = []
        self.gate = asyncio.Semaphore(0)
        self._size = size

    async def __call__(self, scope: Any, receive: Any, send: Any) -> None:
        path = scope["path"]
        self.seen.append(path)
        if path.startswith("/body"):
            body, more = b"", True
            while more:
                message = await receive()
                if message["type"] == "http.disconnect":
                    self.gone.append(path)
                    return
                body, more = body + message["body"], message["more_body"]
            self.bodies.append(body)
        await self.gate.acquire()
        body = path.encode() + b"." * self._size
        await send({"type": "http.response.start", "status": 200, "headers": [(b"content-length", b"%d" % len(body))]})
        await send({"type": "http.response.body", "body": body})

    async def let_go(self, count: int = 1) -> None:
        """Let so many be answered."""
        for _ in range(count):
            self.gate.release()
        await turns()


def problem(answer: bytes) -> Any:
    """The problem document that an answer ends with."""
    return json.loads(answer.rpartition(b"\r\n\r\n")[2])


# -- time --------------------------------------------------------------------------------------------------------------


async def test_slow_headers_time_out() -> None:
    """The deadline applies to all headers together, even if single bytes keep arriving."""
    session = HttpConnectionSession(Held())
    head = request()
    for byte in head[:10]:
        session.send(bytes([byte]))
        session.time.advance(HTTP_HEAD_TIME_MAX_S / 11)
    assert session.transport.written == b""
    session.time.advance(HTTP_HEAD_TIME_MAX_S / 11)
    assert (session.statuses, problem(bytes(session.transport.written))["code"]) == ([408], "HEADERS_TOO_SLOW")
    assert session.transport.ended


async def test_each_request_has_its_own_header_timeout() -> None:
    """A connection that is idle between requests is closed without a response."""
    app = Held()
    session = HttpConnectionSession(app)
    for _ in range(3):
        await app.let_go()
        await session.ask(request())
        session.time.advance(HTTP_HEAD_TIME_MAX_S * 2)
    assert session.statuses == [200] * 3
    session.send(b"GET")
    session.time.advance(HTTP_HEAD_TIME_MAX_S)
    assert session.statuses == [200] * 3 + [408]


async def test_idle_connection_is_closed() -> None:
    """Empty lines do not count as requests, and the client gets no response."""
    app = Held()
    session = HttpConnectionSession(app)
    await app.let_go()
    await session.ask(request())
    for _ in range(3):
        session.time.advance(HTTP_KEEP_ALIVE_S - 1)
        await session.ask(b"\r\n")
    assert not session.transport.closed
    session.time.advance(HTTP_KEEP_ALIVE_S)
    assert session.transport.closed
    assert session.statuses == [200]


async def test_a_client_that_reads_nothing_is_dropped() -> None:
    """This happens when it has read nothing for slow_reader_timeout_ms."""
    app = Held(size=1_000_000)
    session = HttpConnectionSession(app)
    session.transport.room = 64 * 1024
    await app.let_go()
    await session.ask(request())
    session.time.advance(SLOW_READER_TIMEOUT_S - 1)
    session.transport.take(10)
    session.time.advance(SLOW_READER_TIMEOUT_S)
    assert not session.transport.aborted
    session.time.advance(SLOW_READER_TIMEOUT_S)
    assert session.transport.aborted


async def test_a_client_that_reads_all_is_not_dropped() -> None:
    """The timeout starts only when it stops reading."""
    app = Held(size=1_000_000)
    session = HttpConnectionSession(app)
    session.transport.room = 64 * 1024
    await app.let_go()
    await session.ask(request())
    session.time.advance(SLOW_READER_TIMEOUT_S - 1)
    session.transport.read()
    session.time.advance(1)
    assert not session.transport.aborted


async def test_closing_connection_is_aborted_if_nobody_reads() -> None:
    """The transport would otherwise wait forever to flush its buffer."""
    app = Held(size=1000)
    session = HttpConnectionSession(app)
    session.transport.room = 64 * 1024
    await app.let_go()
    await session.ask(request("/", "connection: close"))
    assert session.transport.closed
    session.time.advance(SLOW_READER_TIMEOUT_S)
    assert session.transport.aborted


# -- requests that are sent ahead --------------------------------------------------------------------------------------


async def test_pipelined_requests_are_answered_in_order() -> None:
    """Only a few are parsed in advance. The rest stays buffered, and reading pauses."""
    app = Held()
    session = HttpConnectionSession(app)
    session.send(b"".join(request(f"/{number}") for number in range(5000)))
    assert len(session.connection.pipeline) < 200
    assert not session.transport.reading
    await app.let_go(5000)
    while len(app.seen) < 5000:
        await turns()
    await turns()
    assert session.statuses == [200] * 5000
    assert app.seen == [f"/{number}" for number in range(5000)]
    assert session.transport.reading


async def test_header_timeout_pauses_with_reading() -> None:
    """A pipelined request may be incomplete only because the broker paused reading."""
    app = Held()
    session = HttpConnectionSession(app)
    last = request("/c")
    await session.ask(request("/a") + request("/b") + last[:10])
    assert not session.transport.reading
    session.time.advance(HTTP_HEAD_TIME_MAX_S * 3)
    await app.let_go(3)
    await session.ask(last[10:])
    assert session.statuses == [200] * 3


async def test_pipelined_body_arrives_whole() -> None:
    app = Held()
    session = HttpConnectionSession(app)
    await app.let_go(3)
    body = bytes(range(256)) * 1000
    await session.ask(request("/") + request("/body", method="POST", body=body) + request("/"))
    for _ in range(100):
        await turns()
    assert app.bodies == [body]
    assert session.statuses == [200] * 3


async def test_parse_error_is_reported_after_earlier_responses() -> None:
    """The client would otherwise mistake it for the response to its first request."""
    app = Held()
    session = HttpConnectionSession(app)
    await session.ask(request("/a") + request("/b") + b"nonsense\r\n\r\n" + request("/c"))
    assert session.statuses == []
    await app.let_go()
    assert session.statuses == [200]
    await app.let_go()
    assert session.statuses == [200, 200, 400]
    assert app.seen == ["/a", "/b"]
    assert session.transport.ended


async def test_a_text_command_that_looks_like_http_is_explained() -> None:
    """`DELETE orders` as the first line of a connection is taken for HTTP; the answer names the command DROP."""
    answer = await HttpConnectionSession(Held()).ask(b"DELETE orders\n")
    assert "send DROP" in problem(answer)["detail"]


async def test_a_broken_body_ends_the_request_that_it_belongs_to() -> None:
    """The handler sees a disconnect, and the client is told what was wrong."""
    app = Held()
    session = HttpConnectionSession(app)
    await session.ask(request("/body", "transfer-encoding: chunked", method="POST"))
    answer = await session.ask(b"2\r\nab\r\nzz\r\n")
    assert (app.gone, problem(answer)["code"]) == (["/body"], "MALFORMED_REQUEST")
    await app.let_go()
    assert session.statuses == [400]


async def test_broken_pipelined_body_fails_only_its_own_request() -> None:
    """The request before it is answered."""
    app = Held()
    session = HttpConnectionSession(app)
    head = request("/body", "transfer-encoding: chunked", method="POST")
    await session.ask(request("/a") + head + b"zz\r\n")
    assert session.statuses == []
    await app.let_go()
    assert (session.statuses, app.seen) == ([200, 400], ["/a"])


async def test_an_answer_before_the_body_is_complete_ends_the_connection() -> None:
    """The response announces it. Further input is discarded until the client closes, or for a few seconds."""
    app = Held()
    session = HttpConnectionSession(app)
    await app.let_go()
    answer = await session.ask(request("/early", "content-length: 1000", method="POST"))
    assert b"\r\nconnection: close\r\n" in answer
    assert session.transport.ended
    assert await session.ask(b"x" * 500 + request("/smuggled")) == b""
    assert app.seen == ["/early"]
    session.time.advance(HTTP_LINGER_S)
    assert session.transport.closed


# -- leaving -----------------------------------------------------------------------------------------------------------


async def test_half_closed_client_gets_all_its_responses() -> None:
    """Then the connection is closed."""
    app = Held()
    session = HttpConnectionSession(app)
    await session.ask(request("/a") + request("/b"))
    assert session.connection.eof_received()
    await app.let_go(2)
    assert session.statuses == [200, 200]
    assert session.transport.closed


async def test_requests_of_a_half_closed_client_time_out() -> None:
    """Such a client has usually gone, so its requests are cancelled after a few seconds."""
    session = HttpConnectionSession(Held())
    await session.ask(request("/a"))
    assert session.connection.eof_received()
    session.time.advance(HTTP_HALF_CLOSED_S)
    assert session.transport.aborted


@pytest.mark.parametrize("sent", [b"", b"GET / HT", request("/body", "content-length: 9", method="POST") + b"abc"])
async def test_half_close_within_a_request_is_a_disconnect(sent: bytes) -> None:
    """No response is sent."""
    app = Held()
    session = HttpConnectionSession(app)
    await session.ask(sent)
    assert not session.connection.eof_received()
    session.transport.lose()
    await turns()
    assert session.statuses == []
    assert len(session.state.connections) == 0


async def test_running_request_sees_a_disconnect() -> None:
    """This holds even if a pipelined request is waiting behind it."""
    app = Held()
    session = HttpConnectionSession(app)
    session.send(request("/body", "content-length: 1", method="POST"))
    await turns()
    session.transport.lose()
    await turns()
    assert app.gone == ["/body"]


async def test_drain_waits_for_running_requests() -> None:
    """An idle connection is closed at once, and a busy one after its response, which announces that."""
    app = Held()
    idle, busy = HttpConnectionSession(app), HttpConnectionSession(app)
    await busy.ask(request("/a"))
    for session in (idle, busy):
        session.connection.shutdown()
    assert (idle.transport.closed, busy.transport.closed) == (True, False)
    await app.let_go()
    assert busy.statuses == [200]
    assert b"connection: close" in busy.transport.written
    assert busy.transport.closed


# -- other protocols ---------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("wish", ["h2c", "websocket, h2c", "tls/1.0"])
async def test_upgrade_to_another_protocol_is_ignored(wish: str) -> None:
    """Java's client asks for HTTP/2 in its first request, whose body must not be parsed as another request."""
    app = Held()
    session = HttpConnectionSession(app)
    await app.let_go(3)
    headers = ("connection: Upgrade, HTTP2-Settings", f"upgrade: {wish}", "http2-settings: AAEAAEAAAAIAAAABAAMAAABkAA")
    body = request("/smuggled")
    await session.ask(request("/body", *headers, method="POST", body=body) + request("/next"))
    assert app.bodies == [body]
    assert (session.statuses, app.seen) == ([200, 200], ["/body", "/next"])


async def test_invalid_request_with_an_upgrade_header_is_refused_as_usual(
    caplog: pytest.LogCaptureFixture,
) -> None:
    """It gets the same response as without the header, and no error is logged."""
    session = HttpConnectionSession(Held())
    await session.ask(b"GET /topics\r\nHost: localhost\r\nConnection: Upgrade\r\nUpgrade: h2c\r\n\r\n")
    assert session.statuses == [505]
    assert not caplog.records


# -- writing -----------------------------------------------------------------------------------------------------------


async def test_an_answer_of_known_length_is_one_write(monkeypatch: pytest.MonkeyPatch) -> None:
    """Headers and body are written together. The headers of a stream, or of an empty response, are sent at once."""

    async def app(scope: Any, _: Any, send: Any) -> None:
        headers = [] if scope["path"] == "/stream" else [(b"content-length", b"4")]
        await send({"type": "http.response.start", "status": 200, "headers": headers})
        if scope["path"] == "/stream":
            assert len(writes) == 1
        await send({"type": "http.response.body", "body": b"body"})

    session = HttpConnectionSession(app)
    writes: list[bytes] = []
    write = session.transport.write

    def write_and_note(data: bytes) -> None:
        writes.append(data)
        write(data)

    monkeypatch.setattr(session.transport, "write", write_and_note)
    for asked, count in ((request("/plain"), 1), (request("/stream"), 2), (request("/plain", method="HEAD"), 1)):
        writes.clear()
        await session.ask(asked)
        assert len(writes) == count, writes
        assert writes[0].startswith(b"HTTP/1.1 200")
    assert session.statuses == [200] * 3


async def test_http_1_0_gets_no_chunks() -> None:
    """The response ends with the connection instead (RFC 9112, 6.1). Such a client gets no status 100 either."""

    async def app(_: Any, receive: Any, send: Any) -> None:
        assert (await receive())["body"] == b"body"
        await send({"type": "http.response.start", "status": 200, "headers": []})
        for piece in (b"one", b"", b"two"):
            await send({"type": "http.response.body", "body": piece, "more_body": True})
        await send({"type": "http.response.body", "body": b"end"})

    asked = request("/", "expect: 100-continue", method="POST", body=b"body")
    session = HttpConnectionSession(app)
    answer = await session.ask(asked.replace(b"HTTP/1.1", b"HTTP/1.0"))
    head, _, body = answer.partition(b"\r\n\r\n")
    assert (session.statuses, body) == ([200], b"onetwoend")
    assert b"transfer-encoding" not in head and b"\r\nconnection: close" in head
    assert session.transport.closed
    answer = await HttpConnectionSession(app).ask(asked)
    assert answer.endswith(b"\r\n\r\n3\r\none\r\n3\r\ntwo\r\n3\r\nend\r\n0\r\n\r\n")
