"""`logmq migrate` as people run it: a directory into a cluster and back, with a Kafka group that goes on."""

import json
import signal
import subprocess
import sys

import httpx2
import pytest
from confluent_kafka import Consumer, Producer
from tests.integration import stored_queue
from tests.integration.broker import BrokerProcess, environment, logmq
from tests.integration.cluster import migrating
from tests.integration.cluster.migrating import Place
from tests.support.waiting import attempts

from logmq import Client
from logmq.limits import GROUP_PARTITION_COUNT

place = migrating.place


def address(broker: BrokerProcess) -> str:
    return f"127.0.0.1:{broker.port}"


def produce(broker: BrokerProcess, first: int, count: int) -> None:
    producer = Producer({"bootstrap.servers": address(broker), "enable.idempotence": True})
    for number in range(first, first + count):
        producer.produce("orders", value=b"%d" % number, partition=0)
    assert producer.flush(30) == 0


def consume(broker: BrokerProcess, count: int) -> list[int]:
    """The next records of the group, committed."""
    settings = {"bootstrap.servers": address(broker), "group.id": "billing", "auto.offset.reset": "earliest"}
    consumer = Consumer({**settings, "enable.auto.commit": False})
    try:
        consumer.subscribe(["orders"])
        found: list[int] = []
        for _ in attempts(pause_s=0, failure=lambda: found):
            if len(found) == count:
                break
            message = consumer.poll(0.5)
            if message is not None and message.error() is None:
                found.append(int(message.value()))
                if len(found) == count:
                    consumer.commit(message, asynchronous=False)
        return found
    finally:
        consumer.close()


def stream_url(broker: BrokerProcess) -> str:
    return f"http://{address(broker)}/streams/chat"


def test_groups_queues_and_streams_continue_in_the_cluster_and_back(place: Place) -> None:
    """The group continues where it was, both times. In the cluster, groups and queues have several coordinators."""
    with place.local() as broker:
        stored_queue.fill(broker)
        httpx2.put(stream_url(broker), json=["hello"]).raise_for_status()
        produce(broker, 0, 500)
        assert consume(broker, 200) == list(range(200))
        for topic, message in (("lines", "hello"), ("converted", "old")):
            assert logmq("topic", "create", "--server", address(broker), topic, "--stored-as", "plain")[0] == 0
            assert logmq("produce", "--server", address(broker), topic, message) == (0, "0\n")
        assert logmq("topic", "convert", "--server", address(broker), "converted")[0] == 0
        code, printed = place.migrate("to-cluster")
        assert (code, "in use" in printed) == (1, True)
    code, printed = place.migrate("to-cluster", "--dry-run")
    assert code == 0, printed
    assert "orders" in printed
    assert "batch" in printed
    code, printed = place.migrate("to-cluster")
    assert code == 0, printed
    assert "copied and compared" in printed
    with place.clustered() as broker:
        stored_queue.check(broker)
        for table in ("__consumer_offsets", "__share_group_state"):
            assert len(stored_queue.get(broker.port, f"/topics/{table}")["partitions"]) == GROUP_PARTITION_COUNT
        assert httpx2.get(stream_url(broker), params={"offset": -1}).json() == ["hello"]
        produce(broker, 500, 100)
        assert consume(broker, 300) == list(range(200, 500))
        assert "hello" in logmq("consume", "--server", address(broker), "lines")[1]
        assert logmq("produce", "--server", address(broker), "converted", "--key", "k", "new") == (0, "7\n")
        assert logmq("consume", "--server", address(broker), "converted")[1].split() == ["old", "new"]
        code, printed = place.migrate("to-local", name="back")
        assert code == 1
        assert "running" in printed
    code, printed = place.migrate("to-cluster")
    assert (code, "already has topics" in printed) == (1, True)
    code, printed = place.migrate("to-local", name="back")
    assert code == 0, printed
    with place.local("back") as broker:
        stored_queue.check(broker)
        assert httpx2.get(stream_url(broker), params={"offset": -1}).json() == ["hello"]
        assert consume(broker, 100) == list(range(500, 600))
        assert "hello" in logmq("consume", "--server", address(broker), "lines")[1]


@pytest.mark.long
def test_a_killed_migration_resumes(place: Place) -> None:
    """After kill -9 in the middle of the copy, the same command completes it."""
    with place.local() as broker:
        lines = b"x" * 1000 + b"\n"
        command = [sys.executable, "-m", "logmq", "produce", "--server", address(broker), "lines"]
        subprocess.run(command, input=lines * 40_000, check=True, env=environment(), stdout=subprocess.DEVNULL)
    command = [
        sys.executable,
        "-m",
        "logmq",
        "migrate",
        "to-cluster",
        f"--data-dir={place.data / 'data'}",
        *place.flags,
    ]
    objects = place.data / "objects" / "wal"
    with subprocess.Popen(command, env=environment(), stderr=subprocess.DEVNULL) as process:
        for _ in attempts(pause_s=0.01):
            if sum(file.stat().st_size for file in objects.glob("*/[!.]*")) >= 10_000_000:
                break
            assert process.poll() is None, "it was through before it was killed"
        process.send_signal(signal.SIGKILL)
    for _ in attempts(20, pause_s=0.5, failure="the lease of the killed command does not end"):
        code, printed = place.migrate("to-cluster")
        if code == 0:
            break
        assert "running" in printed
    with place.clustered() as broker:
        code, printed = logmq("topic", "list", "--server", address(broker), "--format", "json")
        assert [one["name"] for one in json.loads(printed)] == ["lines"]


@pytest.mark.parametrize("direction", ["to-cluster", "to-local"])
def test_a_missing_or_empty_source_is_reported(place: Place, direction: str) -> None:
    """No data directory, or a cluster that holds nothing."""
    code, printed = place.migrate(direction)
    assert code == 1
    assert "not a LogMQ data directory" in printed or "has no topics" in printed
    assert "Traceback" not in printed


def test_a_bookmark_continues_in_the_cluster(place: Place) -> None:
    with place.local() as broker, Client(address(broker)) as mq:
        mq.topic("pages").send(b"")
        with next(mq.topic("pages").jobs("readers", raise_errors=True)) as job:
            job.save_bookmark(7)
            job.snooze(0)
    assert place.migrate("to-cluster")[0] == 0
    with place.clustered() as broker, Client(address(broker)) as mq:
        found = mq.queue("readers", "pages").job("0-0")
        assert (found.bookmark, found.snoozes) == (7, 1)
