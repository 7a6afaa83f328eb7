"""Java programs that write in transactions: what they promise to write once is there once, also after kill -9."""

import json
import urllib.request
from pathlib import Path
from random import Random

import pytest
from confluent_kafka import OFFSET_BEGINNING, Consumer, TopicPartition
from tests.faults.campaign import free_port
from tests.integration.broker import BrokerProcess
from tests.integration.kafka.java_program import JavaProgram
from tests.support.waiting import until

pytestmark = [pytest.mark.long, pytest.mark.timeout(400)]

WORKER = """
bootstrap.servers=127.0.0.1:{broker}
listeners=http://127.0.0.1:{port}
group.id=connect
exactly.once.source.support=enabled
plugin.discovery=only_scan
key.converter=org.apache.kafka.connect.storage.StringConverter
value.converter=org.apache.kafka.connect.storage.StringConverter
config.storage.topic=connect-configs
offset.storage.topic=connect-offsets
status.storage.topic=connect-status
config.storage.replication.factor=1
offset.storage.replication.factor=1
status.storage.replication.factor=1
session.timeout.ms=6000
heartbeat.interval.ms=1000
"""
CONNECTOR = {
    "connector.class": "NumbersConnector",
    "topic": "numbers",
    "exactly.once.support": "required",
    "transaction.boundary": "poll",
}


class Values:
    """The committed values of a topic's first partition."""

    def __init__(self, port: int, topic: str) -> None:
        self._consumer = Consumer(
            {
                "bootstrap.servers": f"127.0.0.1:{port}",
                "group.id": "unused",
                "allow.auto.create.topics": True,
                "reconnect.backoff.max.ms": 500,
            }
        )
        self._consumer.assign([TopicPartition(topic, 0, OFFSET_BEGINNING)])
        self.all: list[str] = []

    def wait_for(self, count: int) -> None:
        """Wait until there are so many. Raises: AssertionError."""

        def are_there() -> bool:
            self.all += [one.value().decode() for one in self._consumer.consume(1000, 0.1) if one.error() is None]
            return len(self.all) >= count

        until(are_there, timeout_s=90)


def numbers(count: int) -> list[str]:
    """What the programs count up to."""
    return [str(number) for number in range(1, count + 1)]


@pytest.mark.needs("spring-jars")
def test_spring_sends_in_transactions(tmp_path: Path, broker: BrokerProcess) -> None:
    """What a method that failed has sent by its KafkaTemplate is not seen."""
    program = JavaProgram("spring", "SpringTransactions", tmp_path)
    with program.running(f"127.0.0.1:{broker.port}", "spring") as process:
        assert process.wait(60) == 0
    values = Values(broker.port, "spring")
    values.wait_for(4)
    assert values.all == ["0a", "0b", "2a", "2b"]


@pytest.mark.parametrize(
    ("jars", "case", "committed"),
    [("java-3.9", "takeover", ["a1", "b1", "b2"]), ("java", "timeout", ["next"])],
)
@pytest.mark.needs("java-3.9-jars", "java-jars")
def test_a_producer_continues_after_an_error_unless_it_was_replaced(
    tmp_path: Path, broker: BrokerProcess, jars: str, case: str, committed: list[str]
) -> None:
    """A timeout is not fatal. A producer that was replaced cannot get its successor's epoch by aborting (KIP-360)."""
    topic = f"{jars}-{case}"
    with JavaProgram(jars, "Recoveries", tmp_path).running(case, f"127.0.0.1:{broker.port}", topic) as process:
        assert process.wait(120) == 0
    values = Values(broker.port, topic)
    values.wait_for(len(committed))
    assert values.all == committed


@pytest.mark.needs("flink-jars")
def test_flink_writes_each_number_once(tmp_path: Path) -> None:
    """Its job fails once and goes on from a checkpoint, and the broker is killed meanwhile."""
    program, port = JavaProgram("flink", "FlinkSink", tmp_path), free_port(Random())
    broker = BrokerProcess(tmp_path / "data", f"--port={port}")
    with program.running(f"127.0.0.1:{port}", "flink", "5000") as process:
        values = Values(port, "flink")
        values.wait_for(500)
        broker.kill()
        with BrokerProcess(tmp_path / "data", f"--port={port}"):
            assert process.wait(200) == 0
            values.wait_for(5000)
    assert values.all == numbers(5000)


@pytest.mark.needs("java-jars")
def test_connect_writes_each_record_of_a_source_once(tmp_path: Path) -> None:
    """Kafka Connect's worker and the broker are killed in turns."""
    program, port, worker_port = JavaProgram("java", "NumbersConnector", tmp_path), *free_ports()
    settings = tmp_path / "worker.properties"
    settings.write_text(WORKER.format(broker=port, port=worker_port))
    broker = BrokerProcess(tmp_path / "data", f"--port={port}")
    values = Values(port, "numbers")
    for kill in range(3):
        with program.running(str(settings), main="org.apache.kafka.connect.cli.ConnectDistributed"):
            if kill == 0:
                until(lambda: starts_connector(worker_port), timeout_s=60)
            values.wait_for(len(values.all) + 500)
            broker.kill()
            broker = BrokerProcess(tmp_path / "data", f"--port={port}")
            values.wait_for(len(values.all) + 500)
    broker.stop()
    assert values.all == numbers(len(values.all))


def free_ports() -> tuple[int, int]:
    """Two free ports."""
    return free_port(Random()), free_port(Random())


def starts_connector(port: int) -> bool:
    """Create the connector; False while the worker is not ready."""
    request = urllib.request.Request(
        f"http://127.0.0.1:{port}/connectors/numbers/config",
        json.dumps(CONNECTOR).encode(),
        {"Content-Type": "application/json"},
        method="PUT",
    )
    try:
        with urllib.request.urlopen(request, timeout=30) as answer:
            return bool(answer.status < 300)
    except OSError:
        return False
