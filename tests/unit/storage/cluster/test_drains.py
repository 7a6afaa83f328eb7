"""Draining a broker and undoing it, even if the command was interrupted."""

import asyncio

import pytest
from tests.simulation.cluster.virtual_time import run
from tests.unit.storage.cluster.brokers import brokers, settled

from logmq.errors import StartupError
from logmq.storage.cluster.formats import LANE_COUNT
from logmq.storage.cluster.membership.drains import drain, find_broker, undo, wait_until_drained
from logmq.storage.cluster.metadata.view import look


def test_a_drained_broker_goes_on_without_lanes() -> None:
    """It leads nothing until the drain is undone, and waiting reports the progress."""

    async def go_on() -> None:
        async with brokers("a", "b") as (a, b):
            before = a.lanes
            assert await drain(b.link, "a") == "a"
            told: list[int] = []
            await wait_until_drained(b.link, "a", told.append)
            assert told[0] == len(before)
            assert told[-1] == 0
            assert told == sorted(told, reverse=True)
            await settled(b)
            assert not a.lanes
            assert not a.failures
            await asyncio.sleep(30)
            assert b.lanes == set(range(LANE_COUNT))
            assert await undo(b.link, "a") == "a"
            await settled(a, b)

    run(go_on())


def test_a_drain_that_was_interrupted_continues_or_is_undone() -> None:
    """The brokers continue the drain by themselves; undoing it ends a wait for it."""

    async def interrupt() -> None:
        async with brokers("a", "b") as (a, b):
            await drain(b.link, "a")
            waiting = asyncio.ensure_future(wait_until_drained(b.link, "a", lambda _: None))
            await asyncio.sleep(0.2)
            waiting.cancel()
            await settled(b)
            await undo(b.link, "a")
            await settled(a, b)
            await drain(b.link, "a")
            waiting = asyncio.ensure_future(wait_until_drained(b.link, "a", lambda _: None))
            await undo(b.link, "a")
            with pytest.raises(StartupError, match="undone"):
                await waiting
            await settled(a, b)

    run(interrupt())


def test_a_drained_broker_that_crashes_loses_nothing() -> None:
    """The others take its remaining lanes, and its drain key is deleted."""

    async def crash() -> None:
        async with brokers("a", "b") as (a, b):
            await drain(b.link, "a")
            a.crash()
            await settled(b)
            await asyncio.sleep(1)
            assert not (await look(b.link)).drained

    run(crash())


def test_the_last_one_is_not_drained() -> None:
    """A drain that would leave no leader is refused."""

    async def last() -> None:
        async with brokers("a", "b") as (a, b):
            await drain(b.link, "a")
            with pytest.raises(StartupError, match="no other broker"):
                await drain(a.link, "b")

    run(last())


def test_brokers_are_found_by_id_address_or_name() -> None:
    """A broker is found if exactly one matches."""

    async def find() -> None:
        async with brokers("abc", "abd") as (one, _):
            view = await look(one.link)
            node = one.member.membership.node
            assert {find_broker(view, name) for name in ("abc", str(node.node_id), "abc:1")} == {"abc"}
            with pytest.raises(StartupError, match="2 brokers match 'ab'"):
                find_broker(view, "ab")
            with pytest.raises(StartupError, match="no brokers match 'x'; running brokers: 1"):
                find_broker(view, "x")

    run(find())
