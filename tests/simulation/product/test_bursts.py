"""A producer of very many jobs with conditions waits for their queue. Other producers do not."""

import asyncio
import json
from collections.abc import Awaitable

import pytest
from tests.simulation.product.simulation import Response, Simulation, on_both_engines, on_one_broker

import logmq
from logmq.limits import QUEUE_CATCH_UP_S
from logmq.protocols.bursts import BURST_JOB_COUNT_MIN

GROUP = "tasks"
TOPIC = "tasks.queue.default"
BURST = 5 * BURST_JOB_COUNT_MIN


class Shop:
    def __init__(self, simulation: Simulation) -> None:
        self.mq = simulation.client()
        self._simulation = simulation

        async def export() -> None:
            await asyncio.sleep(1000)

        self.limited = self.mq.task(name="limited", limit=logmq.Limit("exports", max_in_progress=1))(export)
        self.plain = self.mq.task(name="plain")(export)

    async def work(self) -> asyncio.Task:
        working = asyncio.create_task(self._simulation.work(self.mq, concurrency=10))
        await self.limited.enqueue()
        await asyncio.sleep(1)
        return working

    async def time_behind_unread_job(self, enqueueing: Awaitable[object], reading_s: float) -> float:
        """How long a request takes while the queue needs `reading_s` to read an earlier job."""
        (coordinator,) = [
            one
            for host in self._simulation.hosts
            for one in host.broker.queues.coordinators.all().values()
            if one.of_group(GROUP)
        ]
        lock = coordinator.find(GROUP, TOPIC).intake.lock
        await lock.acquire()
        await self.limited.enqueue()
        asyncio.get_running_loop().call_later(reading_s, lock.release)
        began_s = self._simulation.now_s
        await enqueueing
        return self._simulation.now_s - began_s


@on_both_engines
async def test_a_burst_waits_until_the_queue_has_examined_the_earlier_jobs(simulation: Simulation) -> None:
    shop = Shop(simulation)
    working = await shop.work()
    burst = shop.mq.enqueue_many([shop.limited.bind()] * BURST)
    assert 2 <= await shop.time_behind_unread_job(burst, reading_s=2) < QUEUE_CATCH_UP_S
    assert (await shop.mq.queue(GROUP, TOPIC).info()).waiting == BURST + 1
    working.cancel()


async def burst_over_http(simulation: Simulation) -> Response:
    headers = {"logmq-job-limit": "exports", "logmq-job-limit-places": "1"}
    record = {
        "value": json.dumps({"task": "limited"}),
        "headers": [{"name": name, "value": value} for name, value in headers.items()],
    }
    return await simulation.http("POST", f"/topics/{TOPIC}/records", {"records": [record] * BURST})


@on_one_broker
async def test_a_burst_over_http_waits_too(simulation: Simulation) -> None:
    shop = Shop(simulation)
    working = await shop.work()
    burst = burst_over_http(simulation)
    assert 2 <= await shop.time_behind_unread_job(burst, reading_s=2) < QUEUE_CATCH_UP_S
    assert (await shop.mq.queue(GROUP, TOPIC).info()).waiting == BURST + 1
    working.cancel()


@on_one_broker
async def test_a_stuck_queue_delays_a_burst_only_for_a_bounded_time(simulation: Simulation) -> None:
    shop = Shop(simulation)
    working = await shop.work()
    burst = shop.mq.enqueue_many([shop.limited.bind()] * BURST)
    assert await shop.time_behind_unread_job(burst, reading_s=60) == pytest.approx(QUEUE_CATCH_UP_S, abs=0.5)
    working.cancel()


@pytest.mark.parametrize(("task", "count"), [("plain", BURST), ("limited", BURST_JOB_COUNT_MIN - 1)])
@on_one_broker
async def test_jobs_without_conditions_and_small_requests_do_not_wait(simulation: Simulation, task, count) -> None:
    shop = Shop(simulation)
    working = await shop.work()
    enqueueing = shop.mq.enqueue_many([getattr(shop, task).bind()] * count)
    assert await shop.time_behind_unread_job(enqueueing, reading_s=2) < 0.5
    working.cancel()


@on_one_broker
async def test_a_queue_without_workers_delays_no_burst(simulation: Simulation) -> None:
    shop = Shop(simulation)
    await shop.mq.queue(GROUP, TOPIC).create()
    burst = shop.mq.enqueue_many([shop.limited.bind()] * BURST)
    assert await shop.time_behind_unread_job(burst, reading_s=2) < 0.5


@on_one_broker
async def test_a_waiting_burst_does_not_reach_a_new_topic_of_the_same_name(simulation: Simulation) -> None:
    shop = Shop(simulation)
    working = await shop.work()
    burst = asyncio.create_task(shop.time_behind_unread_job(burst_over_http(simulation), reading_s=2))
    await asyncio.sleep(1)
    working.cancel()
    await shop.mq.delete_topic(TOPIC)
    await shop.mq.create_topic(TOPIC)
    await burst
    (partition,) = (await shop.mq.describe_topic(TOPIC)).partitions
    assert partition.end_offset == 0
