"""A bucket that refuses all writes can be emptied by deleting a topic."""

import asyncio

import pytest
from tests.contract.stores import append
from tests.simulation.cluster.virtual_time import run
from tests.simulation.cluster.world import LinkObjects, World
from tests.unit.storage.cluster.brokers import Broker
from tests.unit.storage.cluster.recoveries import T, link_to, read, serve, with_topic

from logmq.errors import InternalTopic, Unavailable, UnknownTopic
from logmq.limits import KIB
from logmq.model import OFFSETS_TOPIC, TopicPartition
from logmq.storage.cluster.inspection import _find_unused
from logmq.storage.cluster.maintenance.inventory import new_inventory
from logmq.storage.objects.contract import StoreFull

BIG = TopicPartition("big", 0)
LARGE = "x" * 600 * KIB
"""Too large to be moved out of its commit's object."""


def refuse_writes(world: World) -> None:
    def put(name: str, data: bytes) -> None:
        raise StoreFull("at its quota")

    world.put = put


async def filled() -> Broker:
    """`big` has a segment and three commits: its own, a shared one, and one after the checkpoint."""
    broker = await with_topic()
    await broker.create("big")
    for _ in range(3):
        await broker.put(BIG, bytes(200 * KIB))
    await broker.put(BIG, LARGE.encode())
    await broker.member.store.append([append(BIG, LARGE.encode()), append(T[0], LARGE.encode())])
    await broker.member.store.maintenance.checkpoint()
    await broker.put(BIG, LARGE.encode())
    return broker


async def collect(world: World, *topics: str, delete: bool = True) -> list[str]:
    """As `logmq cluster gc`; returns the kinds of the unused objects."""
    link = link_to(world)
    with new_inventory() as inventory:
        await _find_unused(link, LinkObjects(link), inventory, topics, drops=delete)
        names = [name async for page in inventory.unneeded() for name in page]
    if delete:
        world.delete(names)
    return [name.partition("/")[0] for name in names]


@pytest.mark.parametrize("has_moved", [False, True], ids=["same leader", "leader without a checkpoint"])
def test_only_the_objects_of_the_deleted_topic_go(has_moved: bool) -> None:
    async def scenario() -> None:
        broker = await filled()
        world = broker.world
        if has_moved:
            broker.crash()
            broker = await serve(world, "b")
        broker.crash()
        refuse_writes(world)
        values = dict(world.values)
        assert await collect(world, "big", delete=False) == ["segments", "wal"]
        assert world.values == values
        assert await collect(world, "big") == ["segments", "wal"]
        assert await collect(world, "big") == []

        del world.put
        broker = await serve(world, "c")
        await asyncio.sleep(2)
        assert [topic.name for topic in await broker.member.meta.topics()] == ["t"]
        assert not await broker.member.meta.dropping()
        assert await read(broker, T[0]) == ["old", LARGE]

    run(scenario())


def test_deleting_a_topic_ends_with_the_reason_and_gc_then_frees_its_space() -> None:
    async def scenario() -> None:
        broker = await filled()
        refuse_writes(broker.world)
        await broker.member.meta.begin_drop("big")
        with pytest.raises(Unavailable, match="at its quota"):
            await asyncio.wait_for(broker.member.store.drop([BIG]), 60)
        with pytest.raises(Unavailable, match="at its quota"):
            await broker.create("new")
        assert await collect(broker.world) == ["segments", "wal"]

        del broker.world.put
        await asyncio.sleep(5)
        assert not await broker.member.meta.dropping()

    run(scenario())


@pytest.mark.parametrize(("name", "error"), [("mistyped", UnknownTopic), (OFFSETS_TOPIC, InternalTopic)])
def test_nothing_is_deleted_if_one_of_the_names_is_wrong(name: str, error: type[Exception]) -> None:
    async def scenario() -> None:
        broker = await filled()
        with pytest.raises(error):
            await collect(broker.world, "big", name)
        assert not await broker.member.meta.dropping()

    run(scenario())
