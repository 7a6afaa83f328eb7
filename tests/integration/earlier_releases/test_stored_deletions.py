"""A directory and a cluster from before deleted records were erased: they open whole, and are erased afterwards."""

import base64
import json
from pathlib import Path
from urllib.request import urlopen

import pytest
from tests.integration.archives import unpack
from tests.integration.broker import BrokerProcess, logmq
from tests.integration.cluster.processes import Etcd
from tests.support.ports import free_ports
from tests.support.waiting import until

QUICK = ("--checkpoint-interval-ms=1s", "--retention-check-interval-ms=100ms", "--delete-retention-ms=36500d")
"""Erase soon, but keep the tombstone, however old the archives are."""
TABLE = {"first": "kept", "key-0": None, "key-1": "committed-7", "key-2": "last", "large": "y" * 1100}
KEPT = [(number, f"kept-{number}") for number in range(4, 10)]


def records(broker: BrokerProcess, topic: str, offset: int) -> list[dict]:
    with urlopen(f"http://127.0.0.1:{broker.port}/topics/{topic}/records?offset={offset}", timeout=20) as answer:
        return list(json.load(answer)["records"])


def check(broker: BrokerProcess) -> None:
    """The compacted topic has the last committed value of each key, and the other what DeleteRecords has left."""
    assert {record["key"]: record["value"] for record in records(broker, "c", 0)} == TABLE
    assert [(record["offset"], record["value"]) for record in records(broker, "d", 4)] == KEPT
    assert broker.ask(b"CONSUME kept 0") == [b"MESSAGE 0 3 one"]


def has_deleted(directory: Path) -> bool:
    """Whether any file has a deleted, outdated or aborted value: these all begin alike."""
    try:
        return any(b"deleted-" in path.read_bytes() for path in directory.rglob("*") if path.is_file())
    except FileNotFoundError:  # the broker is at work
        return True


def test_a_directory_opens_whole_and_is_erased(tmp_path: Path) -> None:
    """After that, the logs alone are enough."""
    unpack("deletions-killed.tar.xz", tmp_path)
    data_dir = tmp_path / "data"
    assert has_deleted(data_dir)
    with BrokerProcess(data_dir, *QUICK) as broker:
        check(broker)
        until(lambda: not has_deleted(data_dir))
    assert logmq("verify", "--data-dir", str(data_dir))[0] == 0
    for path in data_dir.iterdir():
        if path.suffix != ".log":
            path.unlink()
    with BrokerProcess(data_dir) as broker:
        check(broker)


@pytest.mark.parametrize("waits", [False, pytest.param(True, marks=pytest.mark.long)])
@pytest.mark.needs("etcd")
def test_a_cluster_opens_whole_and_is_erased(tmp_path: Path, waits: bool) -> None:
    """Its objects hold records of several topics each, and one of these was dropped."""
    unpack("deletions-cluster-killed.tar.xz", tmp_path)
    assert has_deleted(tmp_path / "objects")
    with Etcd(tmp_path / "etcd") as etcd:
        for key, value in json.loads((tmp_path / "etcd.json").read_text()).items():
            etcd.call("kv/put", key=base64.b64encode(key.encode()).decode(), value=value)
        flags = [f"--cluster=etcd://{etcd.address}/first", f"--objects=file://{tmp_path}/objects", *QUICK]
        with BrokerProcess(tmp_path / "unused", *flags, f"--port={free_ports(1)[0]}") as broker:
            check(broker)
            if waits:  # for 63 checkpoint intervals
                until(lambda: not has_deleted(tmp_path / "objects"), timeout_s=150)
                check(broker)
