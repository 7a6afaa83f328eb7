"""A simulated cluster with records in it."""

from random import Random

from tests.contract.stores import Bench, append
from tests.simulation.cluster.world import Faults, Link, LinkObjects, World

from logmq.storage.cluster.formats import COUNTERS
from logmq.storage.cluster.metadata.identity import claim
from logmq.storage.cluster.store import ClusterStore


async def prepared(world: World) -> None:
    link = Link(world, Random(3), Faults(delay_max_s=0))
    await link.commit({}, {COUNTERS: b'{"cluster_id": "c"}'})
    await claim(link, LinkObjects(link))


async def fill(store: ClusterStore, bench: Bench, count: int) -> None:
    for number in range(count):
        await store.append([append(bench.specs[number % len(bench.specs)].partition, b"%d" % number * 100)])
