"""The estimate of a group's members, from the clients that ask for its coordinator. Time is moved by hand."""

import pytest
from tests.support.clocks import SplitClock

from logmq.broker.groups.expected import ExpectedMembers


@pytest.fixture
def clock() -> SplitClock:
    return SplitClock()


@pytest.fixture
def expected(clock: SplitClock) -> ExpectedMembers:
    return ExpectedMembers(clock)


def test_connections_count_while_they_are_open(expected: ExpectedMembers, clock: SplitClock) -> None:
    """Each connection counts once until it is closed, for the last group that it asked for."""
    for connection in "abc":
        expected.ask(connection, "billing")
        expected.ask(connection, "billing")
    expected.ask("c", "mail")
    assert (expected.count("billing"), expected.count("mail"), expected.count("other")) == (2, 1, 0)
    clock.seconds += 3600
    expected.close("a")
    expected.close("never asked")
    assert (expected.count("billing"), expected.count("mail")) == (1, 1)


def test_a_client_that_asks_over_two_connections_counts_once(expected: ExpectedMembers) -> None:
    """librdkafka asks over its first connection, closes it, and asks again over a second one."""
    expected.ask("first", "billing")
    expected.close("first")
    assert expected.count("billing") == 1
    expected.ask("second", "billing")
    assert expected.count("billing") == 1


def test_clients_between_two_connections_count(expected: ExpectedMembers, clock: SplitClock) -> None:
    """A client that closes its connection right after asking counts for another quarter of a second."""
    for connection in range(10):
        expected.ask(connection, "billing")
        expected.close(connection)
        clock.seconds += 0.02
    assert expected.count("billing") == 10
    clock.seconds += 0.06
    assert expected.count("billing") == 9
    clock.seconds += 0.25
    assert expected.count("billing") == 0


def test_who_asked_long_before_it_closed_has_gone(expected: ExpectedMembers, clock: SplitClock) -> None:
    """A member that leaves is not mistaken for one that is about to join."""
    expected.ask("old", "billing")
    clock.seconds += 1
    expected.close("old")
    expected.ask("new", "billing")
    assert expected.count("billing") == 1


def test_nothing_is_kept(expected: ExpectedMembers, clock: SplitClock) -> None:
    """Closed connections take no memory, nor do groups that no client asks for."""
    for connection in range(1000):
        expected.ask(connection, f"group {connection}")
        expected.close(connection)
    clock.seconds += 1
    expected.count("any")
    assert not expected._asked and not expected._closed
    assert not expected._open_counts and not expected._closed_counts
