"""Connections that speak Kafka's protocol. Requests may overlap; the broker answers them in order.

request     size i32 | API key i16 | version i16 | correlation id i32 | client id | tags | body
response    size i32 | correlation id i32 | tags | body
"""

import asyncio
import os
import socket
import struct
from collections import deque
from contextlib import suppress
from functools import partial
from math import inf
from pathlib import Path
from typing import Any, Protocol, cast
from weakref import WeakKeyDictionary

from msgspec.msgpack import Decoder

from logmq.api.kafka.fields import response_reader
from logmq.api.kafka.requests import METADATA, SASL_AUTHENTICATE, RequestType, check
from logmq.api.kafka.watchdog import BrokerWatchdog
from logmq.client.address import Address, Login, tunnel_hint
from logmq.client.connecting import IDLE_MAX_S, close_without_loop, reached
from logmq.client.errors import CannotConnect, ClientError, ConnectionLost, ProtocolViolation, ServerError, older_broker
from logmq.client.probe import cannot_connect, connection_lost
from logmq.client.transport import open_transport
from logmq.runtime.clock import monotonic
from logmq.runtime.liveness import TIMER_MIN_S, Wait
from logmq.wire.job_messages import DELIVERY
from logmq.wire.kafka_reader import KafkaReader, MalformedMessage
from logmq.wire.protocol import KAFKA_CLIENT_ID, METADATA_TAG, MISMATCH_CODE, PROTOCOL, mismatch_of

CLIENT_ID = KAFKA_CLIENT_ID
_HEAD = struct.Struct(">ihhih")
RESPONSE_HEAD = struct.Struct(">ii")
SIZE_SIZE = 4
REQUEST_HEAD_SIZE = _HEAD.size - SIZE_SIZE + len(CLIENT_ID)
"""What counts towards the size of a request besides its body."""
SASL_HANDSHAKE = (17, 1, b"\x00\x05PLAIN")
"""Key, version and body of the one request that has no flexible version."""
_API_VERSIONS = (18, 0, b"")
UNSUPPORTED = b"\x00\x23"
"""The whole response to one of LogMQ's own requests, if the broker does not know the protocol number in its version."""
_UNSUPPORTED_SIZE = RESPONSE_HEAD.size - SIZE_SIZE + len(UNSUPPORTED)
_CONNECT_TIMEOUT_S = 10.0
_FINAL_REFUSALS = (b"ERR WRON", b"ERR TLS_")
"""WRONG_PROTOCOL and TLS_REQUIRED, as far as they fit into the head of a response."""


def process_name() -> str:
    """How the members of groups and the workers of queues are shown to operators."""
    return f"{socket.gethostname()}:{os.getpid()}"


def framed(key: int, version: int, correlation: int, client_id: bytes, body: bytes) -> bytes:
    """A request with its size and header."""
    size = _HEAD.size - SIZE_SIZE + len(client_id) + len(body)
    return _HEAD.pack(size, key, version, correlation, len(client_id)) + client_id + body


def login_request(login: Login) -> dict[str, Any]:
    """The SaslAuthenticate request for SASL PLAIN."""
    return {"message": f"\0{login.user}\0{login.password}".encode()}


def decoded[T](decoder: Decoder[T], response: bytes, address: Address) -> T:
    """Decode the response to one of LogMQ's own requests. Raises: ProtocolViolation."""
    try:
        return decoder.decode(response)
    except ValueError as error:
        raise ProtocolViolation(f"the server at {address} sent a malformed response: {error}") from None


class Receiver(Protocol):
    """Takes the undecoded response to a request. A future is one."""

    def done(self) -> bool:
        """Whether the response is no longer wanted."""

    def set_result(self, response: bytes, /) -> None:
        """The response has arrived."""

    def set_exception(self, error: ClientError, /) -> None:
        """The connection has ended without a response."""


class KafkaLink(asyncio.Protocol):
    """A connection to one broker, on the event loop."""

    def __init__(self, address: Address, client_id: str, watchdog: BrokerWatchdog) -> None:
        self.address = address
        self._watchdog = watchdog
        self._client_id = client_id.encode()
        self._loop = asyncio.get_running_loop()
        self._transport: asyncio.Transport | None = None
        self._received = bytearray()
        self._waiting: deque[tuple[Receiver, Wait, int]] = deque()
        """The unanswered requests, with their sizes."""
        self._unanswered_size = 0
        self._socket: Any = None
        self._sent_count = 0
        self.peer: tuple[Any, ...] = ()
        """The socket address that the broker's name was resolved to."""
        self.used_s = monotonic()
        """When the last request was sent; `-inf` if a sibling has been found dead since."""
        self.disconnect_after_s = 0.0
        """A request with a shorter timeout fails alone, and the connection waits this long for its answer."""
        self.is_open = True
        self.has_answered = False
        """Whether the broker has answered any request, if only by refusing the connection."""
        self.request_limit = 0
        """The broker closes the connection at a larger request. 0 until it has answered a Metadata request."""
        self.deliveries: Receiver | None = None
        """Gets what a stream of jobs sends unasked, and hears of the end of the connection."""
        watchdog.add_sibling(self)

    @property
    def is_idle(self) -> bool:
        """Whether all requests have been answered."""
        return not self._waiting

    @property
    def is_stale(self) -> bool:
        """Whether the connection has been idle for too long to be relied on. For any thread."""
        return not self._waiting and monotonic() > self.used_s + IDLE_MAX_S

    @property
    def moved_s(self) -> float:
        """When the oldest unanswered request, or its response, was last seen on its way over a slow link."""
        return self._waiting[0][1].moved_s if self._waiting else -inf

    def doubt(self) -> None:
        """Become stale if idle. It stays open, since the broker may keep locks for it."""
        if not self._waiting:
            self.used_s = -inf

    def keep_alive(self, timeout_s: float) -> None:
        """Send a request that has no effect, unless another is under way."""
        if not self._waiting:
            with suppress(ConnectionLost):
                self.exchange(*_API_VERSIONS, timeout_s).cancel()

    async def ask(self, api: RequestType, request: dict[str, Any], timeout_s: float) -> Any:
        """The response to a request.

        Raises: ConnectionLost, also if the watchdog gives up; ProtocolViolation; ServerError: the broker does not serve
        this client's protocol number.
        """
        data = await self.exchange(api.key, api.version, b"\x00" + api.request.write(request), timeout_s)
        try:
            answer = api.response.read(response_reader(data))
            if api is METADATA:
                self._read_metadata_tag(data)
        except MalformedMessage:
            raise self.wrong_protocol() from None
        return answer

    def _read_metadata_tag(self, metadata: bytes) -> None:
        """Check the protocol number and note the request limit in a Metadata response, which precedes all writes."""
        field = KafkaReader(metadata, 0, items_max=len(metadata)).tagged(METADATA_TAG)
        if field is None:
            raise older_broker(self.address)
        reader = KafkaReader(field, 0, items_max=0)
        if reason := mismatch_of(PROTOCOL, reader.uvarint()):
            raise ServerError(MISMATCH_CODE, reason)
        self.request_limit = reader.uvarint()

    async def log_in(self, login: Login, timeout_s: float) -> None:
        """Log in with SASL PLAIN. Raises: AuthenticationFailed, and as `ask`."""
        await self.exchange(*SASL_HANDSHAKE, timeout_s)
        answer = await self.ask(SASL_AUTHENTICATE, login_request(login), timeout_s)
        check(answer.code, f"user {login.user!r}", answer.reason)

    def close(self) -> None:
        """Close the connection; requests in flight get ConnectionLost."""
        self._lose("this program closed it")

    def exchange(
        self, key: int, version: int, body: bytes, timeout_s: float, hold_s: float = 0.0
    ) -> asyncio.Future[bytes]:
        """Send an encoded request. Cancelling the future drops its response. `hold_s` is that of `Wait`.

        Raises: as `ask`.
        """
        response: asyncio.Future[bytes] = self._loop.create_future()
        wait = self.post(key, version, body, max(timeout_s, self.disconnect_after_s), None, response)
        wait.hold_s = hold_s
        if timeout_s < self.disconnect_after_s:
            self._time_out(response, wait, timeout_s)
        return response

    def _time_out(self, response: asyncio.Future[bytes], wait: Wait, timeout_s: float) -> None:
        """Fail one request once it has made no progress for this long."""
        if response.done():
            return
        if (left_s := wait.since_s + timeout_s - monotonic()) > TIMER_MIN_S:
            timer = self._loop.call_later(left_s, self._time_out, response, wait, timeout_s)
            response.add_done_callback(lambda _: timer.cancel())
        else:
            response.set_exception(connection_lost(self.address, f"no answer within {timeout_s:.3g} s"))

    def post(
        self, key: int, version: int, body: bytes, timeout_s: float, partition: tuple[str, int] | None, to: Receiver
    ) -> Wait:
        """Send an encoded request, perhaps for a `partition` that the broker leads. Raises: ConnectionLost."""
        if not self.is_open or self._transport is None or self._transport.is_closing():
            raise ConnectionLost(f"the connection to {self.address} is lost")
        self._transport.write(framed(key, version, self._sent_count & 0x7FFFFFFF, self._client_id, body))
        self._sent_count += 1
        self._unanswered_size += len(body)

        wait = Wait(self.address, monotonic(), timeout_s, self._lose, self._socket, self._unanswered_size)
        wait.subject = partition
        if self.used_s == -inf:
            wait.doubted_s = wait.since_s
        self.used_s = wait.since_s
        self._waiting.append((to, wait, len(body)))
        self._watchdog.watch(wait)
        return wait

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Called by the loop, once."""
        self._transport = cast(asyncio.Transport, transport)
        # Older versions of uvloop hold smaller writes until the end of the turn, in which a job may freeze the process.
        self._transport.set_write_buffer_limits(high=0)
        self.peer = transport.get_extra_info("peername") or ()
        self._socket = transport.get_extra_info("socket")
        with suppress(OSError):  # the connection is gone already
            release_after_fork(self, self._socket.fileno())

    def data_received(self, data: bytes) -> None:
        """Process bytes that have arrived from the broker. The event loop calls this for each chunk."""
        received = self._received
        received += data
        while len(received) >= RESPONSE_HEAD.size:
            size, correlation = RESPONSE_HEAD.unpack_from(received)
            is_delivery = correlation == DELIVERY and self.deliveries is not None
            is_expected = self._waiting and correlation == (self._sent_count - len(self._waiting)) & 0x7FFFFFFF
            if not (is_delivery or is_expected) or size < SIZE_SIZE:
                self._end(self._unexpected(bytes(received)))
                return
            if len(received) < SIZE_SIZE + size:
                self._restart_waits()
                return
            self.has_answered = True
            if size == _UNSUPPORTED_SIZE and received.startswith(UNSUPPORTED, RESPONSE_HEAD.size):
                self._end(older_broker(self.address))
                return
            receiver = self.deliveries
            if not is_delivery:
                receiver, wait, request_size = self._waiting.popleft()
                self._unanswered_size -= request_size
                self._watchdog.forget(wait)
            if receiver is not None and not receiver.done():
                receiver.set_result(bytes(memoryview(received)[RESPONSE_HEAD.size : SIZE_SIZE + size]))
            del received[: SIZE_SIZE + size]

    def _restart_waits(self) -> None:
        """A part of a response has arrived. On a slow network, the whole may take longer than any timeout."""
        now_s = monotonic()
        for _, wait, _ in self._waiting:
            wait.since_s = now_s

    def connection_lost(self, exc: Exception | None) -> None:
        """Called by the loop, once."""
        self._lose(str(exc) if exc else "the broker closed it")

    def wrong_protocol(self) -> ProtocolViolation:
        """The error for a response that cannot be parsed."""
        return ProtocolViolation(f"the server at {self.address} does not speak Kafka's protocol")

    def _unexpected(self, data: bytes) -> ClientError:
        """A broker that refuses a connection before it knows its protocol answers with a line of the text protocol."""
        if not self.has_answered and data.startswith(b"HTTP/"):
            self.has_answered = True
            return ProtocolViolation(f"{self.wrong_protocol()}, only HTTP; {tunnel_hint(self.address)}")
        if self.has_answered or not data.startswith(b"ERR ") or data.startswith(_FINAL_REFUSALS):
            return self.wrong_protocol()
        self.has_answered = True
        return connection_lost(self.address, data[4:300].decode(errors="replace").strip())

    def _lose(self, reason: str) -> None:
        self._end(connection_lost(self.address, reason))

    def _end(self, error: ClientError) -> None:
        self.is_open = False
        _SOCKETS.pop(self, None)
        while self._waiting:
            receiver, wait, _ = self._waiting.popleft()
            self._watchdog.forget(wait)
            if not receiver.done():
                receiver.set_exception(error)
        if self.deliveries is not None:
            self.deliveries.set_exception(error)
        if self._transport is not None:
            self._transport.abort()


_SOCKETS: WeakKeyDictionary[object, tuple[int, os.stat_result]] = WeakKeyDictionary()
"""The descriptor and the identity of each open connection."""


def release_after_fork(link: object, descriptor: int) -> None:
    """Make forked children let go of a socket, for as long as `link` exists. Raises: OSError."""
    _SOCKETS[link] = descriptor, os.fstat(descriptor)


def discard_links(watchdog: BrokerWatchdog) -> None:
    """Close all connections of the session with this watchdog, after its event loop has been closed."""
    for reference in _SOCKETS.keyrefs():  # a copy, since other threads may be connecting
        link = reference()
        if isinstance(link, KafkaLink) and link._watchdog is watchdog and link._transport is not None:
            close_without_loop(link._transport)


def _release_sockets() -> None:
    """Keep a forked child from holding its parent's connections open, and with them the locks of its jobs.

    The descriptors are pointed at /dev/null, since the objects that own their numbers may close them later.
    """
    while _SOCKETS:
        descriptor, identity = _SOCKETS.popitem()[1]
        with suppress(OSError), Path(os.devnull).open("rb") as null:
            if os.path.samestat(os.fstat(descriptor), identity):
                os.dup2(null.fileno(), descriptor, inheritable=False)


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_release_sockets)


async def open_link(address: Address, client_id: str, timeout_s: float, watchdog: BrokerWatchdog) -> KafkaLink:
    """Connect, and log in if `address` has a login. Raises: CannotConnect, and as `KafkaLink.log_in`."""
    connect = partial(open_transport, address, partial(KafkaLink, address, client_id, watchdog))
    async with watchdog.watching(address, inf, partial(cannot_connect, address)):
        try:
            _, link = await reached(address, min(timeout_s, _CONNECT_TIMEOUT_S), connect)
        except CannotConnect as error:
            error._has_worked = address in watchdog.reached
            raise
    watchdog.reached.add(address)
    if address.login is not None:
        try:
            await link.log_in(address.login, timeout_s)
        except BaseException:
            link.close()
            raise
    return link


class Links:
    """One connection to each broker, opened when it is needed. `disconnect_after_s` is that of `KafkaLink`."""

    def __init__(self, watchdog: BrokerWatchdog, client_id: str = CLIENT_ID, disconnect_after_s: float = 0.0) -> None:
        self._disconnect_after_s = disconnect_after_s
        self._watchdog = watchdog
        self._client_id = client_id
        self._open: dict[Address, KafkaLink] = {}
        self._opening: dict[Address, asyncio.Lock] = {}

    def open(self, address: Address | None) -> KafkaLink | None:
        """The connection to a broker, if it is open and not stale. For any thread."""
        link = None if address is None else self._open.get(address)
        return link if link is not None and link.is_open and not link.is_stale else None

    def any_open(self) -> KafkaLink | None:
        """An open connection to any broker that has answered on it, or None. For any thread."""
        for address in list(self._open):
            if (link := self.open(address)) is not None and link.has_answered:
                return link
        return None

    async def to(self, address: Address, timeout_s: float) -> KafkaLink:
        """The connection to a broker. Raises: as `open_link`."""
        if (link := self.open(address)) is not None:
            return link
        try:
            async with asyncio.timeout(timeout_s), self._opening.setdefault(address, asyncio.Lock()):
                if (link := self.open(address)) is None:
                    if address in self._open:
                        self._open.pop(address).close()
                    link = self._open[address] = await open_link(address, self._client_id, timeout_s, self._watchdog)
                    link.disconnect_after_s = self._disconnect_after_s
                return link
        except TimeoutError:
            raise ConnectionLost(f"{address} did not answer within {timeout_s:.3g} s") from None

    async def ask(self, address: Address, api: RequestType, request: dict[str, Any], timeout_s: float) -> Any:
        """The response of a broker. Raises: as `open_link` and `KafkaLink.ask`."""
        return await (await self.to(address, timeout_s)).ask(api, request, timeout_s)

    def close(self) -> None:
        """Close all connections."""
        while self._open:
            self._open.popitem()[1].close()
