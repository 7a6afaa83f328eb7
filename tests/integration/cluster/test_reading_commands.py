"""Commands that only look at a cluster: they change nothing, and ask nobody but the services that they are given."""

import subprocess
import sys
from pathlib import Path

import pytest
from tests.integration.broker import environment, logmq
from tests.integration.cluster.brokers import Brokers
from tests.integration.cluster.processes import Etcd

COMMANDS = [("verify",), ("lanes",), ("gc", "--dry-run")]


def test_they_write_nothing(etcd: Etcd, tmp_path: Path) -> None:
    """No object, no directory, and no key, not even for a moment: etcd's revision stays what it was."""

    def state() -> tuple[object, object]:
        found = {path: path.stat().st_mtime_ns for path in (tmp_path / "objects").rglob("*")}
        return found | {tmp_path: (tmp_path / "objects").stat().st_mtime_ns}, etcd.call("maintenance/status")["header"]

    with Brokers(tmp_path, etcd.address) as brokers:
        with brokers.start() as broker:
            broker.await_ready()
            assert broker.ask(b"PRODUCE t one") == [b"OK 0"]
        before = state()
        for command in COMMANDS:
            code, printed = logmq("cluster", *command, "--cluster", brokers.cluster, "--objects", brokers.objects)
            assert code == 0, printed
        assert state() == before


@pytest.mark.needs("root", "strace")
@pytest.mark.parametrize("command", COMMANDS, ids=" ".join)
def test_without_credentials_they_ask_nobody_for_some(command: tuple[str, ...], tmp_path: Path) -> None:
    """They say which ones are missing, and never connect to the metadata address of a cloud. This runs in a network of
    its own that ends at its loopback."""
    alone = ["unshare", "--net", "sh", "-c", 'ip link set lo up && exec "$0" "$@"']
    trace = ["strace", "-f", "-e", "trace=connect,sendto", "-o", str(tmp_path / "calls")]
    asked = ["cluster", *command, "--cluster", "etcd://127.0.0.1:1/x", "--objects", "s3://bucket/x"]
    variables = {name: value for name, value in environment().items() if not name.startswith("AWS_")}
    done = subprocess.run(
        [*alone, *trace, sys.executable, "-m", "logmq", *asked],
        env=variables, capture_output=True, text=True, timeout=60, check=False,
    )  # fmt: skip
    assert done.returncode == 1
    assert "there are no credentials for s3://bucket/x" in done.stderr
    assert "AF_INET" not in (tmp_path / "calls").read_text()
