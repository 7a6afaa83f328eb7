"""A broker that stalls, and connections that are dropped silently, cost healthy clients no lock and no partition."""

import asyncio

import pytest
from tests.simulation.parties import Party
from tests.simulation.product.simulation import Simulation, on_either_engine, on_one_broker

LOCK_S = 30
"""The default."""


async def freeze(simulation: Simulation, seconds: float) -> None:
    await simulation.hosts[0].freeze(seconds)


async def stall_storage(simulation: Simulation, seconds: float) -> None:
    """A message makes sure that there is a commit."""
    topic = simulation.client(timeout=10 * seconds).topic("other")
    await topic.send(b"creates the topic")
    await asyncio.gather(simulation.stall_storage(seconds), topic.send(b"waits"))


with_each_stall = pytest.mark.parametrize("stall", [freeze, stall_storage])


class Worker:
    """A process with an exclusive task, which notes the keys of the jobs that it starts."""

    def __init__(self, simulation: Simulation, time_limit: float | None = None, **options: object) -> None:
        mq = simulation.client()
        self.started: list[int] = []

        @mq.task(name="sleep", exclusive=True, max_attempts=1, time_limit=time_limit)
        async def sleep(key: int, seconds: float) -> None:
            self.started.append(key)
            await asyncio.sleep(seconds)

        self._task = sleep
        self.party: Party = simulation.party("worker")
        self._working = self.party.start(simulation.work(mq, concurrency=8, **options))

    async def start_jobs(self, *durations_s: float) -> None:
        for key, seconds in enumerate(durations_s):
            await self.party.start(self._task.enqueue(key, seconds))
        while len(self.started) < len(durations_s):  # noqa: ASYNC110
            await asyncio.sleep(0.1)


async def unfinished_count(simulation: Simulation) -> int:
    (info,) = await simulation.client().queues()
    return info.ready + info.delayed + info.waiting + info.running + info.failed


@with_each_stall
@on_one_broker
async def test_a_stall_costs_a_worker_no_lock(simulation: Simulation, stall) -> None:
    """One job ends during the stall, and the other one after it."""
    worker = Worker(simulation)
    await worker.start_jobs(12.5, 80)
    await asyncio.sleep(12)

    await stall(simulation, 50)
    await asyncio.sleep(30)
    assert worker.started == [0, 1]
    assert await unfinished_count(simulation) == 0


@with_each_stall
@on_one_broker
async def test_a_lock_that_nobody_renews_expires_after_the_rest_of_its_time(simulation: Simulation, stall) -> None:
    topic = simulation.client().topic("t")
    await topic.send(b"job")
    await simulation.http("POST", "/groups/g/queues/t/take")
    await asyncio.sleep(10)

    await stall(simulation, 50)
    await asyncio.sleep(LOCK_S - 10 - 1)
    assert (await simulation.client().queue("g", "t").info()).running == 1
    await asyncio.sleep(2)
    assert (await simulation.client().queue("g", "t").info()).running == 0


@on_one_broker
async def test_locks_expire_on_a_disk_that_is_always_slow(simulation: Simulation) -> None:
    topic = simulation.client().topic("t")
    await topic.send(b"job")
    await simulation.http("POST", "/groups/g/queues/t/take?lock_ms=3000")

    simulation.slow_down_storage(2)
    for _ in range(7):
        await topic.send(b"more")
    assert (await simulation.client().queue("g", "t").info()).running == 0


@with_each_stall
@on_one_broker(consumer_session_timeout_ms=6000, consumer_heartbeat_interval_ms=2000)
async def test_a_stall_expels_no_member_of_a_group(simulation: Simulation, stall, caplog) -> None:
    """With stalled storage, the heartbeats wait behind the commit."""
    topic = simulation.client(timeout=100).topic("t")
    await topic.send(b"one")
    async with topic.subscribe("g", auto_commit=False) as messages:
        message = await anext(messages)
        stalling = asyncio.create_task(stall(simulation, 50))
        await asyncio.sleep(1)
        await asyncio.gather(stalling, messages.commit(message))
        await asyncio.sleep(5)
    assert "expelled" not in caplog.text


@pytest.mark.parametrize("running_s", [0, 2.1, 3.9])
@on_either_engine
async def test_dropped_connections_cost_no_lock(simulation: Simulation, running_s: float) -> None:
    """They are dropped before the first renewal, just after one, and just before one."""
    worker = Worker(simulation, lock_time=6)
    await worker.start_jobs(5, 20)
    await asyncio.sleep(running_s)

    simulation.network.drop_connections(worker.party)
    await asyncio.sleep(22)
    assert sorted(worker.started) == [0, 1]
    assert await unfinished_count(simulation) == 0


@on_one_broker
async def test_a_renewal_does_not_try_one_dropped_connection_after_another(simulation: Simulation) -> None:
    """The stall leaves the worker with several idle connections."""
    worker = Worker(simulation, lock_time=6)
    await worker.start_jobs(30)
    await freeze(simulation, 5.5)
    await asyncio.sleep(1)

    simulation.network.drop_connections(worker.party)
    await asyncio.sleep(10)
    assert (await simulation.client().queues())[0].running == 1
    await asyncio.sleep(30)
    assert worker.started == [0]
    assert await unfinished_count(simulation) == 0


@on_one_broker
async def test_a_finished_job_keeps_its_lock_beyond_its_time_limit(simulation: Simulation) -> None:
    """Its outcome is first sent on a connection that has been dropped."""
    worker = Worker(simulation, time_limit=2, lock_time=3)
    await worker.start_jobs(1)

    simulation.network.drop_connections(worker.party)
    await asyncio.sleep(60)
    assert worker.started == [0]
    assert await unfinished_count(simulation) == 0
