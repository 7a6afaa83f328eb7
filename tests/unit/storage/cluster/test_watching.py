"""Brokers learn of changes by watching the keys, and by polling if a watch fails. Time is virtual."""

import asyncio
from typing import Any

import pytest
from tests.simulation.cluster.virtual_time import run
from tests.simulation.cluster.world import Link
from tests.support.waiting import eventually
from tests.unit.storage.cluster.brokers import brokers

from logmq.storage.cluster.membership.member import LOOK_INTERVAL_S
from logmq.storage.cluster.services.services import ServiceTimeout


async def delays_of_new_topics() -> list[float]:
    """How long it takes until another broker knows each of some topics."""
    loop, delays = asyncio.get_running_loop(), []
    async with brokers("a", "b") as (creator, other):
        for count in range(1, 11):
            await asyncio.sleep(0.13)
            await creator.create(f"t{count}")
            created = loop.time()
            await eventually(lambda count=count: len(other.member.meta.specs()) == count)
            delays.append(loop.time() - created)
    return delays


def test_a_new_topic_is_known_without_waiting_for_a_poll() -> None:
    """It takes a few round trips to etcd."""
    assert max(run(delays_of_new_topics())) < LOOK_INTERVAL_S / 10


def test_the_poll_finds_what_a_broken_watch_misses(monkeypatch: pytest.MonkeyPatch) -> None:
    """The broker continues, and knows each topic after the next poll."""

    async def broken(*_: Any) -> None:
        raise ServiceTimeout("no watches here")

    monkeypatch.setattr(Link, "watch", broken)
    assert LOOK_INTERVAL_S / 10 < max(run(delays_of_new_topics())) < 1.1 * LOOK_INTERVAL_S


def test_a_broker_that_leaves_is_missed_without_waiting_for_a_poll() -> None:
    """At whatever moment between two polls its key is deleted."""

    async def delay(pause_s: float) -> float:
        loop = asyncio.get_running_loop()
        async with brokers("a", "b") as (staying, leaving):
            await asyncio.sleep(pause_s)
            leaving.crash()
            await leaving.presence.withdraw()
            left = loop.time()
            await eventually(lambda: len(staying.member.membership.nodes()) == 1)
            return loop.time() - left

    assert max(run(delay(pause_s)) for pause_s in (1.0, 1.2, 1.4)) < LOOK_INTERVAL_S / 10
