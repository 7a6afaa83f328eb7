"""G13: etcd is lost or outdated, and the object store brings back everything that was acknowledged."""

import asyncio
from contextlib import suppress
from itertools import count

import pytest
from tests.contract.stores import append
from tests.simulation.cluster.machine import CONFIG
from tests.simulation.cluster.virtual_time import run
from tests.simulation.cluster.world import Link, LinkObjects, World
from tests.unit.storage.cluster.brokers import brokers
from tests.unit.storage.cluster.recoveries import (
    T,
    clock,
    empty_etcd,
    link_to,
    noted,
    read,
    recover,
    serve,
    snapshot,
    with_topic,
    write,
)

from logmq.config import Config
from logmq.errors import StartupError, Unavailable
from logmq.model import TopicPartition
from logmq.storage.cluster.formats import ACKNOWLEDGED, COUNTERS, WAL
from logmq.storage.cluster.maintenance import garbage
from logmq.storage.cluster.metadata.catalog import CATALOG
from logmq.storage.cluster.metadata.identity import ForeignObjects
from logmq.storage.cluster.metadata.meta import ClusterMeta
from logmq.storage.cluster.services.services import ServiceTimeout


@pytest.mark.parametrize("has_checkpoint", [False, True])
@pytest.mark.parametrize("etcd", ["empty", "older"])
def test_records_topics_settings_and_deletions_are_recovered(etcd: str, has_checkpoint: bool) -> None:
    """No number is given out twice, no epoch begins, and an outdated retention deletes nothing."""

    async def scenario() -> None:
        a = await with_topic()
        meta = a.member.meta
        await a.create("dropped")
        await meta.alter_topic("t", {"retention.ms": 5_000})
        await meta.change_entries("user", {"former": "1", "kept": "2"})
        await a.member.store.maintenance.checkpoint()
        world = snapshot(a.world) if etcd == "older" else empty_etcd(a.world)

        await meta.alter_topic("t", {"retention.ms": 10**9})
        await meta.add_partitions("t", 4)
        await meta.begin_drop("dropped")
        await meta.finish_drop("dropped")
        await a.create("added")
        added = [TopicPartition("t", 3), TopicPartition("added", 0)]
        for partition in T + added:
            await a.put(partition, b"new")
        if has_checkpoint:
            await a.member.store.maintenance.checkpoint()
        topics = await meta.topics()
        producer_id = await meta.take_producer_ids(1000)
        await meta.change_entries("user", {"former": None, "added": "3"})
        a.crash()

        with pytest.raises(ForeignObjects, match="logmq cluster recover"):
            await garbage.find(link_to(world), LinkObjects(link_to(world)))
        if etcd == "empty":
            assert (await recover(world)).loss is None
        b = await serve(world, "b")
        assert await b.member.meta.topics() == topics
        assert await b.member.meta.entries("user") == {"added": "3", "kept": "2"}
        assert await b.member.meta.take_producer_ids(1) > producer_id + 1000
        assert (await b.create("next")).id > max(topic.id for topic in topics)
        assert b.member.store.epochs.current == 0

        await b.member.store.maintain()
        await write(b, "later")
        await b.member.store.maintenance.checkpoint()
        b.crash()
        c = await serve(world, "c")
        assert [await read(c, partition) for partition in T] == [["old", "new", "later"]] * 3
        assert [await read(c, partition) for partition in added] == [["new"]] * 2

    run(scenario())


def test_a_restored_etcd_is_noticed_before_any_note_is_written() -> None:
    """Its identity differs from that of the original."""

    async def scenario() -> None:
        a = await with_topic()
        world = snapshot(a.world, "1")
        await write(a, "new")
        a.crash()
        assert await read(await serve(world, "b"), T[0]) == ["old", "new"]

    run(scenario())


def test_changes_in_an_outdated_etcd_do_not_make_it_look_current() -> None:
    """`logmq user` can raise its version above that of the catalog."""

    async def scenario() -> None:
        a = await with_topic()
        await a.member.meta.change_entries("user", {"former": ""})
        world = snapshot(a.world)
        await a.member.meta.change_entries("user", {"former": None})
        a.crash()
        for number in range(3):
            await ClusterMeta(link_to(world), "tool", {}, CONFIG, clock()).change_entries("user", {"x": str(number)})
        assert await (await serve(world, "b")).member.meta.entries("user") == {}

    run(scenario())


def test_brokers_that_start_together_recover_once() -> None:
    """The others wait for the first."""

    async def scenario() -> None:
        a = await with_topic()
        world = snapshot(a.world)
        await a.create("added")
        a.crash()
        started = await asyncio.gather(*(serve(world, name) for name in "bcd"))
        assert max(world.names(CATALOG, late=False)).startswith("catalog/000002-")
        assert not any(one.failures for one in started)

    run(scenario())


async def lose_a_commit() -> World:
    """The message `lost` of partition 0 is gone, as is etcd. The message after it is still in the store."""
    a = await with_topic()
    await a.put(T[0], b"lost")
    lost = max(a.world.names(WAL, late=False))
    await write(a, "new")
    await noted(a)
    a.crash()
    a.world.delete([lost])
    return empty_etcd(a.world)


def test_missing_commits_are_given_up_only_on_request() -> None:
    """Then a new epoch begins, and a second recovery does not bring back what was cut off."""

    async def scenario() -> None:
        world = await lose_a_commit()
        objects = dict(world.objects)
        with pytest.raises(StartupError, match=r"lane 1 lacks its commits 2 to 3.*--accept-loss"):
            await recover(world)
        assert world.objects == objects
        assert not world.values

        await recover(world, accepts_loss=True)
        b = await serve(world, "b")
        epochs = b.member.store.epochs
        (topic,) = await b.member.meta.topics()
        assert epochs.is_before_loss(0)
        assert [epochs.end_of(0, topic, index) for index in range(3)] == [(0, 7), (0, 14), (0, 14)]
        assert await b.member.meta.take_producer_ids(1) >= epochs.loss.first_producer_id
        await write(b, "later")
        b.crash()

        world = empty_etcd(world, "2")
        assert (await recover(world)).loss is None
        c = await serve(world, "c")
        assert c.member.store.epochs == epochs
        assert await read(c, T[0]) == ["old", "later"]
        assert await read(c, T[1]) == ["old", "new", "later"]

    run(scenario())


@pytest.mark.parametrize("step", range(1, 10))
def test_an_interrupted_recovery_is_repeated(step: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """No broker starts in between, and the loss is not forgotten."""
    writes = count(1)

    def failing(write):
        async def call(*arguments):
            if next(writes) == step:
                raise ServiceTimeout("interrupted")
            return await write(*arguments)

        return call

    async def scenario() -> None:
        world = await lose_a_commit()
        for owner, name in [(Link, "commit"), (LinkObjects, "put"), (LinkObjects, "delete")]:
            monkeypatch.setattr(owner, name, failing(getattr(owner, name)))
        with suppress(ServiceTimeout):
            await recover(world, accepts_loss=True)
        monkeypatch.undo()
        if COUNTERS not in world.values:
            with pytest.raises(ForeignObjects):
                await serve(world, "early")
        try:
            await recover(world)
        except StartupError:
            await recover(world, accepts_loss=True)
        b = await serve(world, "b")
        assert b.member.store.epochs.follows_loss
        assert await read(b, T[1]) == ["old", "new"]

    run(scenario())


@pytest.mark.parametrize("etcd", ["empty", "older"])
def test_a_damaged_catalog_is_not_replaced_by_older_metadata(etcd: str) -> None:
    """Neither an earlier catalog nor the snapshot is used."""

    async def scenario() -> None:
        a = await with_topic()
        world = snapshot(a.world) if etcd == "older" else empty_etcd(a.world)
        await a.create("added")
        a.crash()
        name = max(world.names(CATALOG, late=False))
        world.objects[name] = world.objects[name][:-1]
        with pytest.raises(StartupError, match="the catalog of topics and users, cannot be read"):
            await recover(world)

    run(scenario())


def test_a_copy_with_all_versions_of_the_objects_begins_an_epoch() -> None:
    """It also has deleted objects and the leftovers of a copying tool. Nobody knows what came after it."""

    async def scenario() -> None:
        a = await with_topic()
        versions = {}
        for text in ("1", "2", "3"):
            await write(a, text)
            await noted(a)
            versions |= a.world.objects
            await a.member.store.maintenance.checkpoint()
        copy = World(identity="1" * 16)
        for name, data in versions.items():
            copy.put(name, data)
            copy.put(f"{name}.partial", data)
        assert "a copy" in (await recover(copy, Config(objects="s3://elsewhere"))).loss
        assert await read(await serve(copy, "b"), T[2]) == ["old", "1", "2", "3"]

    run(scenario())


def test_another_clusters_etcd_is_not_overwritten() -> None:
    """Nor is anything recovered from a path without a cluster."""

    async def scenario() -> None:
        a = await with_topic()
        other = await with_topic()
        other.crash()
        other.world.objects = a.world.objects
        with pytest.raises(ForeignObjects, match="etcd has another cluster"):
            await recover(other.world)
        with pytest.raises(ForeignObjects, match="no cluster in this object store"):
            await recover(World())

    run(scenario())


def test_appends_behind_an_unanswered_commit_are_not_reported_as_refused() -> None:
    """A recovery adopts their objects, so a client that sent them again would store them twice."""

    async def scenario() -> None:
        a = await with_topic()
        a.link.loses_transactions = True
        calls = []
        for payload in (b"1", b"2"):
            calls.append(a.member.store.append([append(T[0], payload)]))
            await asyncio.sleep(0.1)
        a.member.store.lose_presence()
        a.crash()
        assert [type(call.result()[0]) for call in calls] == [Unavailable, Unavailable]
        world = empty_etcd(a.world)
        await recover(world)
        assert await read(await serve(world, "b"), T[0]) == ["old", "1", "2"]

    run(scenario())


def test_a_cluster_at_rest_writes_no_notes() -> None:
    """One after the first commit in a while, and one after the last; each replaces the one before."""

    async def rest() -> None:
        async with brokers("a") as (a,):
            await a.create("t", 3)
            for _ in range(5):
                await write(a, "x")
                for _ in range(30):
                    await a.member.store.maintain()
                    await asyncio.sleep(1)
            notes = [name for name in a.world.objects if name.startswith(ACKNOWLEDGED)]
            assert len(notes) == 1
            assert notes[0].endswith("/000000000010")

    run(rest())
