"""For how long the senders to a cluster wait when a leader fails."""

import asyncio
from collections.abc import Awaitable, Callable
from itertools import pairwise

import pytest
from tests.simulation.product.brokers import Host
from tests.simulation.product.simulation import Simulation, on_a_cluster

from logmq.api.kafka.watchdog import SUSPICION_S
from logmq.model import TopicPartition

LEASE_S = 6
DOWN_S = 60
SEND_S = 0.1


async def pause_after(simulation: Simulation, fault: Callable[[Host], Awaitable[None]]) -> float:
    """The longest time between two receipts. Checks that every message is stored once, and in order."""
    topic = simulation.client().topic("t")
    # A simulated broker refuses connections while it starts. Its peers accuse it then, and not again for ten seconds.
    await asyncio.sleep(15)
    await topic.send(b"0")
    times_s = [simulation.now_s]

    async def send_until(count: int) -> None:
        while len(times_s) < count:
            await topic.send(b"%d" % len(times_s))
            times_s.append(simulation.now_s)

    await send_until(10)
    (leader,) = [host for host in simulation.hosts if host.broker.led.leads(TopicPartition("t", 0))]
    outage = asyncio.create_task(fault(leader))
    await send_until(30)
    assert not outage.done()

    assert [record.value async for record in topic.read()] == [b"%d" % number for number in range(30)]
    return max(later - earlier for earlier, later in pairwise(times_s))


@pytest.mark.slow
@on_a_cluster
async def test_a_killed_leader_is_replaced_within_a_second(simulation: Simulation) -> None:
    """But only after the 0.4 s in which a broker that is alive could reply to the accusation."""
    assert 0.4 < await pause_after(simulation, lambda host: host.kill(DOWN_S)) < 1


@pytest.mark.slow
@on_a_cluster(cluster_lease_ms=1000 * LEASE_S)
async def test_a_silent_leader_is_replaced_when_its_lease_expires(simulation: Simulation) -> None:
    """It had renewed its lease at most a quarter of that time before. The client looks for a new leader at
    intervals, and then has to send the message again."""
    pause_s = await pause_after(simulation, lambda host: host.cut_power(DOWN_S))
    assert 0.75 * LEASE_S < pause_s < LEASE_S + SUSPICION_S + SEND_S
