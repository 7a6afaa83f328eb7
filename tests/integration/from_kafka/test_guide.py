"""The recipes of docs/events/kafka-clients.md for moving in and out, with Apache Kafka 3.9 and MirrorMaker."""

import re
import shlex
import subprocess
import sys
import textwrap
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from random import Random

import pytest
from bench.kafka import apache
from tests.integration.broker import BrokerProcess, run
from tests.integration.from_kafka.cluster import Cluster
from tests.needs import KAFKA_CLIENTS
from tests.oracle.kafka import running_kafka
from tests.support.ports import free_ports
from tests.support.waiting import until

pytestmark = [pytest.mark.release, pytest.mark.needs("java-jars", "kcat", "mvn"), pytest.mark.timeout(900)]

PAGE = (Path(__file__).parents[3] / "docs" / "events" / "kafka-clients.md").read_text()
LOGMQ = f'logmq() {{ {shlex.quote(sys.executable)} -m logmq "$@"; }}\n'
LARGE = Random(1).randbytes(1_000_000).hex().encode()
WAIT_S = 240
OUTAGE_S = 20
"""After some seconds without the target, MirrorMaker stops its tasks, which later go on from their stored offsets."""


def blocks(word: str) -> list[str]:
    found = re.findall(r"^ *```\w+\n(.*?)^ *```", PAGE, re.MULTILINE | re.DOTALL)
    return [textwrap.dedent(code) for code in found if word in code]


def addressed(text: str, first: Cluster, second: Cluster) -> str:
    return text.replace("kafka:9092", first.address).replace("localhost:8080", second.address)


def shell(script: str, directory: Path, **variables: str) -> str:
    code, output = run(["sh", "-ec", LOGMQ + script], cwd=directory, variables=variables)
    assert code == 0, output
    return output


def has_equal_checksums(source: Cluster, target: Cluster, directory: Path) -> bool:
    (script,) = blocks("cksum")
    first, second = shell(addressed(script, source, target), directory).splitlines()[-2:]
    return first == second


@contextmanager
def mirror_maker(source: Cluster, target: Cluster, directory: Path, more: str = "") -> Iterator[None]:
    (recipe,) = blocks("clusters = ")
    properties = directory / "mm2.properties"
    properties.write_text(addressed(recipe, source, target).replace("8083", str(*free_ports(1))) + more)
    with subprocess.Popen(apache.mirror_maker_command(properties)) as process:
        try:
            yield
        finally:
            process.kill()


@pytest.fixture
def kafka(tmp_path: Path) -> Iterator[Cluster]:
    """It has a record of 2 MB, an aborted transaction, and a compacted topic with a setting that Kafka 4 lacks."""
    with running_kafka(tmp_path, apache.VERSION_3) as port:
        cluster = Cluster(port)
        cluster.create("orders", 2, {"max.message.bytes": "3000000"})
        cluster.send_numbers("orders", range(4000))
        cluster.transact("orders", [b"aborted"], commit=False)
        cluster.send("orders", [{"value": LARGE}])
        cluster.create("prices", 4, {"cleanup.policy": "compact", "message.downconversion.enable": "false"})
        cluster.send("prices", [{"key": b"%d" % index, "value": b"1", "partition": index} for index in range(4)])
        yield cluster


def check_prices(cluster: Cluster) -> None:
    until(lambda: [len(one.records) for one in cluster.contents("prices")] == [1, 1, 1, 1], WAIT_S)
    assert cluster.settings("prices")["cleanup.policy"] == "compact"


def test_the_move_from_kafka_and_the_way_back(kafka: Cluster, tmp_path: Path) -> None:
    kafka.commit("billing", "orders", {0: 1234})
    look, copy, finish = [step.replace("kafka:9092", kafka.address) for step in blocks("logmq migrate from-kafka")]
    assert "message.downconversion.enable=false, which makes no difference" in shell(look, tmp_path)
    shell(copy, tmp_path)
    assert "the copy is finished" in shell(finish, tmp_path)

    with BrokerProcess(tmp_path / "data") as broker:
        ours = Cluster(broker.port)
        assert ours.contents("orders") == kafka.contents("orders")
        assert ours.next_value("billing", "orders") == (1234, b"1234")
        ours.send_numbers("orders", range(4000, 4100))
        ours.commit("billing", "orders", {0: ours.ends("orders")[0]})
        shell("logmq topic alter orders --set key.hash=crc32", tmp_path, LOGMQ_SERVER=ours.address)

        (deletion,) = blocks("kafka-topics.sh")
        tool = f"java -Xmx128m -cp '{KAFKA_CLIENTS}/java/*' org.apache.kafka.tools.TopicCommand"
        shell(addressed(deletion, kafka, ours).replace("bin/kafka-topics.sh", tool), tmp_path)
        until(lambda: not kafka.topics())
        with mirror_maker(ours, kafka, tmp_path, *blocks("config.properties.exclude")):
            until(lambda: {"orders", "prices"} <= kafka.topics(), WAIT_S, pause_s=1)
            until(lambda: has_equal_checksums(ours, kafka, tmp_path), WAIT_S, pause_s=1)
            check_prices(kafka)
            until(lambda: kafka.commits("billing"), WAIT_S, pause_s=1)
        assert kafka.values("orders") == ours.values("orders")
        assert len(kafka.ends("orders")) == 2

        kafka.send_numbers("orders", [4099])
        assert not has_equal_checksums(ours, kafka, tmp_path), "the check notices a record that is there twice"


def test_mirror_maker_copies_exactly_once_into_a_broker_that_restarts(kafka: Cluster, tmp_path: Path) -> None:
    (port,) = free_ports(1)
    ours = Cluster(port)

    def broker() -> BrokerProcess:
        return BrokerProcess(tmp_path / "data", f"--port={port}")

    def await_more_than(count: int) -> None:
        until(lambda: "orders" in ours.topics() and ours.ends("orders")[0] > count, WAIT_S)

    kafka.commit("billing", "orders", {0: 0})
    with mirror_maker(kafka, ours, tmp_path):
        for restart in range(2):
            with broker() as running:
                await_more_than(4000 * (restart + 1) - 1000)
                kafka.send_numbers("orders", range(4000 * (restart + 1), 4000 * (restart + 2)))
                running.kill()
            time.sleep(OUTAGE_S)

        with broker():
            until(lambda: has_equal_checksums(kafka, ours, tmp_path), WAIT_S, pause_s=1)
            check_prices(ours)
            assert ours.values("orders") == kafka.values("orders")
            kafka.commit("billing", "orders", {0: kafka.ends("orders")[0]})
            last_offset = ours.contents("orders")[0].records[-1][0]
            until(lambda: ours.commits("billing").get(("orders", 0), 0) > last_offset, WAIT_S, pause_s=1)

    with broker():
        (cleaning,) = blocks("logmq topic delete")
        shell(cleaning, tmp_path, LOGMQ_SERVER=ours.address)
        assert ours.topics() == {"orders", "prices"}
