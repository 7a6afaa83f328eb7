"""etcd or the object store away for a while, and all brokers at once: what was acknowledged is there afterwards."""

import signal
import time
from collections.abc import Iterator
from pathlib import Path
from uuid import uuid4

import httpx2
import pytest
from tests.integration.broker import BrokerProcess
from tests.integration.cluster.brokers import Brokers, await_rejoin
from tests.integration.cluster.processes import Etcd, Seaweed
from tests.integration.cluster.text_load import Writer
from tests.support.waiting import until

pytestmark = pytest.mark.needs("etcd")


@pytest.fixture
def own_etcd(tmp_path: Path) -> Iterator[Etcd]:
    with Etcd(tmp_path / "etcd") as etcd:
        yield etcd


@pytest.fixture
def brokers(own_etcd: Etcd, seaweed: Seaweed, tmp_path: Path) -> Iterator[Brokers]:
    """On an etcd of the test's own and on S3."""
    with Brokers(tmp_path, own_etcd.address, f"s3://test/{uuid4().hex}", seaweed.variables) as brokers:
        yield brokers


def test_etcd_is_killed_and_comes_back(brokers: Brokers, own_etcd: Etcd) -> None:
    """The broker outlives its lease, tells clients why it cannot serve them, and rejoins without losing anything."""
    broker = brokers.start()
    broker.await_ready()
    with Writer() as writer:
        writer.broker = broker
        writer.await_count(20)
        own_etcd.kill()
        until(lambda: readiness(broker) == (503, "unavailable"))
        broker.output.wait_for("rejoins the cluster")
        assert readiness(broker) == (503, 503)
        assert broker.ask(b"PRODUCE numbers x")[0].startswith(b"ERR UNAVAILABLE this broker cannot reach etcd")
        own_etcd.start()
        await_rejoin(broker)
        writer.await_count(20)
    assert readiness(broker) == (200, "ready")
    writer.audit(broker)
    broker.stop()


def readiness(broker: BrokerProcess) -> tuple[int, object]:
    """The status of `/readyz`, and the field `status` of its body."""
    answer = httpx2.get(f"http://127.0.0.1:{broker.port}/readyz")
    return answer.status_code, answer.json()["status"]


@pytest.mark.long
def test_a_broker_that_waits_for_etcd_stops_on_sigterm(brokers: Brokers, own_etcd: Etcd) -> None:
    """It exits with 0, and does not wait for etcd."""
    broker = brokers.start()
    broker.await_ready()
    own_etcd.kill()
    broker.output.wait_for("rejoins the cluster")
    broker.stop()


def test_the_object_store_freezes(brokers: Brokers, seaweed: Seaweed) -> None:
    """Appends wait meanwhile, and go on: the same leader, nothing lost."""
    broker = brokers.start()
    broker.await_ready()
    with Writer() as writer:
        writer.broker = broker
        writer.await_count(20)
        seaweed.freeze()
        try:
            last_before = writer.last_number  # it may have been written, and be acknowledged at any time
            time.sleep(3.5)
            highest = max(map(int, writer.acknowledged.copy().values()))
            assert highest <= last_before, "nothing is acknowledged that is not written"
        finally:
            seaweed.signal(signal.SIGCONT)
        writer.await_count(20)
    writer.audit(broker)


def test_all_brokers_stop_and_start(brokers: Brokers) -> None:
    """Nothing was on them."""
    first, second = brokers.start_some(2)
    with Writer() as writer:
        writer.broker = first
        writer.await_count(20)
    second.stop()
    first.stop()
    third = brokers.start()
    third.await_ready()
    writer.audit(third)
    assert "0 commits since the checkpoint" in third.output.text
