"""Requests that are forwarded to another broker: their identity, streamed responses, and disconnects."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from types import SimpleNamespace
from typing import Any, cast

import msgspec
import pytest
from starlette.applications import Starlette
from starlette.requests import ClientDisconnect, Request
from starlette.responses import JSONResponse, Response, StreamingResponse
from starlette.routing import Route
from tests.support.moved_time import skip_until
from tests.support.security import required_security
from tests.support.waiting import eventually
from tests.unit.protocols.http.http_session import Client, running

from logmq.config import Config
from logmq.errors import NotLeader, Unavailable
from logmq.limits import FORWARDED_PIECE_SIZE
from logmq.peers.link import PeerResponse, Procedure, decoder
from logmq.peers.service import PeerService
from logmq.protocols.http.access.sessions import SESSION, session_of
from logmq.protocols.http.calls.auditing import audit_creation
from logmq.protocols.http.forwarding import FORWARDED
from logmq.protocols.http.forwarding.forward import forward
from logmq.protocols.http.forwarding.forwarded import Forwarded
from logmq.storage.engine import Node
from logmq.wire.login_method import Method
from logmq.wire.principals import Principal

THERE = Node(2, "there", 2)
Endpoint = Callable[[Request], Awaitable[Response]]


class Two:
    """A broker that a client asks, and one that answers with `endpoint`."""

    def __init__(self, endpoint: Endpoint) -> None:
        self.is_here = True
        self.lost = False
        self.service = PeerService(cast(Any, None))
        self.security = required_security()
        self.forwarded = Forwarded(
            Starlette(routes=[Route("/streams/{name:path}", endpoint, methods=["GET", "POST"])]),
            self.security,
            lambda: self.is_here,
        )
        self.forwarded.serve(self.service)

    async def ask(
        self, _node: Node, call: Procedure[Any, Any], question: Any, body: Any = (), _timeout_s: float = 1
    ) -> PeerResponse[Any]:
        if self.lost:
            raise Unavailable("the connection has ended")
        kind, handler = self.service._handlers[call.name]
        reply = await handler(decoder(kind).decode(msgspec.msgpack.encode(question)), b"".join(body))
        fields = decoder(cast(Any, call.response)).decode(msgspec.msgpack.encode(reply.fields))
        return PeerResponse(fields, b"".join(bytes(piece) for piece in reply.pieces))

    post = ask

    async def __call__(self, scope: Any, receive: Any, send: Any) -> None:
        """The broker that is asked."""
        session = self.security.session("http", "10.0.0.1")
        session.become(Principal("ann"), Method.PASSWORD)
        context = SimpleNamespace(config=Config())
        app = SimpleNamespace(state=SimpleNamespace(context=context))
        request = Request({**scope, SESSION: session, "app": app}, receive, send)
        body = await request.body() if request.method == "POST" else b""
        response = await forward(request, body, THERE, cast(Any, self))
        await response(request.scope, receive, send)


async def test_identity_is_forwarded_without_credentials() -> None:
    """The other broker gets the user, login method and address, and the rest of the request unchanged."""

    async def tell(request: Request) -> Response:
        session, scope = session_of(request), request.scope
        return JSONResponse(
            [str(session.principal), session.method, session.address, session.rates.produce, scope[FORWARDED],
             str(request.url), (await request.body()).decode(), sorted(request.headers)],
            status_code=418,
        )  # fmt: skip

    two = Two(tell)
    heads = {"Host": "front:80", "Authorization": "Basic x", "Cookie": "a=b", "Stream-Seq": "7", "Content-Length": "4"}
    client = Client("POST", "/streams/a%2Fb", "x=1", heads)
    client.send(b"body", more=False)
    await client.run(two)
    told = msgspec.json.decode(client.body)
    assert (client.status, client.ended) == (418, True)
    assert told == [
        "User:ann", "password", "10.0.0.1", None, True, "http://front:80/streams/a%2Fb?x=1", "body",
        ["host", "stream-seq"],
    ]  # fmt: skip
    assert len(two.forwarded) == 0


async def test_forwarded_request_is_audited_by_the_other_broker(caplog: pytest.LogCaptureFixture) -> None:
    """The entry names the original client."""

    async def create(request: Request) -> Response:
        request.app.state.context = SimpleNamespace(security=two.security)
        audit_creation(request)
        return Response(status_code=201)

    two = Two(create)
    client = Client("POST", "/streams/s")
    client.send(b"", more=False)
    with caplog.at_level("INFO", "logmq.audit"):
        await client.run(two)
    assert client.status == 201
    assert [(record.message, record.principal) for record in caplog.records] == [("topic.create", "User:ann")]  # type: ignore[attr-defined]


async def test_streamed_response_is_forwarded_piece_by_piece() -> None:
    """A client that does not read applies backpressure to the other broker."""
    gate, sent = asyncio.Event(), [0]

    async def pieces() -> AsyncIterator[bytes]:
        yield b"first"
        await gate.wait()
        for _ in range(100):
            sent[0] += 1
            yield bytes(FORWARDED_PIECE_SIZE // 4)

    two = Two(_streaming(pieces))
    client = Client("GET", "/streams/s")
    async with running(client, two) as task:
        await eventually(lambda: client.body == b"first")
        gate.set()
        await eventually(lambda: client.ended)
        await task
    assert len(client.body) == 5 + 25 * FORWARDED_PIECE_SIZE
    assert len(two.forwarded) == 0
    sent[0] = 0
    held = asyncio.Event()
    reading = Client("GET", "/streams/s")
    take, reading._take = reading._take, lambda message: _after(held, take, message)  # type: ignore[method-assign]
    async with running(reading, two):
        await eventually(lambda: sent[0] >= 8)
        await asyncio.sleep(0.02)
        assert sent[0] == 8, "one piece is on its way, and one is ready"
        held.set()
        await eventually(lambda: reading.ended)


async def test_disconnect_ends_the_forwarded_request() -> None:
    """Either the client disconnects, before or during the response, or the forwarding broker goes silent."""
    stopped = asyncio.Event()

    async def hang(_: Request) -> Response:
        try:
            await asyncio.Event().wait()
        finally:
            stopped.set()
        raise AssertionError

    client = Client("GET", "/streams/s")
    with pytest.raises(ClientDisconnect):
        async with running(client, Two(hang)):
            await asyncio.sleep(0.01)
            client.go()
            await asyncio.wait_for(stopped.wait(), 30)

    async def pieces() -> AsyncIterator[bytes]:
        yield b"first"
        try:
            await asyncio.Event().wait()
        finally:
            stopped.set()

    two, client = Two(_streaming(pieces)), Client("GET", "/streams/s")
    stopped.clear()
    async with running(client, two):
        await eventually(lambda: client.body == b"first")
        client.go()
        await asyncio.wait_for(stopped.wait(), 30)
    assert len(two.forwarded) == 0

    two, client = Two(_streaming(pieces)), Client("GET", "/streams/s")
    stopped.clear()
    held = asyncio.Event()
    take, client._take = client._take, lambda message: _after(held, take, message)  # type: ignore[method-assign]
    async with running(client, two):
        await skip_until(stopped.is_set, 2)
        assert len(two.forwarded) == 0
        two.lost = True
        held.set()
        await eventually(lambda: client.ended)
    assert client.body == b"first"


async def test_ending_a_login_ends_the_forwarded_response() -> None:
    """The broker that answers does not know the client's token or cookie."""
    gate = asyncio.Event()

    async def pieces() -> AsyncIterator[bytes]:
        yield b"first"
        await gate.wait()
        yield b"second"

    two, client = Two(_streaming(pieces)), Client("GET", "/streams/s")
    async with running(client, two):
        await eventually(lambda: client.body == b"first")
        two.security.sessions.end_user("ann")
        gate.set()
        await eventually(lambda: client.ended)
    assert client.body == b"first"
    assert len(two.forwarded) == 0


async def test_forwarded_change_completes_after_a_disconnect() -> None:
    begun, over = asyncio.Event(), asyncio.Event()

    async def change(_: Request) -> Response:
        begun.set()
        await asyncio.sleep(0.01)
        over.set()
        return Response()

    client = Client("POST", "/streams/s")
    client.send(b"", more=False)
    async with running(client, Two(change)):
        await begun.wait()
    await asyncio.wait_for(over.wait(), 30)


async def test_request_is_not_forwarded_twice() -> None:
    """A broker that does not lead the stream says so, and does nothing."""

    async def never(_: Request) -> Response:
        raise AssertionError

    two = Two(never)
    two.is_here = False
    with pytest.raises(NotLeader):
        await Client("GET", "/streams/s").run(two)


def _streaming(pieces: Callable[[], AsyncIterator[bytes]]) -> Endpoint:
    async def stream(_: Request) -> Response:
        return StreamingResponse(pieces())

    return stream


async def _after(event: asyncio.Event, take: Callable[[Any], Awaitable[None]], message: Any) -> None:
    await event.wait()
    await take(message)
