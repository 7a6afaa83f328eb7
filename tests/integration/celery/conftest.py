"""Each test has a namespace of its own on the broker of its file."""

from __future__ import annotations

import itertools
from collections.abc import Iterator

import pytest
from tests.integration.broker import BrokerProcess

import logmq

_NUMBERS = itertools.count()


@pytest.fixture
def namespace() -> str:
    return f"app{next(_NUMBERS)}"


@pytest.fixture
def url(broker: BrokerProcess, namespace: str) -> str:
    return f"logmq://127.0.0.1:{broker.port}/{namespace}"


@pytest.fixture
def log(broker: BrokerProcess) -> Iterator[logmq.Client]:
    with logmq.Client(f"127.0.0.1:{broker.port}") as client:
        yield client
