"""etcd is restored from a snapshot of yesterday, while the object store has everything."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest
from tests.integration.broker import logmq
from tests.integration.cluster.brokers import Brokers
from tests.integration.cluster.processes import Etcd


@pytest.mark.needs("etcd")
def test_nothing_that_was_acknowledged_is_lost(tmp_path: Path) -> None:
    """Commands say that etcd is older, nothing is collected, and the next broker brings it up to date."""
    with Etcd(tmp_path / "etcd") as etcd, Brokers(tmp_path, etcd.address, flags=["--cluster-lease-ms=3s"]) as brokers:
        data, snapshot = tmp_path / "etcd" / "data", tmp_path / "snapshot"
        broker = brokers.start()
        broker.await_ready()
        assert broker.ask(b"PRODUCE t yesterday") == [b"OK 0"]
        broker.kill()
        etcd.kill()
        shutil.copytree(data, snapshot)
        etcd.start()
        broker = brokers.start()
        broker.await_ready()
        assert broker.ask(b"PRODUCE t today", b"PRODUCE t now", b"PRODUCE new x") == [b"OK 13", b"OK 22", b"OK 0"]
        broker.kill()
        etcd.kill()
        shutil.rmtree(data)
        shutil.copytree(snapshot, data)
        etcd.start()

        objects = {path for path in (tmp_path / "objects").rglob("*") if path.is_file()}
        for command in ("verify", "gc"):
            code, printed = logmq("cluster", command, "--cluster", brokers.cluster, "--objects", brokers.objects)
            assert code == 1
            assert "etcd is older than the objects, as after restoring an old snapshot" in printed
        assert objects == {path for path in (tmp_path / "objects").rglob("*") if path.is_file()}

        broker = brokers.start()
        broker.await_ready()
        broker.output.wait_for("topics, users, rules and settings made since the snapshot are lost")
        with broker.client() as client:
            client.send(b"CONSUME t 0 3\n")
            assert [client.message() for _ in range(3)] == [(0, b"yesterday"), (13, b"today"), (22, b"now")]
        assert broker.ask(b"PRODUCE t later") == [b"OK 29"]
