"""The number of writes depends on time and bytes, not on partitions; an idle cluster costs nothing."""

import asyncio
from collections import Counter

import pytest
from tests.simulation.cluster.sizing import Broker, Load, Services
from tests.simulation.cluster.virtual_time import run

from logmq.config import Config


def counted(load: Load) -> Counter[str]:
    """The calls of a broker's services under a load, at a linger of 250 ms."""

    async def live() -> Counter[str]:
        broker = await Broker.start(Services(), load, Config(cluster_linger_ms=250))
        broker.services.calls.clear()
        await broker.carry(load)
        return broker.services.calls

    return run(live())


@pytest.mark.slow
def test_puts_do_not_grow_with_partitions() -> None:
    """With 100 or 10,000 partitions the same bytes need as many objects and transactions a second, with checkpoints."""
    few, many = (counted(Load(partitions, 20_000, batch_size=200, seconds=70.0)) for partitions in (100, 10_000))
    assert few["put wal"] > 200
    assert few["put checkpoints"] == many["put checkpoints"] == 1
    for kind in ("put wal", "put packs", "put segments", "transaction"):
        assert abs(many[kind] - few[kind]) <= 0.02 * few["put wal"], (kind, few, many)


def test_the_linger_bounds_puts() -> None:
    """There is at most one object for each linger, with one transaction: 4 a second at 250 ms."""
    calls = counted(Load(50, 400_000, batch_size=1000, seconds=30.0))
    assert 100 <= calls["put wal"] <= 121
    assert calls["transaction"] == calls["put wal"]


def test_an_idle_broker_writes_nothing() -> None:
    """It writes neither objects nor transactions for an hour, apart from renewing its lease. Each minute it checks for
    garbage."""

    async def idle() -> Counter[str]:
        load = Load(100, 10_000, batch_size=100, seconds=5.0)
        broker = await Broker.start(Services(), load, Config())
        await broker.carry(load)
        await broker.store.maintenance.checkpoint()
        for _ in range(720):  # it notes its last commit (acknowledged.py), and moves its records (erasure.py)
            await broker.store.maintain()
            await asyncio.sleep(1)
        broker.services.calls.clear()
        for _ in range(3600):
            await asyncio.sleep(1)
            await broker.store.maintain()
        return broker.services.calls

    calls = run(idle())
    assert calls.keys() <= {"read"}
    assert calls["read"] <= 2 * 60
