"""Settings that had no effect when they were stored, or are older than the records, delete nothing."""

import base64
import json
import shutil
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest
from tests.integration import stored_queue
from tests.integration.archives import unpack
from tests.integration.broker import BrokerProcess
from tests.integration.cluster.processes import Etcd
from tests.support.ports import free_ports
from tests.support.waiting import until

from logmq import Client

QUICK = "--retention-check-interval-ms=100"
COMPACT = {"cleanup.policy": "compact", "max.compaction.lag.ms": "1"}
"""As the first release stored them."""
WARNING = "topic payments is not compacted"


def values(log: Client, topic: str) -> list[bytes]:
    return [one.value for one in log.topic(topic).read()]


def check_that_compaction_waits(broker: BrokerProcess) -> None:
    """A new topic with the same settings shows when compaction has run."""
    with Client(f"127.0.0.1:{broker.port}") as log:
        log.create_topic("new", settings=COMPACT)
        for topic in ("payments", "new"):
            log.topic(topic).send(b"outdated", key="k")
            log.topic(topic).send(b"latest", key="k")
        until(lambda: b"outdated" not in values(log, "new"))
        assert b"outdated" in values(log, "payments")

        assert broker.ask(b"ALTER payments min.compaction.lag.ms=default") == [b"OK"]
        until(lambda: b"outdated" not in values(log, "payments"))


def test_a_policy_of_the_first_release_compacts_nothing_until_the_operator_says_so(tmp_path: Path) -> None:
    unpack("first-version-killed.tar.xz", tmp_path)
    with closing(sqlite3.connect(tmp_path / "data" / "meta.sqlite")) as database, database:
        database.execute("UPDATE topics SET overrides = ? WHERE name = 'payments'", [json.dumps(COMPACT)])

    with BrokerProcess(tmp_path / "data", QUICK) as broker:
        check_that_compaction_waits(broker)
    assert WARNING in broker.output.text
    with BrokerProcess(tmp_path / "data") as broker:
        pass
    assert WARNING not in broker.output.text


@pytest.mark.slow
@pytest.mark.needs("etcd")
def test_a_policy_of_the_first_release_compacts_nothing_in_a_cluster(tmp_path: Path) -> None:
    unpack("first-version-cluster-killed.tar.xz", tmp_path)
    with Etcd(tmp_path / "etcd") as etcd:
        for key, value in json.loads((tmp_path / "etcd.json").read_text()).items():
            stored = base64.b64decode(value)
            if key.endswith("/topics/payments"):
                stored = json.dumps(json.loads(stored) | {"overrides": COMPACT}).encode()
            etcd.call("kv/put", key=base64.b64encode(key.encode()).decode(), value=base64.b64encode(stored).decode())
        flags = [f"--cluster=etcd://{etcd.address}/first", f"--objects=file://{tmp_path / 'objects'}"]
        flags += ["--checkpoint-interval-ms=1s", f"--port={free_ports(1)[0]}"]

        with BrokerProcess(tmp_path / "unused", *flags) as broker:
            settings = stored_queue.get(broker.port, "/topics/payments")["settings"]
            assert {one["name"]: one["value"] for one in settings}["min.compaction.lag.ms"] == "36500d"
        assert WARNING in broker.output.text
        with BrokerProcess(tmp_path / "unused", *flags) as broker:
            pass
        assert WARNING not in broker.output.text


@pytest.mark.slow
def test_the_retention_in_an_older_copy_of_meta_waits_for_confirmation(tmp_path: Path) -> None:
    data = tmp_path / "data"
    with BrokerProcess(data) as broker:
        assert broker.ask(b"CREATE t 1 retention.ms=1000") == [b"OK"]
    shutil.copy(data / "meta.sqlite", tmp_path)
    with BrokerProcess(data) as broker:
        broker.ask(b"ALTER t retention.ms=none", b"PRODUCE t kept", b"PRODUCE newer x")
    shutil.copy(tmp_path / "meta.sqlite", data)

    with BrokerProcess(data, QUICK) as broker, Client(f"127.0.0.1:{broker.port}") as log:
        (problem,) = stored_queue.get(broker.port, "/broker")["problems"]
        assert f"delete {data / 'unconfirmed'}" in problem
        until(lambda: len(list(data.glob("t*.log"))) > 1 or not values(log, "t"))  # retention has closed the segment
        assert values(log, "t") == [b"kept"]

        (data / "unconfirmed").unlink()
        until(lambda: not values(log, "t"))
        assert stored_queue.get(broker.port, "/broker")["problems"] == []
