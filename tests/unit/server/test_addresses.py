"""How many connections each address has."""

import pytest

from logmq.server.refusal import Addresses


def test_an_address_is_full_at_its_limit() -> None:
    """Others are not, and one that leaves makes room."""
    addresses = Addresses(2)
    addresses.enter("10.0.0.1")
    assert not addresses.is_full("10.0.0.1")
    addresses.enter("10.0.0.1")
    assert addresses.is_full("10.0.0.1")
    assert not addresses.is_full("10.0.0.2")
    addresses.leave("10.0.0.1")
    assert not addresses.is_full("10.0.0.1")


def test_nothing_is_kept_of_who_has_gone() -> None:
    """However many addresses there were."""
    addresses = Addresses(2)
    for number in range(1000):
        addresses.enter(f"10.0.{number % 250}.{number % 7}")
        assert not addresses.is_full("10.9.9.9")
        addresses.leave(f"10.0.{number % 250}.{number % 7}")
    assert len(addresses) == 0


@pytest.mark.parametrize(
    ("one", "other", "same"),
    [
        ("2001:db8:1:2::1", "2001:db8:1:2:ffff::9", True),
        ("2001:db8:1:2::1", "2001:db8:1:3::1", False),
        ("::ffff:10.0.0.1", "10.0.0.1", True),
        ("fe80::1%eth0", "fe80::2", True),
    ],
)
def test_a_network_of_ipv6_counts_as_one(one: str, other: str, same: bool) -> None:
    """Whoever has an address of it has all of them; IPv4 in IPv6's form is IPv4."""
    addresses = Addresses(1)
    addresses.enter(one)
    assert addresses.is_full(other) is same


def test_without_a_limit_nothing_is_counted() -> None:
    """It costs nothing where nobody asked for it."""
    addresses = Addresses(None)
    addresses.enter("10.0.0.1")
    assert not addresses.is_full("10.0.0.1")
    assert len(addresses) == 0
