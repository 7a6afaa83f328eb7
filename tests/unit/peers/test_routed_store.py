"""A store over several brokers: each leader is asked for its partitions, even when leaders change."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from random import Random

import msgspec
import pytest
from tests.contract.stores import Bench, append, make_backend
from tests.contract.transactions import marker, part
from tests.simulation.seeds import more_at_length
from tests.support.moved_time import skipping
from tests.support.waiting import eventually
from tests.unit.peers.network import Broker, Network

from logmq.errors import (
    NotLeader,
    OffsetOutOfRange,
    PartitionUnreadable,
    SeveralLeaders,
    Unavailable,
    UnknownTopic,
)
from logmq.model import Format, TopicPartition
from logmq.peers.calls import AppendPart
from logmq.records import frames
from logmq.storage.engine import Appended, PlannedRead, Role

A, B, C = (TopicPartition("t", index) for index in range(3))


@asynccontextmanager
async def three(path: Path) -> AsyncIterator[tuple[Network, Broker, Broker, Broker]]:
    """Three brokers, each of which leads one of three partitions."""
    bench = Bench()
    for index in range(3):
        bench.spec("t", index)
    async with make_backend("simulated", path).open(bench) as store:
        network = Network(store)
        brokers = [network.broker(number) for number in range(3)]
        for partition, broker in zip((A, B, C), brokers, strict=True):
            network.move(partition, broker.node)
        yield (network, *brokers)  # type: ignore[misc]
        await network.close()


async def values(network: Network, partition: TopicPartition) -> list[bytes]:
    """All values that are stored there."""
    chunk = await network.store.read(partition, 0, 1 << 20)
    starts, end = frames.walk(chunk.data)
    return frames.cut(chunk.data, starts, end)


async def test_each_partition_is_asked_of_its_leader(tmp_path: Path) -> None:
    """One call appends to all three, with results in order; reads, lookups by time and trims go to the leader."""
    async with three(tmp_path) as (network, first, _, _):
        results = await first.routed.append([append(C, b"c"), append(A, b"a"), append(B, b"b"), append(C, b"d")])
        assert results == [Appended(0, 5, 1_000_000), Appended(0, 5, 1_000_000), Appended(0, 5, 1_000_000),
                           Appended(5, 10, 1_000_000)]  # fmt: skip
        assert network.calls["append"] == 2, "one call a leader"
        assert [await values(network, one) for one in (A, B, C)] == [[b"a"], [b"b"], [b"c", b"d"]]
        assert first.routed.read_nowait(C, 0, 100) is None
        assert (await first.routed.read(C, 5, 100)).first_offset == 5
        assert await first.routed.find_timestamp(C, 0) == 0
        assert await first.routed.producers(C) == []
        assert await first.routed.trim(C, 5) == 5
        assert first.routed.bounds(C).log_start_offset == 5
        with pytest.raises(OffsetOutOfRange, match="offsets 5 to 10"):
            await first.routed.read(C, 0, 100)


async def test_what_several_brokers_lead_is_not_stored_as_a_whole(tmp_path: Path) -> None:
    """An atomic append to several leaders stores nothing; with one leader it stores everything."""
    async with three(tmp_path) as (network, first, second, _):
        results = await first.routed.append([append(A, b"a"), append(B, b"b")], atomic=True)
        assert all(isinstance(result, SeveralLeaders) for result in results)
        assert [await values(network, one) for one in (A, B)] == [[], []]
        network.move(A, second.node)
        assert first.routed.has_one_leader([A, B]) and not first.routed.has_one_leader([A, C])
        results = await first.routed.append([append(A, b"a"), append(B, b"b")], atomic=True)
        assert [type(result) for result in results] == [Appended, Appended]


async def test_a_broker_that_does_not_lead_refuses(tmp_path: Path) -> None:
    """There is no second hop: a broker that is asked by mistake refuses, and asks no other."""
    async with three(tmp_path) as (network, first, second, third):
        network.move(C, second.node, tell=False)
        third.membership.hear(network.leaders)
        appending = first.routed.append([append(C, b"x")])
        await eventually(lambda: bool(network.calls["append"]))
        await network.settle()
        assert third.network.calls and set(network.calls) == {"append"} and not appending.done()
        network.tell()
        assert await appending == [Appended(0, 5, 1_000_000)]


@pytest.mark.parametrize("seed", more_at_length(4, 10))
async def test_order_survives_changes_of_leaders(tmp_path: Path, seed: int) -> None:
    """While the partition moves between brokers, with outdated information and times without a leader, consecutive
    appends are stored once each, in order."""
    random = Random(seed)
    print("seed", seed)
    async with three(tmp_path) as (network, first, second, third):
        pending = []
        for number in range(200):
            pending.append(first.routed.append([append(C, b"%d" % number)]))
            if random.random() < 0.2:
                to = random.choice([first.node, second.node, third.node, None])
                network.move(C, to, tell=random.random() < 0.5)
            for _ in range(random.randrange(4)):
                await asyncio.sleep(0)
        network.move(C, third.node)
        results = [(await one)[0] for one in pending]
        assert all(isinstance(result, Appended) for result in results)
        assert await values(network, C) == [b"%d" % number for number in range(200)]


async def test_an_unknown_outcome_is_not_repeated(tmp_path: Path) -> None:
    """An append whose answer is lost may be stored: its outcome is reported as unknown, and it is never repeated."""
    async with three(tmp_path) as (network, first, _, _):
        network.lose = lambda call: call == "append"
        (result,) = await first.routed.append([append(C, b"x")])
        assert isinstance(result, Unavailable)
        assert await values(network, C) == [b"x"]


async def test_patience_ends(tmp_path: Path) -> None:
    """Without a reachable leader, appends and reads fail after the time limit."""
    async with three(tmp_path) as (network, first, second, third):
        network.move(B, None)
        network.unreachable.add(third.node)
        results = await skipping(first.routed.append([append(B, b"x"), append(C, b"x")]), 1)
        assert isinstance(results[0], NotLeader) and "broker 2 cannot be reached" in str(results[1])
        with pytest.raises(NotLeader):
            await skipping(first.routed.read(B, 0, 1), 1)
        with pytest.raises(NotLeader):
            await skipping(first.routed.refresh_bounds([A, B]), 1)
        network.move(B, second.node)
        assert await first.routed.append([append(B, b"x")]) == [Appended(0, 5, 1_000_000)]


@pytest.mark.parametrize("asked", [0, 1])
async def test_what_nobody_can_read_is_not_waited_for(tmp_path: Path, asked: int) -> None:
    """If this broker or another one cannot read a partition, appends, reads and looks fail at once."""
    async with three(tmp_path) as (network, *brokers):
        broker = brokers[asked]
        network.unreadable.add(B)
        async with asyncio.timeout(30):
            (refused, stored) = await broker.routed.append([append(B, b"x"), append(C, b"x")])
            assert isinstance(refused, PartitionUnreadable) and isinstance(stored, Appended)
            for ask in (broker.routed.read(B, 0, 1), broker.routed.refresh_bounds([B, C]), broker.routed.producers(B)):
                with pytest.raises(PartitionUnreadable, match="t/1 has no leader"):
                    await ask
        network.unreadable.clear()
        network.tell()
        assert await broker.routed.append([append(B, b"x")]) == [Appended(0, 5, 1_000_000)]


async def test_a_look_is_one_call_a_leader(tmp_path: Path) -> None:
    """However many partitions there are. Before that their state is unknown, and partitions that are led here need no
    call."""
    async with three(tmp_path) as (network, first, second, _):
        network.move(C, second.node)
        with pytest.raises(NotLeader):
            first.routed.bounds(C)
        await network.store.append([append(C, b"abc")])
        await first.routed.refresh_bounds([A, B, C])
        assert network.calls == {"look": 1}
        assert first.routed.bounds(C).high_watermark == 7
        assert first.routed.statistics(C).size_bytes == 7
        with pytest.raises(UnknownTopic):
            first.routed.bounds(TopicPartition("nothing", 0))
        await first.routed.refresh_bounds([TopicPartition("nothing", 0)])


async def test_many_wait_by_one_call(tmp_path: Path) -> None:
    """A hundred waits here cause one or two calls to the leader, and one append there wakes them all."""
    async with three(tmp_path) as (network, first, _, third):
        waits = [asyncio.ensure_future(first.routed.wait_any({A: 0, C: 0}, None)) for _ in range(100)]
        await eventually(lambda: bool(network.calls["wait"]))
        await asyncio.sleep(0.01)
        assert set(network.calls) == {"wait"} and network.calls["wait"] <= 3
        await third.routed.append([append(C, b"x")])
        assert await asyncio.wait_for(asyncio.gather(*waits), 30) == [True] * 100
        assert first.routed.bounds(C).high_watermark == 5


async def test_a_wait_goes_on_with_the_next_leader(tmp_path: Path) -> None:
    """Even if that is this broker itself, if there is none for a while, or if there will never be one."""
    async with three(tmp_path) as (network, first, second, _):
        for to in (second, first):
            end = network.store.bounds(C).high_watermark
            wait = asyncio.ensure_future(first.routed.wait_any({C: end}, None))
            await asyncio.sleep(0.01)
            network.move(C, None)
            await asyncio.sleep(0.01)
            network.move(C, to.node)
            await asyncio.sleep(0.01)
            assert not wait.done()
            await to.routed.append([append(C, b"x")])
            assert await asyncio.wait_for(wait, 30)
        assert not await second.routed.wait_any({C: 10}, 0.01)


async def test_appends_have_bounded_room(tmp_path: Path) -> None:
    """Appends that wait for other brokers count towards the limit; beyond it, callers wait for room."""
    async with three(tmp_path) as (_, first, _, _):
        assert first.routed.backpressure() is None
        large = first.routed.append([append(C, bytes(1 << 20))])
        room = first.routed.backpressure()
        assert room is not None
        await large
        await asyncio.wait_for(room, 30)
        assert first.routed.backpressure() is None


async def test_transactions_are_decided_where_they_are_led(tmp_path: Path) -> None:
    """Reads and waits of other brokers end at the last stable offset, too, unless they ask for everything."""
    bench = Bench()
    bench.spec("t", format=Format.BATCH)
    async with make_backend("simulated", tmp_path).open(bench) as store:
        network = Network(store)
        leader, other = network.broker(0), network.broker(1)
        network.move(A, leader.node)
        (begun,) = await other.routed.append([part(7, 0, "a")])
        assert isinstance(begun, Appended)
        assert [one.transaction_offset for one in await other.routed.producers(A)] == [0]
        assert not (await other.routed.read(A, 0, 100)).data
        assert (await other.routed.read(A, 0, 100, uncommitted=True)).data
        assert await other.routed.wait_any({A: 0}, 0.01, uncommitted=True)
        follower = asyncio.ensure_future(other.routed.wait_any({A: 0}, None))
        await leader.routed.append([part(7, 1, "b")])
        await eventually(lambda: other.routed.bounds(A).high_watermark == 2)
        assert not follower.done()
        await leader.routed.append([marker(7, Role.COMMIT)])
        assert await follower
        assert (await other.routed.read(A, 0, 100)).data
        await network.close()


def test_the_decision_of_a_marker_arrives() -> None:
    append = marker(7, Role.COMMIT, decision=9)
    received = msgspec.msgpack.decode(msgspec.msgpack.encode(AppendPart.of(append)), type=AppendPart)
    assert received.append(memoryview(append.data)).producer == append.producer


async def test_prefetch_asks_all_leaders_at_once(tmp_path: Path) -> None:
    """It returns even if none of them answers."""
    async with three(tmp_path) as (network, a, _, _):
        network.delay = lambda _: asyncio.Event()
        network.calls.clear()
        assert await skipping(a.routed.prefetch([PlannedRead(one, 0, 100) for one in (A, B, C)], 1000), 0.05) == 3
        assert network.calls.total() == 2
