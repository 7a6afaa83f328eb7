"""A cluster of three brokers on etcd and an S3 server that answers after 30 ms, and what can happen to it."""

import re
import signal
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from urllib.request import urlopen

from tests.integration.broker import BrokerProcess, logmq
from tests.integration.cluster.brokers import Brokers
from tests.integration.cluster.processes import Etcd

from bench.failover.clients import Clients
from bench.failover.store import BUCKET, Endpoint, running_store
from logmq.limits import CLUSTER_CHECKPOINT_COMMITS

ETCD_OUTAGE_S = 12.0
MANY_PARTITIONS = 300
_CHECKPOINT_WAIT_S = 40.0
_CREDENTIALS = {"AWS_ACCESS_KEY_ID": "bench", "AWS_SECRET_ACCESS_KEY": "bench", "AWS_REGION": "us-east-1"}


@dataclass(frozen=True, slots=True)
class Cluster:
    """The brokers, their services and their clients. Each broker reaches the store at an endpoint of its own."""

    etcd: Etcd
    brokers: Brokers
    endpoints: list[Endpoint]
    clients: Clients

    @property
    def victim(self) -> BrokerProcess:
        """The broker that fails, which is not the first choice of the text clients."""
        return self.brokers.running[self.brokers.ports[-1]]

    def settle(self) -> None:
        """Restart the brokers that have exited, and wait until all lead their share and all clients make progress."""
        self.brokers.revive()
        self.brokers.await_share(*self.brokers.running.values(), timeout_s=90)
        self.clients.wait_for_all()


@contextmanager
def running_cluster(directory: Path) -> Iterator[Cluster]:
    """Start everything, with default settings."""
    with ExitStack() as stack:
        etcd, endpoints = stack.enter_context(Etcd(directory / "etcd")), stack.enter_context(running_store(3))
        brokers = stack.enter_context(Brokers(directory, etcd.address, f"s3://{BUCKET}/failover", _CREDENTIALS))
        for endpoint in endpoints:
            brokers.start(variables={"AWS_ENDPOINT": endpoint.url})
        brokers.await_share(*brokers.running.values())
        clients = Clients(brokers.ports)
        stack.enter_context(clients.running())
        yield Cluster(etcd, brokers, endpoints, clients)


def nothing(cluster: Cluster) -> None:
    """The waits without a fault, for comparison."""
    time.sleep(5)


def kill(cluster: Cluster) -> None:
    """`kill -9` of one broker at the worst time: shortly before its checkpoint, so that others have most to read."""
    deadline = time.monotonic() + _CHECKPOINT_WAIT_S
    while _commits_since_checkpoint(cluster.victim) < 0.8 * CLUSTER_CHECKPOINT_COMMITS and time.monotonic() < deadline:
        time.sleep(1)
    cluster.victim.kill()
    cluster.clients.wait_for_all()


def _commits_since_checkpoint(broker: BrokerProcess) -> float:
    with urlopen(f"http://127.0.0.1:{broker.port}/metrics") as answer:
        return float(re.findall(r"^\w*commits_since_checkpoint (\S+)", answer.read().decode(), re.MULTILINE)[0])


def freeze(cluster: Cluster) -> None:
    """SIGSTOP: to the others, the same as a lost machine."""
    cluster.victim.freeze()
    try:
        cluster.clients.wait_for_all()
    finally:
        cluster.victim.signal(signal.SIGCONT)


def restart_in_turn(cluster: Cluster) -> None:
    """A rolling restart."""
    for port in cluster.brokers.ports:
        cluster.brokers.running[port].stop()
        cluster.settle()


def drain(cluster: Cluster) -> None:
    """`logmq cluster drain`, and its undoing."""
    for flag in ("--wait", "--undo"):
        address = f"127.0.0.1:{cluster.victim.port}"
        code, output = logmq("cluster", "drain", "--cluster", cluster.brokers.cluster, flag, address)
        assert code == 0, output


def ignore_one_put(cluster: Cluster) -> None:
    """The store never answers one write."""
    cluster.endpoints[-1].ignores_next_commit = True
    time.sleep(0.5)


def cut_off_from_store(cluster: Cluster) -> None:
    """The store answers no request of one broker."""
    cluster.endpoints[-1].is_silent = True
    try:
        time.sleep(0.5)
        cluster.clients.wait_for_all()
    finally:
        cluster.endpoints[-1].is_silent = False


def stop_etcd(cluster: Cluster) -> float:
    """etcd is killed, and started again later. Returns the seconds until it answered, which do not count as waiting."""
    began = time.monotonic()
    cluster.etcd.kill()
    time.sleep(ETCD_OUTAGE_S)
    cluster.etcd.start()
    cluster.etcd.call("kv/range", key="AA==")  # answered once it has elected itself
    outage_s = time.monotonic() - began
    cluster.clients.wait_for_all()
    return outage_s


def join_after_takeover(cluster: Cluster) -> float:
    """Seconds from the start of a broker to its first lane, while the others merge what they have just taken over."""
    first = cluster.brokers.running[cluster.brokers.ports[0]]
    first.ask(b"CREATE many %d" % MANY_PARTITIONS)
    with first.client() as client:
        for _ in range(60):
            client.send(b"".join(b"PRODUCE many/%d x\n" % partition for partition in range(MANY_PARTITIONS)))
            for _ in range(MANY_PARTITIONS):
                client.line()
    cluster.victim.kill()
    cluster.clients.wait_for_all()
    cluster.brokers.revive()
    cluster.victim.await_ready()
    began = time.monotonic()
    while cluster.victim.port not in cluster.brokers.lanes().values():
        time.sleep(0.1)
    return time.monotonic() - began


def start_together(cluster: Cluster) -> float:
    """Seconds from the start of all brokers, with the queues of the workers, until the last one accepts clients."""
    for broker in cluster.brokers.running.values():
        broker.signal(signal.SIGTERM)
    for broker in cluster.brokers.running.values():
        broker.wait()
    began = time.monotonic()
    cluster.brokers.revive()
    for broker in cluster.brokers.running.values():
        broker.await_ready()
    return time.monotonic() - began
