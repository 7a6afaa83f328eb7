"""What a worker that is taking jobs does when somebody deletes the topic of its tasks, and creates it again."""

import asyncio

import pytest
from tests.simulation.product.simulation import Simulation, on_both_engines, on_either_engine

from logmq.api.admin.restoring import CHECK_INTERVAL_S
from logmq.errors import UnknownTopic

TOPIC = "tasks.queue.default"
ANSWER_S = 0.25
"""Enough for the simulated latencies of a request that is forwarded and committed."""


@on_both_engines
async def test_a_busy_worker_repairs_the_topic_and_runs_its_jobs(simulation: Simulation) -> None:
    """The topic has its retention again after the next check. The sender knows nothing of its settings."""
    mq, operator = simulation.client(), simulation.client()
    started, may_end = asyncio.Queue(), asyncio.Event()

    @mq.task(name="task")
    async def task() -> None:
        started.put_nowait(None)
        await may_end.wait()

    async def retention() -> str:
        return (await operator.describe_topic(TOPIC)).settings["retention.ms"]

    await task.enqueue()
    worker = asyncio.create_task(simulation.work(mq, concurrency=1))
    await started.get()

    await operator.delete_topic(TOPIC)
    await operator.topic(TOPIC).send(b'{"task": "task"}')
    created_s = simulation.now_s
    assert await retention() == "none"
    may_end.set()
    await asyncio.wait_for(started.get(), 2 * ANSWER_S)

    await asyncio.sleep(created_s + CHECK_INTERVAL_S + ANSWER_S - simulation.now_s)
    assert await retention() == "1d"
    await operator.topic(TOPIC).send(b'{"task": "task"}')
    await asyncio.wait_for(started.get(), ANSWER_S)
    assert not worker.done()


@on_either_engine
async def test_a_worker_that_waits_for_jobs_ends_with_an_error(simulation: Simulation) -> None:
    mq = simulation.client()

    @mq.task(name="task")
    async def task() -> None:
        pass

    worker = asyncio.create_task(simulation.work(mq))
    await (await task.enqueue()).result()
    await asyncio.sleep(1)

    await simulation.client().delete_topic(TOPIC)
    with pytest.raises(UnknownTopic):
        await asyncio.wait_for(worker, ANSWER_S)
