"""No read returns deleted messages, or misses the others, where a log starts inside a batch.

Batches are stored and sent whole, so each kind of read has to leave out the beginning of the first one.
"""

import shutil
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path

import httpx2
import pytest
from confluent_kafka.admin import AdminClient
from tests.integration.broker import BrokerProcess
from tests.integration.broker import logmq as command
from tests.integration.cluster.brokers import Brokers
from tests.integration.cluster.processes import Etcd
from tests.integration.log_start.reads import EMBEDDED_READS, READS, Read
from tests.integration.log_start.trimmed_logs import NAMES, Server, create_all

import logmq

RETENTION = "--retention-check-interval-ms=100ms"


@contextmanager
def clients_of(port: int, python: logmq.Client | None = None, *, is_cluster: bool = False) -> Iterator[Server]:
    address = f"127.0.0.1:{port}"
    with httpx2.Client(base_url=f"http://{address}", timeout=60, verify=False) as http, logmq.Client(address) as client:
        server = Server(port, http, python or client, AdminClient({"bootstrap.servers": address}), is_cluster)
        yield server
        del server.kafka  # it has no `close`, and would go on connecting


def succeed(*arguments: str) -> None:
    code, output = command(*arguments)
    assert code == 0, output


@contextmanager
def embedded(directory: Path) -> Iterator[Server]:
    """The deleted messages are still in their batches."""
    broker = logmq.Broker(directory / "data", retention_check_interval_ms=100, checkpoint_interval_ms="1h")
    with broker, clients_of(broker.port, broker) as server:
        create_all(server)
        yield server


@contextmanager
def single(data_dir: Path, *flags: str, is_cluster: bool = False) -> Iterator[Server]:
    with BrokerProcess(data_dir, *flags) as broker, clients_of(broker.port, is_cluster=is_cluster) as server:
        yield server


@contextmanager
def erased(directory: Path) -> Iterator[Server]:
    """A clean stop has cut the deleted messages out of their batches, which keep their first offsets."""
    with embedded(directory):
        pass
    with single(directory / "data") as server:
        yield server


@contextmanager
def killed(directory: Path) -> Iterator[Server]:
    with BrokerProcess(directory / "data", RETENTION) as broker, clients_of(broker.port) as server:
        create_all(server)
        broker.kill()
    with single(directory / "data") as server:
        yield server


@contextmanager
def restored(directory: Path) -> Iterator[Server]:
    with embedded(directory) as server:
        succeed("backup", f"--server={server.port}", f"--to={directory / 'backup'}")
    succeed("restore", f"--from={directory / 'backup'}", f"--data-dir={directory / 'restored'}")
    with single(directory / "restored") as server:
        yield server


@contextmanager
def cluster(directory: Path) -> Iterator[Server]:
    """Of two brokers, so that some reads are forwarded."""
    with Etcd(directory / "etcd") as etcd, Brokers(directory, etcd.address, flags=[RETENTION]) as brokers:
        first, _ = brokers.start_some(2)
        with clients_of(first.port, is_cluster=True) as server:
            create_all(server)
            yield server


@contextmanager
def restored_cluster(directory: Path) -> Iterator[Server]:
    backup = f"file://{directory / 'backup'}"
    with Etcd(directory / "etcd") as etcd:
        original = [f"--cluster=etcd://{etcd.address}/original", f"--objects=file://{directory / 'objects'}"]
        with single(directory / "unused", *original, RETENTION, is_cluster=True) as server:
            create_all(server)
            succeed("cluster", "backup", *original, backup)

        shutil.copytree(directory / "backup", directory / "restored")
        flags = [f"--cluster=etcd://{etcd.address}/restored", f"--objects=file://{directory / 'restored'}"]
        succeed("cluster", "recover", *flags)
        with single(directory / "unused", *flags, is_cluster=True) as server:
            yield server


@contextmanager
def migrated(directory: Path) -> Iterator[Server]:
    """To a cluster and back."""
    with embedded(directory):
        pass
    with Etcd(directory / "etcd") as etcd:
        flags = [f"--cluster=etcd://{etcd.address}/migrated", f"--objects=file://{directory / 'objects'}"]
        succeed("migrate", "to-cluster", f"--data-dir={directory / 'data'}", *flags)
        succeed("migrate", "to-local", f"--data-dir={directory / 'migrated'}", *flags)
    with single(directory / "migrated") as server:
        yield server


WITH_ETCD = [pytest.mark.slow, pytest.mark.needs("etcd")]
STAGES = [
    embedded,
    pytest.param(erased, marks=pytest.mark.slow),
    pytest.param(killed, marks=pytest.mark.slow),
    pytest.param(restored, marks=pytest.mark.slow),
    pytest.param(cluster, marks=WITH_ETCD),
    pytest.param(restored_cluster, marks=WITH_ETCD),
    pytest.param(migrated, marks=WITH_ETCD),
]


@pytest.fixture(scope="module", params=STAGES)
def server(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    stage: Callable[[Path], AbstractContextManager[Server]] = request.param
    with stage(tmp_path_factory.mktemp(stage.__name__)) as server:
        yield server


def check(server: Server, read: Read) -> None:
    found = {name: read.run(server, name) for name in read.names}
    assert found == dict.fromkeys(read.names, read.expected)


@pytest.mark.parametrize("kind", READS)
def test_a_read_returns_exactly_the_kept_messages(server: Server, kind: str) -> None:
    """On both engines, and after everything that moves a log."""
    check(server, READS[kind])


@pytest.mark.slow
def test_so_do_the_reads_of_an_embedded_broker_and_a_conversion(tmp_path: Path) -> None:
    """The converted log starts where the plain one did."""
    with embedded(tmp_path) as server:
        for read in EMBEDDED_READS.values():
            check(server, read)

        server.python.convert_topic("plain")
        for read in READS.values():
            if "plain" in read.names:
                check(server, read._replace(names=["plain"]))


@pytest.mark.slow
def test_a_restore_into_a_broker_sends_exactly_the_kept_messages(tmp_path: Path) -> None:
    """The new topics start at 0."""
    with embedded(tmp_path) as server:
        succeed("backup", f"--server={server.port}", f"--to={tmp_path / 'backup'}")
    with single(tmp_path / "target") as server:
        topics = [f"--topic={name}" for name in NAMES]
        succeed("restore", f"--from={tmp_path / 'backup'}", f"--into={server.port}", *topics)
        check(server, READS["python read"])
