"""A queue's copied jobs come along when its store is migrated."""

import asyncio
from pathlib import Path

from tests.support.clocks import MovedClock
from tests.unit.broker.migration.sides import ClusterSide, LocalSide
from tests.unit.broker.migration.test_migration import migrate
from tests.unit.broker.queues.old_jobs import PARTITION, create, is_empty, leave, make_pass, work
from tests.unit.broker.queues.rig import Rig

from logmq.broker.broker import BrokerCore
from logmq.broker.migration.migration import Side
from logmq.config import Config


async def start(side: Side, clock: MovedClock) -> Rig:
    rig = Rig()
    rig.clock = clock
    rig.broker = await BrokerCore.start(side.meta, side.store, Config(), clock)
    return rig


async def test_copied_jobs_run_after_a_migration_to_a_cluster_and_back(tmp_path: Path) -> None:
    clock = MovedClock()
    first, cluster, last = LocalSide(tmp_path / "first", clock), ClusterSide(clock), LocalSide(tmp_path / "last", clock)
    async with first.open() as side:
        rig = await start(side, clock)
        await create(rig)
        await leave(rig, b"a", b"done", b"b", b"done")
        clock.ms += 60_000
        await make_pass(rig)
        await side.store.trim(PARTITION, 4)  # as retention would
        await rig.broker.stop()

    for source, target in ((first, cluster), (cluster, last)):
        async with source.open() as old, target.open() as new:
            assert await migrate(old, new) == []

    async with last.open() as side, asyncio.timeout(30):
        rig = await start(side, clock)
        assert await is_empty(rig)
        assert await work(rig) == [b"a", b"b"]
        await rig.broker.stop()
