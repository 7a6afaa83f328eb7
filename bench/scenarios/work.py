"""`work` with an empty handler, against arq, Dramatiq and RQ on Redis.

Each worker drains a backlog, 1 and 50 jobs at a time. Both servers sync before each answer. A rate is taken after a
warm-up, over a second and a half or until the backlog runs low.
"Dramatiq+" prefetches a thousand jobs, while `work` holds only the running ones.

`work-processes` does the same with two processes, beside Celery and Dramatiq, and compares one process with two for
jobs that compute.

arq needs an older redis-py than the other benchmarks, so the first run installs the peers into `.venv/job-queues`.
"""

import json
import os
import signal
import subprocess
import sys
import time
from contextlib import suppress
from importlib.metadata import version
from pathlib import Path
from typing import NamedTuple
from uuid import uuid4

from bench.peers.logmq import LogMQServer
from bench.peers.process import ServerProcess, process_cpu_s
from bench.peers.redis import Redis, RedisServer
from bench.results import ROOT
from bench.rounds import Rows, Run

PROGRAM = ROOT / "bench" / "programs" / "contenders.py"
PEER_ENVIRONMENT = ROOT / ".venv" / "job-queues"
PEER_PYTHON = PEER_ENVIRONMENT / "bin" / "python"
PEER_PACKAGES = ("arq", "dramatiq", "rq", "redis", "hiredis")
CONCURRENCIES = (1, 50)
RATE = "jobs per second"
PATIENCE_S = 60.0

type Figures = dict[str, float]


class Contender(NamedTuple):
    """A class of contenders.py, and a backlog that lasts it for about a second."""

    title: str
    name: str
    job_count: int
    is_peer: bool = True
    warm_up_count: int = 200
    python: Path = PEER_PYTHON
    """That of a peer."""

    def command(self, action: str, server: ServerProcess, queue: str, number: int) -> list[str]:
        python = self.python if self.is_peer else sys.executable
        return list(map(str, (python, PROGRAM, self.name, action, server.address, queue, number)))


OURS = [Contender("Client", "Threads", 100_000, False), Contender("AsyncClient", "Tasks", 100_000, False)]
PEERS = [
    Contender("arq", "Arq", 2000),
    Contender("Dramatiq", "Dramatiq", 4000),
    Contender("RQ", "RQ", 1500),
    Contender("Dramatiq+", "PrefetchingDramatiq", 4000),
]
COMPUTING = Contender("computing jobs", "ComputingProcesses", 1000, False, warm_up_count=4)
PROCESSES = Contender("LogMQ", "Processes", 20_000, False)
PROCESS_PEERS = [
    Contender("Celery", "Celery", 1500, python=Path(sys.executable)),  # arq's redis-py is too old for it
    Contender("Dramatiq", "DramatiqProcesses", 2000),
    Contender("Dramatiq+", "PrefetchingDramatiqProcesses", 3000),
]


def install_peers() -> dict[str, str]:
    """Returns their versions."""
    if not PEER_PYTHON.exists():
        subprocess.run([sys.executable, "-m", "venv", PEER_ENVIRONMENT], check=True)
    pip = [PEER_PYTHON, "-m", "pip", "--disable-pip-version-check"]
    subprocess.run([*pip, "install", "--quiet", *PEER_PACKAGES], check=True)
    installed = json.loads(subprocess.check_output([*pip, "list", "--format=json"]))
    return {one["name"]: one["version"] for one in installed if one["name"] in PEER_PACKAGES}


class Progress:
    """Counts the bytes that a worker's jobs write."""

    def __init__(self, worker: subprocess.Popen[bytes], server: ServerProcess) -> None:
        assert worker.stdout is not None
        self._worker, self._server, self._output = worker, server, worker.stdout.fileno()
        self._count = 0
        os.set_blocking(self._output, False)

    def wait(self, count: float, duration_s: float) -> Figures:
        """The clocks and the count, once either limit is reached."""
        deadline_s = time.perf_counter() + duration_s
        while self._count < count and time.perf_counter() < deadline_s:
            assert self._worker.poll() is None, "the worker has exited"
            time.sleep(0.01)
            self._count += len(self._read())
        now = {"count": self._count, "s": time.perf_counter(), "server_cpu_s": self._server.cpu_s()}
        return {**now, "worker_cpu_s": sum(map(process_cpu_s, family(self._worker.pid)))}

    def _read(self) -> bytes:
        try:
            return os.read(self._output, 1 << 20)
        except BlockingIOError:
            return b""


def family(pid: int) -> list[int]:
    """A process and its children."""
    return [pid, *map(int, Path(f"/proc/{pid}/task/{pid}/children").read_text().split())]


def stop(worker: subprocess.Popen[bytes]) -> None:
    """Let it reap its children first: the processor time of orphans would count as that of other programs."""
    if worker.poll() is None and len(family(worker.pid)) > 1:
        worker.terminate()
        with suppress(subprocess.TimeoutExpired):
            worker.communicate(timeout=5)
    with suppress(ProcessLookupError):
        os.killpg(worker.pid, signal.SIGKILL)


def measure(contender: Contender, concurrency: int, server: ServerProcess, duration_s: float) -> Figures:
    queue = f"q{uuid4().hex}"
    subprocess.run(contender.command("fill", server, queue, contender.job_count), check=True)
    command = contender.command("work", server, queue, concurrency)
    with subprocess.Popen(command, stdout=subprocess.PIPE, start_new_session=True) as worker:
        try:
            progress = Progress(worker, server)
            began = progress.wait(contender.warm_up_count, PATIENCE_S)
            assert began["count"] >= contender.warm_up_count, f"{contender.title} does not work"
            ended = progress.wait(0.9 * contender.job_count, duration_s)
        finally:
            stop(worker)
    used = {name: ended[name] - began[name] for name in began}
    cpu_us = {f"{side}'s CPU, µs": used[f"{side}_cpu_s"] / used["count"] * 1e6 for side in ("worker", "server")}
    return {RATE: used["count"] / used["s"], **cpu_us}


def work(run: Run) -> Rows:
    if run.round == 0:
        run.versions.update({"redis-server": Redis().version(), **install_peers()})
    with run.temporary() as directory, LogMQServer(directory) as broker, RedisServer(directory) as redis:
        for concurrency in CONCURRENCIES:
            rates = {}
            for contender in run.in_turns([*OURS, *PEERS]):
                scaled = contender._replace(job_count=run.count(contender.job_count, 1000))
                figures = measure(scaled, concurrency, redis if contender.is_peer else broker, run.seconds(1.5))
                rates[contender] = figures[RATE]
                yield f"{contender.title}, {concurrency} at a time", figures
            for ours in OURS:
                ratios = {f"ratio to {peer.title}": rates[ours] / rates[peer] for peer in PEERS}
                yield f"{ours.title}, {concurrency} at a time", ratios


def work_processes(run: Run) -> Rows:
    if run.round == 0:
        run.versions.update({"redis-server": Redis().version(), "celery": version("celery"), **install_peers()})
    with run.temporary() as directory, LogMQServer(directory) as broker, RedisServer(directory) as redis:
        computed = {count: measure(COMPUTING, count, broker, run.seconds(4)) for count in run.in_turns([1, 2])}
        speed_up = computed[2][RATE] / computed[1][RATE]
        yield "computing jobs, 1 process", computed[1]
        yield "computing jobs, 2 processes", {**computed[2], "ratio to 1 process": speed_up}

        rates = {}
        for contender in run.in_turns([PROCESSES, *PROCESS_PEERS]):
            scaled = contender._replace(job_count=run.count(contender.job_count, 1000))
            figures = measure(scaled, 2, redis if contender.is_peer else broker, run.seconds(1.5))
            rates[contender] = figures[RATE]
            yield f"empty jobs, {contender.title}", figures
        yield "empty jobs, LogMQ", {f"ratio to {peer.title}": rates[PROCESSES] / rates[peer] for peer in PROCESS_PEERS}
