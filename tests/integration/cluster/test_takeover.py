"""Two brokers of a cluster as people run them: whatever becomes of the first, the other one serves."""

from __future__ import annotations

import signal
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.integration.broker import BrokerProcess
from tests.integration.cluster.brokers import Brokers, await_rejoin
from tests.integration.cluster.processes import Etcd
from tests.integration.cluster.text_load import Writer


@pytest.fixture
def brokers(etcd: Etcd, tmp_path: Path) -> Iterator[Brokers]:
    with Brokers(tmp_path, etcd.address) as brokers:
        yield brokers


def leader_and_other(brokers: Brokers) -> tuple[BrokerProcess, BrokerProcess]:
    """Two that both lead lanes; the first leads the topic `numbers`."""
    started = brokers.start_some(2)
    assert started[0].ask(b"CREATE numbers") == [b"OK"]
    leader = brokers.leader("numbers")
    (other,) = [one for one in started if one is not leader]
    return leader, other


def test_a_killed_leader_is_taken_over_without_waiting_for_its_lease(etcd: Etcd, tmp_path: Path) -> None:
    """kill -9 under load: the other broker serves all that was acknowledged. The lease lasts longer than the test."""
    with Brokers(tmp_path, etcd.address, flags=["--cluster-lease-ms=300s"]) as brokers:
        first, second = leader_and_other(brokers)
        with Writer() as writer:
            writer.broker = first
            writer.await_count(20)
            first.kill()
            writer.broker = second
            writer.await_count(10)
        writer.audit(second)


@pytest.mark.long
def test_a_frozen_leader_is_replaced_and_rejoins(brokers: Brokers) -> None:
    """SIGSTOP for longer than its lease: it acknowledges nothing afterwards, and rejoins by itself."""
    first, second = leader_and_other(brokers)
    with Writer() as writer:
        writer.broker = first
        writer.await_count(10)
        with first.client(timeout_s=60) as frozen:
            first.signal(signal.SIGSTOP)
            writer.broker = second
            frozen.send(b"PRODUCE numbers from-the-dead\n")
            writer.await_count(10)
            first.signal(signal.SIGCONT)
            await_rejoin(first)
        writer.await_count(10)
    writer.audit(second)
    assert "declared dead" in first.output.text


def test_a_stopped_leader_hands_over_at_once(etcd: Etcd, tmp_path: Path) -> None:
    """SIGTERM: when it has ended the other one serves everything, and does not wait for a lease, which lasts longer
    than any client waits."""
    with Brokers(tmp_path, etcd.address, flags=["--cluster-lease-ms=300s"]) as brokers:
        first, second = leader_and_other(brokers)
        assert first.ask(b"PRODUCE numbers hello", b"COMMIT g numbers 9") == [b"OK 0", b"OK"]
        first.stop()
        answers = second.ask(b"CONSUME numbers 0", b"COMMITTED g numbers", b"PRODUCE numbers again")
        assert answers == [b"MESSAGE 0 5 hello", b"OFFSET 9", b"OK 9"]
        assert set(brokers.lanes().values()) == {second.port}


def test_a_cluster_needs_both_services(tmp_path: Path) -> None:
    """One alone is a mistake that is explained."""
    broker = BrokerProcess(tmp_path / "data", f"--objects=file://{tmp_path}/objects", await_ready=False)
    assert broker.wait() == 2 or "both --cluster etcd://... and --objects s3://..." in broker.output.text
    assert "both --cluster" in broker.output.text
