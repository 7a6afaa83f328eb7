"""The shell workers of the documentation, as they stand there, against a real broker."""

import os
import re
import signal
import subprocess
from pathlib import Path

import httpx2
import pytest
from tests.integration.broker import BrokerProcess
from tests.support.waiting import until

DOCS = Path(__file__).parents[3] / "docs" / "reference"
SEND = "#!/bin/sh\ncat > job\n[ -e failed ] || { touch failed; exit 1; }\ncat job >> sent\n"
"""Fails for its first job."""


@pytest.mark.parametrize(
    ("page", "sent"),
    [
        pytest.param("text-protocol", " two\nlines", marks=pytest.mark.needs("bash", "nc")),
        pytest.param("http", " two\nlines\n", marks=pytest.mark.needs("bash", "curl", "jq")),
    ],
)
def test_a_worker_retries_a_job_and_finishes_it(tmp_path: Path, page: str, sent: str) -> None:
    """It gets the whole payload, and leaves nothing in the queue."""
    (script,) = re.findall(r"^```bash\n(.*?)^```$", (DOCS / f"{page}.md").read_text(), re.MULTILINE | re.DOTALL)
    (tmp_path / "send.sh").write_text(SEND)
    (tmp_path / "send.sh").chmod(0o755)
    with (
        BrokerProcess(tmp_path / "data", "--sync=never") as broker,
        httpx2.Client(base_url=f"http://127.0.0.1:{broker.port}", timeout=30) as client,
    ):
        client.patch("/groups/mailers/settings", json={"settings": {"queue.backoff.ms": 0}}).raise_for_status()
        client.post("/topics/emails/records", json={"value": " two\nlines"}).raise_for_status()
        command = ["bash", "-c", script.replace("8080", str(broker.port))]
        with subprocess.Popen(command, cwd=tmp_path, start_new_session=True) as worker:
            try:
                until(lambda: client.get("/groups/mailers/queues/emails").json().get("counters", {}).get("done"))
            finally:
                os.killpg(worker.pid, signal.SIGKILL)
        counters = client.get("/groups/mailers/queues/emails").json()["counters"]
    assert (counters["taken"], counters["retried"], (tmp_path / "sent").read_text()) == (2, 1, sent)
