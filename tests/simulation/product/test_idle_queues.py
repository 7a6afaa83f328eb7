"""Workers do not look at idle queues, and the broker hardly does. Such a queue must still notice what concerns it."""

import asyncio
from contextlib import asynccontextmanager
from datetime import UTC, datetime

import pytest
from tests.simulation.product.simulation import on_both_engines, on_either_engine, on_one_broker
from tests.unit.broker.queues.rig import record_calls

from logmq.broker.queues.operations import pending_work
from logmq.runtime.clock import SYSTEM_CLOCK

QUEUES = [f"other{number}" for number in range(6)]
TOPIC = "tasks.queue.other3"
REST_S = 25
"""After so long, a queue without jobs is resting."""


@asynccontextmanager
async def idle_worker(simulation, **options):
    """Yields a client and its task, whose worker has had a job from each queue."""
    mq = simulation.client()

    @mq.task(name="nap", other_queues=QUEUES, **options)
    async def nap(seconds: float) -> float:
        await asyncio.sleep(seconds)
        return seconds

    working = asyncio.create_task(simulation.work(mq, concurrency=1))
    for queue in QUEUES:
        await (await nap.using(queue=queue).enqueue(0)).result()
    yield mq, nap
    assert working.cancel(), working.exception()


@pytest.mark.parametrize("is_unique", [False, True])
@on_both_engines
async def test_a_job_in_a_resting_queue_starts_at_once_or_after_the_running_one(simulation, is_unique):
    async with idle_worker(simulation, unique=is_unique) as (_, nap):
        await asyncio.sleep(REST_S)
        began_s = simulation.now_s
        first = await nap.using(queue="other1").enqueue(5)
        await asyncio.sleep(1)
        second = await nap.using(queue="other4").enqueue(0)
        assert [await first.result(), await second.result()] == [5, 0]
        assert simulation.now_s - began_s < 6


@on_either_engine
async def test_a_delayed_job_wakes_its_queue_up(simulation):
    async with idle_worker(simulation) as (_, nap):
        began_s = simulation.now_s
        await (await nap.using(queue="other3", delay=REST_S).enqueue(0)).result(60)
        assert simulation.now_s - began_s < REST_S + 1


@on_one_broker
async def test_a_resting_queue_follows_a_new_partition(simulation):
    async with idle_worker(simulation) as (mq, _):
        await asyncio.sleep(REST_S)
        await mq.alter_topic(TOPIC, partitions=2)
        await mq.topic(TOPIC).send(b'{"task": "nap", "args": [0]}', partition=1)
        await asyncio.sleep(2)
        queue = simulation.hosts[0].broker.queues.coordinators.of("tasks").find("tasks", TOPIC).queue
        assert queue.counters.done == 2


@on_one_broker
async def test_a_busy_worker_serves_a_queue_that_was_replaced_and_has_fallen_asleep(simulation):
    async with idle_worker(simulation) as (mq, nap):
        await nap.enqueue(REST_S)
        await asyncio.sleep(2)
        await mq.delete_topic(TOPIC)
        await mq.create_topic(TOPIC, 1)
        await simulation.hosts[0].broker.queues.open("tasks", TOPIC)
        await asyncio.sleep(2 * REST_S)
        assert await (await nap.using(queue="other3").enqueue(0)).result(1) == 0


@pytest.mark.parametrize("idle_s", [5, 8 * REST_S])
@on_one_broker
async def test_a_slow_clock_cannot_make_a_job_seem_as_old_as_its_queue_has_been_idle(simulation, idle_s):
    mq = simulation.client()
    await mq.create_topic("events", 3)
    await simulation.hosts[0].broker.queues.open("audit", "events")
    await asyncio.sleep(idle_s)

    await mq.topic("events").send(b"late", partition=2, timestamp=datetime(2001, 1, 1, tzinfo=UTC))
    (job,) = await simulation.hosts[0].broker.queues.jobs("audit", "events", "ready")
    assert SYSTEM_CLOCK.now_ms() - job.time_ms < 2000


@on_one_broker
async def test_the_reserve_for_jobs_counts_no_resting_queue_and_misses_no_job(simulation, monkeypatch):
    async with idle_worker(simulation) as (_, nap):
        await asyncio.sleep(REST_S)
        queues = simulation.hosts[0].broker.queues
        counted = record_calls(monkeypatch, pending_work, "_unfinished_count")
        assert (queues.pending_work().size, counted) == (0, [])

        await nap.using(queue="other3", delay=60).enqueue(0)
        assert queues.pending_work().size > 0
