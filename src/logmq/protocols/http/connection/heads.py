"""Checks the head of a request beyond its syntax, which the parser has checked. Pure functions on bytes."""

import re
from collections.abc import Sequence

from logmq.protocols.http.problems import MalformedRequest, NotImplementedHere, WrongVersion

type Headers = Sequence[tuple[bytes, bytes]]
"""Names in lower case and values."""

_ABSOLUTE = re.compile(rb"https?://([^/?#]*)", re.IGNORECASE)
_HOST = re.compile(rb"(?:\[[0-9A-Fa-f:.]+\]|[^\s:/?#@\[\]\\,]*)(?::[0-9]{0,5})?")


def check_head(method: bytes, version: str, target: bytes, headers: Headers) -> None:
    """Check the version, the method, the target, and the headers Host and Transfer-Encoding of a request.

    Raises: RequestProblem: two servers could understand the request differently, or this one cannot at all.
    """
    if version not in {"1.0", "1.1"}:
        raise WrongVersion(f"HTTP/{version} is not supported; use HTTP/1.1")
    if method == b"CONNECT":
        raise NotImplementedHere("this is a broker, not a proxy: CONNECT is not supported")
    if not target.startswith(b"/") and target != b"*" and authority_of(target) is None:
        raise MalformedRequest("the target of the request is not a path; it must begin with a slash")
    _check_encoding(version, _values(headers, b"transfer-encoding"))
    hosts = _values(headers, b"host")
    if len(hosts) > 1 or (not hosts and version == "1.1"):
        raise MalformedRequest("the request must have exactly one Host header (RFC 9112, 3.2)")
    for host in (*hosts, authority_of(target) or b""):
        if _HOST.fullmatch(host) is None:
            raise MalformedRequest("the Host header is not a host name with an optional port")


def _check_encoding(version: str, encodings: Sequence[bytes]) -> None:
    if not encodings:
        return
    if version == "1.0":
        raise MalformedRequest("HTTP/1.0 has no Transfer-Encoding")
    if [each.strip().lower() for each in encodings] != [b"chunked"]:
        raise NotImplementedHere("the only supported Transfer-Encoding is chunked")


def authority_of(target: bytes) -> bytes | None:
    """Host and port of a target that is a whole URL, as sent to proxies."""
    match = _ABSOLUTE.match(target)
    return None if match is None else match[1]


def has_body(headers: Headers) -> bool:
    """Whether a body follows the head."""
    lengths = _values(headers, b"content-length")
    return bool(_values(headers, b"transfer-encoding")) or any(length.strip(b"0") for length in lengths)


def without_upgrade(method: bytes, target: bytes, version: str, headers: Headers) -> bytes:
    """Write the head of a request again, without the headers that ask for another protocol."""
    lines = [b" ".join((method, target, b"HTTP/" + version.encode()))]
    for name, value in headers:
        if name == b"connection":
            kept = [
                token for token in value.split(b",") if token.strip().lower() not in {b"upgrade", b"http2-settings"}
            ]
            lines.append(b"connection: " + b",".join(kept))
        elif name not in {b"upgrade", b"http2-settings"}:
            lines.append(name + b": " + value)
    return b"\r\n".join(lines) + b"\r\n\r\n"


def _values(headers: Headers, header_name: bytes) -> list[bytes]:
    return [value for name, value in headers if name == header_name]
