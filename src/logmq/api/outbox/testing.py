"""How an outbox knows that it is part of a test.

Many test suites run each test in a transaction that they roll back, so a relay would never see a row. An outbox makes
up for that, but only in a process that runs a `logmq.testing.Broker`: anywhere else, no job may precede its commit.
"""

from collections.abc import Callable
from typing import NamedTuple
from weakref import WeakSet

test_brokers: WeakSet[object] = WeakSet()
"""The test brokers that have been started and not closed."""


class HiddenJob(NamedTuple):
    """A job that the application has committed, but whose row the relay cannot see."""

    outbox: object
    topic: str
    message: bytes
    is_current: Callable[[], bool]
    """False once the test's transaction has ended."""


hidden_jobs: list[HiddenJob] = []
"""They wait for a relay, at most until the test is done with its broker."""
