"""A child and its parent meet at every point of the parent's lookup."""

import asyncio

import pytest
from tests.simulation.product.jobs.planted_bugs import a_parent_that_ends_during_its_lookup_is_missed
from tests.simulation.product.simulation import Simulation, on_one_broker


async def count_stuck_children(simulation: Simulation) -> int:
    """Let a parent end a little later each time, while a busy broker looks it up together with another."""
    mq = simulation.client()

    @mq.task(name="nap")
    async def nap(seconds: float) -> None:
        await asyncio.sleep(seconds)

    working = asyncio.create_task(simulation.work(mq, concurrency=2))
    finished = await nap.enqueue(0)
    await finished.result()
    simulation.keep_brokers_busy(0.1)

    children = []
    for step in range(50):
        parent = await nap.enqueue(0.1 + 0.004 * step)
        children.append(await nap.using(after=[parent, finished]).enqueue(0))
        await asyncio.sleep(1.5)
    working.cancel()
    return sum([(await child.status()).state != "done" for child in children])


@on_one_broker
async def test_a_parent_that_ends_during_its_lookup_releases_its_child(simulation: Simulation) -> None:
    assert await count_stuck_children(simulation) == 0


@on_one_broker
async def test_some_parent_does_end_during_its_lookup(simulation: Simulation, monkeypatch: pytest.MonkeyPatch) -> None:
    """If the answer of a lookup can be out of date, its child waits for ever."""
    a_parent_that_ends_during_its_lookup_is_missed(monkeypatch)
    assert await count_stuck_children(simulation) > 0
