"""Queues while the brokers of a real cluster are restarted, one by one or all together."""

import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from http.client import HTTPException
from itertools import cycle
from pathlib import Path
from urllib.error import HTTPError

import pytest
from tests.integration.cluster.asking import http
from tests.integration.cluster.brokers import Brokers
from tests.integration.cluster.processes import Etcd
from tests.integration.line_client import LineClient
from tests.support.waiting import until

import logmq

pytestmark = pytest.mark.long

SHARE_WORKER = Path(__file__).parents[1] / "kafka" / "share_worker.py"
GROUPS = {"jobs": "Kafka", **{f"{kind}-{number}": kind for kind in ("text", "HTTP", "Python") for number in range(3)}}
"""The kind of worker of each group. Kafka's worker has the name of its topic."""


class Workers:
    """A sender, and a worker for each group. They reconnect when a connection ends, and note every other error."""

    def __init__(self, brokers: Brokers, log: logmq.Client) -> None:
        self.errors: list[str] = []
        self.has_sent_all = threading.Event()
        self._brokers, self._log = brokers, log
        self._over = threading.Event()

    @contextmanager
    def running(self) -> Iterator[None]:
        work: dict[str, Callable[[str], None]] = {"text": self._text, "HTTP": self._http, "Python": self._python}
        command = [sys.executable, str(SHARE_WORKER), self._brokers.servers, "jobs"]
        with ThreadPoolExecutor(len(GROUPS)) as pool, subprocess.Popen(command, stdout=subprocess.DEVNULL) as kafka:
            futures = [pool.submit(work[kind], group) for group, kind in GROUPS.items() if kind in work]
            futures.append(pool.submit(self._send))
            try:
                yield
            finally:
                kafka.kill()
                self.has_sent_all.set()
                self._over.set()
        for future in futures:
            future.result()

    def _send(self) -> None:
        while not self.has_sent_all.wait(0.2):
            self._log.topic("jobs").send(b"job")

    def _ports(self, group: str) -> Iterator[int]:
        ports, first = self._brokers.ports, int(group[-1])
        for port in cycle(ports[first:] + ports[:first]):
            if self._over.wait(0.05):
                return
            yield port

    def _text(self, group: str) -> None:
        queue, receipt = b"%b jobs" % group.encode(), None
        for port in self._ports(group):
            with suppress(OSError, EOFError, AssertionError), LineClient(port) as client:
                while not self._over.is_set():
                    answer = client.ask(b"DONE %b %b" % (queue, receipt) if receipt else b"TAKE %b wait=1s" % queue)
                    receipt = answer.split()[1] if answer.startswith(b"JOB ") else None
                    if answer.startswith(b"ERR "):
                        self.errors.append(f"{group}: {answer.decode()}")

    def _http(self, group: str) -> None:
        queue, jobs = f"/groups/{group}/queues/jobs", []
        for port in self._ports(group):
            with suppress(OSError, HTTPException):
                while not self._over.is_set():
                    try:
                        if jobs:
                            http(port, "POST", f"{queue}/done", {"receipt": jobs[0]["receipt"]})
                        jobs = [] if jobs else http(port, "POST", f"{queue}/take?timeout_ms=1000")["jobs"]
                    except HTTPError as error:
                        self.errors.append(f"{group}: {error.read().decode()}")
                        jobs = []

    def _python(self, group: str) -> None:
        while not self._over.is_set():
            for job in self._log.topic("jobs").jobs(group, timeout=1):
                job.done()


def unfinished(port: int) -> dict[str, tuple[int, int]]:
    """The ready and the running jobs of each group that has any."""
    queues = {group: http(port, "GET", f"/groups/{group}/queues/jobs") for group in GROUPS}
    return {group: (one["ready"], one["running"]) for group, one in queues.items() if one["ready"] or one["running"]}


def test_a_rolling_restart_leaves_no_job_locked(etcd: Etcd, tmp_path: Path) -> None:
    """Locks last for an hour, so a job whose answer or acknowledgement was lost would never be finished."""
    with Brokers(tmp_path, etcd.address) as brokers:
        brokers.start_some(3)
        port = brokers.ports[0]
        http(port, "POST", "/topics", {"name": "jobs", "partitions": 6})
        for group in GROUPS:
            http(port, "PATCH", f"/groups/{group}/settings", {"settings": {"share.record.lock.duration.ms": "1h"}})
            http(port, "PUT", f"/groups/{group}/queues/jobs")
        with logmq.Client(brokers.servers, timeout=120) as log, (workers := Workers(brokers, log)).running():
            until(lambda: http(port, "GET", "/groups/jobs/queues/jobs")["worker_count"])
            for restarted in brokers.ports:
                brokers.upgrade(restarted)
                brokers.await_share(*brokers.running.values())
            workers.has_sent_all.set()
            with suppress(AssertionError):
                until(lambda: not unfinished(port), 120)
            assert (left := (unfinished(port), workers.errors)) == ({}, []), left
