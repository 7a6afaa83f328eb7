"""What users stored opens in every later version, whole; of a data directory, the logs alone are enough."""

import base64
import json
import tarfile
from pathlib import Path
from urllib.request import urlopen

import pytest
from confluent_kafka import Consumer, KafkaException
from confluent_kafka import TopicPartition as KafkaPartition
from tests.integration.archives import ARCHIVES
from tests.integration.broker import BrokerProcess, logmq
from tests.integration.cluster.processes import Etcd
from tests.support.ports import free_ports

ORDERS = [b"MESSAGE 0 11 first order", b"MESSAGE 15 0 ", "MESSAGE 19 10 Größe 42".encode()]
LATER_ORDERS = [b"MESSAGE 33 14 after the stop", b"MESSAGE 51 300000 " + b"x" * 300_000]
PAYMENTS = {("k1", "paid 1"), ("k2", "paid 2"), ("k3", "paid 3")}


@pytest.fixture(params=["stopped", "killed"])
def directory(request: pytest.FixtureRequest, tmp_path: Path) -> tuple[Path, bool]:
    """A data directory of the first version, and whether it was killed."""
    with tarfile.open(ARCHIVES / f"first-version-{request.param}.tar.xz") as archive:
        archive.extractall(tmp_path, filter="data")
    return tmp_path / "data", request.param == "killed"


def orders(broker: BrokerProcess) -> list[bytes]:
    """All messages of the topic `orders`, as the text protocol shows them."""
    with broker.client() as client:
        client.send(b"CONSUME orders earliest 100\n")
        lines = []
        while not (line := client.line()).startswith((b"END", b"EOF")):
            lines.append(line)
        return lines


def payments(broker: BrokerProcess) -> set[tuple[str, str]]:
    """Keys and values of the topic `payments`, whose records lie in two partitions."""
    found = set()
    for partition in (0, 1):
        url = f"http://127.0.0.1:{broker.port}/topics/payments/records?partition={partition}&offset=0"
        with urlopen(url, timeout=20) as answer:
            found |= {(record["key"], record["value"]) for record in json.load(answer)["records"]}
    return found


def test_a_directory_of_the_first_version_opens_whole(directory: tuple[Path, bool]) -> None:
    """With its messages, keys, settings, users and committed offsets, after a clean stop and after a kill."""
    data_dir, killed = directory
    assert logmq("verify", "--data-dir", str(data_dir))[0] == 0
    with BrokerProcess(data_dir) as broker:
        assert orders(broker) == ORDERS + LATER_ORDERS * killed
        assert payments(broker) == PAYMENTS | ({("k1", "paid again")} if killed else set())
        assert broker.ask(b"CONSUME rolled earliest 1")[0] == b"MESSAGE 1001 3 243"
        check_the_rest(broker, committed=35 if killed else 15)


def check_the_rest(broker: BrokerProcess, committed: int) -> None:
    """Users, settings and offsets are there too."""
    server = f"127.0.0.1:{broker.port}"
    assert "alice" in logmq("user", "list", "--server", server)[1]
    assert "1GiB" in logmq("topic", "describe", "payments", "--server", server)[1]
    assert f" {committed} " in logmq("group", "describe", "billing", "--server", server)[1]


@pytest.mark.parametrize("left", ["stopped", "killed"])
@pytest.mark.needs("etcd")
def test_a_cluster_of_the_first_version_opens_whole(left: str, tmp_path: Path) -> None:
    """With everything in its object store and in etcd, after its last broker was stopped or killed."""
    with tarfile.open(ARCHIVES / f"first-version-cluster-{left}.tar.xz") as archive:
        archive.extractall(tmp_path, filter="data")
    with Etcd(tmp_path / "etcd") as etcd:
        for key, value in json.loads((tmp_path / "etcd.json").read_text()).items():
            etcd.call("kv/put", key=base64.b64encode(key.encode()).decode(), value=value)
        flags = [f"--cluster=etcd://{etcd.address}/first", f"--objects=file://{tmp_path}/objects"]
        with BrokerProcess(tmp_path / "unused", *flags, f"--port={free_ports(1)[0]}") as broker:
            assert orders(broker) == ORDERS + LATER_ORDERS[:1] * (left == "killed")
            assert payments(broker) == PAYMENTS
            check_the_rest(broker, committed=15)


@pytest.mark.parametrize("lost", [False, True])
@pytest.mark.parametrize(("left", "shown", "end"), [("stopped", "abe", 8), ("killed", "abde", 12)])
def test_a_directory_with_transactions_opens_whole(tmp_path: Path, left: str, shown: str, end: int, lost: bool) -> None:
    """Readers see what was committed, also if only the logs are left. The undecided transaction has no transactional
    id in these archives, so the start aborts it."""
    with tarfile.open(ARCHIVES / f"transactions-{left}.tar.xz") as archive:
        archive.extractall(tmp_path, filter="data")
    for path in (tmp_path / "data").iterdir():
        if lost and path.suffix != ".log":
            path.unlink()
    with BrokerProcess(tmp_path / "data") as broker:
        with urlopen(f"http://127.0.0.1:{broker.port}/topics/t/records?offset=0", timeout=20) as answer:
            page = json.load(answer)
        assert ("".join(record["value"] for record in page["records"]), page["next_offset"]) == (shown, end)


@pytest.mark.parametrize("lost", [False, True])
def test_a_compacted_directory_opens_whole(tmp_path: Path, lost: bool) -> None:
    """The newest records of its seven keys are there at their offsets; also if only the logs are left."""
    with tarfile.open(ARCHIVES / "compacted-stopped.tar.xz") as archive:
        archive.extractall(tmp_path, filter="data")
    for path in (tmp_path / "data").iterdir():
        if lost and path.suffix != ".log":
            path.unlink()
    assert logmq("verify", "--data-dir", str(tmp_path / "data"))[0] == 0
    with BrokerProcess(tmp_path / "data") as broker:
        latest = {}
        for offset in (0, 2001, 2990):
            with urlopen(f"http://127.0.0.1:{broker.port}/topics/c/records?offset={offset}", timeout=20) as answer:
                page = json.load(answer)
            latest |= {record["key"]: (record["offset"], record["value"].split()[0]) for record in page["records"]}
        assert latest == {f"key-{number % 7}": (number, str(number)) for number in range(2993, 3000)}
        assert page["next_offset"] == 3000


def test_its_logs_alone_are_enough(directory: tuple[Path, bool]) -> None:
    """Every message is served at its offset and appends go on, though all other files are gone; the banner says what
    went with them."""
    data_dir, killed = directory
    for path in data_dir.iterdir():
        if path.suffix != ".log":
            path.unlink()
    with BrokerProcess(data_dir) as broker:
        assert orders(broker) == ORDERS + LATER_ORDERS * killed
        assert payments(broker) == PAYMENTS | ({("k1", "paid again")} if killed else set())
        assert broker.ask(b"PRODUCE orders next") == [b"OK 300055" if killed else b"OK 33"]
        assert "settings of topics, users, access rules" in broker.output.text


@pytest.mark.parametrize(
    "lost", [("checkpoint",), ("journal.1",), ("checkpoint", "journal.1"), ("meta.sqlite", "meta.sqlite-wal")]
)
def test_a_start_without_some_files_loses_nothing(tmp_path: Path, lost: tuple[str, ...]) -> None:
    """After a kill files are moved away for one start, and then put back, as after a careless copy."""
    data_dir = tmp_path / "data"
    with BrokerProcess(data_dir) as broker:
        answers = broker.ask(*[b"PRODUCE orders %d" % number for number in range(50)])
        broker.kill()
    away = {name: (data_dir / name).read_bytes() for name in lost}
    for name in lost:
        (data_dir / name).unlink()
    for _ in range(2):
        with BrokerProcess(data_dir) as broker:
            offsets = [int(answer.split()[1]) for answer in answers]
            assert [int(line.split()[1]) for line in orders(broker)] == offsets
        for name, content in away.items():
            (data_dir / name).write_bytes(content)


def test_lost_offsets_are_an_error_for_who_asks(tmp_path: Path) -> None:
    """Never "none", after which a consumer would skip or repeat everything. A new commit ends it for its partition."""
    data_dir = tmp_path / "data"
    with BrokerProcess(data_dir) as broker:
        broker.ask(b"PRODUCE orders one", b"COMMIT billing orders 7")
    (data_dir / "__consumer_offsets.log").unlink()
    with BrokerProcess(data_dir) as broker:
        (answer,) = broker.ask(b"COMMITTED billing orders")
        assert answer.startswith(b"ERR DAMAGED the offset that group billing has committed for orders/0 may be lost")
        with pytest.raises(KafkaException):
            committed_by_kafka(broker, "billing")
        assert broker.ask(b"COMMIT billing orders 7", b"COMMITTED billing orders") == [b"OK", b"OFFSET 7"]
        assert committed_by_kafka(broker, "billing") == 7


def committed_by_kafka(broker: BrokerProcess, group: str) -> int:
    """The group's offset in the topic `orders`, as a Kafka client learns it."""
    consumer = Consumer({"bootstrap.servers": f"127.0.0.1:{broker.port}", "group.id": group})
    try:
        (found,) = consumer.committed([KafkaPartition("orders", 0)], timeout=10)
        if found.error is not None:
            raise KafkaException(found.error)
        return int(found.offset)
    finally:
        consumer.close()
