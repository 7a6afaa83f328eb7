"""A Celery app with default settings and tasks that do nothing. As a program, it measures so many of them."""

import json
import os
import subprocess
import sys
import time
from collections.abc import Callable
from statistics import median

from celery import Celery

URL_VARIABLE = "BENCH_CELERY_URL"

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
    durations_ms(quiet.delay, count)
    marks.append(clock.delay())
    results = [echo.delay(number) for number in range(count)]
    marks.append(clock.delay())
    flags = ["-c", "2", "--without-mingle", "-l", "error"]
    command = [sys.executable, "-m", "celery", "-q", "-A", "bench.programs.celery_app", "worker", *flags]
    with subprocess.Popen(command, env={**os.environ, "C_FORCE_ROOT": "1"}) as worker:
        try:
            while not marks[-1].ready():
                assert worker.poll() is None, "the worker has exited"
                time.sleep(0.2)
            first, second, third = [mark.get(10) for mark in marks]
            gets = durations_ms(lambda number: results[number].get(10), count)
            states = durations_ms(lambda number: app.AsyncResult(results[number].id).state, count)
            round_trip = durations_ms(lambda number: echo.delay(number).get(10), count // 10)
            live_delay = durations_ms(quiet.delay, count)
        finally:
            worker.terminate()
    return {
        "`delay()` per second, with a worker": 1000 * count / sum(live_delay),
        "tasks per second, from a backlog": count / (second - first),
        "the same, with results": count / (third - second),
        "`get()` per second, of tasks that have ended": 1000 * count / sum(gets),
        "`state` per second": 1000 * count / sum(states),
        "`delay().get()` with an idle worker, ms": median(round_trip),
    }


if __name__ == "__main__":
    print(json.dumps(measure(int(sys.argv[1]))))
