"""A directory and its backup from an earlier version: both open whole, and a broker continues the backup."""

import shutil
from pathlib import Path

import pytest
from tests.integration import stored_queue
from tests.integration.archives import unpack
from tests.integration.broker import BrokerProcess, logmq

from logmq.storage.local import checkpoint

FIRST_GENERATION_END = "2026-12-26T13:31:32Z"


def values(broker: BrokerProcess, topic: str, partition: int = 0) -> list[str]:
    page = stored_queue.get(broker.port, f"/topics/{topic}/records?partition={partition}&offset=0")
    return [record["value"] for record in page["records"]]


def check(broker: BrokerProcess, *later_orders: str) -> None:
    """The topic `ledger` also has an aborted transaction, and one that was open at the end."""
    assert values(broker, "orders") == [*(f"order {number}" for number in range(4)), *later_orders]
    assert [values(broker, "payments", index) for index in (0, 1)] == [["paid 0", "paid 2"], ["paid 1", "paid 3"]]
    assert values(broker, "ledger") == ["committed", "also committed"]
    assert broker.ask(b"COMMITTED billing orders") == [b"OFFSET 11"]
    assert "alice" in logmq("user", "list", f"--server={broker.port}")[1]
    assert "1GiB" in logmq("topic", "describe", "payments", f"--server={broker.port}")[1]


def restore(tmp_path: Path, name: str, *options: str) -> Path:
    code, output = logmq("restore", f"--from={tmp_path / 'backup'}", f"--data-dir={tmp_path / name}", *options)
    assert code == 0, output
    return tmp_path / name


def test_a_stored_backup_is_restored_with_its_producers_queues_and_history(tmp_path: Path) -> None:
    unpack("backup-killed.tar.xz", tmp_path)
    assert logmq("backup", "verify", f"--from={tmp_path / 'backup'}")[0] == 0
    restored = restore(tmp_path, "restored")
    logs = checkpoint.decode((restored / "checkpoint").read_bytes()).logs.values()
    sequences = [[batch.last_sequence for batch in batches] for log in logs for _, _, batches in log.producers]
    assert sequences.count([0, 1]) == 2  # the idempotent producer of `payments`
    with BrokerProcess(restored) as broker:
        check(broker)
        stored_queue.check(broker)
    earlier = restore(tmp_path, "earlier", f"--until={FIRST_GENERATION_END}")
    assert (earlier / "orders.log").read_bytes() == b"".join(b"\0\0\0\x07order %d" % number for number in range(3))


@pytest.mark.parametrize("is_lost", [False, True])
def test_a_stored_backup_is_continued(tmp_path: Path, is_lost: bool) -> None:
    """Both the original directory and a restored one can continue it."""
    unpack("backup-killed.tar.xz", tmp_path)
    if is_lost:
        shutil.rmtree(tmp_path / "data")
    with BrokerProcess(tmp_path / "data", f"--backup={tmp_path / 'backup'}", "--backup-restore") as broker:
        check(broker)
        broker.ask(b"PRODUCE orders later")
    with BrokerProcess(restore(tmp_path, "restored")) as broker:
        check(broker, "later")
