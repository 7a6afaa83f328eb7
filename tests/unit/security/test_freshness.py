"""Requests wait while etcd has not confirmed the users and rules."""

import asyncio

import pytest
from tests.simulation.cluster.virtual_time import run

from logmq.errors import RetriableError
from logmq.security.freshness import Freshness


def test_a_wait_ends_with_a_recent_confirmation_or_with_the_lease() -> None:
    async def live() -> None:
        loop = asyncio.get_running_loop()
        freshness = Freshness(lease_s=6)
        await asyncio.sleep(1.9)
        assert not freshness.is_stale()

        await asyncio.sleep(0.2)
        loop.call_at(3, freshness.confirm, 0.5)  # the answer to an old request proves nothing
        loop.call_at(4, freshness.confirm, 4)
        await freshness.wait()
        assert loop.time() == pytest.approx(4, abs=0.01)

        await asyncio.sleep(3)
        with pytest.raises(RetriableError, match="metadata cannot be read"):
            await freshness.wait()
        assert loop.time() == pytest.approx(10, abs=0.01)

    run(live())
