"""Celery on LogMQ and on Redis, both with an fsync before each acknowledgement: `python -m bench.celery_compare`.

Each is the broker and the result backend of the same app, with Celery's default settings and a task that does nothing.

    enqueue      how long `delay()` takes, from one thread
    drain        tasks per second of a prefork worker with two processes, from a backlog, without and with results
    round trip   how long `delay().get()` takes on an idle worker

The goal is to be at least as fast as Redis in the median of enqueueing and in both rates.
"""

from __future__ import annotations

import argparse
import json
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from statistics import median, quantiles

from celery import Celery

URL_VARIABLE = "BENCH_CELERY_URL"
GOALS = ("enqueue p50 ms", "drain tasks/s", "drain with results tasks/s")

app = Celery("bench", broker=os.environ.get(URL_VARIABLE), backend=os.environ.get(URL_VARIABLE))


@app.task(name="quiet", ignore_result=True)
def quiet(number: int) -> None:
    pass


@app.task(name="echo")
def echo(number: int) -> int:
    return number


@app.task(name="clock")
def clock() -> float:
    return time.monotonic()


def durations_ms(call: Callable[[int], object], count: int) -> list[float]:
    found = []
    for number in range(count):
        began_s = time.perf_counter()
        call(number)
        found.append(1000 * (time.perf_counter() - began_s))
    return found


def measure(count: int) -> dict[str, float]:
    """The backlog is sent before the worker starts. Tasks that return the time mark the ends of its parts."""
    durations_ms(quiet.delay, 100)
    marks = [clock.delay()]
    enqueue = durations_ms(quiet.delay, count)
    marks.append(clock.delay())
    for number in range(count):
        echo.delay(number)
    marks.append(clock.delay())
    flags = ["-c", "2", "--without-mingle", "-l", "error"]
    command = [sys.executable, "-m", "celery", "-q", "-A", "bench.celery_compare", "worker", *flags]
    with subprocess.Popen(command, env={**os.environ, "C_FORCE_ROOT": "1"}) as worker:
        try:
            while not marks[-1].ready():
                assert worker.poll() is None, "the worker has exited"
                time.sleep(0.2)
            first, second, third = [mark.get(10) for mark in marks]
            round_trip = durations_ms(lambda number: echo.delay(number).get(10), count // 10)
        finally:
            worker.terminate()
    return {
        "enqueue p50 ms": median(enqueue),
        "enqueue p99 ms": quantiles(enqueue, n=100)[-1],
        "drain tasks/s": count / (second - first),
        "drain with results tasks/s": count / (third - second),
        "round trip p50 ms": median(round_trip),
    }


def measure_in_child(url: str, count: int) -> dict[str, float]:
    command = [sys.executable, "-m", "bench.celery_compare", "--child", f"--count={count}"]
    done = subprocess.run(command, env={**os.environ, URL_VARIABLE: url}, stdout=subprocess.PIPE, check=True)
    return json.loads(done.stdout.splitlines()[-1])


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--count", type=int, default=1000, help="tasks in each part of a round")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--child", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.child:
        print(json.dumps(measure(options.count)))
        return 0
    from bench.machine import check_real_disk  # noqa: PLC0415 - the measured processes do not load these
    from bench.peers.logmq import LogMQServer  # noqa: PLC0415
    from bench.peers.redis import RedisServer  # noqa: PLC0415

    check_real_disk(Path.cwd())
    rounds: dict[str, list[dict[str, float]]] = {"logmq": [], "redis": []}
    for _ in range(options.rounds):
        for scheme, start in (("logmq", LogMQServer), ("redis", RedisServer)):
            with tempfile.TemporaryDirectory(dir=Path.cwd()) as directory, start(Path(directory)) as server:
                rounds[scheme].append(measure_in_child(f"{scheme}://{server.address}", options.count))
    print(f"{'':<28}{'LogMQ':>10}{'Redis':>10}{'speed':>9}")
    missed = False
    for name in rounds["logmq"][0]:
        ours, theirs = [median(one[name] for one in found) for found in rounds.values()]
        speed = ours / theirs if name.endswith("/s") else theirs / ours
        missed |= name in GOALS and speed < 1
        verdict = "" if name not in GOALS else "  goal met" if speed >= 1 else "  goal missed"
        print(f"{name:<28}{ours:10,.2f}{theirs:10,.2f}{speed:8.2f}x{verdict}")
    return int(missed)


if __name__ == "__main__":
    sys.exit(main())
