"""Deaths and takeovers are noticed, with their times."""

import asyncio

import pytest
from tests.simulation.cluster.virtual_time import run
from tests.unit.storage.cluster.brokers import Broker, brokers, settled

from logmq.storage.cluster.formats import BROKERS, LANE_COUNT


def events(seen_by: Broker) -> list[tuple[str, str, int]]:
    return [(one.event, one.incarnation, one.lane_count) for one in seen_by.member.store.history.events]


def test_a_death_and_a_takeover(caplog: pytest.LogCaptureFixture) -> None:
    """Each survivor sees and logs the death, and who took how many lanes."""
    caplog.set_level("INFO")

    async def die() -> None:
        async with brokers("a", "b", "c") as (a, b, c):
            left = len(c.lanes)
            before_ms = a.member.store.store_statistics().cluster.events[-1].time_ms  # type: ignore[union-attr]
            await asyncio.sleep(5)
            c.crash()
            await settled(a, b)
            await asyncio.sleep(1)
            for survivor in (a, b):
                found = events(survivor)
                assert ("died", "c", left) in found
                taken = [count for event, name, count in found if event == "took_over" and name in {"a", "b"}]
                assert sum(taken) == left
                last = survivor.member.store.history.events[-1]
                assert (last.of, last.address) == ("c", f"{last.incarnation}:1")
                assert 5_000 <= last.time_ms - before_ms < 10_000
            assert "a broker died: others take over its lanes" in caplog.text

    run(die())


def test_a_broker_that_stops_in_order() -> None:
    """It is not reported as dead, and nobody takes anything from it."""

    async def leave() -> None:
        async with brokers("a", "b") as (a, b):
            await b.member.leave(15)
            assert not b.lanes
            await asyncio.sleep(0.1)
            assert a.lanes == set(range(LANE_COUNT))
            b.crash()
            await asyncio.sleep(2)
            assert BROKERS + "b" not in a.world.values
            assert [event for event, *_ in events(a)] == ["joined", "left"]

    run(leave())
