"""What other tools leave in a bucket is neither an error nor garbage."""

from pathlib import Path

import pytest
from tests.integration.broker import logmq
from tests.integration.cluster.brokers import Brokers
from tests.integration.cluster.processes import Etcd
from tests.support.waiting import until


def litter(root: Path) -> list[Path]:
    """Add folder markers, unfinished copies and other files everywhere, and return them."""
    added: dict[Path, bytes] = {}
    for path in root.rglob("[!.]*"):
        if path.is_dir():
            added[path.with_name(f"{path.name}_$folder$")] = b""
            added[path / "manifest.json"] = b"{}"
        else:
            added[path.with_name(f"{path.name}.partial")] = path.read_bytes()[:10]
    for path, data in added.items():
        path.write_bytes(data)
    return list(added)


@pytest.mark.long
def test_a_cluster_starts_collects_and_recovers_among_foreign_objects(etcd: Etcd, tmp_path: Path) -> None:
    with Brokers(tmp_path, etcd.address, flags=["--checkpoint-interval-ms=1000"]) as brokers:
        with brokers.start() as broker:
            broker.await_ready()
            assert broker.ask(b"PRODUCE t one") == [b"OK 0"]
        added = litter(tmp_path / "objects")

        def run(command: str, cluster: str = brokers.cluster) -> int:
            code, printed = logmq("cluster", command, "--cluster", cluster, "--objects", brokers.objects)
            assert "Traceback" not in printed
            return code

        with brokers.start() as broker:
            broker.await_ready()
            assert broker.ask(b"PRODUCE t two", b"CONSUME t 0") == [b"OK 7", b"MESSAGE 0 3 one"]
            until(lambda: run("gc") == 0)
        assert "Traceback" not in broker.output.text
        assert run("verify") == 0
        assert run("recover", f"{brokers.cluster}-new") == 0
        assert [path for path in added if not path.exists()] == []
