"""A retry does not lift the deadline of a job that has never started."""

import asyncio

import pytest
from tests.simulation.product.simulation import Simulation, on_one_broker


class Shop:
    """An application whose only task fails while `is_broken`."""

    def __init__(self, simulation: Simulation) -> None:
        self.is_broken = True
        self.done: list[str] = []
        self.mq = simulation.client()

        @self.mq.task(name="step", max_attempts=1)
        async def step(name: str) -> None:
            if self.is_broken:
                raise ConnectionError
            self.done.append(name)

        self.step = step


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize(("retry_s", "state"), [(30, "done"), (90, "expired")])
@on_one_broker
async def test_a_job_that_has_failed_with_its_parent_keeps_its_deadline(simulation, retry_s, state, restarts) -> None:
    shop = Shop(simulation)
    parent = await shop.step.using(expires=60).enqueue("parent")
    child = await shop.step.using(after=parent, expires=60).enqueue("child")
    await simulation.work(shop.mq, timeout=1)
    assert (await child.status()).state == "failed"

    simulation.skip(retry_s)
    await asyncio.sleep(2)
    if restarts:
        await simulation.stop_all_brokers(1)
    shop.is_broken = False
    assert await shop.mq.queue("tasks", "tasks.queue.default").retry_all() == 2
    await simulation.work(shop.mq, timeout=1)
    assert (await parent.status()).state == "done"  # which has started in time
    assert (await child.status()).state == state
    assert ("child" in shop.done) == (state == "done")


@on_one_broker
async def test_a_job_that_has_started_after_such_a_retry_no_longer_expires(simulation: Simulation) -> None:
    shop = Shop(simulation)
    parent = await shop.step.enqueue("parent")
    child = await shop.step.using(after=parent, expires=60).enqueue("child")
    await simulation.work(shop.mq, timeout=1)

    shop.is_broken = False
    await parent.retry()
    await simulation.work(shop.mq, timeout=1)
    shop.is_broken = True
    await child.retry()
    await simulation.work(shop.mq, timeout=1)

    simulation.skip(90)
    shop.is_broken = False
    await child.retry()
    await simulation.work(shop.mq, timeout=1)
    assert shop.done == ["parent", "child"]
