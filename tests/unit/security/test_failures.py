"""How often logins may fail."""

import pytest
from tests.support.clocks import MovedClock

from logmq.limits import LOGIN_FAILURES_OF_ADDRESS, LOGIN_FAILURES_OF_USER, LOGIN_PLACES_MAX, USER_NAME_SIZE_MAX
from logmq.security.failures import Failures, network_of


def failing(clock: MovedClock) -> Failures:
    """Failures after as many from one address as it may have."""
    failures = Failures(clock)
    for number in range(LOGIN_FAILURES_OF_ADDRESS):
        assert failures.allow(f"user-{number}", "10.0.0.1")
        failures.failed(f"user-{number}", "10.0.0.1")
    return failures


def test_an_address_is_throttled_after_repeated_failures() -> None:
    """Whatever user it names; another address is not concerned, and time fills the bucket again."""
    clock = MovedClock(1_000)
    failures = failing(clock)
    assert not failures.allow("alice", "10.0.0.1")
    assert failures.allow("alice", "10.0.0.2")
    clock.ms += 1_000
    assert failures.allow("alice", "10.0.0.1")
    failures.failed("alice", "10.0.0.1")
    assert not failures.allow("alice", "10.0.0.1")


def test_failures_for_one_user_are_limited_across_addresses() -> None:
    """Many addresses together have as many attempts as that; other users are not concerned."""
    failures = Failures(MovedClock(1_000))
    for number in range(LOGIN_FAILURES_OF_USER):
        failures.failed("alice", f"10.0.{number}.1")
    assert not failures.allow("alice", "10.1.0.1")
    assert failures.allow("bob", "10.1.0.1")


def test_password_guessing_does_not_lock_others_out() -> None:
    """Where a user has logged in before only its own failures there count; they count, too."""
    failures = Failures(MovedClock(1_000))
    failures.succeeded("alice", "10.9.9.9")
    for number in range(LOGIN_FAILURES_OF_USER):
        failures.failed("alice", f"10.0.{number}.1")
    for number in range(LOGIN_FAILURES_OF_ADDRESS):
        failures.failed(f"user-{number}", "10.9.9.9")
    assert failures.allow("alice", "10.9.9.9")
    for _ in range(LOGIN_FAILURES_OF_ADDRESS):
        failures.failed("alice", "10.9.9.9")
    assert not failures.allow("alice", "10.9.9.9")


def test_memory_is_bounded() -> None:
    """A million names and addresses take no more than so many places."""
    failures = Failures(MovedClock(1_000))
    for number in range(LOGIN_PLACES_MAX + 100):
        failures.failed(f"user-{number}", f"address-{number}")
        failures.succeeded(f"user-{number}", f"address-{number}")
    failures.failed("x" * 8_000, "10.0.0.1")
    assert len(failures._users._buckets) == len(failures._addresses._buckets) == LOGIN_PLACES_MAX
    assert len(failures._proven) == LOGIN_PLACES_MAX
    assert max(map(len, map(str, failures._users._buckets))) <= USER_NAME_SIZE_MAX + 1


@pytest.mark.parametrize(
    ("address", "network"),
    [
        ("10.0.0.1", "10.0.0.1"),
        ("2001:db8:1:2:3:4:5:6", "2001:db8:1:2::"),
        ("fe80::1%eth0", "fe80::"),
        ("::ffff:10.0.0.1", "10.0.0.1"),
        ("", ""),
        ("not:an:address", "not:an:address"),
    ],
)
def test_the_many_addresses_of_one_network_count_as_one(address: str, network: str) -> None:
    """An IPv6 customer has 2^64 of them."""
    assert network_of(address) == network
