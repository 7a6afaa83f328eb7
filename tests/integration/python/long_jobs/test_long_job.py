"""One job of 2,000 steps, with a real broker and the worker of docs/jobs/production.md."""

import signal
import subprocess
import sys
from contextlib import ExitStack

import pytest
from tests.integration.broker import BrokerProcess, environment
from tests.integration.broker import logmq as command
from tests.support.waiting import until

import logmq

PAGE_COUNT = 2_000
INCIDENTS = {200: "deploy", 500: "kill", 802: "back up", 808: "restore", 1100: "deploy", 1400: "kill", 1700: "deploy"}
"""What happens between the output of a page and its save. One run meets both the backup and the restore."""
WORKER = ["worker", "app:mq", "--processes", "2", "--prefetch", "auto", "--time-limit", "10m"]

APP = f"""
import time
from pathlib import Path

import logmq

mq = logmq.Client(application="shop", timeout=120)
output = mq.topic("output", int)

@mq.task(resumable=True)
def read(count: int) -> None:
    job = logmq.current_job()
    for page in range(job.bookmark(int, 0), count):
        if page % 15 == 14 and not Path(f"failed-{{page}}").exists():
            Path(f"failed-{{page}}").touch()
            raise OSError("503")
        output.send(page, key=job.uuid)
        while page in {set(INCIDENTS)} and not Path(f"passed-{{page}}").exists():
            Path(f"reached-{{page}}").touch()
            time.sleep(0.02)
        job.save_bookmark(page + 1)
"""


@pytest.mark.slow
def test_a_job_finishes_through_failures_deployments_kills_and_a_restore(tmp_path):
    (tmp_path / "app.py").write_text(APP)
    with ExitStack() as stack:
        broker = BrokerProcess(tmp_path / "data")
        stack.callback(lambda: broker.abort())  # noqa: PLW0108 - whichever is the last
        port = broker.port
        server = f"127.0.0.1:{port}"

        def start_worker():
            variables = environment({"LOGMQ_SERVER": server})
            process = subprocess.Popen([sys.executable, "-m", "logmq", *WORKER], cwd=tmp_path, env=variables)
            stack.enter_context(process)
            stack.callback(process.kill)
            return process

        mq = stack.enter_context(logmq.Client(server, application="shop"))
        job = mq.remote_task("app.read").enqueue(PAGE_COUNT)
        mq.queue("shop", "shop.queue.default").configure(backoff=0.01, lock_time=5)  # only to save time
        worker = start_worker()

        for page, incident in INCIDENTS.items():
            until((tmp_path / f"reached-{page}").exists)
            if incident == "back up":
                code, printed = command("backup", "--server", server, "--to", str(tmp_path / "backup"))
                assert code == 0, printed
            elif incident == "restore":
                broker.kill()
                restored = tmp_path / "restored"
                code, printed = command("restore", "--from", str(tmp_path / "backup"), "--data-dir", str(restored))
                assert code == 0, printed
                broker = BrokerProcess(restored, "--port", str(port))
            else:
                worker.send_signal(signal.SIGTERM if incident == "deploy" else signal.SIGKILL)
            (tmp_path / f"passed-{page}").touch()
            if incident in {"deploy", "kill"}:
                worker.wait(90)
                worker = start_worker()

        job.result(timeout=90)
        pages = [message.value for message in mq.topic("output", int).subscribe(key=job.uuid, timeout=0)]
        assert sorted(set(pages)) == list(range(PAGE_COUNT))
        assert len(pages) <= PAGE_COUNT + len(INCIDENTS)
        assert job.status().ended.attempts > PAGE_COUNT // 15
