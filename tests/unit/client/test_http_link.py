"""`HttpLink`: responses, errors, and connections that the broker has closed."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import msgspec
import pytest

from logmq.client.address import parse_address
from logmq.client.errors import ConnectionLost, ProtocolViolation
from logmq.client.http_link import HttpLink, RequestRefused
from logmq.wire.http.problems import Problem
from logmq.wire.http.topics import CONVERT_TOPIC, DELETE_TOPIC, DESCRIBE_TOPIC


def answer(status: str, body: str) -> bytes:
    return f"HTTP/1.1 {status}\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode()


@asynccontextmanager
async def answering(*answers: bytes) -> AsyncIterator[HttpLink]:
    """A client of a server that gives these answers, each on a connection that it then closes."""
    left = list(answers)

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        writer.write(left.pop(0))
        writer.close()
        await writer.wait_closed()

    server = await asyncio.start_server(serve, "127.0.0.1", 0)
    async with server:
        link = HttpLink(parse_address(f"127.0.0.1:{server.sockets[0].getsockname()[1]}"), 5)
        try:
            yield link
        finally:
            await link.close()


async def test_a_connection_that_was_closed_is_opened_again() -> None:
    """The broker closes idle connections, and a request sent on one would be lost."""
    async with answering(answer("200 OK", "one"), answer("200 OK", "two")) as link:
        assert await link.ask("GET", "/") == b"one"
        assert link._streams is not None
        assert await link._streams[0].read() == b""
        assert await link.ask("GET", "/") == b"two"


async def test_a_refusal_names_the_input_at_fault() -> None:
    """A problem document is parsed into the error. A port without HTTP sends plain text instead."""
    problem = msgspec.json.encode(Problem("about:blank", "Bad", 400, "INVALID_INPUT", "no", "records[3].key")).decode()
    async with answering(answer("400 Bad", problem), answer("501 Not Implemented", "this port is for text")) as link:
        with pytest.raises(RequestRefused, match=r"no \(INVALID_INPUT\)") as caught:
            await link.ask("GET", "/")
        assert caught.value.field == "records[3].key"
        await link.close()
        with pytest.raises(RequestRefused, match=r"this port is for text \(WRONG_PROTOCOL\)"):
            await link.ask("GET", "/")


async def test_truncated_response_is_a_lost_connection() -> None:
    """The outcome of the request is unknown. A response that is not a broker's is a protocol violation."""
    page = answer("404 Not Found", "<html>")
    async with answering(answer("200 OK", "one")[:-1], b"PONG\r\n", page) as link:
        with pytest.raises(ConnectionLost, match="the broker closed it"):
            await link.ask("GET", "/")
        for _ in range(2):
            with pytest.raises(ProtocolViolation, match="is not a LogMQ broker"):
                await link.ask("GET", "/")


async def test_a_broker_that_refuses_a_flood_of_connections_may_be_asked_again() -> None:
    """It then answers in the text protocol, without waiting for the request."""
    async with answering(b"ERR TOO_MANY_CONNECTIONS connection limit reached\n") as link:
        with pytest.raises(ConnectionLost, match="connection limit reached"):
            await link.ask("GET", "/")


async def test_events_are_passed_on_as_they_arrive() -> None:
    """Each has a name and data. A refusal or a truncated response raises the same error as for other requests."""
    events = b"HTTP/1.1 200 OK\r\nContent-Length: 99\r\n\r\nevent: a\ndata: 1\n\nevent: b\ndata: 2\n\nevent"
    async with answering(events, answer("409 Conflict", '{"code": "TAKEN", "detail": "It is taken"}')) as link:
        seen = []
        with pytest.raises(ConnectionLost):
            async for event in link.events(CONVERT_TOPIC(topic="orders")):
                seen.append(event)
        assert seen == [("a", b"1"), ("b", b"2")]
        with pytest.raises(RequestRefused, match="taken"):
            await anext(link.events(CONVERT_TOPIC(topic="orders")))


@pytest.mark.parametrize("body", ["<html>maintenance</html>", "back soon"])
@pytest.mark.parametrize("call", [DELETE_TOPIC, DESCRIBE_TOPIC])
async def test_a_page_of_a_proxy_is_no_success(call, body) -> None:
    async with answering(answer("200 OK", body)) as link:
        with pytest.raises(ProtocolViolation, match="is not a LogMQ broker"):
            await link.call(call(topic="orders"))
