"""The answers to clients whose protocol a port does not accept, each in that protocol. Kafka has none for this."""

import json
from http import HTTPStatus

TLS_ALERT = bytes.fromhex("15 0303 0002 02 28")
"""A TLS record with an alert of two bytes: fatal, handshake_failure (RFC 8446, section 6)."""

_TLS_REQUIRED = "this port requires TLS"


def http_not_spoken(words: str, *, with_body: bool) -> bytes:
    """An HTTP response with this message."""
    return _answer("501 Not Implemented", "text/plain; charset=utf-8", f"{words}\n", with_body=with_body)


def text_not_spoken(words: str) -> bytes:
    """An error line with this message."""
    return f"ERR WRONG_PROTOCOL {words}\n".encode()


def http_needs_tls(*, with_body: bool) -> bytes:
    """A problem document. Like other servers it has status 400: 426 would promise an upgrade of this connection."""
    return _problem(400, "TLS_REQUIRED", f"T{_TLS_REQUIRED[1:]}: begin the address with https://", with_body=with_body)


def http_full(line: bytes, *, with_body: bool, is_serving: bool = True) -> bytes:
    """The problem document of a text client's error, for a client that should come again in a moment."""
    _, code, words = line.decode().strip().split(" ", 2)
    headers = "Retry-After: 5\r\n"
    if not is_serving:
        from logmq.wire.http.problems import NOT_SERVING_HEADER  # noqa: PLC0415 - a single broker does not load it

        headers += f"{NOT_SERVING_HEADER}: true\r\n"
    return _problem(503, code, f"{words[:1].upper()}{words[1:]}", headers, with_body=with_body)


def http_alive(status: str, reason: str, *, with_body: bool) -> bytes:
    """The answer to `/healthz` of a broker that refuses everything else."""
    body = json.dumps({"status": status, "reason": reason})
    return _answer("200 OK", "application/json", body, "Cache-Control: no-store\r\n", with_body=with_body)


def text_needs_tls() -> bytes:
    """An error line for a client without TLS."""
    return f"ERR TLS_REQUIRED {_TLS_REQUIRED}: openssl s_client -quiet -connect HOST:PORT, or logmqs://HOST:PORT\n".encode()


def _problem(status: int, code: str, detail: str, headers: str = "", *, with_body: bool) -> bytes:
    words = code.lower().replace("_", "-")
    problem = {
        "type": f"urn:logmq:error:{words}",
        "title": words.replace("-", " ").capitalize(),
        "status": status,
        "code": code,
        "detail": detail,
    }
    line = f"{status} {HTTPStatus(status).phrase}"
    return _answer(line, "application/problem+json", json.dumps(problem), headers, with_body=with_body)


def _answer(status: str, content_type: str, body: str, headers: str = "", *, with_body: bool) -> bytes:
    head = (
        f"HTTP/1.1 {status}\r\nContent-Type: {content_type}\r\nContent-Length: {len(body)}\r\n{headers}"
        "Connection: close\r\n\r\n"
    )
    return (head + (body if with_body else "")).encode()
