"""Brokers of one cluster over services in memory, in virtual time, with all their background work."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from random import Random

from tests.contract.stores import Bench, append, lead_all
from tests.simulation.cluster.machine import CONFIG, make_member
from tests.simulation.cluster.world import Faults, Link, LinkObjects, LinkPresence, World
from tests.support.clocks import LoopClock
from tests.support.waiting import eventually

from logmq.model import Format, TopicMetadata, TopicPartition
from logmq.storage.cluster.formats import BROKERS, LANE_COUNT
from logmq.storage.cluster.membership.member import ClusterMember
from logmq.storage.cluster.membership.moves import place
from logmq.storage.cluster.metadata.identity import claim
from logmq.storage.cluster.metadata.meta import ClusterMeta
from logmq.storage.cluster.metadata.view import announcement
from logmq.storage.cluster.store import ClusterStore
from logmq.storage.engine import Appended, Node


class Broker:
    """A broker that runs until `crash`."""

    def __init__(self, world: World, name: str) -> None:
        self.world = world
        self.name = name
        self.link = Link(world, Random(1), Faults(delay_max_s=0.002))
        self.failures: list[BaseException] = []
        self.member: ClusterMember
        self.presence: LinkPresence
        self._running: asyncio.Task[None] | None = None

    async def start(self) -> Broker:
        """Announce the broker, let it take its lanes, and keep it running."""
        clock = LoopClock(asyncio.get_running_loop())
        node_id = await ClusterMeta(self.link, self.name, {}, CONFIG, clock).take_node_id()
        value = announcement(Node(node_id, self.name, 1), "1")
        self.presence = await self.link.announce(BROKERS + self.name, value, 1e9)
        self.member = make_member(self.link, self.name, node_id, self.presence, clock, self.failures.append)
        await claim(self.link, LinkObjects(self.link))
        await self.member.open()
        self._running = asyncio.ensure_future(self.member.run())
        return self

    @property
    def lanes(self) -> set[int]:
        """The lanes that it leads."""
        return {lane for lane in range(LANE_COUNT) if self.member.store.pipeline.is_open(lane)}

    def crash(self) -> None:
        """Stop the broker at once, and end its lease."""
        assert self._running is not None
        for task in [self._running, *self.member._tasks, self.member.store.pipeline._committing]:
            task.cancel()
        del self.world.values[BROKERS + self.name], self.world.leases[BROKERS + self.name]

    async def put(self, partition: TopicPartition, payload: bytes) -> Appended:
        """Append to a partition that this broker leads."""
        (result,) = await self.member.store.append([append(partition, payload)])
        assert isinstance(result, Appended), result
        return result

    async def create(self, name: str, partition_count: int = 1) -> TopicMetadata:
        """Create a topic on this broker."""
        topic = await self.member.meta.create_topic(name, Format.PLAIN, partition_count, {})
        await self.member.meta.refresh()
        return topic


@asynccontextmanager
async def brokers(*names: str, world: World | None = None) -> AsyncIterator[list[Broker]]:
    """Brokers that know each other, each with its share of the lanes."""
    world = world or World()
    started = [await Broker(world, name).start() for name in names]
    await settled(*started)
    yield started
    for one in started:
        if BROKERS + one.name in world.values:
            one.crash()


async def settled(*running: Broker) -> None:
    """Wait until each lane is led by the broker that placement names, and by no other."""
    names = tuple(sorted(one.name for one in running))
    wanted = {name: {lane for lane in range(LANE_COUNT) if place(lane, names) == name} for name in names}
    await eventually(lambda: all(one.lanes == wanted[one.name] for one in running), 0.05)


def leader_of(partition: TopicPartition, running: list[Broker]) -> Broker:
    """The broker that leads a partition."""
    (found,) = [one for one in running if one.member.store.leads(partition)]
    return found


async def opened(world: World, bench: Bench, incarnation: str = "a") -> ClusterStore:
    link = Link(world, Random(1), Faults(delay_max_s=0))
    presence = await link.announce(BROKERS + incarnation, b"", 1e9)
    return await lead_all(link, LinkObjects(link), incarnation, presence, bench)
