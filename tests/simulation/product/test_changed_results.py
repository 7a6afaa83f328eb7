"""A result that JSON has changed is the plain JSON for every reader, and keeps its mark."""

import asyncio
from decimal import Decimal

import pytest
from tests.simulation.product.simulation import on_either_engine


@on_either_engine
async def test_http_gets_the_plain_value_and_the_mark_outlasts_a_crash(simulation):
    mq = simulation.client()

    @mq.task(name="total")
    async def total():
        return Decimal("19.90")

    job = await total.enqueue()
    working = asyncio.create_task(simulation.work(mq))
    await asyncio.sleep(5)
    working.cancel()
    await asyncio.wait([working])
    await simulation.stop_all_brokers(1, "cut_power")

    with pytest.raises(TypeError, match="from Decimal to str"):
        await job.result()
    for _ in range(4):  # each request goes to any broker
        for queue in ("", "/queues/tasks.queue.default"):
            answer = await simulation.http("GET", f"/groups/tasks{queue}/jobs/{job.uuid}")
            assert answer.json["result"] == "19.90"
