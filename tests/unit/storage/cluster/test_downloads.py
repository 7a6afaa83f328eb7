"""A leader downloads about what it delivers."""

import asyncio
from random import Random

import pytest
from tests.contract.stores import Bench
from tests.simulation.cluster.virtual_time import run
from tests.simulation.cluster.world import World
from tests.unit.storage.cluster.brokers import opened

from logmq.broker.queues.messages.selection import Selection
from logmq.broker.queues.messages.window import Positions, Window
from logmq.config import Config
from logmq.errors import Damaged
from logmq.limits import CLUSTER_READ_AHEAD, MIB
from logmq.model import Format, TopicPartition
from logmq.records.job_headers import DELAY
from logmq.records.records import BatchRecord, encode
from logmq.storage.engine import Append

JOBS = TopicPartition("t", 0)
COUNT = 6000


class CountingWorld(World):
    downloaded_size = 0

    def get(self, name, start, size):
        data = super().get(name, start, size)
        self.downloaded_size += len(data)
        return data


def value_of(offset):
    return b"%4d" % offset * 1000


async def filled(batch_count, headers=((DELAY, b"1000"),)):
    """Three times as many jobs as the cache holds, which their queue has read once."""
    world = CountingWorld()
    bench = Bench()
    bench.config = Config(memory_bytes=64 * MIB)
    bench.spec("t", 0, Format.BATCH)
    store = await opened(world, bench)
    store.hold_back(lambda _: 0)
    for first in range(0, COUNT, batch_count):
        data = encode([BatchRecord(n, 0, None, value_of(first + n), headers) for n in range(batch_count)])
        await store.append([Append(JOBS, data, (0,), (0,), batch_count, 0)])
        await store.read(JOBS, first, MIB)
    await store.maintenance.checkpoint()
    world.downloaded_size = 0
    return store, world


async def pick(store, offset):
    selection = Selection(MIB)
    await Window(None, await store.read_around(JOBS, offset, 16_000), Positions()).select([offset], selection)
    assert selection.values() == [value_of(offset)]


@pytest.mark.parametrize("batch_count", [4, 50, 200], ids=["small batches", "merged batches", "large batches"])
def test_a_due_job_costs_a_small_download(batch_count):
    async def main():
        store, world = await filled(batch_count)
        for offset in [0, 199, *Random(0).sample(range(COUNT), 58)]:
            await pick(store, offset)
        assert 0 < world.downloaded_size < 60 * 100_000

    run(main())


def test_other_jobs_download_their_extent_only_once():
    async def main():
        store, world = await filled(200, headers=())
        for offset in range(50, COUNT, 200):
            await pick(store, offset)
        world.downloaded_size = 0
        await pick(store, 150)
        assert 0 < world.downloaded_size < 100_000

    run(main())


def test_a_damaged_part_is_reported():
    async def main():
        store, world = await filled(200)
        for name, data in world.objects.items():
            world.objects[name] = data.replace(value_of(70), value_of(71))
        with pytest.raises(Damaged):
            await pick(store, 70)

    run(main())


def test_only_a_reader_that_goes_forward_is_read_ahead_for():
    async def main():
        store, world = await filled(200)
        chunk = await store.read(JOBS, 400, 1)
        await asyncio.sleep(1)
        assert world.downloaded_size == len(chunk.data)

        await store.read_around(JOBS, chunk.next_offset, 1)
        await asyncio.sleep(1)
        assert world.downloaded_size == (2 + CLUSTER_READ_AHEAD) * len(chunk.data)

    run(main())
