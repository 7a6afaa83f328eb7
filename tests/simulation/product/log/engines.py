"""What a history does below the protocols: it looks at the stored records, and makes and restores backups."""

import asyncio
from contextlib import suppress
from random import Random

from tests.simulation.backup.bucket import Bucket
from tests.simulation.cluster.world import World
from tests.simulation.disk import SimulatedDisk
from tests.simulation.product.log.connections import TOPIC, leader_of, until
from tests.simulation.product.log.model import Seen, Stored
from tests.simulation.product.simulation import Simulation
from tests.unit.storage.cluster import backups, recoveries

from logmq.broker.consuming.newest import UNKNOWN, newest_nowait
from logmq.errors import NotLeader, OffsetOutOfRange
from logmq.limits import MIB
from logmq.model import Format, TopicPartition
from logmq.records import batches, frames
from logmq.records.records import decode
from logmq.storage.engine import Chunk, LogStore
from logmq.storage.local.backup.catalog import find_point
from logmq.storage.local.backup.ownership import Note
from logmq.storage.local.backup.restore import restore
from logmq.storage.local.backup.writer import Writer

_RESTORE_S = 5


def seen(offset: int, key: bytes | None, value: bytes | None) -> Seen:
    return Seen(offset, None if key is None else key.decode(), None if value is None else value.decode())


def records_of(data: bytes) -> list[Seen]:
    """The records of some batches, without markers."""
    return [
        seen(record.offset, record.key, record.value)
        for position, header in batches.headers(data)
        if not header.attributes & batches.CONTROL
        for record in decode(data[position : position + header.size], MIB)
    ]


async def stored(simulation: Simulation, partition: int) -> Stored:
    async def attempt() -> Stored | None:
        host = leader_of(simulation, partition)
        return host and await host.party.start(_scan(host.broker.led, TopicPartition(TOPIC, partition)))

    return await until(attempt)


async def _scan(store: LogStore, partition: TopicPartition) -> Stored | None:
    """None if the leader or the start of the log has changed meanwhile."""
    records = []
    try:
        bounds = store.bounds(partition)
        offset = bounds.log_start_offset
        while offset < bounds.high_watermark:
            chunk = await store.read(partition, offset, MIB, uncommitted=True)
            records += [one for one in _records_in(chunk) if one.offset >= offset]
            offset = max(chunk.next_offset, offset + 1)
    except NotLeader, OffsetOutOfRange:
        return None
    return Stored(bounds.log_start_offset, bounds.high_watermark, records)


def _records_in(chunk: Chunk) -> list[Seen]:
    if chunk.format is not Format.PLAIN:
        return records_of(chunk.data)
    starts, end = frames.walk(chunk.data)
    values = frames.cut(chunk.data, starts, end)
    return [seen(chunk.first_offset + start, None, value) for start, value in zip(starts, values, strict=True)]


async def values_without_waiting(simulation: Simulation, keys: list[str]) -> dict[str, str | None]:
    """What the only partition's index answers at once just after a lookup, before it has replaced any discarded run."""
    host = leader_of(simulation, 0)

    async def look() -> dict[str, str | None]:
        broker = host.broker
        topic = broker.topics.get(TOPIC)
        values = {}
        for key in keys:
            if (index := broker.key_indexes.existing(topic)) is None:
                break
            with suppress(NotLeader):
                await index.find(TopicPartition(TOPIC, 0), key.encode())
            if (found := newest_nowait(broker, broker.key_indexes, topic, key.encode())) is not UNKNOWN:
                value = found and found[1].value
                values[key] = None if value is None else value.decode()
        return values

    return {} if host is None else await host.party.start(look())


class DiskBackup:
    """The backup of a single broker, which is restored to a new disk."""

    def __init__(self, simulation: Simulation) -> None:
        (self._host,) = simulation.hosts
        self._random = simulation.random
        self._bucket = Bucket()

    async def make(self) -> None:
        async def ship() -> None:
            source = self._host.broker.led.backup_source()
            writer = await Writer.join(self._bucket, source, Note(SimulatedDisk(Random(0))))
            await writer.ship()

        await self._host.party.start(ship())

    async def restore(self) -> None:
        directory = self._host.disk.path
        restarting = asyncio.create_task(self._host.kill(down_s=_RESTORE_S))
        await asyncio.sleep(1)

        for file in directory.iterdir():
            file.unlink()
        self._host.disk = SimulatedDisk(self._random)
        outcome = await restore(self._bucket, await find_point(self._bucket, None), self._host.disk, directory)
        assert not outcome.findings()
        await restarting


class ClusterBackup:
    """The backup of a cluster, which is restored with a new etcd."""

    def __init__(self, simulation: Simulation) -> None:
        self._simulation = simulation
        self._target = World()

    async def make(self) -> None:
        outcome = await backups.back_up(self._simulation.services.world, self._target)
        assert not outcome.problems

    async def restore(self) -> None:
        simulation = self._simulation
        identity = simulation.random.randbytes(8).hex()
        world = World(identity, objects=dict(self._target.objects), written=dict(self._target.written))
        await recoveries.recover(world)
        await recoveries.confirm(world)

        world.violations = simulation.services.world.violations
        simulation.services.world = world
        await asyncio.gather(*[host.kill(down_s=1) for host in simulation.hosts])
