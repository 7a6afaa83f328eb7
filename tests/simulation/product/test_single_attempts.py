"""A job with a single attempt starts only once its lock is stored, so a broker's crash cannot repeat it."""

import asyncio

import pytest
from tests.simulation.product.simulation import Simulation, on_one_broker

JOB_COUNT = 60


@pytest.mark.parametrize("limit_of", ["task", "group"])
@pytest.mark.parametrize("fault", ["kill", "cut_power"])
@on_one_broker
async def test_crashes_of_the_broker_neither_repeat_nor_fail_a_job(simulation: Simulation, fault, limit_of) -> None:
    """The broker dies as some jobs start, and around the time at which it stores the next locks."""
    mq = simulation.client(timeout=300)
    runs = []
    has_started = asyncio.Event()

    @mq.task(name="charge", **({"max_attempts": 1} if limit_of == "task" else {}))
    async def charge(number: int) -> None:
        runs.append(number)
        has_started.set()

    async def crash_repeatedly() -> None:
        for number in range(12):
            has_started.clear()
            await has_started.wait()
            await asyncio.sleep(simulation.random.uniform(0, 0.01) if number % 2 else 0)
            await getattr(simulation.hosts[0], fault)()

    jobs = await mq.enqueue_many([charge.bind(number) for number in range(JOB_COUNT)])
    if limit_of == "group":
        await mq.queue("tasks", "tasks.queue.default").configure(max_attempts=1)
    crashing = asyncio.create_task(crash_repeatedly())
    working = asyncio.create_task(simulation.work(mq, concurrency=2))
    for job in jobs:
        await job.result()
    assert sorted(runs) == list(range(JOB_COUNT))
    crashing.cancel()
    working.cancel()


@pytest.mark.parametrize(("name", "waits"), [("charge", True), ("mail", False)])
@on_one_broker
async def test_only_a_job_with_a_single_attempt_waits_for_the_disk(simulation: Simulation, name, waits) -> None:
    mq = simulation.client()
    runs = []

    async def note() -> None:
        runs.append(name)

    tasks = {"charge": mq.task(name="charge", max_attempts=1)(note), "mail": mq.task(name="mail")(note)}
    working = asyncio.create_task(simulation.work(mq))
    await tasks[name].using(delay=2).enqueue()
    await asyncio.sleep(1)
    stalling = asyncio.create_task(simulation.stall_storage(3))
    await asyncio.sleep(2.5)
    assert runs == ([] if waits else [name])

    await stalling
    await asyncio.sleep(1)
    assert runs == [name]
    working.cancel()
