"""What 6f163af7 stored, which was the first release to keep the results and cancellations of jobs."""

from pathlib import Path

import pytest
from tests.integration import stored_queue
from tests.integration.archives import unpack
from tests.integration.broker import BrokerProcess, logmq
from tests.support.faked_dates import faked_date

QUEUE = "/groups/printers/queues/reports"
SOON_AFTERWARDS = faked_date("@2026-12-30 12:00:00")
"""The broker's date. Results are kept for a year at most."""


@pytest.mark.needs("faketime")
@pytest.mark.parametrize("source", ["data", "backup"])
def test_a_directory_and_a_backup_of_6f163af7_open_whole(tmp_path: Path, source: str) -> None:
    """Jobs keep their results, and stay snoozed or cancelled."""
    unpack("results-killed.tar.xz", tmp_path)
    data_dir = tmp_path / "data"
    if source == "backup":
        data_dir = tmp_path / "restored"
        assert logmq("restore", f"--from={tmp_path / 'backup'}", f"--data-dir={data_dir}")[0] == 0

    with BrokerProcess(data_dir, variables=SOON_AFTERWARDS, anew=True) as broker:
        stored_queue.check(broker)
        jobs = [stored_queue.get(broker.port, f"{QUEUE}/jobs/0-{offset}") for offset in range(5)]

    assert [(job["record"]["value"], job["state"], job.get("outcome"), job.get("result")) for job in jobs] == [
        ("small", "done", "done", {"pages": 3}),
        ("large", "done", "done", "x" * 100_000),
        ("snoozed", "delayed", None, None),
        ("stopping", "cancelled", "cancelled", None),
        ("cancelled", "cancelled", "cancelled", None),
    ]
