"""The state of a cluster, as a tool sees it."""

import json
from random import Random

from tests.contract.stores import Bench
from tests.simulation.cluster.virtual_time import run
from tests.simulation.cluster.world import Faults, Link, LinkObjects, World
from tests.unit.storage.cluster.brokers import opened
from tests.unit.storage.cluster.filled_cluster import fill, prepared

from logmq.storage.cluster.formats import BROKERS, DRAINS, Head, decode_head, encode_head, head_key
from logmq.storage.cluster.monitoring.overview import overview, with_contents


def test_brokers_that_lead_some_lanes_each() -> None:
    """A lane's leader is the living broker that its head names; a lane of a dead one has none."""

    async def look() -> None:
        world = World()
        link = Link(world, Random(1), Faults(delay_max_s=0))
        for number, incarnation in enumerate(("a", "b", "idle")):
            facts = {"host": "h", "port": 9000 + number, "version": "1", "node_id": number}
            await link.announce(BROKERS + incarnation, json.dumps(facts).encode(), 1e9)
        owners = ["a", "b", "b", "dead"]
        await link.commit({}, {DRAINS + "idle": b""})
        await link.commit({}, {head_key(lane): encode_head(Head(7, owner)) for lane, owner in enumerate(owners)})
        found = await overview(link)
        assert [(one.node_id, one.address, one.lanes, one.leads, one.drained) for one in found.brokers] == [
            (0, "h:9000", 1, True, False),
            (1, "h:9001", 2, True, False),
            (2, "h:9002", 0, False, True),
        ]
        assert [one.leader for one in found.lanes] == ["h:9000", "h:9001", "h:9001", None]
        assert found.lanes[3].owner == "dead"

    run(look())


def test_what_lanes_hold() -> None:
    """Logs and bytes by the checkpoint and the commits since."""

    async def look() -> None:
        world, bench = World(), Bench()
        for index in range(3):
            bench.spec("t", index)
        await prepared(world)
        store = await opened(world, bench)
        await fill(store, bench, 6)
        await store.maintenance.checkpoint()
        await fill(store, bench, 3)
        link = Link(world, Random(1), Faults(delay_max_s=0))
        found = await with_contents(LinkObjects(link), (await overview(link)).lanes)
        assert [one.logs for one in found[:4]] == [0, 1, 1, 1]
        assert sum(one.size_bytes or 0 for one in found) == 9 * 104
        assert decode_head(world.values[head_key(1)].value).commit_number == found[1].commits == 3

    run(look())
