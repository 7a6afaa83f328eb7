"""The contract of the Python API on a cluster, and its load while brokers stop and die."""

from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest
from tests.integration.cluster.brokers import Brokers
from tests.integration.cluster.processes import Etcd
from tests.integration.python.conftest import name  # noqa: F401
from tests.integration.python.load import check_under_faults
from tests.integration.python.logs import KINDS, opened
from tests.integration.python.sending_and_reading.test_contract import *  # noqa: F403

import logmq

pytestmark = pytest.mark.long

del test_blocking_and_async_classes_have_the_same_methods  # noqa: F821 - it needs no broker

_FLAGS = ("--consumer-heartbeat-interval-ms=100ms",)


def _member(brokers: Brokers) -> logmq.Broker:
    """A broker inside this program, as a further member of the cluster."""
    return logmq.Broker(cluster=brokers.cluster, objects=brokers.objects, consumer_heartbeat_interval_ms=100)


@pytest.fixture(scope="module")
def broker(etcd: Etcd, tmp_path_factory: pytest.TempPathFactory) -> Iterator[logmq.Broker]:
    """One of three brokers."""
    with Brokers(tmp_path_factory.mktemp("three"), etcd.address, flags=_FLAGS) as brokers:
        brokers.start_some(2)
        with _member(brokers) as broker:
            yield broker


@pytest.fixture(scope="module", params=KINDS)
def log(request: pytest.FixtureRequest, broker: logmq.Broker) -> Iterator[Any]:
    with opened(request.param, broker, broker.address) as log:
        yield log


@pytest.mark.parametrize("kind", KINDS[:3])
def test_leader_changes_under_load(kind: str, etcd: Etcd, tmp_path: Path) -> None:
    """The busiest broker is stopped, comes back, and the busiest one then is killed."""
    with Brokers(tmp_path, etcd.address, flags=_FLAGS) as brokers, ExitStack() as stack:
        brokers.start_some(2 if kind == "Broker" else 3)
        own = stack.enter_context(_member(brokers)) if kind == "Broker" else None

        def busiest() -> Any:
            led = list(brokers.lanes().values())
            return brokers.running[max(brokers.running, key=led.count)]

        faults = [lambda: busiest().stop(), brokers.revive, lambda: busiest().kill()]
        check_under_faults(stack.enter_context(opened(kind, own, brokers.servers)), "orders", faults)
