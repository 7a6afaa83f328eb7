"""What tests of recoveries and backups do to the services in memory."""

import asyncio
from dataclasses import replace
from random import Random

from tests.simulation.cluster.machine import CONFIG
from tests.simulation.cluster.world import Faults, Link, LinkObjects, World
from tests.support.clocks import LoopClock
from tests.unit.storage.cluster.brokers import Broker

from logmq.config import Config
from logmq.model import TopicPartition
from logmq.records import frames
from logmq.storage.cluster.metadata import doubts
from logmq.storage.cluster.metadata.meta import ClusterMeta
from logmq.storage.cluster.recovery import restoring

T = [TopicPartition("t", index) for index in range(3)]


def link_to(world: World) -> Link:
    return Link(world, Random(1), Faults(delay_max_s=0.002))


def clock() -> LoopClock:
    return LoopClock(asyncio.get_running_loop())


def empty_etcd(world: World, identity: str = "1") -> World:
    """Another etcd beside the same object store."""
    return replace(world, identity=identity * 16, revision=1, values={}, leases={}, watchers=[])


def snapshot(world: World, identity: str = "0") -> World:
    """A copy of etcd beside the same object store. By default it cannot be told from the original."""
    end_s = asyncio.get_running_loop().time() + 6
    leases = dict.fromkeys(world.leases, end_s)
    return replace(world, identity=identity * 16, values=dict(world.values), leases=leases, watchers=[])


async def recover(world: World, config: Config = CONFIG, *, accepts_loss: bool = False) -> restoring.Recovered:
    """As `logmq cluster recover`."""
    link = link_to(world)
    return await restoring.recover(link, LinkObjects(link), config, clock(), accepts_loss=accepts_loss)


async def confirm(world: World) -> list[str]:
    """As `logmq cluster confirm`."""
    link = link_to(world)
    return await doubts.confirm(link, ClusterMeta(link, "command", {}, CONFIG, clock()))


async def serve(world: World, name: str) -> Broker:
    """As `logmq serve`."""
    link = link_to(world)
    await restoring.bring_up_to_date(link, LinkObjects(link), CONFIG, clock())
    return await Broker(world, name).start()


async def with_topic() -> Broker:
    """The only broker of a new cluster, with the message `old` in each partition of `T`."""
    broker = await serve(World(), "a")
    await broker.create("t", len(T))
    await write(broker, "old")
    return broker


async def write(broker: Broker, text: str) -> None:
    for partition in T:
        await broker.put(partition, text.encode())


async def noted(broker: Broker) -> None:
    """Wait until a note in the object store names the last commit."""
    await broker.member.store.notes.flush()


async def read(broker: Broker, partition: TopicPartition) -> list[str]:
    found: list[bytes] = []
    offset = 0
    while (chunk := await broker.member.store.read(partition, offset, 10_000)).data:
        starts, _ = frames.walk(chunk.data)
        found += frames.cut(chunk.data, starts, len(chunk.data))
        offset = chunk.next_offset
    return [one.decode() for one in found]
