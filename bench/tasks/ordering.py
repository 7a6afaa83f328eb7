"""Measures a worker while several processes enqueue orders one at a time, and prints the figures as JSON.

    python -m bench.tasks.ordering MODULE SERVER_PID SECONDS WORKER_COMMAND...

The producers pause when they are too far ahead. Otherwise a library that enqueues quickly would take the processors
from its own worker, for tasks that never count.
"""

from __future__ import annotations

import json
import multiprocessing
import os
import sys
import time
from collections.abc import MutableSequence, Sequence
from importlib import import_module
from pathlib import Path
from typing import NamedTuple

import uvloop

from bench.peers.process import process_cpu_s
from bench.tasks.measuring import App, running
from bench.tasks.orders import billed_count, invoice_for, new_order
from bench.tasks.work import PATIENCE_S

PRODUCER_COUNT = 4
_BACKLOG_MAX = 400
_CHECK_INTERVAL = 25
"""A producer looks at the backlog after so many orders."""
_WARM_UP_COUNT = 200
_MEASURED_COUNT_MIN = 100
_POLL_S = 0.01


class Sample(NamedTuple):
    """The counters at one moment."""

    time_s: float
    task_count: int
    cpu_s: dict[str, float]


def measure(app: App, server_pid: int, duration_s: float, command: Sequence[str]) -> dict[str, float]:
    """The tasks per second, and the microseconds of processor time that each part takes for one."""
    forking = multiprocessing.get_context("fork")
    counts = forking.RawArray("q", PRODUCER_COUNT)
    producers = [
        forking.Process(target=lambda index=index: uvloop.run(_produce(app, counts, index)), daemon=True)
        for index in range(PRODUCER_COUNT)
    ]

    with running(command, Path("worker.out"), os.environ) as worker:
        for producer in producers:
            producer.start()

        def sample_at(task_count: int) -> Sample:
            deadline_s = time.monotonic() + PATIENCE_S
            while billed_count() < task_count or not all(counts):
                is_alive = worker.poll() is None and all(producer.is_alive() for producer in producers)
                if not is_alive or time.monotonic() > deadline_s:
                    raise RuntimeError("the worker or a producer has stopped")
                time.sleep(_POLL_S)
            pids = {"producers": [one.pid for one in producers], "server": [server_pid], "worker": _family(worker.pid)}
            cpu_s = {part: sum(map(process_cpu_s, some)) for part, some in pids.items()}
            return Sample(time.monotonic(), billed_count(), cpu_s)

        first = sample_at(_WARM_UP_COUNT)
        time.sleep(duration_s)
        last = sample_at(first.task_count + _MEASURED_COUNT_MIN)

    task_count = last.task_count - first.task_count
    costs_us = {part: 1e6 * (last.cpu_s[part] - first.cpu_s[part]) / task_count for part in last.cpu_s}
    return {"rate": task_count / (last.time_s - first.time_s), **costs_us}


async def _produce(app: App, counts: MutableSequence[int], index: int) -> None:
    order = new_order()
    async with app.connected():
        assert await app.invoice_of(await app.place(order)) == invoice_for(order)
        while True:
            for _ in range(_CHECK_INTERVAL):
                await app.place(order)
            counts[index] += _CHECK_INTERVAL
            while sum(counts) - billed_count() > _BACKLOG_MAX:
                time.sleep(_POLL_S)  # noqa: ASYNC251 - the loop has nothing else to do


def _family(pid: int) -> list[int]:
    """A process and its descendants."""
    children = [child for path in Path(f"/proc/{pid}/task").glob("*/children") for child in path.read_text().split()]
    return [pid, *(member for child in children for member in _family(int(child)))]


if __name__ == "__main__":
    module, server, seconds, *words = sys.argv[1:]
    print(json.dumps(measure(import_module(module), int(server), float(seconds), words)))
