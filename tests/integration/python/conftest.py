"""One broker for each file of tests, and each kind of log for it."""

from collections.abc import Iterator
from typing import Any
from uuid import uuid4

import pytest
from tests.integration.python.logs import KIND_PARAMETERS, opened

import logmq
import logmq.testing
from logmq.api.kafka import retry
from logmq.api.sending import sender


@pytest.fixture(scope="module")
def broker() -> Iterator[logmq.Broker]:
    with logmq.Broker(consumer_heartbeat_interval_ms=100) as broker:
        yield broker


@pytest.fixture(scope="module", params=KIND_PARAMETERS)
def log(request: pytest.FixtureRequest, broker: logmq.Broker) -> Iterator[Any]:
    with opened(request.param, broker, broker.address) as log:
        yield log


@pytest.fixture
def name() -> str:
    """A name for a topic or a group that no other test uses."""
    return f"t-{uuid4().hex}"


@pytest.fixture
def patient_attempts(monkeypatch: pytest.MonkeyPatch) -> None:
    """A request that is sent before the deadline of its call gets its answer, even if the broker is slow."""
    for module in (retry, sender):
        monkeypatch.setattr(module, "ATTEMPT_MIN_S", 5)


@pytest.fixture
def stopped_date(logmq_own_broker: logmq.testing.Broker, monkeypatch: pytest.MonkeyPatch) -> None:
    """The date of the test's own broker changes only with `move_time`, so that no short delay passes by itself."""
    clock = logmq_own_broker._clock
    start_ms = clock.now_ms()
    monkeypatch.setattr(clock, "now_ms", lambda: start_ms + int(clock.moved_s * 1000))
