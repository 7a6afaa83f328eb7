"""Groups by partition: their coordinators, and what happens when a partition moves to another broker."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import cast

import pytest
from tests.contract.stores import Bench, make_backend
from tests.support.waiting import eventually
from tests.unit.broker.groups.surroundings import StillMeta, joining
from tests.unit.peers.network import Network

from logmq.broker.groups.admin import GroupAdmin
from logmq.broker.groups.caller import Caller
from logmq.broker.groups.classic.groups import ClassicGroups
from logmq.broker.groups.classic.member import NO_GENERATION
from logmq.broker.groups.groups import Groups
from logmq.broker.groups.offsets import StoredOffset
from logmq.broker.groups.settings import GroupSettings
from logmq.broker.queue_registry import QueueRegistry
from logmq.broker.tables.coordinators import index_of
from logmq.broker.topics import Topics
from logmq.config import Config
from logmq.errors import CoordinatorLoading, NotCoordinator, UnknownGroup
from logmq.model import OFFSETS_TOPIC, Format, TopicMetadata, TopicPartition
from logmq.storage.engine import LogStore, Meta

COUNT = 4
ORDERS = TopicPartition("orders", 0)


@asynccontextmanager
async def two(path: Path) -> AsyncIterator[tuple[Network, list[Groups], list[GroupAdmin]]]:
    """Two brokers, the first of which coordinates all groups."""
    bench = Bench(Config(group_initial_rebalance_delay_ms=0))
    specs = [bench.spec(OFFSETS_TOPIC, index, retention_ms=None) for index in range(COUNT)]
    orders = bench.spec("orders")
    async with make_backend("simulated", path).open(bench) as store:
        network = Network(store)
        brokers = [network.broker(number) for number in range(2)]
        settings = specs[0].settings
        topics = [
            TopicMetadata(OFFSETS_TOPIC, Format.PLAIN, tuple(spec.log_id for spec in specs), {}, settings, 0),
            TopicMetadata("orders", Format.PLAIN, (orders.log_id,), {}, settings, 0),
        ]
        for spec in specs:
            network.move(spec.partition, brokers[0].node)
        all_groups, admins = [], []
        for broker in brokers:
            known = Topics(cast(Meta, StillMeta(topics)), cast(LogStore, broker.store), bench.config, topics)
            registry = QueueRegistry(cast(Meta, StillMeta(topics)))
            settings_of_groups = GroupSettings(cast(Meta, None), bench.config, registry)
            own = cast(LogStore, broker.store)
            groups = Groups(
                own, known, settings_of_groups, registry, pytest.fail, bench.config, bench.clock, broker.router
            )
            await groups.coordinators.open()
            admins.append(GroupAdmin(groups, broker.node))
            broker.router.serve(admins[-1])
            all_groups.append(groups)
        yield network, all_groups, admins
        for groups in all_groups:
            await groups.coordinators.close()
        await network.close()


async def until_loaded(groups: Groups) -> None:
    """Wait until no partition is being loaded."""
    await eventually(lambda: not groups.coordinators.is_loading)


@pytest.mark.parametrize(
    ("name", "java_hash"), [("", 0), ("abc", 96354), ("polygenelubricants", -(2**31)), ("\U0001f600", 1772899)]
)
def test_a_group_is_where_kafka_would_have_it(name: str, java_hash: int) -> None:
    """By Java's hash of its name without the sign bit. Source: String.hashCode, GroupMetadataManager."""
    assert index_of(name, 2**31) == java_hash & 0x7FFFFFFF


async def test_a_group_moves_with_its_partition(tmp_path: Path) -> None:
    """The new coordinator has its offsets and members, and the old one refuses requests for it."""
    async with two(tmp_path) as (network, (first, second), _):
        joined = await first.classic("g").join("g", joining())
        await first.classic("g").sync("g", Caller(joined.member_id), 1, [(joined.member_id, b"mine")])
        await first.of("g").commit("g", Caller(joined.member_id), 1, {ORDERS: StoredOffset(7, 0)})
        network.move(first.partition_of("g"), list(network.brokers)[1])
        with pytest.raises(CoordinatorLoading):
            second.classic("g").heartbeat("g", Caller(joined.member_id), 1)
        with pytest.raises(NotCoordinator):
            first.classic("g").heartbeat("g", Caller(joined.member_id), 1)
        await until_loaded(second)
        assert second.classic("g").heartbeat("g", Caller(joined.member_id), 1) is None
        assert second.offsets_of("g")[ORDERS].offset == 7
        assert first.names() == set() and second.names() == {"g"}


async def test_who_waits_is_told_when_the_group_moves(tmp_path: Path) -> None:
    """A waiting member and a commit in progress are both sent to the next coordinator, and no timer is left."""
    async with two(tmp_path) as (network, (first, _), _):
        await first.classic("g").join("g", joining())
        waiting = asyncio.ensure_future(first.classic("g").join("g", joining("another")))
        await asyncio.sleep(0)
        old = first.of("g")
        network.move(first.partition_of("g"), list(network.brokers)[1])
        with pytest.raises(NotCoordinator):
            await waiting
        assert not old.groups_of(ClassicGroups).timers
        with pytest.raises(NotCoordinator):
            await old.offsets.commit("g", {ORDERS: StoredOffset(1, 0)})


async def test_nothing_is_told_that_could_not_be_stored(tmp_path: Path) -> None:
    """While the partition is being handed over, appends are refused: members get NotCoordinator, not an assignment."""
    async with two(tmp_path) as (network, (first, _), _):
        joined = await first.classic("g").join("g", joining())
        partition = first.partition_of("g")
        leader = network.leaders.pop(partition)
        with pytest.raises(NotCoordinator):
            await first.classic("g").sync("g", Caller(joined.member_id), 1, [(joined.member_id, b"mine")])
        network.leaders[partition] = leader
        again = await first.classic("g").sync("g", Caller(joined.member_id), 1, [(joined.member_id, b"mine")])
        assert again.assignment == b"mine"


async def test_administration_reaches_every_coordinator(tmp_path: Path) -> None:
    """At either broker, lists include all groups, and each group can be described, moved and deleted."""
    async with two(tmp_path) as (network, (first, second), admins):
        names = sorted(f"g{number}" for number in range(20))
        for name in names:
            await first.of(name).commit(name, Caller(""), NO_GENERATION, {ORDERS: StoredOffset(1, 0)})
        for index in range(2):
            network.move(TopicPartition(OFFSETS_TOPIC, index), list(network.brokers)[1])
        await until_loaded(second)
        assert first.names() | second.names() == set(names) and first.names() and second.names()
        for admin in admins:
            assert [one.name for one in await admin.overviews()] == names
            reports = [await admin.report(name) for name in names]
            assert {report.coordinator for report in reports} == set(network.brokers)
            assert await admin.offsets(names) == {name: {ORDERS: StoredOffset(1, 0)} for name in names}
        await admins[0].commit(min(second.names()), {ORDERS: StoredOffset(5, 0)})
        assert second.offsets_of(min(second.names()))[ORDERS].offset == 5
        await admins[1].delete(min(first.names()))
        await admins[0].forget_offsets(min(second.names()), [ORDERS])
        assert len(await admins[0].overviews()) == 18
        with pytest.raises(UnknownGroup):
            await admins[0].report(names[0] if names[0] not in first.names() | second.names() else "nobody")
        await admins[0].forget_topic("orders")
        assert await admins[1].overviews() == []


async def test_offsets_of_some_groups_wait_for_their_coordinator(tmp_path: Path) -> None:
    """While the next broker is loading their partition, the request waits for it instead of returning nothing."""
    async with two(tmp_path) as (network, (first, second), admins):
        partition = first.partition_of("g0")
        names = [name for name in map("g{}".format, range(20)) if first.partition_of(name) == partition]
        assert len(names) > 1
        for name in names:
            await first.of(name).commit(name, Caller(""), NO_GENERATION, {ORDERS: StoredOffset(1, 0)})
        for admin in admins:
            network.move(partition, next(iter(network.brokers)))
            network.move(partition, list(network.brokers)[1])
            assert second.coordinators.is_loading
            assert await admin.offsets(names) == {name: {ORDERS: StoredOffset(1, 0)} for name in names}
