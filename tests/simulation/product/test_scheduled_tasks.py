"""Through random faults, each user's schedule makes jobs whose uuids stand for exactly one tick."""

import asyncio
from random import Random

import pytest
from tests.simulation.product.log.engines import ClusterBackup, DiskBackup
from tests.simulation.product.simulation import Simulation, simulate
from tests.simulation.seeds import more_at_length

import logmq

USER_COUNT = 3


async def run_with_faults(simulation: Simulation) -> None:
    mq = simulation.client(timeout=300)
    runs = []

    @mq.task(name="mail")
    async def mail(user: int) -> None:
        job = logmq.current_job()
        runs.append((job.uuid, (user, job.headers["logmq-schedule-time"])))

    async def set_schedules() -> None:
        for user in range(USER_COUNT):
            await mq.schedule(f"mail:{user}", mail.bind(user), every=60)

    await set_schedules()
    backup = (DiskBackup if len(simulation.hosts) == 1 else ClusterBackup)(simulation)
    await backup.make()
    host = simulation.random.choice(simulation.hosts)
    for fault in simulation.random.sample([host.kill, host.cut_power, backup.restore, set_schedules], 4):
        await asyncio.sleep(60 - simulation.now_s % 60 + simulation.random.uniform(5, 10))
        await simulation.work(mq, timeout=0.5)
        await fault()
    await simulation.work(mq, timeout=0.5)

    uuids, ticks = zip(*runs, strict=True)
    assert len(set(uuids)) == len(set(ticks)) == len(set(runs)) == 4 * USER_COUNT
    assert len(runs) > 4 * USER_COUNT, "the restore has repeated no tick"


@pytest.mark.parametrize("broker_count", [1, 3], ids=["single", "cluster"])
@pytest.mark.parametrize("seed", more_at_length(1, 40))
def test_ticks_and_uuids_correspond(seed, broker_count, tmp_path):
    simulate(run_with_faults, Random(seed), tmp_path, broker_count=broker_count)
