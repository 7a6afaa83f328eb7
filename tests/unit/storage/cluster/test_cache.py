"""A leader keeps in memory what its readers still need, within its budget, and little else."""

import pytest
from tests.contract.stores import Bench, append
from tests.simulation.cluster.virtual_time import run
from tests.simulation.cluster.world import World
from tests.unit.storage.cluster.brokers import opened

from logmq.config import Config
from logmq.limits import KIB, MIB
from logmq.storage.cluster.formats import Extent
from logmq.storage.cluster.log.buffers import Buffers
from logmq.storage.cluster.log.cache import ExtentCache

CACHE_SIZE = 16 * MIB
SPARE_SIZE = 4 * MIB


async def small_broker():
    bench = Bench()
    bench.config = Config(memory_bytes=128 * MIB)
    partition = bench.spec("t", 0).partition
    return await opened(World(), bench), partition, bench.clock


@pytest.mark.parametrize("size", [100 * KIB, 800 * KIB], ids=["merged", "large"])
@pytest.mark.parametrize("has_slow_reader", [False, True])
def test_records_stay_until_every_reader_has_passed_them(size, has_slow_reader):
    async def main():
        store, partition, _ = await small_broker()
        fast = slow = 0
        for number in range(12 * MIB // size):
            await store.append([append(partition, bytes(size))])
            fast = (await store.read(partition, fast, size)).next_offset
            if has_slow_reader and number == 2:
                slow = (await store.read(partition, slow, size)).next_offset
        await store.maintenance.checkpoint()

        while has_slow_reader and slow < fast:
            slow = (await store.read(partition, slow, size)).next_offset
        assert store.metrics.cold_reads == 0
        assert store.partitions.cache.size <= SPARE_SIZE

    run(main())


def test_unread_records_stay_within_the_budget_and_for_two_minutes():
    async def main():
        store, partition, clock = await small_broker()
        for _ in range(30):
            await store.append([append(partition, bytes(800 * KIB))])
        clock.advance(110)
        await store.maintain()
        assert CACHE_SIZE - MIB < store.partitions.cache.size <= CACHE_SIZE

        clock.advance(20)
        await store.maintain()
        assert store.partitions.cache.size <= SPARE_SIZE
        assert (await store.read(partition, 0, 1)).data.endswith(bytes(800 * KIB))

    run(main())


def test_tiny_extents_count_with_their_entries():
    cache = ExtentCache(60 * KIB)
    for offset in range(1000):
        cache.put(Extent(offset, offset + 1, f"wal/{offset}", 0, 1, 0, 0), Buffers([b"x"]))
    assert 50 < cache.size < 150
