"""Results, progress, waiting and cancelling through every broker of a cluster."""

import asyncio
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import httpx2
import pytest
from tests.integration.broker import BrokerProcess, environment
from tests.integration.cluster.asking import http
from tests.integration.cluster.brokers import Brokers
from tests.integration.cluster.processes import Etcd
from tests.support.exposition import Exposition
from tests.support.waiting import until
from tests.unit.cli.logmq_command import logmq as command

import logmq

pytestmark = pytest.mark.slow

QUEUE = "/groups/g/queues/t"


def new_job(port: int) -> dict[str, Any]:
    """Send a job, and take it."""
    http(port, "POST", "/topics/t/records", {"records": [{"value": "a"}]})
    (job,) = http(port, "POST", f"{QUEUE}/take?timeout_ms=60000&lock_ms=3600000")["jobs"]
    return job


def post(port: int, verb: str, **body: Any) -> httpx2.Response:
    return httpx2.post(f"http://127.0.0.1:{port}{QUEUE}/{verb}", json=body, trust_env=False, timeout=60)


def runs_the_queue(broker: BrokerProcess) -> bool:
    metrics = httpx2.get(f"http://127.0.0.1:{broker.port}/metrics", trust_env=False, timeout=60).text
    return Exposition(metrics).total("logmq_queue_jobs_taken_total") > 0


def test_every_broker_has_progress_results_and_cancellations(etcd: Etcd, tmp_path: Path) -> None:
    """The worker uses one broker and the caller the other, both ways round."""
    with Brokers(tmp_path, etcd.address) as brokers, ThreadPoolExecutor() as pool:
        brokers.start_some(2)
        for worker, caller in (brokers.ports, brokers.ports[::-1]):
            job = new_job(worker)
            waiting = pool.submit(http, caller, "GET", f"{QUEUE}/jobs/{job['id']}?timeout_ms=30000")
            post(worker, "progress", receipt=job["receipt"], progress=0.5).raise_for_status()
            assert http(caller, "GET", f"{QUEUE}/jobs/{job['id']}")["progress"] == 0.5
            post(worker, "done", receipt=job["receipt"], result=[worker]).raise_for_status()
            assert waiting.result()["result"] == [worker]

            job = new_job(worker)
            post(worker, "release", receipt=job["receipt"], delay_ms=3_600_000).raise_for_status()
            snoozed = http(caller, "GET", f"{QUEUE}/jobs/{job['id']}")
            assert (snoozed["state"], snoozed["attempts"]) == ("delayed", 0)

            job = new_job(worker)
            assert command("group", "cancel", "g", "t", job["id"], "--running", f"--server={caller}") == 0
            assert post(worker, "progress", receipt=job["receipt"]).json()["code"] == "WRONG_JOB_STATE"
            post(worker, "retry", receipt=job["receipt"]).raise_for_status()
            assert command("group", "wait", "g", "t", job["id"], f"--server={caller}") == 5


def test_every_broker_lists_waiting_jobs_and_their_keys(etcd: Etcd, tmp_path: Path) -> None:
    path = "/groups/tasks/queues/tasks.queue.default"
    with Brokers(tmp_path, etcd.address) as brokers:
        brokers.start_some(2)
        with logmq.Client(f"127.0.0.1:{brokers.ports[0]}", timeout=120) as log:
            export = log.task(name="export", exclusive=True)(lambda tenant: None)
            _, waiting = export.enqueue("acme"), export.enqueue("acme")
            delayed = export.using(delay=3600).enqueue("acme")
            until(lambda: waiting.status().state == "waiting" and delayed.status().state == "delayed")

        for port in brokers.ports:
            for state, job in ("waiting", waiting), ("delayed", delayed):
                listed = http(port, "GET", f"{path}/jobs?state={state}&limit=1")["jobs"]
                assert [one["id"] for one in listed] == [job.id]
            (key,) = http(port, "GET", f"{path}/keys")["keys"]
            assert (key["backlog"], key["first_job"], key["task"]) == (1, waiting.id, "export")
            assert http(port, "GET", path)["oldest_key_wait_ms"] == key["oldest_due_ms"]


@pytest.mark.parametrize("end", ["stop", pytest.param("kill", marks=pytest.mark.long)])
def test_waits_results_and_cancellations_outlast_the_broker_of_the_queue(etcd: Etcd, tmp_path: Path, end: str) -> None:
    """One caller waits in Python, connected to both brokers, and one on the command line at the broker that stays."""
    with Brokers(tmp_path, etcd.address) as brokers, ThreadPoolExecutor() as pool:
        started = brokers.start_some(2)
        done, cancelled, running = [new_job(brokers.ports[0]) for _ in range(3)]
        other, leader = sorted(started, key=runs_the_queue)
        wait = [sys.executable, "-m", "logmq", "group", "wait", "g", "t", running["id"], "--timeout=2m"]
        with (
            logmq.Client(f"127.0.0.1:{leader.port},127.0.0.1:{other.port}", timeout=120) as log,
            subprocess.Popen([*wait, f"--server={other.port}"], stdout=subprocess.PIPE, env=environment()) as script,
        ):
            queue = log.queue("g", "t")
            waiting = pool.submit(queue.wait, running["id"], 120)
            post(other.port, "done", receipt=done["receipt"], result="before").raise_for_status()
            queue.cancel(cancelled["id"], running=True)
            getattr(leader, end)()

            until(lambda: post(other.port, "done", receipt=running["receipt"], result="after").status_code != 503, 120)
            assert (waiting.result().result, script.stdout.read()) == ("after", b"after\n")
            post(other.port, "retry", receipt=cancelled["receipt"]).raise_for_status()
            assert (queue.job(done["id"]).result, queue.wait(cancelled["id"], 0).outcome) == ("before", "cancelled")


def double(number: int) -> int:
    return 2 * number


def test_many_waits_end_one_by_one_at_every_broker(etcd: Etcd, tmp_path: Path) -> None:
    """One of the two brokers is not the queue's coordinator."""

    async def wait_at(port: int, topic: str) -> None:
        async with logmq.AsyncClient(f"127.0.0.1:{port}") as log:
            await log.topic(topic).send_many([b"job"] * 1000)
            queue = log.queue("g", topic)
            waits = [asyncio.create_task(queue.wait(f"0-{offset}")) for offset in range(1000)]
            for offset in (999, 0, 500):
                await queue.cancel(f"0-{offset}")
                assert (await waits[offset]).outcome == "cancelled"
            assert sum(wait.done() for wait in waits) == 3
            await queue.cancel_all()
            await asyncio.gather(*waits)

    with Brokers(tmp_path, etcd.address) as brokers:
        brokers.start_some(2)
        for port in brokers.ports:
            asyncio.run(wait_at(port, f"t{port}"))
