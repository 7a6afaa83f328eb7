"""`work` with an empty handler, against arq, Dramatiq and RQ on Redis: `python -m bench.work`, in under three minutes.

Each worker drains a backlog, 1 and 50 jobs at a time. Both servers sync before each answer. A rate is taken after a
warm-up, over a second and a half or until the backlog runs low. In every round the contenders take turns, and a speed
is the median of the rounds' ratios. The goal is to be ahead of all three. Exits with 1 if it was missed or the machine
was busy. "Dramatiq+" is shown without a goal: it prefetches a thousand jobs, while `work` holds only the running ones.

arq needs an older redis-py than the other benchmarks, so the first run installs the peers into `.venv/job-queues`.
"""

from __future__ import annotations

import argparse
import json
import os
import signal
import subprocess
import sys
import time
from pathlib import Path
from typing import Any, NamedTuple
from uuid import uuid4

from bench import machine
from bench.peers.logmq import LogMQServer
from bench.peers.process import ServerProcess, process_cpu_s
from bench.peers.redis import Redis, RedisServer
from bench.report import write_results
from bench.rounds import spread, temporary

ROOT = Path(__file__).resolve().parents[2]
PROGRAM = Path(__file__).with_name("contenders.py")
PEER_ENVIRONMENT = ROOT / ".venv" / "job-queues"
PEER_PYTHON = PEER_ENVIRONMENT / "bin" / "python"
PEER_PACKAGES = ("arq", "dramatiq", "rq", "redis", "hiredis")
CONCURRENCIES = (1, 50)
WARM_UP_COUNT = 200
PATIENCE_S = 60.0

Figures = dict[str, float]


class Contender(NamedTuple):
    """A class of contenders.py, and a backlog that lasts it for about a second."""

    title: str
    name: str
    job_count: int
    is_peer: bool = True

    def command(self, action: str, server: ServerProcess, queue: str, number: int) -> list[str]:
        python = PEER_PYTHON if self.is_peer else sys.executable
        return list(map(str, (python, PROGRAM, self.name, action, server.address, queue, number)))


OURS = [Contender("Client", "Threads", 100_000, False), Contender("AsyncClient", "Tasks", 100_000, False)]
PEERS = [Contender("arq", "Arq", 2000), Contender("Dramatiq", "Dramatiq", 4000), Contender("RQ", "RQ", 1500)]
GOALS = [peer.title for peer in PEERS]
PEERS.append(Contender("Dramatiq+", "PrefetchingDramatiq", 4000))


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


def measure(contender: Contender, concurrency: int, server: ServerProcess, duration_s: float) -> Figures:
    queue = f"q{uuid4().hex}"
    subprocess.run(contender.command("fill", server, queue, contender.job_count), check=True)
    command = contender.command("work", server, queue, concurrency)
    with subprocess.Popen(command, stdout=subprocess.PIPE, start_new_session=True) as worker:
        try:
            progress = Progress(worker, server)
            began = progress.wait(WARM_UP_COUNT, PATIENCE_S)
            assert began["count"] >= WARM_UP_COUNT, f"{contender.title} does not work"
            ended = progress.wait(0.9 * contender.job_count, duration_s)
        finally:
            os.killpg(worker.pid, signal.SIGKILL)
    used = {name: ended[name] - began[name] for name in began}
    cpu_us = {f"{side}_cpu_us": used[f"{side}_cpu_s"] / used["count"] * 1e6 for side in ("worker", "server")}
    return {"per_s": used["count"] / used["s"], **cpu_us}


def measure_round(directory: Path, duration_s: float) -> dict[tuple[int, str], Figures]:
    with temporary(directory) as data, LogMQServer(data) as ours, RedisServer(data) as redis:
        return {
            (concurrency, one.title): measure(one, concurrency, redis if one.is_peer else ours, duration_s)
            for concurrency in CONCURRENCIES
            for one in (*OURS, *PEERS)
        }


def summary(contender: Contender, concurrency: int, rounds: list[dict[tuple[int, str], Figures]]) -> dict[str, Any]:
    own = [one[concurrency, contender.title] for one in rounds]
    found: dict[str, Any] = {name: spread([one[name] for one in own]) for name in own[0]}
    if not contender.is_peer:
        found["speed"] = {
            peer.title: spread(
                [one[concurrency, contender.title]["per_s"] / one[concurrency, peer.title]["per_s"] for one in rounds]
            )
            for peer in PEERS
        }
        found["goal_met"] = all(found["speed"][title]["median"] > 1 for title in GOALS)
    return found


def print_table(rows: dict[str, dict[str, Any]]) -> None:
    titles = "".join(f"{f'against {peer.title}':>23}" for peer in PEERS)
    print(f"{'':<28}{'per second':>11}{'worker CPU µs':>15}{'server CPU µs':>15}{titles}")
    for title, row in rows.items():
        per_s, worker_us, server_us = (row[name]["median"] for name in ("per_s", "worker_cpu_us", "server_cpu_us"))
        speeds = ["{median:.1f}x ({min:.1f}-{max:.1f})".format(**one) for one in row.get("speed", {}).values()]
        line = f"{title:<28}{per_s:11,.0f}{worker_us:15,.0f}{server_us:15,.0f}"
        line += "".join(f"{one:>23}" for one in speeds)
        print(line + ("" if row.get("goal_met", True) else "  missed"))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=1.5, help="the longest duration of each measurement")
    parser.add_argument("--directory", type=Path, default=ROOT / "data", help="where the servers keep their data")
    parser.add_argument("--results", type=Path, default=ROOT / "bench" / "results")
    machine.add_options(parser)
    options = parser.parse_args()
    versions, rounds = {"redis-server": Redis().version(), **install_peers()}, []
    options.directory.mkdir(parents=True, exist_ok=True)
    machine.check_real_disk(options.directory)
    with machine.observed(options.directory, allow_busy=options.allow_busy) as facts:
        for number in range(options.rounds):
            print(f"round {number + 1} of {options.rounds}", file=sys.stderr, flush=True)
            rounds.append(measure_round(options.directory, options.seconds))
    rows = {
        f"{one.title}, {concurrency} at a time": summary(one, concurrency, rounds)
        for concurrency in CONCURRENCIES
        for one in (*OURS, *PEERS)
    }
    print_table(rows)
    results = {"versions": versions, "rounds": options.rounds, "rows": rows}
    write_results(options.results, "work", facts, results)
    return int(machine.was_busy(facts) or not all(row.get("goal_met", True) for row in rows.values()))


if __name__ == "__main__":
    sys.exit(main())
