"""Parsing the settings `listen` and `advertise`."""

import pytest

from logmq.config import SETTINGS, ListenAddress

LISTEN = SETTINGS["listen"].kind


@pytest.mark.parametrize(
    ("text", "address"),
    [
        ("kafka://0.0.0.0:9092", ListenAddress("kafka", "0.0.0.0", 9092)),
        ("text://localhost:0", ListenAddress("text", "localhost", 0)),
        ("http://[::1]:8081", ListenAddress("http", "::1", 8081)),
        ("any://[fe80::1%eth0]:8080", ListenAddress("any", "fe80::1%eth0", 8080)),
    ],
)
def test_a_listen_address_round_trips(text: str, address: ListenAddress) -> None:
    """Protocol, host and port; an IPv6 address takes brackets in both directions."""
    assert ListenAddress.parse(text) == address
    assert str(address) == text


@pytest.mark.parametrize(
    "text",
    [
        "",
        "9092",
        "localhost:9092",
        "kafka://9092",
        "kafka://:9092",
        "kafka://localhost",
        "kafka://localhost:65536",
        "kafka://localhost:",
        "kafka://::1:9092",
        "kafka://me@localhost:1",
        "kafka://localhost:1/path",
        "amqp://localhost:5672",
        "kafka://local\x00host:1",
    ],
)
def test_a_malformed_listen_address_is_refused(text: str) -> None:
    """It may have an unknown protocol, no host or port, or trailing text."""
    with pytest.raises(ValueError):
        ListenAddress.parse(text)


def test_several_addresses_are_separated_by_commas() -> None:
    """The protocol may be written in any case; `none` and the empty tuple are the same."""
    both = (ListenAddress("kafka", "a", 1), ListenAddress("text", "::1", 2))
    assert LISTEN.parse("KAFKA://a:1, text://[::1]:2") == both
    assert LISTEN.show(both) == "kafka://a:1,text://[::1]:2"
    assert LISTEN.parse("none") == () and LISTEN.show(()) == "none"


@pytest.mark.parametrize("text", ["kafka://a:1,text://a:1", ",".join(f"any://a:{port}" for port in range(1, 18)), ","])
def test_duplicate_or_too_many_addresses_are_refused(text: str) -> None:
    with pytest.raises(ValueError):
        LISTEN.parse(text)


@pytest.mark.parametrize(("text", "address"), [("a:1", ("a", 1)), ("[::1]:9092", ("::1", 9092)), ("none", None)])
def test_an_advertised_address_round_trips(text: str, address: tuple[str, int] | None) -> None:
    """It needs a host and a port other than 0."""
    kind = SETTINGS["advertise"].kind
    assert kind.parse(text) == address and kind.show(address) == text
    for wrong in ("a", "a:0", "a:70000", "kafka://a:1", ""):
        with pytest.raises(ValueError):
            kind.parse(wrong)


def test_port_0_may_be_listed_more_than_once() -> None:
    """The system gives each address a port of its own."""
    assert len(LISTEN.parse("kafka://a:0,kafka://a:0")) == 2
