"""Brokers that join, leave and hand lanes over to each other."""

import asyncio

import pytest
from tests.contract.stores import append
from tests.simulation.cluster.virtual_time import run
from tests.simulation.cluster.world import World
from tests.support.waiting import eventually
from tests.unit.storage.cluster.brokers import Broker, brokers, leader_of, settled

from logmq.errors import NotLeader, PartitionUnreadable, UnknownTopic
from logmq.model import TopicPartition
from logmq.records import frames
from logmq.storage.cluster import store as store_module
from logmq.storage.cluster.formats import DRAINS, LANE_COUNT, Head, encode_head, head_key, lane_of
from logmq.storage.cluster.log import pipeline as pipeline_module
from logmq.storage.engine import Appended, ProducerBatch

T = [TopicPartition("t", index) for index in range(8)]


async def read_all(broker: Broker, partition: TopicPartition) -> list[bytes]:
    found: list[bytes] = []
    offset = 0
    while (chunk := await broker.member.store.read(partition, offset, 1000)).data:
        starts, _ = frames.walk(chunk.data)
        found += frames.cut(chunk.data, starts, len(chunk.data))
        offset = chunk.next_offset
    return found


def test_a_broker_that_comes_gets_its_share() -> None:
    """The lanes move with all their records, and their former leader refuses appends with an error."""

    async def come() -> None:
        async with brokers("a") as (a,):
            assert a.lanes == set(range(LANE_COUNT))
            await a.create("t", 8)
            for partition in T:
                await a.put(partition, b"before")
            b = await Broker(a.world, "b").start()
            await settled(a, b)
            assert {leader_of(partition, [a, b]).name for partition in T} == {"a", "b"}
            for partition in T:
                leader = leader_of(partition, [a, b])
                other = a if leader is b else b
                await leader.put(partition, b"after")
                assert await read_all(leader, partition) == [b"before", b"after"]
                (result,) = await other.member.store.append([append(partition, b"astray")])
                assert isinstance(result, NotLeader)
                for ask in (other.member.store.bounds, other.member.store.statistics):
                    with pytest.raises(NotLeader):
                        ask(partition)
                with pytest.raises(NotLeader):
                    await other.member.store.read(partition, 0, 100)
            b.crash()
            await settled(a)
            assert await read_all(a, T[0]) == [b"before", b"after"]

    run(come())


def test_the_lanes_of_very_many_dead_brokers() -> None:
    """They do not fit into one transaction, as it checks that each leader is gone."""

    async def take() -> None:
        world = World()
        for lane in range(LANE_COUNT):
            world.commit({}, {head_key(lane): encode_head(Head(1, f"dead-{lane}"))}, ())
        async with brokers("a", world=world) as (a,):
            assert a.lanes == set(range(LANE_COUNT))

    run(take())


@pytest.mark.parametrize("commits", [0, 1_000])
def test_what_is_under_way_when_a_lane_is_handed_over_is_stored_or_refused(
    commits: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each append is either stored or refused, with and without a checkpoint before the hand-over."""
    monkeypatch.setattr(store_module, "CLUSTER_HANDOVER_COMMITS", commits)

    async def move() -> None:
        async with brokers("a") as (a,):
            await a.create("t", 8)
            stored: dict[TopicPartition, list[bytes]] = {partition: [] for partition in T}
            refused = 0

            async def write(partition: TopicPartition) -> None:
                nonlocal refused
                for number in range(4_000):
                    (result,) = await a.member.store.append([append(partition, b"%d" % number)])
                    if not isinstance(result, Appended):
                        assert isinstance(result, NotLeader), result
                        refused += 1
                        return
                    stored[partition].append(b"%d" % number)

            writers = [asyncio.ensure_future(write(partition)) for partition in T]
            b = await Broker(a.world, "b").start()
            await settled(a, b)
            for task in writers:
                task.cancel()
            await asyncio.sleep(1)
            assert refused == sum(leader_of(partition, [a, b]) is b for partition in T) > 0
            for partition in T:
                found = await read_all(leader_of(partition, [a, b]), partition)
                assert found[: len(stored[partition])] == stored[partition]
                if leader_of(partition, [a, b]) is b:
                    assert found == stored[partition]

    run(move())


@pytest.mark.parametrize("size", [1, 1_000])
def test_what_waits_when_a_lane_is_handed_over_is_stored(size: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Clients of text and HTTP would get an error otherwise; also if it takes several commits."""
    monkeypatch.setattr(pipeline_module, "CLUSTER_OBJECT_SIZE_MAX", size)

    async def move() -> None:
        async with brokers("a", "b") as (a, b):
            await a.create("t", 8)
            partition = next(one for one in T if a.member.store.leads(one))
            waiting = [a.member.store.append([append(partition, b"%d" % number)]) for number in range(20)]
            lane = lane_of(a.member.store.partitions.find(partition).log_id)
            giving = asyncio.ensure_future(a.member.store.give([lane], "b", b.presence.revision))
            await asyncio.sleep(0)
            assert not a.member.store.leads(partition)
            assert [type((await one)[0]) for one in waiting] == [Appended] * 20
            assert await giving
            assert isinstance((await a.member.store.append([append(partition, b"late")]))[0], NotLeader)

    run(move())


def test_a_pause_is_short() -> None:
    """A lane is not served for a few round trips while it is handed over."""

    async def pause() -> None:
        async with brokers("a") as (a,):
            await a.create("t", 8)
            loop = asyncio.get_running_loop()
            b = await Broker(a.world, "b").start()
            pauses: list[float] = []

            async def watch(partition: TopicPartition) -> None:
                await a.put(partition, b"x")
                await eventually(lambda: not a.member.store.leads(partition))
                began = loop.time()
                await eventually(lambda: b.member.store.leads(partition))
                pauses.append(loop.time() - began)

            watching = [asyncio.ensure_future(watch(partition)) for partition in T]
            await settled(a, b)
            await asyncio.sleep(0.1)
            for task in watching:
                task.cancel()
            assert pauses
            assert max(pauses) < 0.2

    run(pause())


def test_who_asks_is_told_who_leads() -> None:
    """All brokers give the same answer, share a secret, and report changes."""

    async def ask() -> None:
        async with brokers("a", "b") as (a, b):
            await a.create("t", 8)
            await b.member.meta.refresh()
            for partition in T:
                node = leader_of(partition, [a, b]).member.membership.node
                assert a.member.membership.leader(partition) == b.member.membership.leader(partition) == node
            assert a.member.membership.leader(TopicPartition("nothing", 0)) is None
            assert [one.host for one in a.member.membership.nodes()] == ["a", "b"]
            assert a.member.membership.nodes() == b.member.membership.nodes()
            assert await a.member.membership.secret() == await b.member.membership.secret()
            told: list[int] = []
            a.member.membership.on_change(lambda: told.append(1))
            b.crash()
            await settled(a)
            assert told
            assert [one.host for one in a.member.membership.nodes()] == ["a"]

    run(ask())


def test_partitions_are_told_when_they_come_and_before_they_go() -> None:
    """Partitions can be read in the callback both when they come and when they go."""

    async def tell() -> None:
        async with brokers("a") as (a,):
            await a.create("t", 8)
            b = await Broker(a.world, "b").start()
            led: dict[str, set[TopicPartition]] = {"a": set(T), "b": set()}
            for one in (a, b):

                def told(new: set[TopicPartition], lost: set[TopicPartition], one: Broker = one) -> None:
                    for partition in new | lost:
                        one.member.store.bounds(partition)
                    led[one.name] = (led[one.name] | new) - lost

                one.member.store.on_led(told)
            await settled(a, b)
            await asyncio.sleep(1)
            for one in (a, b):
                assert led[one.name] == {partition for partition in T if one.member.store.leads(partition)}
            await b.create("u")
            await asyncio.sleep(1)
            u = TopicPartition("u", 0)
            assert u in led[leader_of(u, [a, b]).name]

    run(tell())


def test_waiting_for_records_ends_with_the_lead() -> None:
    """The wait fails with NotLeader."""

    async def wait() -> None:
        async with brokers("a") as (a,):
            await a.create("t", 8)
            waiting = [asyncio.ensure_future(a.member.store.wait_any({one: 0}, None)) for one in T]
            b = await Broker(a.world, "b").start()
            await settled(a, b)
            for partition, task in zip(T, waiting, strict=True):
                if leader_of(partition, [a, b]) is b:
                    with pytest.raises(NotLeader):
                        await task
                else:
                    assert not task.done()
                    task.cancel()

    run(wait())


def test_a_broker_that_leaves_hands_everything_over() -> None:
    """`leave` returns when it is done; a broker that is alone keeps its lanes."""

    async def leave() -> None:
        async with brokers("a", "b") as (a, b):
            await a.member.leave(10)
            assert not a.lanes
            await settled(b)
            began = asyncio.get_running_loop().time()
            a.crash()
            await asyncio.sleep(1)
            await b.member.leave(10)
            assert asyncio.get_running_loop().time() - began < 2
            assert b.lanes == set(range(LANE_COUNT))
            assert not any(key.startswith((f"{DRAINS}a", "changes/a")) for key in b.world.values), "it is forgotten"

    run(leave())


def test_a_topic_is_dropped_by_all_its_leaders() -> None:
    """The call returns when the last leader has dropped its logs; no lane has any of them then."""

    async def drop() -> None:
        async with brokers("a", "b") as (a, b):
            topic = await a.create("t", 8)
            await b.member.meta.refresh()
            for partition in T:
                await leader_of(partition, [a, b]).put(partition, b"x")
            await a.member.meta.begin_drop("t")
            await a.member.store.drop(topic.partitions())
            await a.member.meta.finish_drop("t")
            for one in (a, b):
                assert not any(lane.logs for lane in one.member.store.partitions.lanes.values())
                with pytest.raises(UnknownTopic):
                    one.member.store.bounds(T[0])
            assert "topics/t" not in a.world.values

    run(drop())


def test_a_drop_is_finished_by_whoever_gets_the_lanes() -> None:
    """The leader crashes before it has dropped anything."""

    async def crash() -> None:
        async with brokers("a", "b") as (a, b):
            await a.create("t", 8)
            await b.member.meta.refresh()
            for partition in T:
                await leader_of(partition, [a, b]).put(partition, b"x")
            b.crash()
            topic = await a.member.meta.begin_drop("t")
            await a.member.meta.finish_drop("t")
            await settled(a)
            assert "topics/t" not in a.world.values
            lanes = a.member.store.partitions.lanes
            assert not any(log_id in lanes[lane_of(log_id)].logs for log_id in topic.log_ids)

    run(crash())


def test_a_lane_that_cannot_be_read_has_no_leader(caplog: pytest.LogCaptureFixture) -> None:
    """Other lanes are not affected, and it is retried, so that restoring the object brings it back."""

    async def lose() -> None:
        async with brokers("a", "b") as (a, b):
            await a.create("t", 8)
            await b.member.meta.refresh()
            for partition in T:
                await leader_of(partition, [a, b]).put(partition, partition.topic.encode())
            mine = next(partition for partition in T if leader_of(partition, [a, b]) is b)
            spec = b.member.store.partitions.find(mine)
            head = b.member.store.leadership.heads[lane_of(spec.log_id)]
            lost = b.world.objects.pop(str(head.object))
            b.crash()
            await asyncio.sleep(5)
            assert a.lanes == set(range(LANE_COUNT)) - {lane_of(spec.log_id)}
            assert "cannot be read" in caplog.text
            with pytest.raises(PartitionUnreadable):
                a.member.store.bounds(mine)
            a.world.objects[str(head.object)] = lost
            await settled(a)
            assert await read_all(a, mine) == [b"t"]
            assert not a.failures

    run(lose())


def test_a_drop_that_waits_for_an_unreadable_lane_keeps_no_broker_from_starting() -> None:
    """It is finished once the lane can be read."""

    async def lose() -> None:
        async with brokers("a") as (a,):
            topic = await a.create("t")
            await a.put(T[0], b"t")
            lane = lane_of(topic.log_ids[0])
            name = str(a.member.store.leadership.heads[lane].object)
            lost = a.world.objects.pop(name)
            await a.member.meta.begin_drop("t")
            a.crash()  # before it has done its part
            assert "topics/t" in a.world.values
            del a.world.values["changes/a"]  # there is nothing else for the next one to wait for
            async with asyncio.timeout(30):
                b = await Broker(a.world, "b").start()
            await eventually(lambda: b.lanes == set(range(LANE_COUNT)) - {lane}, 0.05)
            a.world.objects[name] = lost
            await eventually(lambda: "topics/t" not in a.world.values, 0.05)
            b.crash()

    run(lose())


def test_entries_that_another_broker_changed_are_told_of() -> None:
    """Like changes of topics, so that users and rules are read again."""

    async def change() -> None:
        async with brokers("a", "b") as (a, b):
            told = asyncio.Event()
            b.member.membership.on_change(told.set)
            await a.member.meta.change_entries("user", {"alice": "x"})
            await asyncio.wait_for(told.wait(), 30)
            assert await b.member.meta.entries("user") == {"alice": "x"}

    run(change())


def test_skips_and_producers_are_for_lanes_that_are_led() -> None:
    """A log that another broker leads is left unchanged."""

    async def copy() -> None:
        async with brokers("a", "b") as (a, b):
            await a.create("t", 8)
            await b.member.meta.refresh()
            astray = next(partition for partition in T if leader_of(partition, [a, b]) is b)
            marked = ProducerBatch(7, 0, 0, 1), Appended(0, 1, 0)
            for call in (a.member.store.skip_to(astray, 1_000), a.member.store.remember(astray, [marked])):
                with pytest.raises(NotLeader):
                    await call
            await b.member.store.skip_to(astray, 1_000)
            assert b.member.store.bounds(astray).high_watermark == 1_000
            b.crash()
            await settled(a)
            assert (await a.put(astray, b"behind")).first_offset == 1_000

    run(copy())


def test_an_idle_cluster_writes_nothing() -> None:
    """It writes neither objects nor keys, once each leader has written its checkpoint."""

    async def idle() -> None:
        async with brokers("a", "b") as (a, b):
            await a.create("t", 8)
            await b.member.meta.refresh()
            for partition in T:
                await leader_of(partition, [a, b]).put(partition, b"x")

            async def pass_by(seconds: int) -> None:
                for _ in range(seconds):
                    await asyncio.sleep(1)
                    for one in (a, b):
                        await one.member.store.maintain()

            await pass_by(15)
            objects, revision = set(a.world.objects), a.world.revision
            await pass_by(120)
            assert set(a.world.objects) == objects
            assert a.world.revision == revision

    run(idle())
