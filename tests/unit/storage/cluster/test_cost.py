"""Brokers publish their requests, and the status adds them up."""

import asyncio

from tests.simulation.cluster.virtual_time import run
from tests.simulation.cluster.world import LinkObjects
from tests.unit.storage.cluster.brokers import brokers

from logmq.storage.cluster.monitoring.reports import REQUESTS, publish_rates, request_rates
from logmq.storage.cluster.services.counting import CountedObjects
from logmq.wire.cluster_status import RequestRates


def test_the_last_minute_is_priced_and_dead_brokers_are_forgotten() -> None:
    async def live() -> None:
        async with brokers("a") as (broker,):
            broker.world.commit({}, {REQUESTS + "dead": b'{"put": 9, "get": 9, "list": 9}'}, ())
            assert (await request_rates(broker.link, {"a"})).broker_count == 0

            objects = CountedObjects(LinkObjects(broker.link))
            publishing = asyncio.create_task(publish_rates(broker.member.store.leadership, objects.counts))
            await asyncio.sleep(1)
            for _ in range(60):
                await objects.put("x/1", b"x")
                await objects.get("x/1", 0, 1)
                await objects.names("x/")
            await asyncio.sleep(62)
            assert await request_rates(broker.link, {"a"}) == RequestRates(1, 1, 1, 26.96, 1)
            assert REQUESTS + "dead" not in broker.world.values

            await asyncio.sleep(10)
            assert await request_rates(broker.link, {"a"}) == RequestRates(0, 0, 0, 0, 1)
            publishing.cancel()

    run(live())
