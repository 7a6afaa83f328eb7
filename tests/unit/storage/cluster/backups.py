"""Backs a simulated cluster up, and restores it."""

from tests.simulation.cluster.world import LinkObjects, World
from tests.unit.storage.cluster.brokers import Broker
from tests.unit.storage.cluster.recoveries import clock, link_to, recover, serve

from logmq.storage.cluster.recovery import backup


async def back_up(world: World, target: World, delay_s: float = 0.0, **options) -> backup.BackedUp:
    link = link_to(world)
    link.faults.store_delay_s = delay_s
    return await backup.back_up(
        link, LinkObjects(link), LinkObjects(link_to(target)), ("from", "to"), clock(), **options
    )


async def restored(target: World) -> Broker:
    """A broker on a copy of the backup."""
    copy = World(identity="1" * 16, objects=dict(target.objects), written=dict(target.written))
    assert "a backup" in (await recover(copy)).loss
    return await serve(copy, "restored")
