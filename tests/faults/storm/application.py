"""The application of the storm, in any number of versions. Each run of a job is noted in a file.

Version `n` adds the task `square_n`, and gives `square_{n-1}` the argument `plus`.
"""

import asyncio
import json
import os
from pathlib import Path

from tests.faults.storm.history import Run, fails_at_first
from tests.support.waiting import until

import logmq
from logmq.api.jobs import worker

TIMEOUT_S = 240
"""Only ends a test that would hang."""


def declare_tasks(mq: logmq.Client, version: int, *, is_async: bool = False) -> list[logmq.Task]:
    *earlier, newest = [mq.task(name=f"square_{n}", backoff=0) for n in range(version + 1)]
    tasks = [declare(square_plus_async if is_async else square_plus) for declare in earlier]
    return [*tasks, newest(square_async if is_async else square)]


def worker_client() -> logmq.Client:
    """The factory for `logmq worker`."""
    worker._GOODBYE_S = TIMEOUT_S  # a stopping worker must not take a broker on a busy machine for an absent one
    mq = logmq.Client(timeout=TIMEOUT_S)
    declare_tasks(mq, int(os.environ["STORM_VERSION"]), is_async=os.environ["STORM_KIND"] == "coroutines")
    return mq


def square(number: int) -> tuple[int, Run]:
    return square_plus(number)


def square_plus(number: int, plus: int = 0) -> tuple[int, Run]:
    run = _begin(number)
    if run.is_held:
        _wait_at_gate()
    return _end(run, plus)


async def square_async(number: int) -> tuple[int, Run]:
    return await square_plus_async(number)


async def square_plus_async(number: int, plus: int = 0) -> tuple[int, Run]:
    run = _begin(number)
    await asyncio.sleep(0)
    if run.is_held:
        await asyncio.to_thread(_wait_at_gate)
    return _end(run, plus)


def _begin(number: int) -> Run:
    is_held = number % 3 == 0 and _is_gate_closed()  # the other jobs go on, and meet the fault at any step
    run = Run(number, logmq.current_job().attempt, os.environ["STORM_WORKER"], os.getpid(), is_held)
    with Path(os.environ["STORM_RUNS"]).open("a") as runs:
        runs.write(f"\n{json.dumps(run)}\n")  # a kill may have cut the previous line short
    return run


def _is_gate_closed() -> bool:
    return Path(os.environ["STORM_GATE"]).exists()


def _wait_at_gate() -> None:
    until(lambda: not _is_gate_closed(), TIMEOUT_S)


def _end(run: Run, plus: int) -> tuple[int, Run]:
    if run.attempt == 1 and fails_at_first(run.number):
        raise ConnectionError("as planned")
    return run.number**2 + plus, run
