"""Measures a worker while several processes enqueue orders one at a time.

    python -m bench.tasks.ordering MODULE SERVER_PID RATE WORKER_COMMAND...

The program prints an empty line when it is ready. For each number of seconds on its standard input, it then takes a
turn of that length, and prints the figures as JSON. Between turns its processes are idle, so that another library can
take a turn.

With a rate of 0, the producers enqueue as fast as they can, but pause when they are too far ahead. Otherwise a library
that enqueues quickly would take the processors from its own worker, for tasks that never count. With another rate, they
enqueue so many tasks a second, and one of them waits for its results.
"""

import json
import multiprocessing
import os
import subprocess
import sys
import time
from collections.abc import Awaitable, Sequence
from importlib import import_module
from pathlib import Path
from random import Random
from statistics import median
from typing import Any, NamedTuple

import uvloop

from bench.peers.process import process_cpu_s
from bench.tasks.measuring import App, running
from bench.tasks.orders import billed_count, invoice_for, new_order
from bench.tasks.work import PATIENCE_S

PRODUCER_COUNT = 4
_BACKLOG_MAX = 400
_CHECK_INTERVAL = 10
"""A producer looks at the backlog after so many orders."""
_WARM_UP_COUNT = 200
"""So many tasks run before each turn is measured. Meanwhile quick producers reach the limit of the backlog."""
_MEASURED_COUNT_MIN = 30
_UNCOUNTED_MAX = 30
"""Each process of a worker reports its progress in tens, so the count of billed orders lags by less than this."""
_POLL_S = 0.01
_WAITING_SHARE = 0.1
"""At a fixed rate, the part of the tasks that comes from the producer which waits for its results."""
_ENQUEUE_TIMES = Path("enqueue-times")
_RESULT_TIMES = Path("result-times")


class Sample(NamedTuple):
    """The counters at one moment."""

    time_s: float
    task_count: int
    enqueued_count: int
    cpu_s: dict[str, float]


class Producers:
    """The processes that enqueue orders, for as long as `is_active` is set."""

    def __init__(self, app: App, rate: float) -> None:
        forking = multiprocessing.get_context("fork")
        self._app = app
        self.rate = rate
        self.is_active = forking.Event()
        self.counts = forking.RawArray("q", PRODUCER_COUNT)
        self.processes = [
            forking.Process(target=lambda index=index: uvloop.run(self._produce(index)), daemon=True)
            for index in range(PRODUCER_COUNT)
        ]

    async def _produce(self, index: int) -> None:
        order = new_order()
        async with self._app.connected():
            assert await self._app.invoice_of(await self._app.place(order)) == invoice_for(order)
            self.counts[index] = 1
            await (self._at_fixed_rate(index) if self.rate else self._at_full_speed(index))

    async def _at_full_speed(self, index: int) -> None:
        order = new_order()
        while self.is_active.wait():
            for _ in range(_CHECK_INTERVAL):
                await self._app.place(order)
                self.counts[index] += 1
            while sum(self.counts) - billed_count() > _BACKLOG_MAX:
                time.sleep(_POLL_S)  # noqa: ASYNC251 - the loop has nothing else to do

    async def _at_fixed_rate(self, index: int) -> None:
        """The pauses are random, or the producers would stay in step with each other or with a worker that polls."""
        order = new_order()
        random = Random(index)
        waits = index == 0
        share = _WAITING_SHARE if waits else (1 - _WAITING_SHARE) / (PRODUCER_COUNT - 1)

        async def result() -> None:
            await self._app.invoice_of(await self._app.place(order))

        while self.is_active.wait():
            next_s = time.monotonic() + random.uniform(0.5, 1.5) / (share * self.rate)
            await (_timed(result(), _RESULT_TIMES) if waits else _timed(self._app.place(order), _ENQUEUE_TIMES))
            self.counts[index] += 1
            time.sleep(max(0, next_s - time.monotonic()))  # noqa: ASYNC251 - the loop has nothing else to do


async def _timed(call: Awaitable[Any], path: Path) -> None:
    began_s = time.monotonic()
    await call
    duration_s = time.monotonic() - began_s
    with path.open("a") as file:
        file.write(f"{duration_s}\n")


class Meter(NamedTuple):
    """Measures the processes of one library."""

    producers: Producers
    server_pid: int
    worker: subprocess.Popen[bytes]

    def turn(self, duration_s: float) -> dict[str, float]:
        """The tasks per second, and the microseconds of processor time that each part takes for one task."""
        self.producers.is_active.set()
        first = self._sample_at(billed_count() + int(self.producers.rate or _WARM_UP_COUNT))
        for path in (_ENQUEUE_TIMES, _RESULT_TIMES):
            path.unlink(missing_ok=True)
        time.sleep(duration_s)
        last = self._sample_at(first.task_count + _MEASURED_COUNT_MIN)

        self.producers.is_active.clear()
        self._sample_at(sum(self.producers.counts) - _UNCOUNTED_MAX)  # the backlog must not run in the next turn
        time.sleep(_POLL_S * 10)

        task_count = last.task_count - first.task_count
        enqueued_count = max(1, last.enqueued_count - first.enqueued_count)
        counts = {"producers": enqueued_count, "server": task_count, "worker": task_count}
        costs_us = {part: 1e6 * (last.cpu_s[part] - first.cpu_s[part]) / count for part, count in counts.items()}
        times_ms = {
            title: 1000 * median(map(float, path.read_text().split()))
            for title, path in (("enqueue", _ENQUEUE_TIMES), ("result", _RESULT_TIMES))
            if path.exists()
        }
        return {"rate": task_count / (last.time_s - first.time_s), **costs_us, **times_ms}

    def wait_for(self, task_count: int) -> None:
        """Wait until all producers have started, and so many tasks have run. Raises: RuntimeError."""
        deadline_s = time.monotonic() + PATIENCE_S
        while billed_count() < task_count or not all(self.producers.counts):
            is_alive = self.worker.poll() is None and all(one.is_alive() for one in self.producers.processes)
            if not is_alive or time.monotonic() > deadline_s:
                raise RuntimeError("the worker or a producer has stopped")
            time.sleep(_POLL_S)

    def _sample_at(self, task_count: int) -> Sample:
        self.wait_for(task_count)
        pids = {
            "producers": [one.pid for one in self.producers.processes],
            "server": [self.server_pid],
            "worker": _family(self.worker.pid),
        }
        cpu_s = {part: sum(map(process_cpu_s, some)) for part, some in pids.items()}
        return Sample(time.monotonic(), billed_count(), sum(self.producers.counts), cpu_s)


def _family(pid: int) -> list[int]:
    """A process and its descendants."""
    children = [child for path in Path(f"/proc/{pid}/task").glob("*/children") for child in path.read_text().split()]
    return [pid, *(member for child in children for member in _family(int(child)))]


def serve(app: App, server_pid: int, rate: float, command: Sequence[str]) -> None:
    """Take the turns that standard input asks for."""
    producers = Producers(app, rate)
    with running(command, Path("worker.out"), os.environ) as worker:
        for process in producers.processes:
            process.start()
        meter = Meter(producers, server_pid, worker)
        meter.wait_for(0)
        print(flush=True)
        for line in sys.stdin:
            print(json.dumps(meter.turn(float(line))), flush=True)


if __name__ == "__main__":
    module, server, tasks_per_s, *words = sys.argv[1:]
    serve(import_module(module), int(server), float(tasks_per_s), words)
