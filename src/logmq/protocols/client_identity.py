"""What a connection shows of its two ends: the client's address and certificate, and the broker's address."""

import asyncio
from collections.abc import Mapping
from typing import Any

from logmq.security.security import Security
from logmq.security.session import Session
from logmq.wire.addresses import plain_address

_SHORT_NAMES: Mapping[str, str] = {
    "commonName": "CN",
    "localityName": "L",
    "stateOrProvinceName": "ST",
    "organizationName": "O",
    "organizationalUnitName": "OU",
    "countryName": "C",
    "streetAddress": "STREET",
    "domainComponent": "DC",
    "userId": "UID",
}
"""The names that RFC 4514 abbreviates."""
_IPV4_MAPPED = "::ffff:"


def session_of(transport: asyncio.BaseTransport, security: Security, protocol: str) -> Session:
    """The session for a new connection."""
    peer = transport.get_extra_info("peername")
    session = security.session(protocol, str(peer[0]) if peer else "", principal_of(transport))
    session.client_address = transport.get_extra_info("client_address") or session.address
    return session


def own_address(sockname: Any) -> tuple[str, int]:
    """The host and port at which a client reached the broker, from the `sockname` of its connection.

    A socket for IPv6 that also takes IPv4 has `::ffff:127.0.0.1`, which no certificate names.
    """
    host, port = sockname[:2]
    return (plain_address(host) if host.startswith(_IPV4_MAPPED) else host), port


def client_name(peername: Any, address: str = "") -> str:
    """The name of a client in log lines: host and port from its `peername`, or `address` if it has disconnected."""
    if not peername:
        return address or "unknown"
    host, port = peername[:2]
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def principal_of(transport: asyncio.BaseTransport) -> str | None:
    """The subject of the client's certificate, which the broker has verified; None without one.

    The format is Kafka's (RFC 4514, most specific part first): `CN=billing,O=Example`.
    """
    certificate = transport.get_extra_info("peercert")
    if certificate:
        return distinguished_name(certificate["subject"])
    return None


def distinguished_name(subject: Any) -> str:
    """Format a subject from `ssl.SSLSocket.getpeercert` as in RFC 4514."""
    parts = ["+".join(f"{_SHORT_NAMES.get(name, name)}={_escaped(value)}" for name, value in part) for part in subject]
    return ",".join(reversed(parts))


def _escaped(value: str) -> str:
    text = "".join(f"\\{character}" if character in '\\"+,;<>' else character for character in value)
    text = text.replace("\0", "\\00")
    if text[:1] in ("#", " "):
        text = "\\" + text
    if text.endswith(" ") and len(value) > 1:
        text = text[:-1] + "\\ "
    return text
