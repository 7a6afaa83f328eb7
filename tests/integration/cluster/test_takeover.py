"""Two brokers of a cluster as people run them: whatever becomes of the first, the other one serves."""

import asyncio
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.integration.broker import BrokerProcess, logmq
from tests.integration.cluster.brokers import LONG_LEASE, Brokers, await_rejoin
from tests.integration.cluster.processes import Etcd
from tests.integration.cluster.tcp_proxy import TcpProxy
from tests.integration.cluster.text_load import Writer
from tests.support.certificates import Authority

from logmq.storage.cluster.inspection import look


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
    with Brokers(tmp_path, etcd.address, flags=[LONG_LEASE]) as brokers:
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


def test_a_frozen_broker_does_not_hold_up_writes_to_other_partitions(etcd: Etcd, tmp_path: Path) -> None:
    """Not even messages that arrive in the same moment, which a broker gathers. The lease outlasts the test."""
    with Brokers(tmp_path, etcd.address, flags=[LONG_LEASE]) as brokers:
        frozen, healthy = brokers.start_some(2)
        assert healthy.ask(b"CREATE wide 32") == [b"OK"]
        index_by_port = {port: index for index, port in brokers.leaders("wide").items()}
        with healthy.client() as held, healthy.client(timeout_s=15) as free:
            assert held.ask(b"PING") == free.ask(b"PING")
            frozen.freeze()
            healthy.freeze()  # so that it reads both messages in one turn
            held.send(b"PRODUCE wide/%d x\n" % index_by_port[frozen.port])
            free.send(b"PRODUCE wide/%d x\n" % index_by_port[healthy.port])
            healthy.signal(signal.SIGCONT)
            assert free.line() == b"OK 0"


@pytest.mark.long
def test_a_rejoin_keeps_the_drain_and_the_certificate(etcd: Etcd, tmp_path: Path) -> None:
    """The broker leads nothing afterwards, and survives a key file that is being renewed, with its SIGHUP."""
    pair = Authority(tmp_path).sign("broker")
    flags = ["--cluster-lease-ms=3s", f"--tls-cert={pair.certificate}", f"--tls-key={pair.key}", "--tls=on"]
    with Brokers(tmp_path, etcd.address, flags=flags) as brokers, TcpProxy(etcd.address) as proxy:
        drained, other = brokers.start(etcd=proxy.address), brokers.start()
        brokers.await_share(drained, other)
        assert logmq("cluster", "drain", "--cluster", brokers.cluster, "--wait", f"127.0.0.1:{drained.port}")[0] == 0
        pair.key.write_text("half of a key")
        proxy.cut()
        drained.output.wait_for("rejoins the cluster")
        drained.signal(signal.SIGHUP)
        proxy.mend()
        await_rejoin(drained)
        states = {one.address: one.drained for one in asyncio.run(look(brokers.cluster)).brokers}
        assert states == {f"127.0.0.1:{drained.port}": True, f"127.0.0.1:{other.port}": False}


def test_a_stopped_leader_hands_over_at_once(etcd: Etcd, tmp_path: Path) -> None:
    """SIGTERM: when it has ended the other one serves everything, and does not wait for a lease, which lasts longer
    than any client waits."""
    with Brokers(tmp_path, etcd.address, flags=[LONG_LEASE]) as brokers:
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
