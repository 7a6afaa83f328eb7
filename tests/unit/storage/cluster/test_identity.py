"""Objects belong to one cluster; any other gets an error, and deletes nothing."""

from random import Random

import pytest
from tests.contract.stores import Bench, append, lead_all
from tests.simulation.cluster.virtual_time import run
from tests.simulation.cluster.world import Faults, Link, LinkObjects, World
from tests.support.clocks import MovedClock

from logmq.storage.cluster.formats import BROKERS
from logmq.storage.cluster.metadata.identity import ForeignObjects, check, claim
from logmq.storage.cluster.metadata.meta import ClusterMeta
from logmq.storage.cluster.store import ClusterStore


class Cluster:
    """A leader whose keys and objects may belong to different clusters."""

    def __init__(self, keys: World, objects: World) -> None:
        self.keys = Link(keys, Random(1), Faults(delay_max_s=0))
        self.objects = LinkObjects(Link(objects, Random(1), Faults(delay_max_s=0)))
        self.bench = Bench()

    async def open(self, incarnation: str) -> ClusterStore:
        presence = await self.keys.announce(BROKERS + incarnation, b"", 1e9)
        await ClusterMeta(self.keys, incarnation, {}, self.bench.config, MovedClock()).cluster_id()
        await claim(self.keys, self.objects)
        self.bench.spec("t")
        return await lead_all(self.keys, self.objects, incarnation, presence, self.bench)


def test_two_clusters_at_one_place() -> None:
    """The second does not start."""

    async def both() -> None:
        objects = World()
        await Cluster(World(), objects).open("a")
        with pytest.raises(ForeignObjects, match="a path of its own"):
            await Cluster(World(), objects).open("b")

    run(both())


def test_keys_that_were_lost() -> None:
    """A new cluster would delete all objects, so the error names the command that rebuilds the keys."""

    async def begin() -> None:
        objects = World()
        await Cluster(World(), objects).open("a")
        again = Cluster(World(), objects)
        with pytest.raises(ForeignObjects, match="logmq cluster recover"):
            await check(again.keys, again.objects)

    run(begin())


def test_another_bucket() -> None:
    """A broker with the right keys and the wrong objects does not start."""

    async def begin() -> None:
        keys = World()
        store = await Cluster(keys, World()).open("a")
        await store.append([append(Bench().spec("t").partition, b"x")])
        wrong = Cluster(keys, World())
        with pytest.raises(ForeignObjects, match="bucket and path"):
            await check(wrong.keys, wrong.objects)

    run(begin())


def test_nothing_is_collected_where_the_mark_is_anothers() -> None:
    """If two clusters begin at the same moment, the one whose mark was overwritten deletes nothing."""

    async def collide() -> None:
        objects = World()
        store = await Cluster(World(), objects).open("a")
        partition = Bench().spec("t").partition
        objects.objects["cluster"] = b'{"cluster_id": "another"}'
        objects.objects["wal/b/000000000001"] = b"of the other"
        objects.written["wal/b/000000000001"] = 0.0
        await store.append([append(partition, b"x")])
        await store.maintenance.checkpoint()
        assert "wal/b/000000000001" in objects.objects

    run(collide())


@pytest.mark.parametrize(("mark", "said"), [(b"", "migrate to-local"), (b', "format": 99', "run the newer LogMQ")])
def test_objects_of_another_format(mark: bytes, said: str) -> None:
    """Older and newer formats are left alone, with advice in the error; marks without a version are of the oldest."""

    async def begin() -> None:
        objects = World()
        objects.objects["cluster"] = b'{"cluster_id": "c"%s}' % mark
        cluster = Cluster(World(), objects)
        with pytest.raises(ForeignObjects, match=said):
            await check(cluster.keys, cluster.objects)

    run(begin())
