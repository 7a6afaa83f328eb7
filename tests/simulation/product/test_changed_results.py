"""Every reader of a result that JSON has changed learns the reason."""

import asyncio
from decimal import Decimal

import pytest
from tests.simulation.product.simulation import on_either_engine

import logmq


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
            assert "from Decimal to str" in answer.json["result_problem"]
            assert answer.json["ended"]["result_problem"] == answer.json["result_problem"]


@on_either_engine
async def test_every_handle_raises_but_not_for_a_result_of_none(simulation):
    mq = simulation.client()

    @mq.task(name="total")
    async def total(is_empty: bool):
        return None if is_empty else Decimal("19.90")

    @mq.task(name="report")
    async def report():
        parents = await total.aparents()
        return [str(await asyncio.gather(parent.result(), return_exceptions=True)) for parent in parents]

    job = await total.enqueue(False)
    empty = await total.enqueue(True)
    follower = await report.using(after=job).enqueue()
    working = asyncio.create_task(simulation.work(mq))

    for handle in (job, mq.job(job.uuid), total.job(job.uuid)):
        with pytest.raises(TypeError, match="from Decimal to str"):
            await handle.result()
        status = await handle.status()
        assert status.result == logmq.UnreadableResult(status.ended.result_problem)
    (seen,) = await follower.result()
    assert "TypeError" in seen and "from Decimal to str" in seen
    assert (await mq.job(empty.uuid).result(), (await empty.status()).result) == (None, None)

    working.cancel()
    await asyncio.wait([working])
