"""Garbage is found by a tool that leads nothing, while brokers are running."""

from random import Random

import pytest
from tests.contract.stores import Bench
from tests.simulation.cluster.virtual_time import run
from tests.simulation.cluster.world import Faults, Link, LinkObjects, World
from tests.unit.storage.cluster.brokers import opened
from tests.unit.storage.cluster.filled_cluster import fill, prepared

from logmq.storage.cluster.formats import CHECKPOINTS
from logmq.storage.cluster.inspection import _find_garbage
from logmq.storage.cluster.log.cache import ExtentCache
from logmq.storage.cluster.maintenance.inventory import new_inventory
from logmq.storage.cluster.metadata.identity import ForeignObjects


async def _garbage(link: Link, objects: LinkObjects) -> list[str] | None:
    with new_inventory() as inventory:
        if not await _find_garbage(link, objects, inventory):
            return None
        return [name async for page in inventory.unneeded() for name in page]


async def looked(world: World) -> list[str] | None:
    link = Link(world, Random(2), Faults(delay_max_s=0))
    return await _garbage(link, LinkObjects(link))


def gone(world: World, incarnation: str) -> None:
    """Let a broker die, and its lease end."""
    world.values.pop(f"brokers/{incarnation}")


def test_what_no_head_reaches_and_nobody_can_name_any_more() -> None:
    """Garbage is neither what a lane needs nor what a living broker may still commit. Finding it deletes nothing, and
    it remains garbage later."""

    async def look() -> None:
        world, bench = World(), Bench()
        bench.spec("t")
        bench.spec("t", 1)
        await prepared(world)
        first = await opened(world, bench, "a")
        await fill(first, bench, 4)
        await first.maintenance.checkpoint()
        await fill(first, bench, 4)
        world.put("wal/a/000000000999", b"written, and never committed")
        assert await looked(world) == [], "its broker may commit it yet"
        gone(world, "a")
        second = await opened(world, bench, "b")
        await fill(second, bench, 4)
        world.put("segments/b/000000000999", b"being made")
        assert await looked(world) is None, "nobody has said yet what the lanes reach"
        await second.maintenance._checkpoint(merge=True)  # without its collection
        before = dict(world.objects)
        found = await looked(world)
        assert found is not None
        assert world.objects == before
        assert "wal/a/000000000999" in found
        assert "segments/b/000000000999" not in found
        await fill(second, bench, 4)
        world.delete(found)
        gone(world, "b")
        third = await opened(world, bench, "c")
        for spec in bench.specs:
            third.partitions.cache = ExtentCache()
            assert len((await third.read(spec.partition, 0, 100_000)).data) == 8 * 104

    run(look())


def test_a_leader_that_moves_on_meanwhile_is_asked_again() -> None:
    """The checkpoint that a head names may be deleted before it is read."""

    async def look() -> None:
        world, bench = World(), Bench()
        bench.spec("t")
        await prepared(world)
        store = await opened(world, bench, "a")
        await fill(store, bench, 6)
        await store.maintenance.checkpoint()
        link = Link(world, Random(2), Faults(delay_max_s=0))

        class Overtaken(LinkObjects):
            reads = 0

            async def get(self, name: str, start: int, size: int) -> bytes:
                if name.startswith(CHECKPOINTS):
                    self.reads += 1
                    if self.reads == 1:
                        await fill(store, bench, 1)
                        await store.maintenance.checkpoint()  # which collects the one that is about to be read
                        world.put("wal/z/000000000001", b"left behind")
                return await super().get(name, start, size)

        objects = Overtaken(link)
        assert await _garbage(link, objects) == ["wal/z/000000000001"]
        assert objects.reads > 1

    run(look())


def test_where_it_cannot_be_told_nothing_is_garbage() -> None:
    """This is so if checkpoints are missing or damaged, or the objects belong to another cluster."""

    async def look() -> None:
        world, bench = World(), Bench()
        bench.spec("t")
        await prepared(world)
        store = await opened(world, bench, "a")
        await fill(store, bench, 3)
        await store.maintenance.checkpoint()
        gone(world, "a")
        newest = max(name for name in world.objects if name.startswith(CHECKPOINTS))
        whole = world.objects[newest]
        world.objects[newest] = b"?" * len(whole)
        assert await looked(world) is None
        del world.objects[newest]
        assert await looked(world) is None
        world.objects[newest] = whole
        assert await looked(world) == []
        world.objects["cluster"] = b'{"cluster_id": "another", "format": 2}'
        with pytest.raises(ForeignObjects):
            await looked(world)

    run(look())
