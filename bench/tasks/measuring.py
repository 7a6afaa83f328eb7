"""Measures one application with one worker command, and prints the figures as JSON.

python -m bench.tasks.measuring MODULE BACKLOG_COUNT CALLS_S WORKER_COMMAND...
"""

import asyncio
import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, contextmanager, suppress
from importlib import import_module
from pathlib import Path
from statistics import median
from typing import Any, Protocol

import uvloop

from bench.tasks.orders import Invoice, Order
from bench.tasks.work import PATIENCE_S, TICK_INTERVAL, TICKS

_WARM_UP_SHARE = 0.15
_POLL_S = 0.05


class App(Protocol):
    """The module of an application. Those of blocking libraries block the event loop, which has nothing else to do."""

    def connected(self) -> AbstractAsyncContextManager[object]: ...

    async def enqueue(self, numbers: range) -> None:
        """Enqueue a task for each number."""

    async def call(self, number: int) -> int:
        """Enqueue one task, and wait for its result."""

    async def place(self, order: Order) -> Any:
        """Enqueue the task for an order, and return the library's object for its job."""

    async def invoice_of(self, job: Any) -> Invoice:
        """Wait for the result of such a job."""


async def measure(app: App, backlog_count: int, calls_s: float, command: Sequence[str]) -> dict[str, float]:
    """The backlog is enqueued before the worker starts."""
    async with app.connected():
        for start in range(0, backlog_count, TICK_INTERVAL):
            await app.enqueue(range(start + 1, start + TICK_INTERVAL + 1))

        with running(command, Path("worker.out"), os.environ) as worker:
            ticks_s = await _ticks_s(len(range(0, backlog_count, TICK_INTERVAL)), worker)
            return {"rate": rate(ticks_s), "latency_ms": 1000 * await _median_call_s(app, calls_s)}


def rate(ticks_s: Sequence[float], tick_interval: int = TICK_INTERVAL) -> float:
    """Tasks per second between the ticks, without the first ones."""
    measured_s = sorted(ticks_s)[int(len(ticks_s) * _WARM_UP_SHARE) :]
    return tick_interval * (len(measured_s) - 1) / (measured_s[-1] - measured_s[0])


@contextmanager
def running(command: Sequence[str], output: Path, environment: Mapping[str, str]) -> Iterator[subprocess.Popen[bytes]]:
    """A worker in the directory of `output`, which is killed with all its children in the end.

    An error gets the end of its output as a note.
    """
    with output.open("wb") as file:
        worker = subprocess.Popen(
            [sys.executable, "-m", *command],
            cwd=output.parent,
            env=environment,
            stdout=file,
            stderr=file,
            process_group=0,
        )
    try:
        yield worker
    except Exception as error:
        error.add_note(output.read_text()[-2000:])
        raise
    finally:
        with suppress(ProcessLookupError):
            os.killpg(worker.pid, signal.SIGKILL)
        worker.wait()


async def _ticks_s(count: int, worker: subprocess.Popen[bytes]) -> list[float]:
    """Wait for so many ticks. Raises: RuntimeError, if the worker exits or takes too long."""
    TICKS.touch()
    deadline_s = time.monotonic() + PATIENCE_S
    while len(lines := TICKS.read_text().splitlines()) < count:
        if worker.poll() is not None or time.monotonic() > deadline_s:
            raise RuntimeError("the worker has not drained the backlog")
        await asyncio.sleep(_POLL_S)
    return [float(line) for line in lines]


async def _median_call_s(app: App, duration_s: float) -> float:
    """Make one call after another for so long."""
    number = TICK_INTERVAL + 1  # it causes no tick
    await app.call(number)  # this one waits for the end of the backlog

    durations_s = []
    end_s = time.monotonic() + duration_s
    while (began_s := time.monotonic()) < end_s:
        result = await app.call(number)
        durations_s.append(time.monotonic() - began_s)
        assert result == number
    return median(durations_s)


if __name__ == "__main__":
    module, count, seconds, *words = sys.argv[1:]
    print(json.dumps(uvloop.run(measure(import_module(module), int(count), float(seconds), words))))
