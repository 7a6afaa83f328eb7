"""Stored clusters open whole. One of a832b4db, whose checkpoints hold the whole index, migrates while it runs."""

import base64
import json
from pathlib import Path

import pytest
from tests.integration.archives import unpack
from tests.integration.broker import BrokerProcess, logmq
from tests.integration.cluster.processes import Etcd
from tests.integration.stored_codec import VALUE, compresses
from tests.support.ports import free_ports
from tests.support.waiting import until


def load_keys(etcd: Etcd, directory: Path) -> list[str]:
    """Fill etcd from an unpacked archive. Returns the flags that name the cluster."""
    for key, value in json.loads((directory / "etcd.json").read_text()).items():
        etcd.call("kv/put", key=base64.b64encode(key.encode()).decode(), value=value)
    return [f"--cluster=etcd://{etcd.address}/first", f"--objects=file://{directory / 'objects'}"]


def check(broker: BrokerProcess) -> None:
    """The last message of each topic was in no checkpoint."""
    for number in range(151):
        offset = 300_000 * number
        (answer,) = broker.ask(b"CONSUME long %d" % offset)
        assert answer == b"MESSAGE %d 299996 %06d" % (offset, number) + b"x" * 299_990
    assert broker.ask(b"CONSUME short 0", b"CONSUME short 7") == [b"MESSAGE 0 3 one", b"MESSAGE 7 3 two"]
    assert broker.ask(b"COMMITTED billing short") == [b"OFFSET 7"]


@pytest.mark.slow
@pytest.mark.needs("etcd")
def test_it_opens_whole_and_moves_its_index_into_pages(tmp_path: Path) -> None:
    """Its segments stay where they are, and are deleted with their topic."""
    unpack("segments-cluster-killed.tar.xz", tmp_path)
    objects = tmp_path / "objects"
    checkpoints = list(objects.glob("checkpoints/*/*"))
    segments = list(objects.glob("segments/*/*"))
    assert json.loads((objects / "cluster").read_text())["format"] == 2
    with Etcd(tmp_path / "etcd") as etcd:
        addresses = load_keys(etcd, tmp_path)
        flags = [*addresses, "--checkpoint-interval-ms=1s", f"--port={free_ports(1)[0]}"]
        with BrokerProcess(tmp_path / "unused", *flags) as broker:
            check(broker)
            until(lambda: not any(path.exists() for path in checkpoints))
        (page,) = objects.rglob("*.index")
        assert all(path.exists() for path in segments)
        assert logmq("cluster", "verify", *addresses)[0] == 0

        with BrokerProcess(tmp_path / "unused", *flags) as broker:
            check(broker)
            assert broker.ask(b"DROP long") == [b"OK"]
            until(lambda: not any(path.exists() for path in [page, *segments]))


@pytest.mark.slow
@pytest.mark.needs("etcd")
def test_a_cluster_with_index_pages_opens_whole(tmp_path: Path) -> None:
    unpack("pages-cluster-killed.tar.xz", tmp_path)
    with Etcd(tmp_path / "etcd") as etcd:
        addresses = load_keys(etcd, tmp_path)
        with BrokerProcess(tmp_path / "unused", *addresses, f"--port={free_ports(1)[0]}") as broker:
            check(broker)
            assert broker.ask(b"CONSUME short 14") == [b"MESSAGE 14 5 three"]
        assert logmq("cluster", "verify", *addresses)[0] == 0


@pytest.mark.slow
@pytest.mark.needs("etcd")
@pytest.mark.parametrize("source", ["etcd", "objects", "cluster-backup"])
def test_a_cluster_of_38c22497_opens_whole(tmp_path: Path, source: str) -> None:
    """With its keys, and recovered from its objects or its backup alone. Its compressed topic stays compressed."""
    unpack("compression-cluster-killed.tar.xz", tmp_path)
    assert list(tmp_path.glob("objects/segments/**/*.index"))
    with Etcd(tmp_path / "etcd") as etcd:
        if source == "etcd":
            addresses = load_keys(etcd, tmp_path)
        else:
            addresses = [f"--cluster=etcd://{etcd.address}/recovered", f"--objects=file://{tmp_path / source}"]
            code, output = logmq("cluster", "recover", *addresses)
            assert code == 0, output
        with BrokerProcess(tmp_path / "unused", *addresses, f"--port={free_ports(1)[0]}") as broker:
            check(broker)
            assert broker.ask(b"CONSUME short 14") == [b"MESSAGE 14 5 three"]
            assert broker.ask(b"CONSUME events 2") == [b"MESSAGE 2 10000 " + VALUE]
            until(lambda: compresses(broker))
        assert logmq("cluster", "verify", *addresses)[0] == 0
