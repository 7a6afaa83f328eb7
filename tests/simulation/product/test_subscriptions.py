"""When a subscription with a `timeout` ends."""

from __future__ import annotations

import asyncio

import pytest
from tests.simulation.product.simulation import Simulation, on_one_broker


@on_one_broker
async def test_waiting_for_partitions_does_not_count_towards_the_idle_timeout(simulation: Simulation) -> None:
    """The loop gets the partition when its owner has gone. If the owner stays, the loop ends after a minute."""

    async def read_all() -> list[bytes]:
        async with simulation.client().topic("t").subscribe("g", timeout=0) as messages:
            return [message.value async for message in messages]

    topic = simulation.client().topic("t")
    await topic.send(b"one")
    async with topic.subscribe("g") as owner:
        await anext(owner)
        began_s = simulation.now_s
        assert await read_all() == []
        assert simulation.now_s - began_s == pytest.approx(60, abs=1)

        reading = asyncio.create_task(read_all())
        await asyncio.sleep(45)
        assert not reading.done()
    assert await reading == [b"one"]
