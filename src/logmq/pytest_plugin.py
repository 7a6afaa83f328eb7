"""Fixtures for tests with a broker, which pytest discovers automatically.

    def test_an_order_is_shipped(logmq_broker, logmq_topic):
        producer = Producer({"bootstrap.servers": logmq_broker.address})

| fixture | what it is |
|---|---|
| `logmq_broker` | a `logmq.testing.Broker` for all tests of the session; with xdist, one for each worker |
| `logmq_own_broker` | one for this test alone, for faults and moved time |
| `logmq_topic` | the name of a new topic on `logmq_broker` |

The broker starts with the first test that uses one. When a test fails, pytest shows the broker's warnings, and with
`--log-level=INFO` all of its log.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator, Sequence
from importlib.machinery import ModuleSpec, PathFinder
from itertools import count
from types import ModuleType
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from logmq.testing import Broker

_NUMBERS = count(1)


class _UsualImports:
    """Imports LogMQ's modules from their compiled files.

    pytest would rewrite the assertions in all modules of a package that has a plugin, which takes seconds in each new
    environment. None of ours is a test.
    """

    def find_spec(self, name: str, path: Sequence[str] | None, target: ModuleType | None = None) -> ModuleSpec | None:
        return PathFinder.find_spec(name, path, target) if name.startswith("logmq.") else None


sys.meta_path.insert(0, _UsualImports())  # before pytest's own finder


def _broker() -> Iterator[Broker]:
    from logmq.testing import Broker  # noqa: PLC0415 - most sessions use none

    with Broker() as broker:
        yield broker


@pytest.fixture(scope="session")
def logmq_broker() -> Iterator[Broker]:
    """A broker for all tests; `logmq_broker.address` is where clients reach it, and `registry_url` its registry."""
    yield from _broker()


@pytest.fixture
def logmq_own_broker() -> Iterator[Broker]:
    """A broker for this test alone."""
    yield from _broker()


@pytest.fixture
def logmq_topic(logmq_broker: Broker) -> str:
    """The name of a new topic with one partition."""
    name = f"test-{next(_NUMBERS)}"
    logmq_broker.create_topic(name, 1)
    return name
