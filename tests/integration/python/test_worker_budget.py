"""What one task costs a real worker, in steps. `tests/simulation/product/test_budget.py` has the broker's part."""

from __future__ import annotations

import asyncio
import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest
from tests.support.steps import check_budget

import logmq

ROOT = Path(__file__).parents[3]
PROGRAM = Path(__file__).with_name("counted_worker.py")

BUDGETS = {
    "threads": {
        "worker: requests": 1,
        "worker: thread hops": 2,
        "worker: tasks": 0,
        "worker: encodings": 6,
        "worker: calls": 177,
    },
    "async": {
        "worker: requests": 1,
        "worker: thread hops": 2,
        "worker: encodings": 6,
        "worker: calls": 172,
    },
    "processes": {
        "worker: requests": 1,
        "worker: thread hops": 0,
        "worker: tasks": 0,
        "worker: pipe writes": 3,
        "worker: encodings": 6,
        "worker: calls": 134,
        "child: pipe writes": 1,
        "child: encodings": 4,
        "child: calls": 63,
    },
}


@pytest.mark.parametrize("kind", BUDGETS)
def test_a_job_stays_within_its_budget(broker: logmq.Broker, kind: str) -> None:
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join([str(ROOT), *sys.path])}
    output = subprocess.check_output([sys.executable, PROGRAM, broker.address, kind], env=environment, timeout=120)
    check_budget(json.loads(output), BUDGETS[kind])


def test_async_jobs_that_arrive_together_wake_the_programs_loop_once(broker: logmq.Broker, name: str) -> None:
    class CountingLoop(asyncio.SelectorEventLoop):
        wake_count = 0

        def call_soon_threadsafe(self, *arguments: Any, **options: Any) -> asyncio.Handle:
            self.wake_count += 1
            return super().call_soon_threadsafe(*arguments, **options)

    async def wakes_by_the_last_of(count: int) -> int:
        async with logmq.AsyncClient(broker.address, application=f"{name}-{count}") as mq:
            started, stop = [], asyncio.Event()

            @mq.task(name="wait")
            async def wait() -> None:
                started.append(loop.wake_count)
                if len(started) == count:
                    stop.set()
                await stop.wait()

            await mq.enqueue_many([wait.bind() for _ in range(count)])
            loop.wake_count = 0
            await mq.work(concurrency=count, stop=stop)
        return started[-1]

    with asyncio.Runner(loop_factory=CountingLoop) as runner:
        loop = runner.get_loop()
        assert runner.run(wakes_by_the_last_of(40)) <= runner.run(wakes_by_the_last_of(1)) + 2
