"""What an application sees of merged calls, days later and across restarts."""

import asyncio

import pytest
from tests.simulation.product.simulation import Simulation, on_either_engine

import logmq

DAY_S = 86_400


@on_either_engine
async def test_a_merged_call_outlives_its_record_and_its_message(simulation: Simulation) -> None:
    """Only its record says that it was unique, and its original is in another queue."""
    mq = simulation.client()

    @mq.task(name="index")
    async def index() -> str:
        return "indexed"

    original = await index.using(unique=True, delay=30 * DAY_S, queue="slow").enqueue()
    await original.status()
    merged = await index.using(unique=True, delay=31 * DAY_S).enqueue()
    await merged.status()
    for _ in range(2):
        await asyncio.sleep(2)
        simulation.skip(10 * DAY_S)
        await asyncio.sleep(12)
    await simulation.hosts[0].restart()

    queue = mq.queue("tasks", "tasks.queue.default")
    assert (await queue.job(merged.uuid)).message is None
    for handle in (merged, index.job(merged.id), index.job(merged.uuid), mq.job(merged.uuid)):
        status = await handle.status()
        assert (status.state, status.uuid) == ("delayed", original.uuid)
    assert [job.uuid for job in await mq.search_jobs()] == [original.uuid]
    with pytest.raises(logmq.JobFinished, match=original.uuid):
        await queue.cancel(merged.uuid)

    child = await index.using(after=merged).enqueue()
    assert await queue.retry(merged.uuid) == 1
    working = asyncio.create_task(simulation.work(mq, queues=["slow", "default"]))
    assert await merged.result(10) == await child.result(10) == "indexed"
    assert not await merged.cancel()
    working.cancel()


@on_either_engine
async def test_a_debounced_job_keeps_its_due_time_and_its_longest_wait_across_a_restart(simulation: Simulation) -> None:
    mq = simulation.client()
    loop = asyncio.get_running_loop()
    began = loop.time()
    starts = {}

    @mq.task(name="index", debounce=100, max_debounce=300)
    async def index(document: str) -> None:
        starts.setdefault(document, []).append(loop.time() - began)

    async def sleep_until(seconds: float) -> None:
        await asyncio.sleep(began + seconds - loop.time())

    working = asyncio.create_task(simulation.work(mq))
    for seconds in (0, 70, 140, 210, 280):
        await sleep_until(seconds)
        await (await index.enqueue("steady")).status()
        if seconds <= 70:
            await (await index.enqueue("burst")).status()
        if seconds == 70:
            for host in simulation.hosts:
                await host.restart()
    await sleep_until(420)
    working.cancel()

    assert starts == {"burst": [pytest.approx(175, abs=5)], "steady": [pytest.approx(305, abs=5)]}
