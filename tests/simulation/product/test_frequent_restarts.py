"""Deleted data is erased in time on brokers that never run for long."""

import asyncio

import pytest
from tests.simulation.product.simulation import on_both_engines

from logmq.model import TopicPartition


def is_stored(simulation, data):
    if len(simulation.hosts) > 1:
        return any(data in content for content in simulation.services.world.objects.values())
    disk = simulation.hosts[0].disk
    return any(data in disk.content(name) for name in disk.names())


@pytest.mark.slow
@on_both_engines(checkpoint_interval_ms=10_000)
async def test_deleted_and_compacted_messages_are_erased(simulation):
    """A cluster has 63 checkpoint intervals for that."""
    async with simulation.client() as mq:
        await mq.create_topic("t")
        await mq.create_topic("c", settings={"cleanup.policy": "compact", "max.compaction.lag.ms": "2m"})
        await mq.topic("t").send_many([b"secret", b"public"], key="k")
        await mq.topic("c").send_many([b"secret", b"newer"], key="k")
    partition = TopicPartition("t", 0)
    leader = next(host for host in simulation.hosts if host.broker.leads_all([partition]))
    await leader.party.start(leader.broker.trim(partition, 1))
    assert is_stored(simulation, b"secret")

    for _ in range(7):
        await asyncio.sleep(80)
        await asyncio.gather(*[host.restart() for host in simulation.hosts])
    assert (is_stored(simulation, b"secret"), is_stored(simulation, b"public")) == (False, True)
