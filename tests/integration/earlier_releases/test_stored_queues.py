"""Queues that an earlier version stored, and queues whose directory has lost files."""

import tarfile
from pathlib import Path

import pytest
from tests.integration import stored_queue
from tests.integration.archives import ARCHIVES
from tests.integration.broker import BrokerProcess, logmq


@pytest.fixture
def directory(tmp_path: Path) -> Path:
    with tarfile.open(ARCHIVES / "queues-killed.tar.xz") as archive:
        archive.extractall(tmp_path, filter="data")
    return tmp_path / "data"


@pytest.mark.parametrize("lost", ["nothing", "meta.sqlite*"])
def test_stored_queues_open_whole(directory: Path, lost: str) -> None:
    """Even without their entries in Meta."""
    assert logmq("verify", f"--data-dir={directory}")[0] == 0
    for file in directory.glob(lost):
        file.unlink()
    with BrokerProcess(directory) as broker:
        stored_queue.check(broker)


def test_stored_queues_open_from_their_logs_alone(directory: Path) -> None:
    """Their topics have new ids then, which they report once."""
    for file in directory.iterdir():
        if file.suffix != ".log":
            file.unlink()
    with BrokerProcess(directory) as broker:
        assert "meta.sqlite was lost" in stored_queue.get(broker.port, "/groups/mailers/queues/emails")["problems"][0]
    with BrokerProcess(directory) as broker:
        stored_queue.check(broker)


def test_a_queue_without_its_state_repeats_its_jobs(directory: Path) -> None:
    """It says so, and a job that is not due yet still waits."""
    BrokerProcess(directory).stop()
    for file in directory.glob("__share_group_state*"):
        file.unlink()
    with BrokerProcess(directory) as broker:
        jobs = broker.ask(*[b"TAKE mailers emails"] * 6)
        assert [job.split()[-1] for job in jobs] == [b"done", b"dead", b"retried", b"running", b"ready", b"NONE"]
        assert "may run again" in stored_queue.get(broker.port, "/groups/mailers/queues/emails")["problems"][0]
    assert "finished jobs may run again" in broker.output.text
