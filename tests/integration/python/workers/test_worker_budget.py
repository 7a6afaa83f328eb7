"""What one task costs a real worker, in steps. `tests/simulation/product/test_budget.py` has the broker's part."""

import asyncio
import json
import os
import subprocess
import sys
import threading
from pathlib import Path
from typing import Any

import pytest
from tests.support.steps import check_budget

import logmq
from logmq.api.worker.driver import Driver

ROOT = Path(__file__).parents[4]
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


async def test_async_jobs_that_end_while_the_driver_is_busy_reach_it_together(
    broker: logmq.Broker, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    counts, tasks = [], []
    have_started, have_ended = asyncio.Event(), threading.Event()

    def on_ended(driver: Driver, *attempts: Any, original: Any = Driver.on_ended) -> None:
        counts.append(len(attempts))
        have_ended.wait(30)
        original(driver, *attempts)

    monkeypatch.setattr(Driver, "on_ended", on_ended)
    async with logmq.AsyncClient(broker.address, application=name) as mq:

        @mq.task(name="wait")
        async def wait() -> None:
            tasks.append(asyncio.current_task())
            if len(tasks) == 40:
                asyncio.gather(*tasks).add_done_callback(lambda _: have_ended.set())
                have_started.set()
            await have_started.wait()

        await mq.enqueue_many([wait.bind() for _ in range(40)])
        await mq.work(concurrency=40, stop=have_started)

    assert sum(counts) == 40
    assert len(counts) <= 3
