"""The client's end of a tunnel (`wire/tunnel.py`), on an event loop or on a plain socket.

Nothing of the inner connection is sent before a broker has accepted the handshake. So whatever a router answers
instead, no request has been carried out, and the caller may try again.
"""

import asyncio
import ssl
from contextlib import suppress
from http import HTTPStatus
from typing import Any, cast
from urllib.parse import urlencode

import msgspec
from websockets.client import ClientProtocol
from websockets.http11 import Response
from websockets.protocol import State
from websockets.uri import WebSocketURI

from logmq.client.address import Address, Router
from logmq.client.errors import NoBrokerBehindRouter, ServerError
from logmq.client.tls import explain
from logmq.limits import TUNNEL_HEARTBEAT_S, TUNNEL_MESSAGE_SIZE_MAX
from logmq.model import Octets
from logmq.wire.http.decoding import decode_answer
from logmq.wire.http.problems import Problem
from logmq.wire.tunnel import BROKER_PARAMETER, NO_LOG, PATH, Framing, Tunnel, raise_foreign

_PASSING = (HTTPStatus.NOT_FOUND, HTTPStatus.REQUEST_TIMEOUT, HTTPStatus.TOO_MANY_REQUESTS)
"""Besides 5xx, a router's answers that may end by themselves. Some say 404 while they have no container."""
_UNKNOWN_PATH = (HTTPStatus.UNAUTHORIZED, HTTPStatus.NOT_FOUND)
"""A broker's answers if it has no tunnels, or has not been asked for a WebSocket."""
_REMEDY = "start the broker with --websocket-tunnel, and let the router pass on the headers Upgrade and Connection"


class _Handshake:
    """Asks for a tunnel, and judges the answer. It does no I/O."""

    def __init__(self, address: Address) -> None:
        router = address.router
        assert router is not None
        wants_any = (address.host, address.port) == address.endpoint
        query = "" if wants_any else urlencode({BROKER_PARAMETER: f"{address.host}:{address.port}"})
        host = router.host.encode("idna").decode()
        uri = WebSocketURI(address.tls is not None, host, router.port, router.prefix + PATH, query)
        self._address = address
        self._router = router
        self._websocket = ClientProtocol(uri, max_size=TUNNEL_MESSAGE_SIZE_MAX, logger=NO_LOG)

    def request(self) -> bytes:
        request = self._websocket.connect()
        request.headers["User-Agent"] = "logmq-python"  # firewalls often refuse requests without one
        self._websocket.send_request(request)
        return b"".join(self._websocket.data_to_send())

    def receive(self, data: bytes) -> Framing | None:
        """Take a part of the answer, or `b""` at its end. Returns None if more is needed.

        Raises: NoBrokerBehindRouter; ServerError: another attempt would be refused too.
        """
        websocket = self._websocket
        if data:
            websocket.receive_data(data)
        else:
            websocket.receive_eof()
        events = websocket.events_received()

        if (error := websocket.handshake_exc) is not None:
            raise_foreign(error.__cause__ or error)
            if events:
                raise self._refusal(cast(Response, events[0]))
            raise NoBrokerBehindRouter("the WebSocket handshake got no valid answer")
        if websocket.state is State.CONNECTING:
            return None
        self._router.has_led_to_broker = True
        return Framing(websocket)

    def _refusal(self, response: Response) -> Exception:
        status = response.status_code
        is_passing = status >= HTTPStatus.INTERNAL_SERVER_ERROR or self._router.has_led_to_broker
        code = "WRONG_PROTOCOL"
        if (problem := _problem_in(response)) is None:
            is_passing |= status in _PASSING
            reason = f"the router answers {status} {response.reason_phrase}"
        elif status in _UNKNOWN_PATH:
            reason = _REMEDY
        else:
            code = problem.code
            reason = problem.detail[:1].lower() + problem.detail[1:]

        if is_passing:
            return NoBrokerBehindRouter(reason)
        return ServerError(code, f"{self._address} refuses the WebSocket: {reason}")


def _problem_in(response: Response) -> Problem | None:
    """The broker's explanation; None if the response is not a broker's."""
    with suppress(msgspec.DecodeError, UnicodeError):
        problem = decode_answer(bytes(response.body or b""), Problem)
        if problem.code and problem.detail:
            return problem
    return None


async def open_tunnel(address: Address, inner: asyncio.Protocol, tls: ssl.SSLContext | None) -> asyncio.Transport:
    """Connect a protocol through the router of `address`. Raises: OSError, ServerError."""
    router = address.router
    assert router is not None
    opening = _Opening(_Handshake(address), inner)
    try:
        await _connect(router, opening, tls)
        return await opening.tunnel
    except BaseException as error:
        opening.abandon()
        if isinstance(error, ssl.SSLError) and router.has_led_to_broker:  # as while it shows a default certificate
            raise NoBrokerBehindRouter(explain(error)) from error
        raise


async def _connect(router: Router, protocol: asyncio.Protocol, tls: ssl.SSLContext | None) -> None:
    loop = asyncio.get_running_loop()
    if router.uses_proxy:
        from logmq.client.proxy import proxy_for  # noqa: PLC0415 - urllib is slow to import

        if (proxy := proxy_for(router)) is not None:
            assert tls is not None  # only wss:// has the option
            await proxy.connect(protocol, tls)
            return
    await loop.create_connection(lambda: protocol, router.host, router.port, ssl=tls)


class _Opening(asyncio.Protocol):
    """A connection during its handshake."""

    def __init__(self, handshake: _Handshake, inner: asyncio.Protocol) -> None:
        self._handshake = handshake
        self._inner = inner
        self._transport: asyncio.Transport | None = None
        self.tunnel: asyncio.Future[Tunnel] = asyncio.get_running_loop().create_future()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self._transport.write(self._handshake.request())

    def data_received(self, data: bytes) -> None:
        if self.tunnel.done() or self._transport is None:
            return
        try:
            framing = self._handshake.receive(data)
        except Exception as error:
            self.tunnel.set_exception(error)
            return
        if framing is not None:
            tunnel = _ClientTunnel(framing, self._inner)
            self._transport.set_protocol(tunnel)
            tunnel.connection_made(self._transport)
            self.tunnel.set_result(tunnel)

    def connection_lost(self, exc: Exception | None) -> None:
        if isinstance(exc, ssl.SSLError) and not self.tunnel.done():  # as when our certificate is refused
            self.tunnel.set_exception(exc)
        self.data_received(b"")

    def abandon(self) -> None:
        self.tunnel.cancel()
        if self._transport is not None:
            self._transport.abort()


class _ClientTunnel(Tunnel):
    """Sends heartbeats, which show the router and the broker that the client is still there."""

    _timer: asyncio.TimerHandle

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._set_timer()
        super().connection_made(transport)

    def connection_lost(self, exc: Exception | None) -> None:
        self._timer.cancel()
        super().connection_lost(exc)

    def _set_timer(self) -> None:
        self._timer = asyncio.get_running_loop().call_later(TUNNEL_HEARTBEAT_S, self._beat)

    def _beat(self) -> None:
        self._set_timer()
        self._send(self._framing.heartbeat())


class TunnelSocket:
    """A tunnel with the methods of a socket, which may or may not block. It sends no heartbeats."""

    def __init__(self, outer: Any, address: Address) -> None:
        """Make the handshake on a connected socket that blocks. Raises: OSError, ServerError."""
        handshake = _Handshake(address)
        outer.sendall(handshake.request())
        framing = None
        while framing is None:
            framing = handshake.receive(outer.recv(TUNNEL_MESSAGE_SIZE_MAX))

        self._framing = framing
        self._outer = outer
        self._unsent: Octets = b""
        self.fileno = outer.fileno
        self.close = outer.close
        self.setsockopt = outer.setsockopt
        self.setblocking = outer.setblocking

    def send(self, data: Octets) -> int:
        """Send all of the data. If that would block, it raises, and has to be called with the same data, as for TLS."""
        self._unsent = self._unsent or self._framing.encode(data)
        while (size := self._outer.send(self._unsent)) < len(self._unsent):
            self._unsent = memoryview(self._unsent)[size:]
        self._unsent = b""
        return len(data)

    sendall = send

    def recv(self, size: int) -> bytes:
        """Some bytes, up to a frame more than `size`; none at the end of the connection."""
        while not self._framing.has_ended and (data := self._outer.recv(size)):
            if payload := self._framing.decode(data):
                return payload
        return b""
