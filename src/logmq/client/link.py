"""One TCP connection to a broker: sends bytes, passes replies to waiting exchanges, and controls flow both ways."""

import asyncio
from collections import deque
from functools import partial
from math import inf
from typing import cast

from logmq.client.address import Address
from logmq.client.connecting import reached
from logmq.client.errors import ClientError, ConnectionLost, ProtocolViolation, ServerError, older_broker
from logmq.client.exchanges import Exchange, Single, unexpected
from logmq.client.probe import probe
from logmq.client.replies import Failure, Goodbye, Ok, Reply, ReplyParser
from logmq.client.transport import open_transport
from logmq.runtime.background import shielded
from logmq.runtime.clock import monotonic
from logmq.runtime.liveness import Wait, Watchdog
from logmq.wire.protocol import MISMATCH_CODE, PROTOCOL

_OUTGOING_SIZE_MAX = 1024 * 1024
"""Bytes that may wait to be sent before `drain` blocks: enough to keep the pipe full while the loop is busy."""
_GREETING = b"PROTOCOL %d\n" % PROTOCOL
"""Goes out together with the first request, so it costs no round trip."""


class TextLink(asyncio.Protocol):
    """The thin layer between asyncio and the pure code; `Connection` is its public interface."""

    def __init__(self, address: Address) -> None:
        self._address = address
        self._parser = ReplyParser()
        self._exchanges: deque[Exchange] = deque()
        self._transport: asyncio.Transport | None = None
        self._lost: ClientError | None = None
        self._last_words = ""
        self._has_greeted = False
        self._awaits_welcome = False
        self._refusal: ServerError | None = None
        """The answer to the greeting, while it is the only reply. A broker that refuses a connection then closes it."""
        self._writable = asyncio.Event()
        self._closed = asyncio.get_running_loop().create_future()
        self._watchdog = Watchdog(probe)
        self._wait = Wait(address, 0, inf, self._lose, hold_s=inf, is_last_chance=True)
        """Watched while there are exchanges."""

    def send[E: Exchange](self, request: bytes, exchange: E) -> E:
        """Send a request; its replies go to `exchange`. Raises: the error that has ended the connection."""
        if self._lost is not None:
            raise self._lost
        assert self._transport is not None
        if not self._exchanges:
            self._wait.since_s = monotonic()
            self._watchdog.watch(self._wait)
        self._exchanges.append(exchange)
        if not self._has_greeted:
            request = _GREETING + request
            self._has_greeted = True
            self._awaits_welcome = True
        self._transport.write(request)
        return exchange

    async def drain(self) -> None:
        """Wait until the send buffer has drained. Raises: ConnectionLost, ProtocolViolation."""
        await self._writable.wait()
        if self._lost is not None:
            raise self._lost

    def resume(self) -> None:
        """Resume reading if the exchange that paused it is no longer full."""
        if self._transport is not None and not (self._exchanges and self._exchanges[0].full):
            self._transport.resume_reading()

    async def close(self) -> None:
        """Close the connection and wait until it is closed; requests in flight get ConnectionLost."""
        self._end(ConnectionLost("the connection was closed by this program"))
        await self._watchdog.close()
        await shielded(self._closed)

    # -- asyncio.Protocol ----------------------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Called by the loop, once."""
        self._transport = cast(asyncio.Transport, transport)
        self._transport.set_write_buffer_limits(high=_OUTGOING_SIZE_MAX)
        self._wait.socket = transport.get_extra_info("socket")
        self._writable.set()

    def data_received(self, data: bytes) -> None:
        """Called by the loop for each chunk."""
        try:
            self._dispatch(data)
        except ClientError as error:
            self._end(error)

    def pause_writing(self) -> None:
        """Called by the loop when the broker does not keep up."""
        self._writable.clear()

    def resume_writing(self) -> None:
        """Called by the loop when the broker keeps up again."""
        self._writable.set()

    def connection_lost(self, exc: Exception | None) -> None:
        """Called by the loop, once."""
        if self._refusal is not None:
            self._end(self._refusal)
        self._lose(self._last_words or (str(exc) if exc else "the broker closed it"))
        if not self._closed.done():
            self._closed.set_result(None)

    # -- inside --------------------------------------------------------------------------------------------------

    def _dispatch(self, data: bytes) -> None:
        replies = self._parser.feed(data)
        position = 0
        if self._awaits_welcome and replies:
            self._check_welcome(replies[0])
            position = 1

        while position < len(replies):
            self._refusal = None
            if not self._exchanges:
                self._listen(replies[position])
                position += 1
                continue
            exchange = self._exchanges[0]
            position = exchange.take(replies, position)
            if exchange.finished:
                self._exchanges.popleft()
        if not self._exchanges:
            self._watchdog.forget(self._wait)
        elif self._exchanges[0].full:
            assert self._transport is not None
            self._transport.pause_reading()

    def _check_welcome(self, reply: Reply) -> None:
        """Handle the answer to the greeting. Raises: ServerError: the protocol numbers differ; ProtocolViolation."""
        self._awaits_welcome = False
        if isinstance(reply, Ok):
            return
        if not isinstance(reply, Failure):
            raise unexpected(reply)

        if reply.code == "UNKNOWN_COMMAND":
            raise older_broker(self._address)
        if reply.code == MISMATCH_CODE:
            raise ServerError(*reply)
        self._refusal = ServerError(*reply)

    def _listen(self, reply: object) -> None:
        """Handle an unsolicited reply, which explains why the broker is about to close the connection."""
        if isinstance(reply, Failure):
            self._last_words = f"{reply.reason} ({reply.code})"
        elif not isinstance(reply, Goodbye):
            raise ProtocolViolation(f"{type(reply).__name__} arrived without a request")

    def _lose(self, reason: str) -> None:
        under_way = "; whether requests under way were carried out is unknown" if self._exchanges else ""
        self._end(ConnectionLost(f"the connection to {self._address} is lost: {reason}{under_way}"))

    def _end(self, error: ClientError) -> None:
        self._watchdog.forget(self._wait)
        if self._lost is None:
            self._lost = error
            self._writable.set()  # wakes callers waiting in drain()
            while self._exchanges:
                self._exchanges.popleft().fail(error)
        if self._transport is not None:
            self._transport.abort()


async def open_link(address: Address, timeout_s: float) -> TextLink:
    """Connect to a broker, and log in if `address` has a login.

    Raises:
        ValueError: the password is empty or unprintable.
        ServerError: the broker does not know the user, or the password is wrong.
        CannotConnect: nothing listens there, the name is unknown, its certificate is not accepted, a file of
            `address.tls` cannot be used, or `timeout_s` passed.
    """
    login = None if address.login is None else address.login.request()
    connect = partial(open_transport, address, partial(TextLink, address))
    _, link = await reached(address, timeout_s, connect, is_only_attempt=True)
    if login is not None:
        try:
            reply = await link.send(login, Single()).future
            if not isinstance(reply, Ok):
                raise unexpected(reply)
        except BaseException:
            await link.close()
            raise
    return link
