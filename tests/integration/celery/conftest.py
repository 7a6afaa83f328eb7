"""Each test has a namespace of its own on the broker of its file."""

import itertools
from collections.abc import Iterator

import pytest
from tests.integration.broker import BrokerProcess

import logmq
from logmq.results.namespace import _NAMESPACES

_NUMBERS = itertools.count()


@pytest.fixture(scope="module", autouse=True)
def close_clients() -> Iterator[None]:
    """Celery's clients last as long as their process. Without their broker, they would log warnings in later tests."""
    yield
    while _NAMESPACES:
        _, namespace = _NAMESPACES.popitem()
        for client in namespace._clients.values():
            client.close()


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
