"""A broker that takes over lanes reads each object about once, and can hand lanes over while it merges them."""

import asyncio
from collections import Counter

import pytest
from tests.contract.stores import append
from tests.simulation.cluster.virtual_time import run
from tests.simulation.cluster.world import World
from tests.unit.storage.cluster.brokers import Broker, brokers, settled

from logmq.model import TopicPartition
from logmq.storage.cluster.formats import WAL
from logmq.storage.cluster.log import takeover

PARTITIONS = [TopicPartition("wide", index) for index in range(100)]
COMMIT_COUNT = 40


class CountingWorld(World):
    """Counts the reads of each commit's object."""

    def __init__(self) -> None:
        super().__init__()
        self.reads: Counter[str] = Counter()

    def get(self, name: str, start: int, size: int) -> bytes:
        data = super().get(name, start, size)
        self.reads[name] += name.startswith(WAL)
        return data


async def fill(broker: Broker) -> None:
    await broker.create("wide", len(PARTITIONS))
    for number in range(COMMIT_COUNT):
        await broker.member.store.append([append(partition, b"%03d" % number) for partition in PARTITIONS])


@pytest.mark.parametrize(("first_read", "reads_max"), [(64 * 1024, 1), (16, 3)], ids=["small", "large"])
def test_the_first_checkpoint_does_not_read_each_extent(
    first_read: int, reads_max: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Small commits arrive whole with their headers. Large ones take one more request for all their partitions."""
    monkeypatch.setattr(takeover, "_FIRST_READ", first_read)

    async def take_over() -> None:
        world = CountingWorld()
        async with brokers("a", world=world) as (dead,):
            await fill(dead)
        async with brokers("b", world=world) as (heir,):
            store = heir.member.store
            await store.maintenance.checkpoint()
            assert max(world.reads.values()) == reads_max
            assert not [name for name in world.objects if name.startswith(WAL)]
            for partition in PARTITIONS:
                data = bytes((await store.read(partition, 0, 1 << 20)).data)
                assert data == b"".join(b"\0\0\0\3%03d" % number for number in range(COMMIT_COUNT))

    run(take_over())


def test_lanes_are_handed_over_while_maintenance_holds_its_lock() -> None:
    """The handover goes without the checkpoint that would otherwise precede it."""

    async def hand_over() -> None:
        async with brokers("a") as (busy,):
            await fill(busy)
            async with busy.member.store.maintenance.lock, asyncio.timeout(5):
                await settled(busy, await Broker(busy.world, "b").start())

    run(hand_over())


def test_the_receiver_of_a_lane_does_not_read_each_commit() -> None:
    """The former leader merges them first, from its cache."""

    async def hand_over() -> None:
        world = CountingWorld()
        async with brokers("a", world=world) as (giver,):
            await fill(giver)
            receiver = await Broker(world, "b").start()
            await settled(giver, receiver)
            received = [partition for partition in PARTITIONS if receiver.member.store.leads(partition)]
            for partition in received:
                await receiver.member.store.read(partition, 0, 1 << 20)
            assert received and not world.reads.total()

    run(hand_over())
