"""Tasks with results, against other task libraries on Redis.

`orders` has typed tasks that are enqueued while the worker runs, `moderate` the same at a fixed rate, and `tasks` a
backlog of empty ones. In these, LogMQ syncs every job. Redis syncs once a second, as most people run it, unless its
column says otherwise.
In `fan-in`, both servers sync before each answer.
"""

import json
import os
import subprocess
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, nullcontext
from dataclasses import dataclass, field, replace
from importlib.metadata import version
from pathlib import Path
from statistics import median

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
_PACKAGES = ("celery", "dramatiq", "taskiq", "taskiq-redis", "saq", "streaq", "redis", "hiredis", "pydantic")
_DRAIN_S = 2
_CALLS_S = 0.7
_TURN_S = 1
_TURN_COUNT = 3
_MODERATE_S = 3
MODERATE_RATE = 100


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
_DRAMATIQ_FOR_RATES = {"dramatiq_queue_prefetch": "1000", "dramatiq_worker_timeout": "100"}
"""By default it sleeps whenever it holds two messages for each thread, or finds none, for up to 1,000 ms."""
_DRAMATIQ_FOR_DELAYS = {**_DRAMATIQ_FOR_RATES, "dramatiq_worker_timeout": "2"}
"""Frequent polls find a single task sooner, but take processor time from a busy worker."""
_TASKIQ = "taskiq worker {}:broker --workers 1 --max-async-tasks 200 --max-prefetch 200 --no-parse --log-level WARNING"
_PEERS = [
    Contender("Celery", PROCESSES, "celery_app", _CELERY, 600),
    Contender("Dramatiq", THREADS, "dramatiq_app", _DRAMATIQ, 1500, environment=_DRAMATIQ_FOR_RATES),
    Contender("taskiq", ASYNC, "taskiq_app", _TASKIQ, 1300),
    Contender("SAQ", ASYNC, "saq_app", "saq {}.settings --quiet", 1200),
    Contender("streaQ", ASYNC, "streaq_app", "streaq run {}:worker", 700),
]
(_RELAXED_DRAMATIQ,) = [one for one in _PEERS if one.title == "Dramatiq"]
_SYNCED_DRAMATIQ = replace(_RELAXED_DRAMATIQ, title="Dramatiq, synced", peer=Redis())
_POLLING_DRAMATIQ = replace(_RELAXED_DRAMATIQ, title="Dramatiq, 2 ms", environment=_DRAMATIQ_FOR_DELAYS)
CONTENDERS = [*OURS, *_ON_THE_SLOW_DISK, *_PREFETCHING, *_PEERS, _POLLING_DRAMATIQ]
_LIVE = [*OURS, *[one for one in _PREFETCHING if not one.has_slow_disk], *_PEERS, _SYNCED_DRAMATIQ]


def orders(run: Run) -> Rows:
    _note_versions(run)
    for row in (PROCESSES, THREADS, ASYNC):
        yield from compare_orders([one for one in _LIVE if one.row == row], run)


def compare_orders(contenders: Sequence[Contender], run: Run) -> Rows:
    """The contenders take short turns, since the speed of a machine drifts. LogMQ with its defaults comes first."""
    turns: dict[str, list[dict[str, float]]] = {one.title: [] for one in contenders}
    with ExitStack() as stack:
        meters = [(one.title, stack.enter_context(_ordering(one, 0, run))) for one in run.in_turns(contenders)]
        for _ in range(run.count(_TURN_COUNT)):
            for title, take_turn in meters:
                turns[title].append(take_turn(run.seconds(_TURN_S)))

    row = f"typed {contenders[0].row}"
    for title, figures in turns.items():
        medians = {part: median(turn[part] for turn in figures) for part in figures[0]}
        yield row, {title: medians.pop("rate")}
        yield from column(title, {f"{row}: {part}": cost_us for part, cost_us in medians.items()})

    if peers := [one.title for one in contenders if not isinstance(one.peer, LogMQ)]:
        fastest = max(peers, key=lambda title: median(turn["rate"] for turn in turns[title]))
        pairs = zip(turns[contenders[0].title], turns[fastest], strict=True)
        yield row, {"ratio": median(ours["rate"] / theirs["rate"] for ours, theirs in pairs)}


def compare_threads(run: Run) -> Rows:
    """LogMQ's worker with eight threads against Dramatiq's: with live orders, and then with a backlog."""
    _note_versions(run)
    (ours,) = [one for one in OURS if one.row == THREADS]
    yield from compare_orders([ours, _RELAXED_DRAMATIQ, _SYNCED_DRAMATIQ], run)

    rates = {one.title: measure(one, run)[THREADS] for one in run.in_turns([ours, _RELAXED_DRAMATIQ])}
    yield THREADS, {**rates, "ratio": rates[ours.title] / rates[_RELAXED_DRAMATIQ.title]}


def moderate(run: Run) -> Rows:
    """Each contender runs alone, since a worker that polls would delay the others."""
    _note_versions(run)
    peers = [one for one in _PEERS if one.title != "streaQ"]  # its caller needs 100 ms to stop waiting for a result
    for contender in run.in_turns([*OURS, *peers, _POLLING_DRAMATIQ]):
        yield from column(contender.title, measure_moderate(contender, run))


def measure_moderate(contender: Contender, run: Run) -> dict[str, float]:
    with _ordering(contender, MODERATE_RATE, run) as take_turn:
        figures = take_turn(run.seconds(_MODERATE_S))
    cpu_us = figures["producers"] + figures["server"] + figures["worker"]
    return {
        f"{contender.row}: `enqueue`": figures["enqueue"],
        f"{contender.row}: until the result": figures["result"],
        f"{contender.row}: processor time": cpu_us / 1000,
    }


@contextmanager
def _ordering(contender: Contender, rate: float, run: Run) -> Iterator[Callable[[float], dict[str, float]]]:
    """Start a contender's server, worker and producers. Yields a function that takes a turn of so many seconds."""
    with run.temporary() as directory, contender.peer.start(directory) as server:
        command, environment = _program("ordering", [server.pid, rate], str(server.address), contender)
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        with subprocess.Popen(command, cwd=directory, env=environment, text=True, **pipes) as program:

            def answer() -> str:
                if not (line := program.stdout.readline()):
                    raise subprocess.CalledProcessError(program.wait(), command)
                return line

            def take_turn(duration_s: float) -> dict[str, float]:
                print(duration_s, file=program.stdin, flush=True)
                return json.loads(answer())

            answer()
            yield take_turn
        server.kill()  # a clean stop would only take time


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
    command, environment = _program("measuring", [backlog_count, run.seconds(_CALLS_S)], address, contender)
    figures = json.loads(subprocess.check_output(command, cwd=directory, env=environment))
    return {contender.row: figures["rate"], f"{contender.row}: median": figures["latency_ms"]}


def _program(
    program: str, arguments: list[float], address: str, contender: Contender
) -> tuple[list[str], dict[str, str]]:
    """The command and the environment for a program of `bench.tasks`, with a contender's application and worker."""
    module = f"bench.tasks.{contender.app}"
    command = [sys.executable, "-m", f"bench.tasks.{program}", module, *map(str, arguments)]
    command += contender.worker.format(module).split()

    ours = {work.ADDRESS_VARIABLE: address, "PYTHONPATH": str(results.ROOT), "C_FORCE_ROOT": "1"}
    return command, {**os.environ, **ours, **contender.environment}


def fan_in(run: Run) -> Rows:
    run.versions.update({"redis-server": Redis().version(), "celery": version("celery")})
    command = [sys.executable, "-m", "bench.programs.fan_in", str(run.count(10_000, 100))]
    for name, peer in run.in_turns([("LogMQ", LogMQ()), ("Celery", Redis())]):
        with run.temporary() as directory, peer.start(directory) as server:
            output = subprocess.check_output(command, env={**os.environ, "BENCH_TASKS": f"{name} {server.address}"})
            server.kill()  # a clean stop would only take time
        yield from column(name, json.loads(output.splitlines()[-1]))
