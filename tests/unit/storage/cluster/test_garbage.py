"""Objects are deleted once no commit can need them any more, and not before."""

import asyncio

import pytest
from tests.simulation.cluster.virtual_time import run
from tests.simulation.cluster.world import LinkObjects
from tests.support.waiting import eventually
from tests.unit.storage.cluster.brokers import Broker, brokers, leader_of, settled

from logmq.model import TopicPartition
from logmq.storage.cluster.formats import CHECKPOINTS, PACKS, SEGMENTS, WAL, lane_of
from logmq.storage.cluster.log.cache import ExtentCache

T = [TopicPartition("t", index) for index in range(8)]
KINDS = (WAL, CHECKPOINTS, SEGMENTS, PACKS)


def made_by(broker: Broker, *kinds: str) -> list[str]:
    return [name for name in broker.world.objects if name.startswith(tuple(f"{kind}{broker.name}/" for kind in kinds))]


async def gather(broker: Broker) -> int | None:
    collector = broker.member.store.maintenance.collector
    return collector.deleted_count if await collector.collect() else None


async def filled(running: list[Broker]) -> None:
    await running[0].create("t", 8)
    for one in running[1:]:
        await one.member.meta.refresh()
    for partition in T:
        await leader_of(partition, running).put(partition, b"kept")


async def readable(running: list[Broker]) -> None:
    for partition in T:
        leader = leader_of(partition, running)
        leader.member.store.partitions.cache = ExtentCache()
        chunk = await leader.member.store.read(partition, 0, 100)
        assert chunk.data.endswith(b"kept")


def test_nothing_is_collected_before_all_leaders_have_said_what_they_reach() -> None:
    """Each says so in its checkpoint; after a lane has changed hands, its new leader has to write one first."""

    async def say() -> None:
        async with brokers("a", "b") as (a, b):
            await filled([a, b])
            await a.link.commit({}, {}, ())
            await LinkObjects(a.link).put("wal/gone/000000000001", b"left behind")
            assert await gather(a) is None
            await a.member.store.maintenance.checkpoint()
            assert await gather(a) is None
            await b.member.store.maintenance.checkpoint()
            assert await gather(a) is not None
            assert "wal/gone/000000000001" not in a.world.objects
            await readable([a, b])
            b.crash()
            await settled(a)
            assert await gather(a) is None
            await a.member.store.maintenance.checkpoint()
            assert await gather(a) is not None
            await readable([a])

    run(say())


def test_what_a_broker_made_outlives_it_for_as_long_as_it_is_reached() -> None:
    """Its objects hold records of lanes that others lead now, and are deleted after these are trimmed."""

    async def outlive() -> None:
        async with brokers("a", "b") as (a, b):
            await filled([a, b])
            await b.member.store.maintenance.checkpoint()
            of_b = [partition for partition in T if leader_of(partition, [a, b]) is b]
            assert made_by(b, PACKS)
            b.crash()
            await settled(a)
            for _ in range(2):
                await a.member.store.maintenance.checkpoint()
                await gather(a)
            await readable([a])
            for partition in of_b:
                await a.member.store.trim(partition, a.member.store.bounds(partition).high_watermark)
            await a.member.store.maintenance.checkpoint()
            await gather(a)
            assert not made_by(b, *KINDS)

    run(outlive())


def test_a_checkpoint_from_before_a_lane_was_away_says_nothing_of_it() -> None:
    """The same broker leads the lane again, but the other one has made objects for it in the meantime, which no
    checkpoint names."""

    async def away() -> None:
        async with brokers("a", "b") as (a, b):
            await filled([a, b])
            for one in (a, b):
                await one.member.store.maintenance.checkpoint()
            partition = next(one for one in T if leader_of(one, [a, b]) is a)
            lane = lane_of(a.member.store.partitions.find(partition).log_id)
            b.member._giving = True  # it would give the lane back at once
            assert await a.member.store.give([lane], "b", b.presence.revision)
            await eventually(lambda: b.member.store.leads(partition))
            appended = await b.put(partition, b"kept")
            b.member._giving = False
            await settled(a, b)
            await b.member.store.maintenance.checkpoint()
            assert await gather(a) is None
            a.member.store.partitions.cache = ExtentCache()
            assert (await a.member.store.read(partition, appended.first_offset, 100)).data.endswith(b"kept")

    run(away())


def test_what_is_being_written_stays() -> None:
    """This holds even if the commit begins before the checkpoint and ends after the collection."""

    async def write() -> None:
        async with brokers("a") as (a,):
            await filled([a])
            held = asyncio.Event()
            put = a.member.store.pipeline.uploads._objects.put

            async def slow(name: str, *parts: bytes) -> None:
                await put(name, *parts)
                if name.startswith(WAL):
                    await held.wait()

            a.member.store.pipeline.uploads._objects.put = slow  # type: ignore[method-assign]
            appending = asyncio.ensure_future(a.put(T[0], b"under way"))
            await asyncio.sleep(0.5)
            checkpointing = asyncio.ensure_future(a.member.store.maintenance.checkpoint())
            await asyncio.sleep(0.5)
            held.set()
            appended = await appending
            await checkpointing
            assert await gather(a) is not None
            a.member.store.partitions.cache = ExtentCache()
            assert (await a.member.store.read(T[0], appended.first_offset, 100)).data.endswith(b"under way")

    run(write())


def test_a_checkpoint_is_not_named_for_a_lane_that_was_away_meanwhile() -> None:
    """The objects that it lists may have been deleted, as the other broker has moved the records and written a
    checkpoint."""

    async def away() -> None:
        async with brokers("a", "b") as (a, b):
            await filled([a, b])
            partition = next(one for one in T if leader_of(one, [a, b]) is a)
            lane = lane_of(a.member.store.partitions.find(partition).log_id)
            put = a.member.store.pipeline.uploads._objects.put
            held = asyncio.Event()

            async def slow(name: str, *parts: bytes) -> None:
                if name.startswith(CHECKPOINTS):
                    await held.wait()
                await put(name, *parts)

            a.member.store.pipeline.uploads._objects.put = slow  # type: ignore[method-assign]
            checkpointing = asyncio.ensure_future(a.member.store.maintenance.checkpoint())
            await asyncio.sleep(0.5)
            b_revision = b.presence.revision
            await a.member.store.give([lane], "b", b_revision)
            await asyncio.sleep(0)
            # Back it comes, by hand or because placement says so.
            await settled(a, b)
            term = a.member.store.leadership.heads[lane].term
            assert term >= 3
            held.set()
            await checkpointing
            await asyncio.sleep(0.5)
            head = a.member.store.leadership.heads[lane]
            others = {one.checkpoint for number, one in a.member.store.leadership.heads.items() if number != lane}
            assert head.checkpoint not in others
            await readable([a, b])

    run(away())


def test_a_lane_that_is_away_during_a_checkpoint_keeps_its_objects(monkeypatch: pytest.MonkeyPatch) -> None:
    """The lane is given away while its extents are merged, and comes back with the old extents, so the checkpoint must
    still name their objects."""

    async def leave() -> None:
        async with brokers("a", "b") as (a, b):
            await filled([a, b])
            store = a.member.store
            put, held, released = store.maintenance.writer.put, asyncio.Event(), asyncio.Event()

            async def hold(name: str, *parts: bytes) -> None:
                if name.startswith(PACKS):
                    held.set()
                    await released.wait()
                await put(name, *parts)

            monkeypatch.setattr(store.maintenance.writer, "put", hold)
            checkpointing = asyncio.ensure_future(store.maintenance.checkpoint())
            await held.wait()
            partition = next(one for one in T if store.leads(one))
            lane = lane_of(store.partitions.find(partition).log_id)
            assert await store.give([lane], "b", b.presence.revision)
            await eventually(lambda: lane in b.lanes)
            await settled(a, b)
            released.set()
            await checkpointing
            await b.member.store.maintenance.checkpoint()
            await gather(a)
            await readable([a, b])
            await store.maintenance.checkpoint()
            assert await gather(a) is not None
            await readable([a, b])

    run(leave())
