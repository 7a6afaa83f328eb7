"""Log compaction in a cluster, in virtual time."""

import asyncio
from random import Random

import pytest
from tests.simulation.cluster.virtual_time import run
from tests.simulation.cluster.world import Faults, World
from tests.simulation.seeds import more_at_length
from tests.unit.storage.cluster import compacting
from tests.unit.storage.cluster.compacting import compact, leading
from tests.unit.storage.local.compaction.compacted_log import T0, Writer, compacted_bench, records_in

from logmq.storage.cluster.metadata.doubts import DOUBTS

small = compacting.small


@pytest.mark.parametrize("seed", more_at_length(2, 5))
def test_the_last_record_of_each_key_stays(seed: int) -> None:
    """It shrinks, also after others have taken over, before or after a checkpoint; and unused objects are removed."""

    async def live() -> None:
        world, bench = World(), compacted_bench(delete_retention_ms=100_000)
        writer = Writer(seed, bench)
        for number in range(5):
            async with leading(world, bench, f"broker-{number}", stops=number % 2 == 0) as store:
                writer.check(await records_in(store))
                for _ in range(4):
                    await writer.write(store, 60, deletes=0.1)
                    await compact(store, bench)
                    writer.check(found := await records_in(store))
                    assert store.bounds(T0).high_watermark == len(writer.written)
                assert len(found) < 250
                await writer.write(store, 20)
        assert sum(map(len, world.objects.values())) < 100_000, "objects that are not needed any more are gone"

    run(live())


def test_nothing_is_removed_until_a_doubtful_recovery_is_confirmed() -> None:
    async def live() -> None:
        world, bench = World(), compacted_bench(delete_retention_ms=100_000)
        world.commit({}, {DOUBTS: b'["a backup"]'}, [])
        async with leading(world, bench, "a", stops=True) as store:
            await Writer(1, bench).write(store, 300)
            written = await records_in(store)
            await compact(store, bench)
            assert await records_in(store) == written

            world.commit({}, {}, [DOUBTS])
            await compact(store, bench)
            assert len(await records_in(store)) < len(written)

    run(live())


@pytest.mark.parametrize("seed", more_at_length(8, 30))
@pytest.mark.slow
def test_a_leader_may_die_at_any_time(seed: int) -> None:
    """Whatever it was doing, the next one finds the last record of each key, and no deleted key is back."""

    async def live() -> None:
        world, bench, rng = World(), compacted_bench(delete_retention_ms=0), Random(seed)
        faults = Faults(lost_reply=0.02, lost_request=0.02, repeated_put=0.1, late_list=0.1)
        writer = Writer(seed, bench)
        for number in range(6):
            async with leading(world, bench, f"broker-{number}", stops=False, faults=faults) as store:
                writer.check(await records_in(store))
                await writer.write(store, 60, deletes=0.2)
                bench.clock.ms += 60_000
                await store.maintain()
                await writer.write(store, 10, deletes=0.2)
                await asyncio.sleep(rng.uniform(0, 3))

    run(live())
