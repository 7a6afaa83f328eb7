"""A tool that leads nothing and keeps collecting garbage, as `logmq cluster gc` or a deposed leader does."""

import asyncio

from tests.simulation.cluster.world import Link, LinkObjects
from tests.support.clocks import LoopClock

from logmq.storage.cluster.log.pages import Pages
from logmq.storage.cluster.maintenance import garbage
from logmq.storage.cluster.maintenance.collector import Collector
from logmq.storage.cluster.metadata.identity import ForeignObjects
from logmq.storage.cluster.services.services import ServiceTimeout


async def sweep(link: Link) -> None:
    """Collect until cancelled. An error ends one round, without deleting anything."""
    objects = LinkObjects(link)
    collector = Collector(link, objects, Pages(objects), LoopClock(asyncio.get_running_loop()))
    while True:
        await asyncio.sleep(link.random.expovariate(0.3))
        try:
            if link.random.random() < 0.5:
                await collector.collect()
                continue
            found = await garbage.find(link, objects)
            await asyncio.sleep(link.random.expovariate(0.5))  # and long afterwards it is garbage still
            await objects.delete(found or ())
        except ServiceTimeout, ForeignObjects:
            continue
