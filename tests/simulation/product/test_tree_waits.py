"""Waiting for a tree lasts for as long as the caller has asked."""

import asyncio

from tests.simulation.product.simulation import Simulation, on_one_broker


@on_one_broker
async def test_a_wait_outlasts_restarts_that_each_interrupt_its_long_poll(simulation: Simulation) -> None:
    mq = simulation.client()

    @mq.task(name="root")
    async def root() -> None:
        pass

    waiting = asyncio.create_task(mq.tree(await root.using(tree=True).enqueue()).wait(300))
    for _ in range(10):
        await asyncio.sleep(5)
        await simulation.hosts[0].restart()

    working = asyncio.create_task(simulation.work(mq))
    assert (await waiting).state == "done"
    working.cancel()
