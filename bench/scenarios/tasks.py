"""Tasks with results, against other task libraries on Redis.

`orders` has typed tasks that are enqueued while the worker runs, and `tasks` a backlog of empty ones.
In both, LogMQ syncs every job. Redis syncs once a second, as most people run it, unless its column says otherwise.
In `fan-in`, both servers sync before each answer.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Mapping
from contextlib import nullcontext
from dataclasses import dataclass, field, replace
from importlib.metadata import version
from pathlib import Path

from bench import results
from bench.peers.logmq import LogMQ
from bench.peers.peer import Peer
from bench.peers.redis import Redis
from bench.rounds import Rows, Run, column
from bench.slow_disk import slow_disk
from bench.tasks import work

PROCESSES = "tasks on two processes"
THREADS = "tasks on eight threads"
ASYNC = "async tasks"
AUTO = "--prefetch auto"
_PACKAGES = ("celery", "dramatiq", "taskiq", "taskiq-redis", "saq", "streaq", "redis", "hiredis")
_DRAIN_S = 2
_CALLS_S = 0.7
_ORDERS_S = 1.5


@dataclass(frozen=True, slots=True)
class Contender:
    title: str
    row: str
    app: str
    """A module of `bench.tasks`."""
    worker: str
    """The worker's command, with {} for the module."""
    expected_rate: int
    """About how many tasks it runs in a second. This only sets the size of its backlog."""
    peer: Peer = field(default=Redis(appendfsync="everysec"))
    environment: Mapping[str, str] = field(default_factory=dict)
    has_slow_disk: bool = False


_WORKER = "logmq worker {}:mq --log-level warning"
OURS = [
    Contender("LogMQ", PROCESSES, "logmq_app", f"{_WORKER} --processes 2", 2000, LogMQ()),
    Contender("LogMQ", THREADS, "logmq_app", f"{_WORKER} --concurrency 8", 5000, LogMQ()),
    Contender("LogMQ", ASYNC, "logmq_async_app", f"{_WORKER} --concurrency 50", 10_000, LogMQ()),
]
_ON_THE_SLOW_DISK = [
    replace(one, title="LogMQ, slow disk", expected_rate=one.expected_rate // 3, has_slow_disk=True) for one in OURS
]
"""The peers are not measured there, since none of their requests waits for a sync."""
_PREFETCHING = [
    replace(one, title=one.title.replace("LogMQ", "`auto`"), worker=f"{one.worker} {AUTO}", expected_rate=10_000)
    for one in (*OURS, *_ON_THE_SLOW_DISK)
]
_CELERY = "celery -A {} worker -c 2 --prefetch-multiplier 64 --without-gossip --without-mingle --without-heartbeat"
_DRAMATIQ = "dramatiq {} --processes 1 --threads 8"
_DRAMATIQ_POLLING = {"dramatiq_queue_prefetch": "1000", "dramatiq_worker_timeout": "2"}
"""By default it sleeps whenever it holds two messages for each thread, or finds none, for up to 1,000 ms."""
_TASKIQ = "taskiq worker {}:broker --workers 1 --max-async-tasks 200 --max-prefetch 200 --no-parse --log-level WARNING"
_PEERS = [
    Contender("Celery", PROCESSES, "celery_app", _CELERY, 600),
    Contender("Dramatiq", THREADS, "dramatiq_app", _DRAMATIQ, 1500, environment=_DRAMATIQ_POLLING),
    Contender("taskiq", ASYNC, "taskiq_app", _TASKIQ, 1300),
    Contender("SAQ", ASYNC, "saq_app", "saq {}.settings --quiet", 1200),
    Contender("streaQ", ASYNC, "streaq_app", "streaq run {}:worker", 700),
]
_SYNCED_PEERS = [replace(one, title="Dramatiq, synced", peer=Redis()) for one in _PEERS if one.title == "Dramatiq"]
CONTENDERS = [*OURS, *_ON_THE_SLOW_DISK, *_PREFETCHING, *_PEERS]


def orders(run: Run) -> Rows:
    _note_versions(run)
    run.versions["pydantic"] = version("pydantic")
    for contender in run.in_turns([*OURS, *_PEERS, *_SYNCED_PEERS]):
        yield from column(contender.title, measure_orders(contender, run))


def measure_orders(contender: Contender, run: Run) -> dict[str, float]:
    with run.temporary() as directory, contender.peer.start(directory) as server:
        arguments = [server.pid, run.seconds(_ORDERS_S)]
        figures = _figures_of("ordering", arguments, str(server.address), directory, contender)
        server.kill()  # a clean stop would only take time
    row = f"typed {contender.row}"
    return {row: figures.pop("rate"), **{f"{row}: {part}": cost_us for part, cost_us in figures.items()}}


def _note_versions(run: Run) -> None:
    run.versions.update({"redis-server": Redis().version(), **{name: version(name) for name in _PACKAGES}})


def tasks(run: Run) -> Rows:
    _note_versions(run)
    for contender in run.in_turns(CONTENDERS):
        yield from column(contender.title, measure(contender, run))


def measure(contender: Contender, run: Run) -> dict[str, float]:
    disk = slow_disk() if contender.has_slow_disk else nullcontext()
    with disk, run.temporary() as directory, contender.peer.start(directory) as server:
        figures = measure_at(str(server.address), directory, contender, run)
        server.kill()  # a clean stop would only take time
    return figures


def measure_at(address: str, directory: Path, contender: Contender, run: Run) -> dict[str, float]:
    backlog_count = run.count(contender.expected_rate * _DRAIN_S, 2 * work.TICK_INTERVAL)
    figures = _figures_of("measuring", [backlog_count, run.seconds(_CALLS_S)], address, directory, contender)
    return {contender.row: figures["rate"], f"{contender.row}: median": figures["latency_ms"]}


def _figures_of(
    program: str, arguments: list[float], address: str, directory: Path, contender: Contender
) -> dict[str, float]:
    """Run a program of `bench.tasks` with a contender's application and worker."""
    module = f"bench.tasks.{contender.app}"
    command = [sys.executable, "-m", f"bench.tasks.{program}", module, *map(str, arguments)]
    command += contender.worker.format(module).split()

    ours = {work.ADDRESS_VARIABLE: address, "PYTHONPATH": str(results.ROOT), "C_FORCE_ROOT": "1"}
    output = subprocess.check_output(command, cwd=directory, env={**os.environ, **ours, **contender.environment})
    return json.loads(output)


def fan_in(run: Run) -> Rows:
    run.versions.update({"redis-server": Redis().version(), "celery": version("celery")})
    command = [sys.executable, "-m", "bench.programs.fan_in", str(run.count(10_000, 100))]
    for name, peer in run.in_turns([("LogMQ", LogMQ()), ("Celery", Redis())]):
        with run.temporary() as directory, peer.start(directory) as server:
            output = subprocess.check_output(command, env={**os.environ, "BENCH_TASKS": f"{name} {server.address}"})
            server.kill()  # a clean stop would only take time
        yield from column(name, json.loads(output.splitlines()[-1]))
