"""G13 with real brokers and etcd. The tests are long, since each recovery waits for 12 s."""

import shutil
import sys
from pathlib import Path

import httpx2
import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from tests.integration.broker import BrokerProcess, logmq, run
from tests.integration.cluster.asking import answers, http
from tests.integration.cluster.brokers import Brokers
from tests.integration.cluster.processes import Etcd, Seaweed
from tests.integration.registry_calls import register, url_of

pytestmark = pytest.mark.long


def command(brokers: Brokers, *arguments: str) -> tuple[int, str]:
    """A command of `logmq cluster`. Later options replace the cluster's own addresses."""
    name, *rest = arguments
    addresses = [f"--cluster={brokers.cluster}", f"--objects={brokers.objects}"]
    return run([sys.executable, "-m", "logmq", "cluster", name, *addresses, *rest], variables=brokers.variables)


def restarted(brokers: Brokers) -> BrokerProcess:
    brokers.revive()
    broker = brokers.running[brokers.ports[0]]
    broker.await_ready()
    return broker


def replace_data(etcd: Etcd, tmp_path: Path, snapshot: Path | None = None) -> None:
    etcd.kill()
    shutil.rmtree(tmp_path / "etcd" / "data")
    if snapshot is not None:
        shutil.copytree(snapshot, tmp_path / "etcd" / "data")
    etcd.start()


@pytest.mark.parametrize("state", ["empty", "older"])
@pytest.mark.needs("etcd")
def test_nothing_that_was_acknowledged_is_lost(tmp_path: Path, state: str) -> None:
    """After the snapshot, topics are converted, extended, created, dropped and altered, and a user is deleted."""
    with Etcd(tmp_path / "etcd") as etcd, Brokers(tmp_path, etcd.address) as brokers:
        (broker,) = brokers.start_some(1)
        port = broker.port
        answers(port, ["PRODUCE converted x", "CREATE grown 1", "PRODUCE dropped x", "CREATE kept 1"])
        assert broker.ask(b"ALTER kept retention.ms=1000") == [b"OK"]
        http(port, "POST", "/users", {"user": "former", "password": "correct-horse"})
        broker.stop()
        etcd.kill()
        snapshot = shutil.copytree(tmp_path / "etcd" / "data", tmp_path / "snapshot")
        etcd.start()

        broker = restarted(brokers)
        assert logmq("topic", "convert", "converted", f"--server={port}")[0] == 0
        assert broker.ask(b"ALTER grown partitions=2", b"ALTER kept retention.ms=7d", b"DROP dropped") == [b"OK"] * 3
        partitions = ["converted", "grown/1", "added", "kept"]
        answers(port, [f"PRODUCE {name} {number}" for name in partitions for number in range(100)])
        assert broker.ask(b"COMMIT g added 5") == [b"OK"]
        assert register(url_of(broker), "A") == 1
        http(port, "DELETE", "/users/former")
        questions = [*(f"CONSUME {name} 0 200" for name in partitions), "COMMITTED g added", "DESCRIBE dropped"]
        before = answers(port, questions)
        assert sum(line.startswith(b"MESSAGE") for line in before) == 401
        broker.kill()
        replace_data(etcd, tmp_path, snapshot if state == "older" else None)

        code, words = command(brokers, "gc")
        assert code == 1 and "logmq cluster recover" in words
        if state == "empty":
            brokers.revive()
            assert brokers.running[port].wait() != 0
            assert "logmq cluster recover" in brokers.running[port].output.text
            code, words = command(brokers, "recover")
            assert code == 0 and "recovered 4 topics" in words and "epoch" not in words
        assert command(brokers, "verify")[0] == 0
        broker = restarted(brokers)
        assert register(url_of(broker), "B") == 2
        assert http(port, "GET", "/users")["users"] == []

        code, words = command(brokers, "recover", f"--cluster={brokers.cluster}-mistyped")
        assert code == 1 and "are using these objects" in words
        assert answers(port, questions) == before


@pytest.mark.needs("etcd")
def test_clients_outlive_the_restore_of_a_backup(tmp_path: Path, seaweed: Seaweed) -> None:
    """A consumer that is ahead skips nothing, also after a later restart. An idempotent producer goes on."""
    with (
        Etcd(tmp_path / "etcd") as etcd,
        Brokers(tmp_path, etcd.address, "s3://test/live", seaweed.variables) as brokers,
    ):
        (broker,) = brokers.start_some(1)
        http(broker.port, "POST", "/topics", {"name": "t", "partitions": 1})
        settings = {"bootstrap.servers": brokers.servers, "log_level": 0, "reconnect.backoff.max.ms": 200}
        producer = Producer(settings | {"enable.idempotence": True})
        consumer = Consumer(settings | {"group.id": "g", "enable.auto.commit": False})
        consumer.assign([TopicPartition("t", 0, 0)])

        def pass_through(text: str, count: int) -> None:
            values = [f"{text}{number}".encode() for number in range(count)]
            for value in values:
                producer.produce("t", value, key=b"k")
            assert producer.flush(60) == 0
            assert [one.value() for one in consumer.consume(count, 60)] == values

        stream = f"http://127.0.0.1:{broker.port}/streams/chat"
        text = {"Content-Type": "text/plain"}
        kept_offset = httpx2.put(stream, content="kept", headers=text).headers["Stream-Next-Offset"]
        pass_through("kept", 3)
        assert register(url_of(broker), "A") == 1
        assert command(brokers, "backup", "s3://test/backup")[0] == 0
        pass_through("lost", 3)
        lost_offset = httpx2.post(stream, content="lost", headers=text).headers["Stream-Next-Offset"]
        lost_id = register(url_of(broker), "B")
        broker.kill()

        replace_data(etcd, tmp_path)
        brokers.objects = "s3://test/backup"
        assert command(brokers, "verify")[0] == 0
        code, words = command(brokers, "recover")
        assert code == 0 and "a new epoch begins" in words
        broker = restarted(brokers)
        pass_through("new", 10)
        httpx2.post(stream, content="new", headers=text).raise_for_status()
        assert httpx2.get(stream, params={"offset": lost_offset}).status_code == 410
        assert httpx2.get(stream, params={"offset": kept_offset}).text == "new"
        assert register(url_of(broker), "C") > lost_id
        broker.stop()
        restarted(brokers)
        pass_through("later", 2)
        consumer.close()


def test_offsets_and_schema_ids_after_an_accepted_loss(tmp_path: Path, etcd: Etcd) -> None:
    """A group's offset beyond the new end moves back once. etcd is intact here, but the object of a commit is gone."""
    with Brokers(tmp_path, etcd.address) as brokers:
        (broker,) = brokers.start_some(1)
        assert broker.ask(b"PRODUCE t kept") == [b"OK 0"]
        assert broker.ask(b"PRODUCE t lost") == [b"OK 8"]
        assert broker.ask(b"COMMIT g t 16") == [b"OK"]
        broker.kill()
        (lost,) = [path for path in (tmp_path / "objects" / "wal").glob("*/*") if b"lost" in path.read_bytes()]
        lost.unlink()

        code, words = command(brokers, "recover", "--accept-loss")
        assert code == 0 and "lacks its commits 2 to 2" in words
        broker = restarted(brokers)
        assert broker.ask(b"PRODUCE t new", b"COMMITTED g t", b"COMMIT g t 15") == [b"OK 8", b"OFFSET 8", b"OK"]
        assert register(url_of(broker), "A") > 10_000_000
        broker.stop()
        assert restarted(brokers).ask(b"COMMITTED g t") == [b"OFFSET 15"]
