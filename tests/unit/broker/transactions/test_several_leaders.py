"""Transactions over partitions and groups of several brokers, whichever of them dies meanwhile."""

import asyncio
from pathlib import Path

import pytest
from tests.contract.transactions import part
from tests.support.waiting import eventually
from tests.unit.broker.transactions.several_leaders import (
    AUDIT,
    IDS,
    ORDERS,
    PLAIN,
    Member,
    cluster,
    records,
    seen,
)
from tests.unit.peers.network import Network

from logmq.broker.groups.entries import StoredOffset, undecided
from logmq.broker.transactions.atomic_writes import parts_of
from logmq.errors import GroupHasMembers, LogMQError, NotCoordinator, SeveralLeaders
from logmq.storage.engine import Aborted, Append


def hold_one(network: Network, name: str) -> asyncio.Event:
    """Let the next call of this name arrive only when the event is set."""
    arrives = asyncio.Event()
    held = iter([arrives])
    network.delay = lambda one: next(held, None) if one == name else None
    return arrives


@pytest.mark.parametrize("asked", [0, 1])
async def test_a_write_across_leaders_is_atomic(tmp_path: Path, asked: int) -> None:
    """Records of two leaders and the offset of a third partition, whichever broker was asked."""
    async with cluster(tmp_path) as (_, store, members):
        offsets = {"billing": {ORDERS: StoredOffset(7, 0)}}
        stored = await members[asked].atomic_writer.store([records(ORDERS, b"a", b"b"), records(AUDIT, b"c")], offsets)
        assert [one[:2] for one in stored] == [(0, 2), (0, 1)]
        assert all(await seen(store))
        assert (await members[0].admin.offsets(["billing"]))["billing"][ORDERS].offset == 7
        assert [store.bounds(one).last_stable_offset for one in (ORDERS, AUDIT)] == [3, 2]


async def test_an_atomic_write_stores_nothing_if_a_part_fails(tmp_path: Path) -> None:
    """Here the group has a member, which only shows after the records were stored."""
    async with cluster(tmp_path) as (_, store, members):
        from tests.unit.broker.groups.surroundings import joining  # noqa: PLC0415

        await members[1].groups.classic("billing").join("billing", joining())
        with pytest.raises(GroupHasMembers):
            await members[0].atomic_writer.store(
                [records(ORDERS, b"a"), records(AUDIT, b"c")], {"billing": {ORDERS: StoredOffset(7, 0)}}
            )
        assert await seen(store) == [0, 0]
        await members[0].atomic_writer.store([records(ORDERS, b"a"), records(AUDIT, b"c")], {})
        assert all(await seen(store))


async def test_a_plain_topic_needs_one_leader(tmp_path: Path) -> None:
    """It has no place for markers. With one leader the commit itself is atomic."""
    async with cluster(tmp_path) as (_, _, members):
        plain = Append(PLAIN, b"\0\0\0\1x", (0,), (0,), 5)
        assert await members[0].atomic_writer.store([plain, records(ORDERS, b"a")], {})
        with pytest.raises(SeveralLeaders):
            await members[0].atomic_writer.store([plain, records(AUDIT, b"a")], {})


async def test_the_next_coordinator_finishes_what_was_decided(tmp_path: Path) -> None:
    """It reads the decision, and writes the markers that are missing."""
    async with cluster(tmp_path) as (network, store, (first, second)):
        producer = await first.transactions.begin("pay", 60_000)
        await first.transactions.take_part("pay", producer, [ORDERS, AUDIT], adds=True)
        parts = [one for each in (records(ORDERS, b"a"), records(AUDIT, b"b")) for one in parts_of(each, producer, 0)]
        await network.brokers[first.node].routed.append(parts)
        network.unreachable.add(second.node)
        ending = asyncio.ensure_future(first.transactions.end("pay", producer, commit=True))
        await eventually(lambda: store.bounds(ORDERS).last_stable_offset == 2)
        assert store.bounds(AUDIT).last_stable_offset == 0
        network.move(IDS, second.node)
        network.unreachable.clear()
        await eventually(lambda: not store.undecided(AUDIT))  # the first one may write the marker, too
        assert all(await seen(store))
        await eventually(ending.done)  # it asks the new coordinator, which recognises the request
        assert ending.result().epoch == producer.epoch + 1


async def test_a_lost_answer_repeats_nothing(tmp_path: Path) -> None:
    """The leader's marker is there, and its answer is lost: the transaction ends once."""
    async with cluster(tmp_path) as (network, store, (first, _)):
        lost = iter([True])
        network.lose = lambda name: name == "append" and next(lost, False)
        with pytest.raises(LogMQError):
            await first.atomic_writer.store([records(ORDERS, b"a"), records(AUDIT, b"b")], {})
        assert await seen(store) == [0, 0]
        assert [store.undecided(one) for one in (ORDERS, AUDIT)] == [{}, {}]


async def test_a_late_marker_does_not_end_the_next_transaction(tmp_path: Path) -> None:
    """It was on its way when the coordinator was replaced. The client keeps its epoch, as those before KIP-890."""
    async with cluster(tmp_path) as (network, store, (first, second)):
        arrives = hold_one(network, "append")
        producer = await first.transactions.begin("pay", 60_000)
        await first.transactions.take_part("pay", producer, [AUDIT], adds=True)
        await store.append([part(producer.producer_id, 0, "a", partition=AUDIT)])
        ending = asyncio.ensure_future(
            first.transactions.of("pay").end("pay", producer, commit=True, raises_epoch=False)
        )
        await eventually(lambda: network.calls["append"] == 1)
        network.move(IDS, second.node)
        await eventually(lambda: not store.undecided(AUDIT))
        await second.transactions.take_part("pay", producer, [AUDIT], adds=True)
        await store.append([part(producer.producer_id, 1, "b", partition=AUDIT)])
        arrives.set()
        with pytest.raises(NotCoordinator):
            await ending
        assert store.undecided(AUDIT) == {producer.producer_id: 2}
        await second.transactions.of("pay").end("pay", producer, commit=False, raises_epoch=False)
        assert store.aborted(AUDIT, 0, 10) == [Aborted(producer.producer_id, 2, 3)]


async def test_a_late_end_leaves_the_offsets_of_the_next_transaction(tmp_path: Path) -> None:
    """The same for what a group has committed."""
    async with cluster(tmp_path) as (network, _, (first, second)):
        arrives = hold_one(network, "groups.end_transaction")
        producer = await first.transactions.begin("pay", 60_000)

        async def commit(coordinator: Member, offset: int) -> None:
            last = await coordinator.transactions.take_part("pay", producer, group="billing", adds=True)
            offsets = undecided({ORDERS: StoredOffset(offset, 0)}, last)
            await coordinator.admin.commit("billing", offsets, producer.producer_id)

        await commit(first, 7)
        ending = asyncio.ensure_future(
            first.transactions.of("pay").end("pay", producer, commit=True, raises_epoch=False)
        )
        await eventually(lambda: network.calls["groups.end_transaction"] == 1)
        network.move(IDS, second.node)
        await eventually(lambda: not second.groups.pending_offsets("billing"))
        await commit(second, 9)
        arrives.set()
        with pytest.raises(NotCoordinator):
            await ending
        assert second.groups.pending_offsets("billing") == {ORDERS}
        assert second.groups.offsets_of("billing") == {ORDERS: StoredOffset(7, 0)}


async def test_an_atomic_append_replaces_the_offset_of_an_open_transaction(tmp_path: Path) -> None:
    """The later commit wins, as for a plain commit, even if the transaction ends after it."""
    async with cluster(tmp_path) as (_, _, members):
        transactions, admin = members[0].transactions, members[0].admin
        producer = await transactions.begin("slow", 60_000)
        last = await transactions.take_part("slow", producer, group="billing", adds=True)
        await admin.commit("billing", undecided({AUDIT: StoredOffset(3, 0)}, last), producer.producer_id)
        await members[1].atomic_writer.store([records(AUDIT, b"a")], {"billing": {AUDIT: StoredOffset(7, 0)}})
        await transactions.end("slow", producer, commit=True)
        assert (await admin.offsets(["billing"]))["billing"][AUDIT].offset == 7
