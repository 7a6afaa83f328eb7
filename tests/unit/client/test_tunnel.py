"""Addresses of routers, and what a client makes of their answers."""

import socket
from dataclasses import replace

import pytest
from tests.support.certificates import Authority
from websockets.protocol import Protocol, Side

from logmq.client.address import Login, Router, parse_address
from logmq.client.errors import NoBrokerBehindRouter, ServerError
from logmq.client.tls import ClientTls
from logmq.client.tunnel import TunnelSocket
from logmq.protocols.refusals import http_full, http_needs_tls
from logmq.wire.tunnel import NO_LOG, Framing


@pytest.mark.parametrize(
    ("text", "router"),
    [
        ("wss://mq.example", Router("mq.example", 443)),
        ("ws://mq.example", Router("mq.example", 80)),
        ("ws://[::1]:443/a/b", Router("::1", 443, "/a/b")),
    ],
)
def test_a_url_names_a_router(text, router):
    address = parse_address(text)
    assert (address.router, str(address)) == (router, text)
    assert str(replace(address, host="b", port=1)) == f"b:1 behind {text}"


def test_a_url_may_have_a_login_and_tls_options():
    address = parse_address("wss://ada:a%40/b@mq.example/?ca=/etc/ca.pem")
    assert (address.login, address.tls) == (Login("ada", "a@/b"), ClientTls("/etc/ca.pem"))
    assert str(address) == "wss://mq.example"


@pytest.mark.parametrize("rest", ["", "h?ca=file", "h/a b", "h/a\r\nb", "h:0", "h//a"])
def test_a_bad_url_is_refused_without_its_password(rest):
    with pytest.raises(ValueError, match=r"'ws://\.\.\.@.* is not an address"):
        parse_address(f"ws://ada:secret@{rest}")


@pytest.mark.parametrize(
    ("answer", "kind", "words"),
    [
        (b"", NoBrokerBehindRouter, "no valid answer"),
        (b"\x00\xff nonsense\r\n", NoBrokerBehindRouter, "no valid answer"),
        (b"HTTP/1.1 522 Timeout\r\n\r\n\xff", NoBrokerBehindRouter, "522 Timeout"),
        (b'HTTP/1.1 502 Bad Gateway\r\n\r\n{"status": "error", "code": 502}', NoBrokerBehindRouter, "502"),
        (http_full(b"ERR TRY_AGAIN it stands by", with_body=True), NoBrokerBehindRouter, "it stands by"),
        (http_needs_tls(with_body=True), ServerError, "TLS_REQUIRED"),
        (b"HTTP/1.1 200 OK\r\n\r\n[]", ServerError, "200 OK"),
        (b"HTTP/1.1 301 Moved\r\n\r\n", ServerError, "301 Moved"),
        (b"HTTP/1.1 101 Without Proof\r\n\r\n", ServerError, "101"),
    ],
)
def test_only_a_passing_refusal_is_retried(answer, kind, words):
    client, router = socket.socketpair()
    with client, router:
        router.sendall(answer)
        router.shutdown(socket.SHUT_WR)
        with pytest.raises(kind, match=words):
            TunnelSocket(client, parse_address("ws://router"))


def test_an_error_from_a_signal_handler_is_not_swallowed_by_the_parser():
    class Interrupted(Protocol):
        def recv_frame(self, frame):
            raise TimeoutError("the program's deadline")

    frames = Framing(Protocol(Side.SERVER)).encode(b"answer")
    with pytest.raises(TimeoutError):
        Framing(Interrupted(Side.CLIENT, logger=NO_LOG)).decode(frames)


def test_the_systems_authorities_are_read_again_only_if_they_change(tmp_path, monkeypatch):
    file = Authority(tmp_path).file
    monkeypatch.setenv("SSL_CERT_FILE", str(file))
    assert ClientTls().context() is ClientTls().context()
    file.write_text(file.read_text() + Authority(tmp_path, "other").file.read_text())
    assert len(ClientTls().context().get_ca_certs()) == 2
