"""What the workers are given to do. Each load returns its figures by name."""

import os
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from statistics import median, quantiles

from tests.support.waiting import until

from bench import results
from bench.prefetch.app import App
from bench.rounds import Run
from bench.tasks import work
from bench.tasks.measuring import rate, running

_BACKLOG_COUNT = 10_000
_DRAIN_MAX_S = 2
_SHORT_S = 0.001
_LONG_S = 5
_ARRIVAL_INTERVAL_S = 0.01
_POLL_S = 0.05


@dataclass(frozen=True, slots=True)
class Cell:
    """What a load is given for one measurement."""

    run: Run
    app: App
    directory: Path
    worker_address: str
    worker_flags: str

    @contextmanager
    def workers(self, count: int = 1, *, concurrency: int = 8, source: str = "--queue") -> Iterator[None]:
        """Start workers for the application's `--queue` or `--group`, and wait until each has announced itself."""
        command = f"logmq worker bench.prefetch.app:client --log-level warning {source} {self.app.name}"
        command += f" --concurrency {concurrency} {self.worker_flags}"
        environment = {**os.environ, work.ADDRESS_VARIABLE: self.worker_address, "PYTHONPATH": str(results.ROOT)}
        outputs = [self.directory / f"worker-{number}.out" for number in range(count)]
        with ExitStack() as stack:
            for output in outputs:
                stack.enter_context(running(command.split(), output, environment))
            until(lambda: all(output.stat().st_size for output in outputs), pause_s=_POLL_S)
            yield

    def wait_for_ticks(self, count: int) -> None:
        until(lambda: self.app.tick_count() >= count, pause_s=_POLL_S)


def backlog(cell: Cell) -> dict[str, float]:
    count = cell.run.count(_BACKLOG_COUNT, 200)
    cell.app.mq.enqueue_many(cell.app.tick.bind(number) for number in range(count))
    with cell.workers():
        return _drain(cell, count)


def backlog_of_single_jobs(cell: Cell) -> dict[str, float]:
    count = cell.run.count(2000, 200)
    for number in range(count):
        cell.app.tick.enqueue(number)
    with cell.workers():
        return _drain(cell, count)


def events(key_count: int, cell: Cell) -> dict[str, float]:
    count = cell.run.count(_BACKLOG_COUNT, 200)
    cell.app.events.send_many(range(count), key=lambda number: str(number % key_count))
    with cell.workers(source="--group"):
        return _drain(cell, count)


def _drain(cell: Cell, count: int) -> dict[str, float]:
    """The rates differ a hundredfold, so a slow worker does not have to finish its backlog."""
    cell.wait_for_ticks(20)
    end_s = time.monotonic() + cell.run.seconds(_DRAIN_MAX_S)
    until(lambda: cell.app.tick_count() >= count or time.monotonic() > end_s, pause_s=_POLL_S)
    return {"per second": rate(cell.app.ticks_s(), tick_interval=1)}


def live(cell: Cell) -> dict[str, float]:
    """Each job is enqueued when the previous one has its result."""
    durations_ms = []
    with cell.workers():
        cell.app.tick.enqueue(0).result(work.PATIENCE_S)
        for number in range(cell.run.count(300, 10)):
            began_s = time.monotonic()
            cell.app.tick.enqueue(number).result(work.PATIENCE_S)
            durations_ms.append(1000 * (time.monotonic() - began_s))
    return {"median to the result, ms": median(durations_ms), "p99 to the result, ms": _p99(durations_ms)}


def mixed_backlog(cell: Cell) -> dict[str, float]:
    """Two long jobs are so close together among short ones that one of the two workers may prefetch both."""
    short_s = [_SHORT_S] * cell.run.count(250, 10)
    long_s = cell.run.seconds(_LONG_S)
    durations_s = [*short_s, long_s, _SHORT_S, long_s, *short_s]
    with cell.workers(2, concurrency=1):
        began_s = time.monotonic()
        cell.app.mq.enqueue_many(cell.app.sleep.bind(duration_s) for duration_s in durations_s)
        cell.wait_for_ticks(len(durations_s))
    return {"time to drain, s": cell.app.ticks_s()[-1] - began_s}


def mixed_arrivals(cell: Cell) -> dict[str, float]:
    """How long short jobs wait for their start, while one worker runs a long job and the other is free."""
    long_s = cell.run.seconds(_LONG_S)
    with cell.workers(2, concurrency=1):
        for _ in _arrivals_s(cell.run.seconds(0.5)):  # the workers learn that the task is short
            cell.app.sleep.enqueue(_SHORT_S)

        cell.app.sleep.enqueue(long_s)
        jobs = {arrived_s: cell.app.sleep.enqueue(_SHORT_S) for arrived_s in _arrivals_s(long_s)}
        waits_ms = [1000 * (job.result(work.PATIENCE_S) - arrived_s) for arrived_s, job in jobs.items()]
    return {"p99 wait, ms": _p99(waits_ms), "longest wait, ms": max(waits_ms)}


def _arrivals_s(duration_s: float) -> Iterator[float]:
    """Yield the time at a steady rate."""
    began_s = time.monotonic()
    for number in range(round(duration_s / _ARRIVAL_INTERVAL_S)):
        time.sleep(max(0, began_s + number * _ARRIVAL_INTERVAL_S - time.monotonic()))
        yield time.monotonic()


def _p99(values: list[float]) -> float:
    return quantiles(values, n=100, method="inclusive")[-1]
