"""Power cuts on real ext4 and xfs file systems under a loaded broker: see `campaign` and `loop_disk`."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.faults.campaign import play
from tests.faults.loop_disk import LoopDisk
from tests.faults.together import campaign
from tests.faults.together.deployment import SingleBroker
from tests.faults.together.workloads.logs import Logs
from tests.integration.broker import BrokerProcess, logmq, run, serve_command
from tests.integration.stored import frames_of, log_bytes

EXIT_DISK_FAILED = 74


@pytest.fixture(params=[pytest.param(kind, marks=pytest.mark.needs(kind)) for kind in ("ext4", "xfs")])
def disk(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[LoopDisk]:
    """Each kind of file system that works here."""
    disk = LoopDisk(tmp_path, request.param)
    yield disk
    disk.close()


class PowerCut:
    """A power cut: the broker is gone, and the disk keeps what was written to it."""

    sync_modes = ("always",)
    leaves_doubt = True

    def __init__(self, disk: LoopDisk) -> None:
        self._disk = disk

    def strike(self, broker: BrokerProcess) -> None:
        """Cut the power, and mount the disk again."""
        broker.freeze()
        self._disk.cut()
        broker.kill()
        self._disk.restart()


def test_power_cuts_on_a_real_file_system_lose_nothing(disk: LoopDisk) -> None:
    """After each of four cuts everything that was acknowledged or read is there."""
    play(disk.path / "data", 31, 4, PowerCut(disk))


@pytest.mark.long
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("seed", range(4))
def test_hundreds_of_power_cuts_lose_nothing(disk: LoopDisk, seed: int) -> None:
    """Two hundred cuts on each file system."""
    play(disk.path / "data", seed, 50, PowerCut(disk))


@pytest.mark.long
@pytest.mark.timeout(900)
def test_power_cuts_lose_nothing_for_clients_that_outlive_them(disk: LoopDisk, tmp_path: Path) -> None:
    """Producers and readers of every protocol live through ten cuts."""
    deployment = SingleBroker(tmp_path, disk=disk.path)

    def cut_power(*_: object) -> None:
        (node,) = deployment.nodes
        process, node.process = node.process, None
        PowerCut(disk).strike(process)
        deployment.start(node)
        for path in deployment.data_dir.glob("*.torn"):  # see `Ending.leaves_doubt`
            path.unlink()

    campaign.play(deployment, 1, [cut_power] * 10, [Logs])


def test_a_power_cut_loses_unsynced_messages(disk: LoopDisk) -> None:
    """With `sync=never` a power cut loses messages, which shows that the cut is real. What is left is a complete
    prefix, and verifies."""
    flags = ["--sync=never", "--checkpoint-interval-ms=1h"]
    payloads = [b"message-%d" % number for number in range(50)]
    with BrokerProcess(disk.path / "data", *flags) as broker:
        broker.ask(b"CREATE t", *[b"PRODUCE t %b" % payload for payload in payloads])
        disk.cut()
        broker.kill()
    disk.restart()
    with BrokerProcess(disk.path / "data"):
        left = [payload for _, payload in frames_of(log_bytes(disk.path / "data", "t"))]
    assert left == payloads[: len(left)]
    assert len(left) < len(payloads)
    code, words = logmq("verify", "--data-dir", str(disk.path / "data"))
    assert code == 0, words


def test_the_broker_exits_if_its_disk_disappears(disk: LoopDisk) -> None:
    """It acknowledges nothing more, and its exit code is 74."""
    with BrokerProcess(disk.path / "data") as broker, broker.client() as client:
        client.produce(b"t", b"before")
        disk.cut()
        client.send(b"PRODUCE t after\n")
        assert b"OK" not in client.rest()
        assert broker.wait() == EXIT_DISK_FAILED
        assert "Traceback" not in broker.output.text, broker.output.text
    disk.restart()
    with BrokerProcess(disk.path / "data"):
        assert frames_of(log_bytes(disk.path / "data", "t")) == [(0, b"before")]


def test_starting_on_a_dead_disk_prints_a_one_line_error(disk: LoopDisk) -> None:
    with BrokerProcess(disk.path / "data") as broker:
        broker.ask(b"PRODUCE t before")
        broker.kill()
    disk.cut()
    code, words = run(serve_command(disk.path / "data"))
    assert code in {1, EXIT_DISK_FAILED}
    assert "Traceback" not in words, words
    assert words.startswith("logmq: ") and words.count("\n") == 1, words
