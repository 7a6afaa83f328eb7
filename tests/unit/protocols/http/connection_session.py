"""One HTTP connection: a transport in memory, time that is moved by hand, and an application that a test writes."""

import re
from collections.abc import Awaitable, Callable
from typing import Any, cast

from tests.support.waiting import turns
from tests.unit.protocols.text_session import FakeTransport, ManualTime
from uvicorn.config import Config as UvicornConfig
from uvicorn.server import ServerState

from logmq.config import Config
from logmq.protocols.http.connection.connection import HttpConnection
from logmq.protocols.http.connection.websocket import SocketConnection
from logmq.runtime.transit import Transit

SLOW_READER_TIMEOUT_S = Config().slow_reader_timeout_ms / 1000


class HalfOpenTransport(FakeTransport):
    """A transport that can end its own side, and knows how much the client has not taken."""

    def __init__(self) -> None:
        super().__init__()
        self.ended = False

    def can_write_eof(self) -> bool:
        return True

    def write_eof(self) -> None:
        self.ended = True

    def take(self, count: int) -> None:
        """The client reads some of it, which is too little to go on writing."""
        self.unread -= count


class HttpConnectionSession:
    """A client of one connection."""

    def __init__(self, app: Callable[[Any, Any, Any], Awaitable[None]]) -> None:
        self.time = ManualTime()
        self.transport = HalfOpenTransport()
        self.state = ServerState()
        config = UvicornConfig(
            cast(Any, app), ws=SocketConnection, lifespan="off", log_config=None, access_log=False, server_header=False
        )
        config.load()
        self.connection = HttpConnection(
            config,
            self.state,
            Config(),
            self.time.loop,
            self.time.now_ms,
            lambda _: None,
            Transit(1 << 30, 1 << 30, self.time.loop),
        )
        self.transport.set_protocol(self.connection)
        self.connection.connection_made(self.transport)

    def send(self, data: bytes) -> None:
        """Some bytes of the client."""
        self.connection.data_received(data)

    async def ask(self, data: bytes) -> bytes:
        """Send bytes; returns what is answered to them in a few turns of the loop."""
        before = len(self.transport.written)
        self.send(data)
        await turns()
        return bytes(self.transport.written[before:])

    @property
    def statuses(self) -> list[int]:
        """The statuses of all answers so far."""
        return [int(status) for status in re.findall(rb"HTTP/1\.1 ([0-9]{3}) ", self.transport.written)]


def request(path: str = "/", *headers: str, method: str = "GET", body: bytes = b"") -> bytes:
    """A request as a client sends it."""
    lines = [f"{method} {path} HTTP/1.1", "host: localhost", *headers]
    if body:
        lines.append(f"content-length: {len(body)}")
    return "\r\n".join(lines).encode() + b"\r\n\r\n" + body
