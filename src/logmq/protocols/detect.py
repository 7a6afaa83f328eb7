"""Detects a client's protocol from its first bytes: once, from eight of them at most.

    16                  TLS: a handshake record
    f5 LMQ              another broker of the cluster (peers/)
    00 to 07            Kafka: the size of the first request, four bytes, below 128 MiB
    GET , POST , ...    HTTP: a method and a space (HTTP/2 begins with PRI)
    anything else       text

No text command has the name of an HTTP method, so the first word always decides. A client that sends too little to tell
is assumed after a while to be a person with `nc`. One that sends nothing is left alone, since browsers open connections
before they need them.
"""

import asyncio
from collections.abc import Callable, Mapping
from enum import StrEnum
from typing import cast

from logmq.diagnostics.log_relay import logger
from logmq.peers import MAGIC
from logmq.protocols import refusals
from logmq.protocols.client_identity import client_name

_log = logger(__name__)


class WireProtocol(StrEnum):
    """The protocols that can arrive at the port."""

    TLS = "TLS"
    KAFKA = "Kafka"
    HTTP = "HTTP"
    TEXT = "text"
    BROKER = "brokers"


TLS_FIRST_BYTE = b"\x16"
"""The type of a TLS record with a part of a handshake (RFC 8446, section 5.1)."""
_KAFKA_FIRST_END = 0x08
_METHODS = tuple(
    method + b" "
    for method in (
        b"GET", b"HEAD", b"POST", b"PUT", b"DELETE", b"OPTIONS", b"PATCH", b"CONNECT", b"TRACE", b"PRI",
    )
)  # fmt: skip
_STARTS: Mapping[bytes, WireProtocol] = {
    TLS_FIRST_BYTE: WireProtocol.TLS,
    **dict.fromkeys(_METHODS, WireProtocol.HTTP),
    MAGIC: WireProtocol.BROKER,
}
PREFIX_SIZE_MAX = max(map(len, _STARTS))
"""The number of bytes that always decides."""


def detect(prefix: bytes) -> WireProtocol | None:
    """The protocol of a client that begins with `prefix`; None if more bytes are needed."""
    if not prefix:
        return None
    if prefix[0] < _KAFKA_FIRST_END:
        return WireProtocol.KAFKA
    for start, wire in _STARTS.items():
        if prefix.startswith(start):
            return wire
    if len(prefix) < PREFIX_SIZE_MAX and any(start.startswith(prefix) for start in _STARTS):
        return None
    return WireProtocol.TEXT


class Detector(asyncio.Protocol):
    """Waits for a client's first bytes, and passes the transport on to the protocol that they belong to.

    A client whose protocol has no factory is refused in its own protocol, and so is one without TLS if `requires_tls`.
    `timeout_s` after the first byte the client is assumed to use text. A client that sends nothing for `silence_s` is
    dropped (0: never). `on_end` is called once, when the transport has been passed on or lost.
    """

    __slots__ = (
        "_address", "_factories", "_is_closed", "_loop", "_on_end", "_prefix", "_requires_tls", "_silence_s",
        "_timeout_s", "_timer", "_transport",
    )  # fmt: skip

    def __init__(
        self,
        factories: Mapping[WireProtocol, Callable[[], asyncio.Protocol]],
        *,
        loop: asyncio.AbstractEventLoop,
        timeout_s: float,
        silence_s: float = 0,
        on_end: Callable[[Detector], None] | None = None,
        requires_tls: bool = False,
        address: str = "",
    ) -> None:
        """`address` is the client's, for log lines that are written after it has disconnected."""
        self._address = address
        self._factories = factories
        self._requires_tls = requires_tls
        self._loop = loop
        self._timeout_s = timeout_s
        self._silence_s = silence_s
        self._on_end = on_end
        self._prefix = b""
        self._is_closed = False
        self._transport: asyncio.Transport | None = None
        self._timer: asyncio.TimerHandle | None = None

    @property
    def has_received(self) -> bool:
        """Whether bytes have arrived, so that another protocol may have the transport by now."""
        return bool(self._prefix)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Start to wait for the first bytes."""
        self._transport = cast(asyncio.Transport, transport)
        if self._is_closed:
            transport.close()
        elif self._silence_s:
            self._timer = self._loop.call_later(self._silence_s, self.close)

    def data_received(self, data: bytes) -> None:
        """Decide if the bytes so far suffice."""
        if not self._prefix:
            self._stop_timer()
            self._timer = self._loop.call_later(self._timeout_s, self._decide, WireProtocol.TEXT)
        self._prefix += data
        wire = detect(self._prefix[:PREFIX_SIZE_MAX])
        if wire is not None:
            self._decide(wire)

    def eof_received(self) -> bool:
        """Treat what has come as text, since no more will. Returns whether the transport stays open."""
        if not self._prefix:
            return False
        protocol = self._decide(WireProtocol.TEXT)
        return protocol is not None and bool(protocol.eof_received())

    def connection_lost(self, exc: Exception | None) -> None:
        """Clean up after a client that has disconnected before its protocol was known."""
        self._end()

    def close(self) -> None:
        """Drop the client, which has no request in progress yet, and may get its transport only later."""
        self._is_closed = True
        if self._transport is not None:
            self._transport.close()

    def _end(self) -> None:
        self._transport = None
        self._stop_timer()
        on_end = self._on_end
        self._on_end = None
        if on_end is not None:
            on_end(self)

    def _stop_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _decide(self, wire: WireProtocol) -> asyncio.Protocol | None:
        """Pass the transport on, or refuse the client; returns the protocol that has the transport now."""
        transport = self._transport
        if transport is None or transport.is_closing():
            return None
        if self._requires_tls and transport.get_extra_info("sslcontext") is None:
            self._refuse_plaintext(transport, wire)
            return None
        factory = self._factories.get(wire)
        if factory is None:
            self._refuse(transport, wire)
            return None
        self._end()
        protocol = factory()
        transport.set_protocol(protocol)
        if isinstance(protocol, asyncio.BufferedProtocol):
            # A transport chooses its read buffer when it begins to read.
            transport.pause_reading()
            transport.resume_reading()
        protocol.connection_made(transport)
        if self._prefix:
            protocol.data_received(self._prefix)
        return protocol

    def _refuse(self, transport: asyncio.Transport, wire: WireProtocol) -> None:
        reason = (
            "TLS is not enabled on this port"
            if wire is WireProtocol.TLS
            else "its protocol is not enabled on this port"
        )
        _log.info(f"refused a client: {reason}", extra=self._facts(transport, wire))
        spoken = [each for each in self._factories if each is not WireProtocol.BROKER]
        words = f"this port speaks {' and '.join(spoken)}, not {wire}"
        if wire is WireProtocol.HTTP:
            transport.write(refusals.http_not_spoken(words, with_body=not self._prefix.startswith(b"HEAD ")))
        elif wire is WireProtocol.TEXT:
            transport.write(refusals.text_not_spoken(words))
        elif wire is WireProtocol.TLS:
            transport.write(refusals.TLS_ALERT)
        transport.close()

    def _facts(self, transport: asyncio.Transport, wire: WireProtocol) -> dict[str, str]:
        return {"wire": str(wire), "peer": client_name(transport.get_extra_info("peername"), self._address)}

    def _refuse_plaintext(self, transport: asyncio.Transport, wire: WireProtocol) -> None:
        _log.info("refused a client: it connected without TLS, which is required", extra=self._facts(transport, wire))
        if wire is WireProtocol.HTTP:
            transport.write(refusals.http_needs_tls(with_body=not self._prefix.startswith(b"HEAD ")))
        elif wire is WireProtocol.TEXT:
            transport.write(refusals.text_needs_tls())
        transport.close()
