"""An HTTP connection to a broker. It is opened on demand, and carries one request at a time."""

import asyncio
import base64
from collections.abc import AsyncGenerator, Coroutine
from contextlib import aclosing, suppress
from functools import partial
from http import HTTPStatus
from math import inf
from typing import Any, Protocol, Self, cast

import httptools
import msgspec

from logmq.client.address import Address
from logmq.client.connecting import CONNECT_TIMEOUT_S, IDLE_MAX_S, RECONNECT_PAUSE_S, close_without_loop, reached
from logmq.client.errors import ConnectionLost, ProtocolViolation, ServerError, older_broker
from logmq.client.probe import NO_ROOM, cannot_connect, connection_lost, probe
from logmq.client.transport import check_connected, open_streams
from logmq.runtime.clock import monotonic
from logmq.runtime.liveness import DEAD, Wait, Watchdog
from logmq.wire.http.call import HttpRequest
from logmq.wire.http.decoding import decode_answer
from logmq.wire.http.problems import NOT_SERVING_HEADER, Problem
from logmq.wire.http.registry import ErrorAnswer, is_registry_path
from logmq.wire.protocol import HTTP_PARAMETER, PROTOCOL, UNNUMBERED_PATHS

_READ_SIZE = 256 * 1024
_NOT_SERVING = NOT_SERVING_HEADER.lower().encode()
_JSON = "application/json"
_AWAY = (HTTPStatus.BAD_GATEWAY, HTTPStatus.SERVICE_UNAVAILABLE, HTTPStatus.GATEWAY_TIMEOUT)
_NOT_A_BROKERS = "WRONG_PROTOCOL"
"""The code for a refusal that is in none of the broker's formats."""


class RequestRefused(ServerError):
    """The broker refused a request over HTTP. `field` names the input at fault, as in `records[3].key`."""

    def __init__(self, code: str, detail: str, field: str = "") -> None:
        first, space, rest = detail.partition(" ")  # a sentence, which continues one of the caller's
        super().__init__(code, f"{first.lower() if first.istitle() else first}{space}{rest}")
        self.field = field


class NotServing(RequestRefused):
    """The broker stands by or waits for its cluster, and has done nothing."""


class _Overtaken(Exception):
    """The repetition of a read has ended first."""

    def __init__(self, repetition: asyncio.Task[bytes]) -> None:
        self.repetition = repetition


class _Repetition:
    """A second request for a read whose connection seems dead. When it ends, the first one's `reader` raises."""

    def __init__(self, reader: asyncio.StreamReader) -> None:
        self._reader = reader
        self._task: asyncio.Task[bytes] | None = None

    def start(self, read: Coroutine[Any, Any, bytes]) -> None:
        self._task = asyncio.create_task(read)
        self._task.add_done_callback(self._overtake)

    def cancel(self) -> bool:
        """Cancel the second request, and return whether it was under way."""
        return self._task is not None and self._task.cancel()

    def _overtake(self, task: asyncio.Task[bytes]) -> None:
        if not task.cancelled():
            task.exception()  # marks it as retrieved, since the first request may have ended in the same turn
            self._reader.set_exception(_Overtaken(task))


class Caller(Protocol):
    """Something that sends HTTP requests to a broker: an `HttpLink`, or the Python API with its retries."""

    async def call[A](self, request: HttpRequest[A]) -> A:
        """Send a request, and return the decoded response."""
        ...


class HttpLink:
    """A connection for requests that are answered with JSON or events."""

    def __init__(
        self, address: Address, timeout_s: float = CONNECT_TIMEOUT_S, watchdog: Watchdog | None = None
    ) -> None:
        """`timeout_s` is for connecting. Links that have a `watchdog` in common share their probes."""
        self.answer_timeout_s = inf
        """For how long a request may make no progress."""
        self._watchdog = watchdog or Watchdog(probe)
        self._owns_watchdog = watchdog is None
        self._address = address
        self._timeout_s = timeout_s
        self._streams: tuple[asyncio.StreamReader, asyncio.StreamWriter] | None = None
        self._used_s = 0.0
        self._why_silent = "is busy or cannot be reached"

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def call[A](self, request: HttpRequest[A], *, idempotency_key: str = "", hold_s: float | None = None) -> A:
        """Send a request that was built from a call of `wire/http/`, and decode the response. Raises: as `ask`."""
        body = await self.ask(request.method, request.target, request.body, hold_s, idempotency_key=idempotency_key)
        try:
            if request.answer is not None:
                return decode_answer(body, request.answer)
            if body and request.method != "GET":  # the broker confirms a change with JSON, or with nothing
                msgspec.json.decode(body)
        except msgspec.DecodeError as error:
            raise self._wrong_protocol() from error
        return cast("A", None)

    async def ask(
        self, method: str, target: str, body: bytes = b"", hold_s: float | None = None, *, idempotency_key: str = ""
    ) -> bytes:
        """Send a request, and return the body of the response.

        `hold_s` is how long the broker may hold the answer on purpose. It also says that the caller can repeat the
        request, which may therefore be given up on a guess. A GET is repeated here, and the first answer counts.

        Raises: CannotConnect; RequestRefused; ConnectionLost: whether the request was carried out is unknown.
        """
        if hold_s is None:
            hold_s = 0 if method == "GET" else inf
        try:
            async with aclosing(self._answers(method, target, body, _JSON, idempotency_key, hold_s)) as answers:
                async for answer in answers:
                    found = answer
            if found.body.startswith(b"<"):  # a proxy's page, such as one for maintenance
                raise self._wrong_protocol()
            return bytes(found.body)
        except _Overtaken as overtaken:
            repetition = overtaken.repetition
        return repetition.result()

    async def _read_again(self, target: str, hold_s: float, timeout_s: float) -> bytes:
        async with HttpLink(self._address, self._timeout_s, self._watchdog) as link:
            link.answer_timeout_s = timeout_s
            link._why_silent = "is running, but needs longer for this request"  # it has answered a probe
            return await link.ask("GET", target, hold_s=hold_s)

    async def events(self, request: HttpRequest[Any]) -> AsyncGenerator[tuple[str, bytes]]:
        """Yield the name and the data of each Server-Sent Event of the response. Raises: as `ask`."""
        position = 0
        async with aclosing(
            self._answers(request.method, request.target, request.body, "text/event-stream")
        ) as answers:
            async for answer in answers:
                while not answer.is_refusal and (end := answer.body.find(b"\n\n", position)) >= 0:
                    name, _, data = bytes(answer.body[position:end]).partition(b"\n")
                    yield name.removeprefix(b"event: ").decode(), data.removeprefix(b"data: ")
                    position = end + 2

    async def download(self, request: HttpRequest[Any]) -> AsyncGenerator[bytearray]:
        """Yield the body of the response in parts, as they arrive. Raises: as `ask`."""
        async with aclosing(self._answers(request.method, request.target, request.body, "*/*")) as answers:
            async for answer in answers:
                if not answer.is_refusal:
                    part, answer.body = answer.body, bytearray()
                    yield part

    async def _answers(
        self, method: str, target: str, body: bytes, accept: str, key: str = "", hold_s: float = inf
    ) -> AsyncGenerator[_Answer]:
        """Send a request, and yield the response whenever more of it has arrived, until it is complete.

        A command does not retry, so waiting for a broker that serves is part of connecting, as it is for a tunnel.
        """
        deadline_s = monotonic() + self._timeout_s
        while True:
            try:
                async with aclosing(self._attempt(method, target, body, accept, key, hold_s)) as answers:
                    async for answer in answers:
                        yield answer
                return
            except NotServing:
                if not self._owns_watchdog or monotonic() >= deadline_s:
                    raise
            await asyncio.sleep(RECONNECT_PAUSE_S)

    async def _attempt(
        self, method: str, target: str, body: bytes, accept: str, key: str, hold_s: float
    ) -> AsyncGenerator[_Answer]:
        began_s = monotonic()
        timeout_s = self.answer_timeout_s
        reader, writer = await self._connected(timeout_s)
        repetition = _Repetition(reader)

        def give_up(reason: str) -> None:
            if reason != DEAD:
                reader.set_exception(ConnectionLost(f"the broker at {self._address} {self._why_silent}: {reason}"))
            elif method == "GET" and accept == _JSON:
                repetition.start(self._read_again(target, hold_s, wait.since_s + timeout_s - monotonic()))
            else:
                reader.set_exception(TimeoutError(reason))

        wait = Wait(self._address, began_s, timeout_s, give_up, writer.get_extra_info("socket"), len(body), hold_s)
        wait.is_last_chance = hold_s == inf
        self._watchdog.watch(wait)
        answer = _Answer()
        is_first = True
        try:
            check_connected(writer)
            writer.write(self._head(method, target, len(body), accept, key, writer) + body)
            while True:
                data = await reader.read(_READ_SIZE)
                if not data:
                    raise ConnectionResetError("the broker closed it")
                if is_first and data.startswith(NO_ROOM):
                    raise ConnectionRefusedError(data[len(NO_ROOM) : 300].decode(errors="replace").strip())
                is_first = False
                wait.since_s = monotonic()
                if repetition.cancel():  # the guess was wrong
                    self._watchdog.watch(wait)
                answer.parser.feed_data(data)
                if answer.complete:
                    break
                yield answer
        except httptools.HttpParserError:
            self.disconnect()
            raise self._wrong_protocol() from None
        except OSError as error:
            self.disconnect()
            raise connection_lost(self._address, str(error)) from error
        except BaseException:  # the rest of the answer would be taken for the next one
            self.disconnect()
            raise
        finally:
            self._watchdog.forget(wait)
            repetition.cancel()
            del answer.parser  # it refers to the answer, and the cycle would keep the body until a garbage collection
        self._conclude(answer)
        yield answer

    def _conclude(self, answer: _Answer) -> None:
        """Prepare for the next request. Raises: the refusal, if this complete answer is one."""
        is_away = answer.status in _AWAY
        if is_away or not answer.keeps_alive:  # a new connection may reach another broker
            self.disconnect()
        self._used_s = asyncio.get_running_loop().time()
        if not answer.is_refusal:
            return

        refusal = refusal_in(bytes(answer.body))
        if refusal.field == HTTP_PARAMETER:
            raise older_broker(self._address)
        if not answer.is_serving:
            raise NotServing(refusal.code, refusal.reason)
        if is_away and refusal.code == _NOT_A_BROKERS:  # the router may have passed the request on before it failed
            raise connection_lost(self._address, f"the router answers {answer.status}")
        if answer.body.lstrip().startswith(b"<"):
            raise self._wrong_protocol()
        raise refusal

    def _wrong_protocol(self) -> ProtocolViolation:
        return ProtocolViolation(f"the server at {self._address} is not a LogMQ broker")

    async def close(self) -> None:
        """Close the connection, if one is open, and end any probe."""
        self.disconnect()
        if self._owns_watchdog:
            await self._watchdog.close()

    def disconnect(self) -> None:
        """Make the next request open a new connection."""
        streams, self._streams = self._streams, None
        if streams is not None:
            streams[1].transport.abort()

    def discard(self) -> None:
        """Close the connection after its event loop has been closed."""
        if self._streams is not None:
            close_without_loop(self._streams[1].transport)

    async def _connected(self, timeout_s: float) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        await asyncio.sleep(0)  # the caller may have blocked the loop, which learns only now that the broker has closed
        idle_s = asyncio.get_running_loop().time() - self._used_s
        if self._streams is not None and (
            self._streams[0].at_eof() or self._streams[0].exception() or idle_s > IDLE_MAX_S
        ):
            self.disconnect()
        if self._streams is None:
            address = self._address
            connect = partial(open_streams, address, _READ_SIZE)
            hold_s = inf if self._owns_watchdog else 0  # a command makes only one attempt to connect
            async with self._watchdog.watching(address, timeout_s, partial(cannot_connect, address), hold_s=hold_s):
                self._streams = await reached(address, self._timeout_s, connect, is_only_attempt=self._owns_watchdog)
        return self._streams

    def _head(self, method: str, target: str, size: int, accept: str, key: str, writer: asyncio.StreamWriter) -> bytes:
        # The broker accepts any address as its name, but only some names: they protect browsers, which this is not.
        host = str(writer.get_extra_info("peername")[0]).partition("%")[0]
        lines = [
            f"{method} {_with_protocol(target)} HTTP/1.1",
            f"Host: {f'[{host}]' if ':' in host else host}",
            f"Accept: {accept}",
            "Content-Type: application/json",
            f"Content-Length: {size}",
        ]
        if key:
            lines.append(f"Idempotency-Key: {key}")
        if (login := self._address.login) is not None:
            secret = base64.b64encode(f"{login.user}:{login.password}".encode()).decode()
            lines.append(f"Authorization: Basic {secret}")
        return "\r\n".join([*lines, "", ""]).encode()


class _Answer:
    """A response, which the parser fills in through its callbacks."""

    def __init__(self) -> None:
        self.parser = httptools.HttpResponseParser(self)
        self.body = bytearray()
        self.complete = False
        self.keeps_alive = False
        self.status = 0
        self.is_refusal = False
        self.is_serving = True

    def on_header(self, name: bytes, _value: bytes) -> None:
        if name.lower() == _NOT_SERVING:
            self.is_serving = False

    def on_headers_complete(self) -> None:
        self.status = self.parser.get_status_code()
        self.is_refusal = self.status >= HTTPStatus.BAD_REQUEST

    def on_body(self, data: bytes) -> None:
        self.body += data

    def on_message_complete(self) -> None:
        self.complete = True
        self.keeps_alive = self.parser.should_keep_alive()  # it is known only here


def _with_protocol(target: str) -> str:
    """Add this client's protocol number as the first parameter. The registry's API is Confluent's, and has none."""
    path, _, query = target.partition("?")
    if path.startswith(UNNUMBERED_PATHS) or is_registry_path(path):
        return target
    return f"{path}?{HTTP_PARAMETER}={PROTOCOL}&{query}".removesuffix("&")


def refusal_in(body: bytes) -> RequestRefused:
    """The error for a problem document. A port without HTTP, or a proxy, sends other text instead."""
    with suppress(msgspec.DecodeError):
        problem = decode_answer(body, Problem)
        if problem.code and problem.detail:
            return RequestRefused(problem.code, problem.detail, problem.field or "")
    with suppress(msgspec.DecodeError):  # the schema registry has Confluent's format
        error = msgspec.json.decode(body, type=ErrorAnswer)
        code = "NOT_AUTHENTICATED" if error.error_code == HTTPStatus.UNAUTHORIZED else str(error.error_code)
        return RequestRefused(code, error.message)
    return RequestRefused(_NOT_A_BROKERS, body[:200].decode(errors="replace").strip() or "the request was refused")
