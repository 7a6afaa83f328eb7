"""Workers with old and new code serve one queue."""

import asyncio

import pytest
from tests.simulation.product.simulation import Simulation, on_one_broker

import logmq


@pytest.mark.parametrize("start_s", [7, 8, 9, 10, 11])
@on_one_broker
async def test_a_job_that_an_old_worker_puts_off_goes_to_an_idle_new_one(simulation: Simulation, start_s: int) -> None:
    """Whenever their heartbeats fall, the worker that has been idle for the longest time gets the next job."""
    old, new = simulation.client(), simulation.client()

    @old.task(name="old")
    async def old_task() -> None: ...

    @new.task(name="new")
    async def new_task() -> int:
        return logmq.current_job().attempt

    workers = [asyncio.create_task(simulation.work(old))]
    job = await new_task.enqueue()
    await asyncio.sleep(start_s + 0.5)
    workers.append(asyncio.create_task(simulation.work(new)))

    # By then the job has been due twice. The old worker has waited for longer only the first time.
    assert await job.result(timeout=15) == 1
    for worker in workers:
        worker.cancel()
