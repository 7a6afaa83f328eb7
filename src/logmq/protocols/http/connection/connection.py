"""One HTTP connection: uvicorn's protocol, with limits on what a client may send and on how it may leave.

    first byte of a request -> head complete       within HTTP_HEAD_TIME_MAX_S, with limits on bytes and headers
    answer complete -> first byte of the next      within HTTP_KEEP_ALIVE_S, instead of `idle_timeout_ms`

Requests are parsed a few kilobytes at a time, and parsing pauses while one is queued: a client that sends thousands at
once has bytes waiting, not requests. Bytes that cannot be parsed are answered in turn, after earlier requests, and end
the connection. Bodies have their own limits in bodies.py, where they can be answered like any other error.
"""

import asyncio
from collections.abc import Callable
from email.utils import formatdate
from functools import lru_cache
from http import HTTPStatus
from math import inf
from typing import Any, cast
from urllib.parse import unquote

import httptools
import msgspec
from uvicorn.config import Config as UvicornConfig
from uvicorn.protocols.http.httptools_impl import HttpToolsProtocol, RequestResponseCycle
from uvicorn.server import ServerState

from logmq.config import Config
from logmq.diagnostics.log_relay import logger
from logmq.limits import (
    HTTP_FEED_SIZE,
    HTTP_HALF_CLOSED_S,
    HTTP_HEAD_SIZE_MAX,
    HTTP_HEAD_TIME_MAX_S,
    HTTP_HEADER_COUNT_MAX,
    HTTP_KEEP_ALIVE_S,
    HTTP_LINGER_S,
    HTTP_URL_SIZE_MAX,
)
from logmq.protocols.client_identity import own_address, principal_of
from logmq.protocols.connection import ClientConnection, Overdue
from logmq.protocols.http.access.sessions import PEER, TUNNEL_CLIENT
from logmq.protocols.http.connection.heads import authority_of, check_head, has_body, without_upgrade
from logmq.protocols.http.connection.output import EXTENSION, INPUT_ENDED, WAIT_LONGER, HttpOutput
from logmq.protocols.http.connection.turns import Flow, Turn, answer, use_http_1_0
from logmq.protocols.http.connection.websocket import LIBRARY_LOG, SocketConnection
from logmq.protocols.http.problems import (
    MEDIA_TYPE,
    HeadTooLarge,
    HeadTooSlow,
    MalformedRequest,
    RequestProblem,
    UrlTooLong,
    WrongVersion,
    problem_of,
)
from logmq.runtime.transit import Transit

_log = logger(__name__)


class HttpConnection(ClientConnection, HttpToolsProtocol):  # type: ignore[misc]  # uvicorn's eof_received returns nothing
    """Parses requests and runs the application for one after another."""

    LINGER_S = HTTP_LINGER_S

    flow: Flow

    def __init__(
        self,
        uvicorn: UvicornConfig,
        state: ServerState,
        config: Config,
        loop: asyncio.AbstractEventLoop,
        now_ms: Callable[[], int],
        on_lost: Callable[[asyncio.BaseProtocol], None],
        transit: Transit,
    ) -> None:
        ClientConnection.__init__(self, config, loop, loop.time, on_lost, transit)
        HttpToolsProtocol.__init__(self, uvicorn, state, {}, loop)
        self.logger, self.access_log = LIBRARY_LOG, False
        self._application = self.app
        self.app = self._answer  # what uvicorn runs for each request
        self._idle_timeout_s = HTTP_KEEP_ALIVE_S
        self._now_ms = now_ms
        self._transit = transit
        self._certificate: str | None = None
        """The subject of the client's certificate."""
        self._ended = asyncio.Event()
        self._in_head = True
        self._head_size = 0
        """Bytes of URL, headers and trailers of the request being parsed."""
        self._size_since_callback = 0
        """Bytes since the parser last called back, which grow with an endless name or value."""
        self._called_back = False
        self._unfed = b""
        """Bytes received after requests that are still queued."""
        self._running: RequestResponseCycle | None = None
        """The request being answered, or answered last; `_task` answers it."""
        self._task: asyncio.Task[None] | None = None
        self._refusal: RequestProblem | None = None
        """The response, in its turn, to the bytes after the last request."""

    # -- called by the transport and the server ----------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Take over a transport whose first bytes have already been received."""
        super().connection_made(transport)
        HttpToolsProtocol.connection_made(self, self.transport)
        self.flow = Flow(self)
        self._certificate = principal_of(transport)
        self._tunnel_client = transport.get_extra_info("client_address")
        if self.server is not None:
            self.server = own_address(self.server)

    def connection_lost(self, exc: Exception | None) -> None:
        """Drop the input, tell the running request that its client has gone, and release the connection."""
        self._unfed = b""
        if self._running is not None and not self._running.response_complete:
            self._disconnect(self._running)
        self.app = None  # a reference cycle would keep the last request's body until a garbage collection
        HttpToolsProtocol.connection_lost(self, exc)
        super().connection_lost(exc)

    def data_received(self, data: bytes) -> None:  # type: ignore[override]  # transports pass no memoryview
        """Receive some bytes, of one request or of several."""
        if self._refusal is not None or self._lingers:
            return
        self._heard_at = self._now()
        if self._unfed:
            self._unfed += data  # at most what was in transit when reading was paused
        else:
            self._feed(data)

    def pause_writing(self) -> None:
        """Apply backpressure: pause the response until the client has read more."""
        super().pause_writing()
        self.flow.pause_writing()

    def resume_writing(self) -> None:
        """Resume the response."""
        super().resume_writing()
        self.flow.resume_writing()

    def shutdown(self) -> None:
        """Close the connection as the broker stops: at once if it is idle, or else after the current response."""
        if self._is_busy():
            self.cycle.keep_alive = False
        else:
            self._close()

    def give_up(self) -> None:
        """Fail the current request, because the shutdown timeout has passed."""
        if self._task is not None:
            self._task.cancel()

    # -- parsing -----------------------------------------------------------------------------------------------------

    def _feed(self, data: bytes) -> None:
        for position in range(0, len(data), HTTP_FEED_SIZE):
            if self.pipeline:
                self._unfed = data[position:]
                self.flow.hold()
                return
            if not self._parse(data[position : position + HTTP_FEED_SIZE]):
                return

    def _parse(self, data: bytes) -> bool:
        """Parse some bytes; returns whether parsing can continue."""
        self._called_back = False
        upgraded_at: int | None = None
        try:
            self.parser.feed_data(data)
        except httptools.HttpParserUpgrade as upgrade:
            upgraded_at = upgrade.args[0]
        except httptools.HttpParserError as error:
            self._refuse(_refusal_of(error, self.parser.get_method()))
            return False
        if upgraded_at is not None:  # not in the handler above, which would hide the cause of an error
            return self._upgrade(data[upgraded_at:])
        self._size_since_callback = 0 if self._called_back else self._size_since_callback + len(data)
        if self._size_since_callback > HTTP_HEAD_SIZE_MAX:
            self._refuse(_HEAD_TOO_LARGE)
        return self._refusal is None

    def on_message_begin(self) -> None:
        """Begin a request for the parser: add our ASGI extensions to its scope, and start to measure its head."""
        super().on_message_begin()
        output = HttpOutput(self.transport, self.flow.drain)
        cast(Any, self.scope)["extensions"] = {
            EXTENSION: output,
            PEER: self._certificate,
            TUNNEL_CLIENT: self._tunnel_client,
            INPUT_ENDED: self._ended,
            WAIT_LONGER: self.wait_longer_for_reader,
        }
        if not self._in_head:
            self._begun_at = self._now()
        self._called_back = self._in_head = True
        self._head_size = 0

    def on_url(self, url: bytes) -> None:
        """Take a piece of the URL from the parser, and check the URL's size.

        An exception in these callbacks ends parsing and is reported to the client.
        """
        super().on_url(url)
        if len(self.url) > HTTP_URL_SIZE_MAX:
            raise UrlTooLong(f"the URL has more than {HTTP_URL_SIZE_MAX} bytes; shorten it")
        self._count(len(url))

    def on_header(self, name: bytes, value: bytes) -> None:
        """Take a header from the parser, and check the size of the head and the number of its headers.

        Trailers of a body are counted and dropped: they must not be taken for headers.
        """
        self._count(len(name) + len(value))
        if self._in_head:
            super().on_header(name, value.rstrip(b" \t"))  # older releases of uvicorn keep trailing spaces
            if len(self.headers) > HTTP_HEADER_COUNT_MAX:
                raise HeadTooLarge(f"the request has more than {HTTP_HEADER_COUNT_MAX} headers; send fewer")

    def on_headers_complete(self) -> None:
        """Check the head that the parser has completed, and let uvicorn start the request or queue it."""
        self._in_head = False
        if self.parser.should_upgrade() and not self._should_upgrade() and self.parser.get_method() != b"CONNECT":
            return  # it is parsed again, see `_upgrade`
        check_head(self.parser.get_method(), self.parser.get_http_version(), self.url, self.headers)
        authority = authority_of(self.url)
        if authority is not None:  # it replaces Host (RFC 9112, 3.2.2)
            self.headers[:] = [(b"host", authority), *(each for each in self.headers if each[0] != b"host")]
        self._set_date()
        super().on_headers_complete()
        if not self.parser.should_upgrade():
            if not self.pipeline:
                self._running = self.cycle
            if not self.parser.should_keep_alive():
                self.cycle.keep_alive = False
            turn = Turn(self.transport, self.write_pieces, self._close)
            self.cycle.transport = cast(asyncio.Transport, turn)
            if self.scope["http_version"] == "1.0":
                use_http_1_0(self.cycle)

    def on_body(self, body: bytes) -> None:
        """Pass a piece of the body on to uvicorn, and note that the parser has made progress."""
        self._called_back = True
        super().on_body(body)

    def on_message_complete(self) -> None:
        """Tell uvicorn that the request is complete, unless the request asks for another protocol."""
        self._called_back = True
        if not self.parser.should_upgrade():
            super().on_message_complete()

    def _upgrade(self, rest: bytes) -> bool:
        """Pass the connection to a WebSocket; an upgrade to any other protocol is ignored (RFC 9110, 7.8).

        The parser assumes that a request for an upgrade has no body, so a new one parses it again without that header.
        Java's HTTP clients ask for HTTP/2 in every first request, even one with a body.
        """
        if not self._should_upgrade():
            method, version = self.parser.get_method(), self.parser.get_http_version()
            self.parser = httptools.HttpRequestParser(self)
            self.parser.set_dangerous_leniencies(lenient_data_after_close=True)
            head = without_upgrade(method, self.url, version, self.headers)
            return self._parse(head) and (not rest or self._parse(rest))
        if has_body(self.headers):
            self._refuse(MalformedRequest("a WebSocket handshake must not have a body"))
        elif not self._is_busy():
            self._become_websocket()
        else:
            self._refuse(MalformedRequest("a WebSocket cannot begin before earlier requests are answered"))
        return False

    def _become_websocket(self) -> None:
        raw_path, _, query = self.url.partition(b"?")
        scope = {
            **self.scope,
            "type": "websocket",
            "scheme": "wss" if self.scheme == "https" else "ws",
            "path": unquote(raw_path),
            "raw_path": raw_path,
            "query_string": query,
            "extensions": {PEER: self._certificate, TUNNEL_CLIENT: self._tunnel_client},
        }
        connections = cast(set[asyncio.BaseProtocol], self.connections)

        def on_lost(socket: asyncio.BaseProtocol) -> None:
            connections.discard(socket)
            self._on_lost(socket)

        socket = SocketConnection(self._application, scope, self.loop, on_lost, self._transit)
        self._let_go()
        connections.discard(self)
        connections.add(socket)
        self.transport.set_protocol(socket)
        socket.connection_made(self.transport)

    def _count(self, size: int) -> None:
        self._called_back = True
        self._head_size += size
        if self._head_size > HTTP_HEAD_SIZE_MAX:
            raise _HEAD_TOO_LARGE

    # -- answering ---------------------------------------------------------------------------------------------------

    def _start_queued_request(self) -> None:
        self._running, app = self.pipeline.pop()
        task = self.loop.create_task(self._running.run_asgi(app))
        self.tasks.add(task)
        task.add_done_callback(self.tasks.discard)

    async def _answer(self, *channel: Any) -> None:
        assert self._running is not None
        self._task = asyncio.current_task()
        await answer(self._application, self._running, *channel)

    def _set_date(self) -> None:
        """Date every response (RFC 9110, 6.6.1)."""
        date = _http_date(self._now_ms() // 1000).encode()
        self.server_state.default_headers = [(b"date", date), (b"server", b"logmq")]

    def on_response_complete(self) -> None:
        """Continue with the next request, or with the bytes after the last one."""
        if self._lingers or not self._is_open():
            return
        self._busy_at = self._now()
        self.flow.resume_reading()
        if self.pipeline:
            self._start_queued_request()
        if self._unfed and not self.pipeline:
            rest, self._unfed = self._unfed, b""
            self.flow.release()
            self._feed(rest)
        if self._is_busy():
            return
        if self._refusal is not None:
            self._write_refusal(self._refusal)
        elif self._has_ended:
            self._close()

    # -- refusing and leaving ----------------------------------------------------------------------------------------

    def _refuse(self, refusal: RequestProblem) -> None:
        """Stop reading; once all earlier requests are answered, say why and close."""
        if self.transport.is_closing() or self._refusal is not None:
            return
        self._refusal = refusal
        self.flow.hold()
        broken = self.cycle
        if broken is not None and broken.more_body and not broken.response_complete:
            if self.pipeline and self.pipeline[0][0] is broken:
                self.pipeline.popleft()
            else:
                self._disconnect(broken)
                if broken.response_started:
                    self._close_transport()  # without lingering, as a stream writes until it learns of it
                else:
                    self._write_refusal(refusal)
                return
        if not self._is_busy():
            self._write_refusal(refusal)

    def _disconnect(self, cycle: RequestResponseCycle) -> None:
        """Tell a handler that the client has gone, and drop the rest of its response."""
        cycle.disconnected = True
        cycle.message_event.set()

    def _write_refusal(self, refusal: RequestProblem) -> None:
        problem = problem_of(refusal)
        body = msgspec.json.encode(problem)
        head = (
            f"HTTP/1.1 {problem.status} {HTTPStatus(problem.status).phrase}\r\n"
            f"date: {_http_date(self._now_ms() // 1000)}\r\nserver: logmq\r\n"
            f"content-type: {MEDIA_TYPE}\r\ncontent-length: {len(body)}\r\n"
            "x-content-type-options: nosniff\r\nconnection: close\r\n\r\n"
        )
        self.transport.write(head.encode() + body)
        self._close()

    def _answer_the_rest(self) -> bool:
        """The client may also have gone: a half-closed connection and a closed one look alike until something is
        written. One that closes its side of a stream with nothing left to read has gone."""
        self._ended.set()
        running = self._running
        if running is None or running.response_complete or running.more_body:
            return False
        if running.response_started and not self.transport.get_write_buffer_size():
            return False
        self.loop.call_later(HTTP_HALF_CLOSED_S, self._leave)
        return True

    def _leave(self) -> None:
        """Drop a half-closed connection unless its client is still reading."""
        if not self._is_gone and self.transport.get_write_buffer_size():
            self.loop.call_later(HTTP_HALF_CLOSED_S, self._leave)
        else:
            self.abort()

    def _may_be_sending(self) -> bool:
        """Whether the client may still be sending a rejected request or an unfinished body."""
        return self._refusal is not None or (self.cycle is not None and self.cycle.more_body)

    # -- deadlines ---------------------------------------------------------------------------------------------------

    def _is_busy(self) -> bool:
        return bool(self.pipeline) or (self._running is not None and not self._running.response_complete)

    def _rest_time_s(self, now: float) -> float:
        return HTTP_HEAD_TIME_MAX_S if self._in_head else inf

    def _dismiss(self, overdue: Overdue) -> None:
        if overdue is Overdue.REST:
            self._refuse(_HEAD_TOO_SLOW)
        else:
            self._close()


@lru_cache(maxsize=1)
def _http_date(time_s: int) -> str:
    """A time as the header Date has it."""
    return formatdate(time_s, usegmt=True)


def _refusal_of(error: httptools.HttpParserError, method: bytes) -> RequestProblem:
    """The error for bytes that the parser or one of its callbacks rejected."""
    if isinstance(error, httptools.HttpParserCallbackError):
        cause = error.__context__
        if isinstance(cause, RequestProblem):
            return cause
        if not isinstance(cause, httptools.HttpParserError | ValueError):
            _log.error("parsing a request failed unexpectedly", exc_info=cause)
        return MalformedRequest("the URL of the request is not valid")
    if method == b"PRI":
        return WrongVersion("HTTP/2 is not supported; use HTTP/1.1")
    # A person at `nc` may mean the text protocol, whose commands do not begin like HTTP requests.
    hint = "; to delete a topic in the text protocol, send DROP" if method == b"DELETE" else ""
    return MalformedRequest(f"this is not an HTTP/1.1 request: {str(error) or type(error).__name__}{hint}")


_HEAD_TOO_LARGE = HeadTooLarge(f"request line and headers have more than {HTTP_HEAD_SIZE_MAX} bytes; send fewer")
_HEAD_TOO_SLOW = HeadTooSlow(f"timeout: the headers did not arrive within {HTTP_HEAD_TIME_MAX_S:g} seconds")
