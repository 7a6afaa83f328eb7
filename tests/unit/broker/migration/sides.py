"""Stores of both engines that a test can open and close repeatedly."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from random import Random

from tests.simulation.cluster.world import Faults, Link, LinkObjects, World
from tests.support.batches import with_producer
from tests.support.clocks import MovedClock

from logmq.broker.migration.migration import Side
from logmq.config import Config
from logmq.model import Format, TopicMetadata, TopicPartition
from logmq.records import frames
from logmq.records.records import BatchRecord, encode
from logmq.storage.cluster.formats import BROKERS
from logmq.storage.cluster.membership.member import ClusterMember
from logmq.storage.cluster.metadata.identity import claim
from logmq.storage.cluster.metadata.leadership import Leadership
from logmq.storage.cluster.metadata.view import announcement
from logmq.storage.engine import Append, Appended, Node, ProducerBatch, specs_of
from logmq.storage.local.files import Directory
from logmq.storage.local.meta import SqliteMeta
from logmq.storage.local.store import LocalStore


def _failed(error: BaseException) -> None:
    raise AssertionError(error)


class LocalSide:
    """A data directory."""

    def __init__(self, path: Path, clock: MovedClock) -> None:
        self.path = path
        self.clock = clock

    @asynccontextmanager
    async def open(self) -> AsyncIterator[Side]:
        directory = Directory(self.path)
        meta = SqliteMeta(self.path, Config(), self.clock)
        specs = [spec for topic in await meta.topics() for spec in specs_of(topic)]
        store = LocalStore.open(directory, specs, Config(), self.clock, _failed)
        try:
            yield Side(meta, store)
        finally:
            await store.close()
            await meta.close()
            directory.close()

    def damage(self, topic: str, position: int) -> None:
        """Change a byte of a topic's first partition, at rest."""
        file = self.path / f"{topic}.log"
        data = bytearray(file.read_bytes())
        data[position] ^= 0xFF
        file.write_bytes(data)


class ClusterSide:
    """Services in memory."""

    def __init__(self, clock: MovedClock) -> None:
        self.world = World()
        self.clock = clock
        self._openings = 0

    @asynccontextmanager
    async def open(self) -> AsyncIterator[Side]:
        self._openings += 1
        incarnation = f"broker-{self._openings}"
        link = Link(self.world, Random(self._openings), Faults(delay_max_s=0.0))
        node = Node(self._openings, "migrate", 0)
        presence = await link.announce(BROKERS + incarnation, announcement(node, "1"), ttl_s=3600)
        config = Config(cluster_linger_ms=1)
        leadership = Leadership(link, incarnation, presence)
        member = ClusterMember(leadership, LinkObjects(link), node, config, self.clock, _failed)
        await member.meta.cluster_id()
        await claim(link, LinkObjects(link))
        await member.open()
        running = asyncio.create_task(member.run())
        try:
            yield Side(member.meta, member.store)
        finally:
            running.cancel()
            await member.close()
            await member.store.close()
            await presence.withdraw()

    def damage(self, topic: str, position: int) -> None:
        """Change a byte of the object that holds this one of a topic's records, which are `x`s."""
        (name,) = [name for name, data in self.world.objects.items() if b"x" * 50 in data]
        data = bytearray(self.world.objects[name])
        data[data.index(b"x" * 50) + 10] ^= 0xFF
        self.world.objects[name] = bytes(data)


async def topic(side: Side, name: str, format: Format, partition_count: int = 1, **overrides: int) -> TopicMetadata:
    """A new topic with its logs."""
    made = await side.meta.create_topic(
        name, format, partition_count, {key.replace("_", "."): value for key, value in overrides.items()}
    )
    await side.store.create(specs_of(made))
    return made


def plain(partition: TopicPartition, *payloads: bytes) -> Append:
    """Frames."""
    data, starts = frames.encode(payloads)
    return Append(partition, data, starts, starts, len(data))


def batch(partition: TopicPartition, count: int, time_ms: int, producer: ProducerBatch | None = None) -> Append:
    """One batch of records with a time of their own."""
    data = encode([BatchRecord(number, time_ms + number, b"k", b"v%d" % number) for number in range(count)])
    if producer is not None:
        data = with_producer(data, producer.producer_id, producer.epoch, producer.base_sequence)
    return Append(partition, data, (0,), (0,), count, time_ms + count - 1, producer)


async def put(side: Side, *appends: Append) -> list[Appended]:
    """Store them, one call each, and await them."""
    results = [(await call)[0] for call in [side.store.append([append]) for append in appends]]
    assert all(isinstance(result, Appended) for result in results), results
    return results  # type: ignore[return-value]
