"""A task with a time limit stops its whole worker, which also has a task without one."""

import asyncio

import pytest
from tests.simulation.product.simulation import Simulation, on_one_broker


@pytest.mark.parametrize("start_s", [0.97, 1.02, 1.1, 1.5])
@on_one_broker
async def test_a_renewal_from_before_its_start_does_not_lift_a_time_limit(simulation: Simulation, start_s) -> None:
    """The worker renews after a second. That request waits for the disk, behind the outcome of the first job."""
    party = simulation.party("worker")

    async def work() -> None:
        mq = simulation.client()

        @mq.task(name="sleep")
        async def sleep(seconds: float) -> None:
            await asyncio.sleep(seconds)
            simulation.slow_down_storage(0.2)

        @mq.task(name="freeze", time_limit=1)
        async def freeze() -> None:
            party.freeze()
            await asyncio.sleep(60)

        await mq.enqueue_many([sleep.bind(0.95), sleep.bind(start_s - 0.95), freeze.bind()])
        await simulation.work(mq, prefetch=2, lock_time=3)

    party.start(work())
    await asyncio.sleep(8)
    job = await simulation.client().queue("tasks", "tasks.queue.default").job("0-2")
    assert (job.state, job.attempts) == ("ready", 1)
