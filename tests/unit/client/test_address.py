"""Addresses as people write them."""

import pytest

from logmq.client.address import Address, parse_address
from logmq.client.tls import ClientTls


@pytest.mark.parametrize(
    ("text", "host", "port"),
    [
        ("example.com:9000", "example.com", 9000),
        ("example.com", "example.com", 8080),
        (":9000", "127.0.0.1", 9000),
        ("[::1]:9000", "::1", 9000),
        ("[::1]", "::1", 8080),
        ("::1", "::1", 8080),
        ("fe80::1%eth0", "fe80::1%eth0", 8080),
        ("2001:db8:0:0:0:0:0:1:9000", "2001:db8:0:0:0:0:0:1", 9000),
        ("::1:54321", "::1", 54321),
        ("9341", "127.0.0.1", 9341),
        ("localhost:9000/", "localhost", 9000),
        (" localhost:9000\n", "localhost", 9000),
        ("http://localhost:9000/", "localhost", 9000),
        ("http://localhost:9000", "localhost", 9000),
    ],
)
def test_an_address_is_a_host_a_port_or_both(text: str, host: str, port: int) -> None:
    """What is left out is 127.0.0.1 and 8080; IPv6 takes brackets when a port follows."""
    assert parse_address(text) == Address(host, port)


@pytest.mark.parametrize(
    "text",
    ["", "a:b", "a:0", "a:65536", "a:-1", "[::1", "[::1]9000", "a b:1", "a:9" + "9" * 99, "a:²", "0", "70000", "5:80",
     "[a]:1", "a/b:1", ":::1", "a:1:b", "http://a:1/topics", "tcp://a:1"],
)  # fmt: skip
def test_anything_else_is_refused_with_an_example(text: str) -> None:
    """The error shows how an address is written."""
    with pytest.raises(ValueError, match=r"is not an address: write host:port, such as 127\.0\.0\.1:8080"):
        parse_address(text)


@pytest.mark.parametrize(
    ("text", "host", "tls"),
    [
        ("logmqs://example.com", "example.com", ClientTls()),
        ("logmqs://[::1]:8080?ca=ca.pem", "::1", ClientTls(ca="ca.pem")),
        ("logmqs://a/?ca=/a%26b.pem&cert=me.pem&key=k=1.pem", "a", ClientTls("/a&b.pem", "me.pem", "k=1.pem")),
        ("logmqs://a:8080?verify=no", "a", ClientTls(verify=False)),
        ("logmq://a", "a", None),
        ("https://a:8080/", "a", ClientTls()),
    ],
)
def test_logmqs_scheme_selects_tls(text: str, host: str, tls: ClientTls | None) -> None:
    """Options after the address say how to verify the broker, and which client certificate to present."""
    assert parse_address(text) == Address(host, 8080, tls)


@pytest.mark.parametrize(
    "text",
    ["logmqs://", "logmqs://a?ca", "logmqs://a?ca=", "logmqs://a?x=1", "logmqs://a?verify=maybe", "logmqs://a?key=k",
     "logmqs://a?ca=1&ca=2", "https://a", "a?ca=x"],
)  # fmt: skip
def test_options_that_do_not_exist_are_refused(text: str) -> None:
    """A mistake must not become a connection without TLS, or without a check."""
    with pytest.raises(ValueError, match="is not an address"):
        parse_address(text)


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("::1:8080", r"write \[::1\]:8080 for port 8080, or \[::1:8080\]"),
        ("a:1,b:2", "name one, since any broker of a cluster answers"),
        ("a,b", "name one"),
        ("http://localhost", "name the port"),
    ],
)
def test_ambiguous_address_is_refused(text: str, words: str) -> None:
    """The error shows how to write either meaning."""
    with pytest.raises(ValueError, match=words):
        parse_address(text)


@pytest.mark.parametrize("text", ["example.com:9000", "[::1]:9000", "logmqs://[::1]:9000"])
def test_printed_address_can_be_parsed_again(text: str) -> None:
    assert str(parse_address(text)) == text


def test_the_url_of_a_console_behind_a_proxy_gets_advice() -> None:
    with pytest.raises(ValueError, match="wss://host/path behind a proxy"):
        parse_address("https://example.com/logmq/")
