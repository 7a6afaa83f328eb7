"""A busy worker goes on when the topic of its queue is deleted, and a new job creates the topic again."""

import asyncio

import pytest
from tests.simulation.product.simulation import Simulation, on_both_engines

TOPIC = "tasks.queue.crm"


@pytest.mark.parametrize("has_other_queue", [False, True])
@on_both_engines
async def test_a_busy_worker_takes_the_jobs_of_the_new_topic(simulation: Simulation, has_other_queue: bool) -> None:
    """The worker's next request arrives after the old queue is gone, and before anybody has opened the new queue."""
    mq = simulation.client()
    started, may_end = asyncio.Semaphore(0), asyncio.Event()

    async def run() -> str:
        started.release()
        await may_end.wait()
        return "exported"

    export = mq.task(name="export", queue="crm")(run)
    if has_other_queue:
        mq.task(name="other")(run)
    working = asyncio.create_task(simulation.work(mq, concurrency=2))
    await asyncio.sleep(3)
    for _ in range(2):
        await export.enqueue()
        await started.acquire()

    await mq.delete_topic(TOPIC)
    job = await export.enqueue()
    await asyncio.sleep(15)
    may_end.set()

    await asyncio.sleep(10)
    assert not working.done(), working.exception()
    assert await job.result(timeout=30) == "exported"
