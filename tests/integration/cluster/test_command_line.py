"""`logmq cluster`: one command for a cluster on this machine, and some that look at one."""

import asyncio
import json
import re
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from pathlib import Path
from random import Random
from urllib.parse import urlsplit

import pytest
from tests.faults.campaign import free_port
from tests.integration.broker import environment, logmq
from tests.integration.cluster.brokers import overview_of
from tests.integration.output import Output
from tests.support.ports import refusing_address
from tests.support.waiting import attempts, until

from logmq.storage.cluster.formats import WAL
from logmq.storage.cluster.membership.moves import place
from logmq.storage.objects.connecting import open_objects


def three_ports() -> int:
    """The first of three that nobody listens on. They are random, since other runs of the tests look for some too."""
    for _ in attempts(failure="no three ports are free"):
        first = free_port(Random())
        with suppress(OSError), ExitStack() as stack:
            for port in range(first, first + 3):
                stack.enter_context(socket.create_server(("127.0.0.1", port)))
            return first


@pytest.fixture
def dev(tmp_path: Path) -> Iterator[tuple[subprocess.Popen[bytes], Output]]:
    command = [sys.executable, "-m", "logmq", "cluster", "dev", str(tmp_path), "--port", str(three_ports())]
    variables = environment({"LOGMQ_CHECKPOINT_INTERVAL_MS": "1s"})
    with subprocess.Popen(command, stderr=subprocess.PIPE, env=variables) as process:
        assert process.stderr is not None
        output = Output(process.stderr)
        try:
            yield process, output
        finally:
            if process.poll() is None:
                process.send_signal(signal.SIGINT)
                process.wait(40)
            output.join()


@pytest.mark.needs("etcd")
def test_a_cluster_in_one_command(dev: tuple[subprocess.Popen[bytes], Output], tmp_path: Path) -> None:
    """It says who is ready; status and verify agree with it; damage is found; Ctrl-C ends all of it."""
    process, output = dev
    cluster = output.wait_for(r"--cluster=(\S+)")[1]
    objects = output.wait_for(r"--objects=(\S+)")[1]
    output.wait_for(r"(?s)(\S+ is ready.*){3}")
    broker = output.wait_for(r"(\S+) is ready")[1]
    assert logmq("produce", "--server", broker, "t", "hello") == (0, "0\n")
    await_rest(cluster, objects)
    code, printed = logmq("cluster", "status", "--cluster", cluster, "--format", "json")
    assert code == 0
    found = json.loads(printed)
    assert len(found["brokers"]) == 3
    assert sum(one["lanes"] for one in found["brokers"]) == len(found["lanes"]) == 64
    assert {lane["leader"] for lane in found["lanes"]} <= {one["address"] for one in found["brokers"]}
    assert sum(lane["commits"] for lane in found["lanes"]) >= 1
    code, printed = logmq("cluster", "status", "--cluster", cluster)
    assert re.search(rf"\d+ +\S+ +{broker} +\S+ +\d+ *\n", printed)
    code, printed = logmq("cluster", "lanes", "--cluster", cluster, "--objects", objects, "--format", "json")
    assert code == 0
    lanes = json.loads(printed)["lanes"]
    assert [one["lane"] for one in lanes] == list(range(64))
    assert {one["leader"] for one in lanes} == {one["leader"] for one in found["lanes"]}
    assert sum(one["size_bytes"] for one in lanes) == 73  # one batch with the message
    assert found["lanes"][0]["leader"] in logmq("cluster", "lanes", "--cluster", cluster)[1]
    listing = ("cluster", "gc", "--cluster", cluster, "--objects", objects, "--dry-run", "--format", "json")
    left = tmp_path / "objects" / "wal" / "000000000000-dead" / "000000000001"
    for _ in attempts(60, failure="the brokers collect as well, but only until nothing changes any more"):
        with suppress(FileNotFoundError):  # they remove the directory with its last object
            left.parent.mkdir(parents=True, exist_ok=True)
            left.write_bytes(b"never committed")
        code, listed = logmq(*listing)
        is_kept = left.exists()
        _, printed = logmq("cluster", "gc", "--cluster", cluster, "--objects", objects)
        if code == 0 and "1 unreferenced objects, deleted" in printed:
            break
    assert json.loads(listed) == {"orphans": ["wal/000000000000-dead/000000000001"], "deleted": 0}
    assert is_kept and not left.exists()
    assert logmq("cluster", "verify", "--cluster", cluster, "--objects", objects)[0] == 0
    for path in filter(Path.is_file, (tmp_path / "objects").rglob("*")):
        with suppress(FileNotFoundError):  # a replaced catalog is deleted some seconds later
            if b"hello" in (data := path.read_bytes()):
                path.write_bytes(data.replace(b"hello", b"jello"))
    code, printed = logmq("cluster", "verify", "--cluster", cluster, "--objects", objects)
    assert code == 1
    assert "does not match its checksum" in printed
    process.send_signal(signal.SIGINT)
    assert process.wait(40) == 0
    with pytest.raises(OSError, match="refused"):
        socket.create_connection(("127.0.0.1", int(broker.rpartition(":")[2])), 1)


@pytest.mark.long
@pytest.mark.needs("etcd")
def test_a_cluster_that_is_terminated_leaves_nothing_behind(dev: tuple[subprocess.Popen[bytes], Output]) -> None:
    """SIGTERM ends what Ctrl-C ends: brokers and etcd."""
    process, output = dev
    etcd = urlsplit(output.wait_for(r"--cluster=(\S+)")[1]).port
    broker = int(output.wait_for(r":(\d+) is ready")[1])
    process.terminate()
    assert process.wait(60) == 0
    for port in (broker, etcd):
        with pytest.raises(OSError, match="refused"):
            socket.create_connection(("127.0.0.1", port), 1)


@pytest.mark.needs("etcd")
def test_a_cluster_whose_brokers_cannot_start_ends(tmp_path: Path) -> None:
    """It says why in the broker's words, instead of starting it again and again."""
    port = three_ports()
    with socket.create_server(("127.0.0.1", port)):
        code, printed = logmq("cluster", "dev", str(tmp_path), "--port", str(port))
    assert code == 1
    assert f"broker {port} did not start: cannot listen on 127.0.0.1:{port}: Address already in use" in printed


def await_rest(cluster: str, objects: str) -> None:
    """Wait until neither lanes nor objects move any more.

    Then each lane is where placement wants it, checkpoints have replaced all commits, and the garbage is collected.
    """

    def are_lanes_placed() -> bool:
        found = overview_of(cluster)
        candidates = tuple(one.incarnation for one in found.brokers)
        return len(candidates) == 3 and all(one.owner == place(one.lane, candidates) for one in found.lanes)

    def is_garbage_collected() -> bool:
        code, printed = logmq("cluster", "gc", "--cluster", cluster, "--objects", objects, "--dry-run", "--format=json")
        return code == 0 and not json.loads(printed)["orphans"]

    until(are_lanes_placed, pause_s=0.1, failure="lanes are not spread")
    until(lambda: not asyncio.run(open_objects(objects).names(WAL)), pause_s=0.1, failure="commits are not replaced")
    until(is_garbage_collected, pause_s=0.1, failure="garbage is not collected")


def test_a_cluster_that_cannot_be_reached_is_explained() -> None:
    """In one sentence."""
    code, printed = logmq("cluster", "status", "--cluster", f"etcd://{refusing_address()}/x")
    assert code != 0
    assert "does not answer" in printed
    assert "Traceback" not in printed
