"""G13: metadata that may be outdated deletes nothing until the operator has confirmed it."""

import asyncio
import json

import pytest
from msgspec.structs import replace
from tests.simulation.cluster.machine import CONFIG
from tests.simulation.cluster.virtual_time import run
from tests.simulation.cluster.world import LinkObjects, World
from tests.unit.storage.cluster.backups import back_up, restored
from tests.unit.storage.cluster.brokers import Broker
from tests.unit.storage.cluster.recoveries import (
    T,
    confirm,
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
from logmq.diagnostics.problems import ProblemKind
from logmq.errors import StartupError
from logmq.model import Format, TopicPartition
from logmq.records.records import BatchRecord, encode
from logmq.storage.calls import all_stored
from logmq.storage.cluster.formats import ACKNOWLEDGED, CHECKPOINTS, PACKS, SEGMENTS, WAL, decode_header, encode_header
from logmq.storage.cluster.maintenance import garbage
from logmq.storage.cluster.metadata.catalog import CATALOG
from logmq.storage.conversion import copy_logs, copy_specs
from logmq.storage.engine import Append


def lane_objects(world: World) -> set[str]:
    return {name for name in world.objects if name.startswith((WAL, SEGMENTS, PACKS, CHECKPOINTS))}


def part_of(world: World, *prefixes: str) -> dict[str, bytes]:
    return {name: data for name, data in world.objects.items() if name.startswith(prefixes)}


def put_back(world: World, older: dict[str, bytes], *prefixes: str) -> None:
    """Replace these parts of the bucket by an older copy."""
    for name in part_of(world, *prefixes):
        del world.objects[name]
    world.objects.update(older)


async def work(broker: Broker) -> None:
    """Let the short retention pass, and the broker do its background work."""
    for _ in range(2):
        await asyncio.sleep(3)
        await broker.member.store.maintain()
        await broker.member.store.maintenance.checkpoint()


def is_waiting(broker: Broker) -> bool:
    return bool(broker.member.store.metrics.problems.count(ProblemKind.UNCONFIRMED_RECOVERY))


async def with_short_retention() -> Broker:
    broker = await with_topic()
    await broker.member.meta.alter_topic("t", {"retention.ms": 2_000})
    return broker


@pytest.mark.parametrize("evidence", ["note", "commit", "checkpoint"])
def test_the_data_shows_that_the_catalog_is_outdated(evidence: str) -> None:
    """Even at the cluster's own address. Nothing is changed, so the missing catalog can still be copied."""

    async def scenario() -> None:
        a = await with_short_retention()
        await noted(a)
        stale = (CATALOG,) if evidence == "note" else (CATALOG, ACKNOWLEDGED)
        older = part_of(a.world, *stale)
        await a.member.meta.alter_topic("t", {"retention.ms": 10**9})
        if evidence == "commit":
            await write(a, "new")
        if evidence == "checkpoint":
            await a.member.store.maintenance.checkpoint()
        await noted(a)
        a.crash()
        world = empty_etcd(a.world)
        newer = part_of(world, CATALOG)
        put_back(world, older, *stale)

        before = dict(world.objects)
        with pytest.raises(StartupError, match="is older than the data, and lacks changes of topics"):
            await recover(world)
        assert world.objects == before

        world.objects.update(newer)
        assert not (await recover(world)).doubts

    run(scenario())


def test_an_accepted_outdated_catalog_deletes_nothing() -> None:
    """The records of a newer topic can be read, and the operator has time to correct the retention."""

    async def scenario() -> None:
        a = await with_short_retention()
        older = part_of(a.world, CATALOG)
        await a.member.meta.alter_topic("t", {"retention.ms": 10**9})
        await a.create("newer")
        await a.put(TopicPartition("newer", 0), b"new")
        a.crash()
        world = empty_etcd(a.world)
        put_back(world, older, CATALOG)

        doubts = (await recover(world, accepts_loss=True)).doubts
        assert "older than the data" in doubts[0]
        before = lane_objects(world)
        b = await serve(world, "b")
        await work(b)
        assert is_waiting(b)
        assert lane_objects(world) >= before

        await b.member.meta.alter_topic("t", {"retention.ms": 10**9})
        assert await confirm(world) == doubts
        await work(b)
        assert not is_waiting(b)
        assert not lane_objects(world) >= before
        assert await read(b, T[0]) == ["old"]
        assert await read(b, TopicPartition("newer", 0)) == ["new"]
        assert {topic.format for topic in await b.member.meta.topics()} == {Format.PLAIN}

        b.crash()
        assert not (await recover(empty_etcd(world, "2"))).doubts

    run(scenario())


async def converted(broker: Broker, name: str) -> None:
    """As the first message with a key does, or `logmq topic convert`."""
    meta = broker.member.meta
    topic = await meta.begin_conversion(name)
    await broker.member.store.switch_logs(
        topic, lambda indexes, has_records: meta.finish_conversion(topic, indexes, has_records=has_records)
    )
    await meta.refresh()


async def with_older_catalog(a: Broker, older: dict[str, bytes]) -> tuple[Broker, list[str]]:
    """A broker of the recovered cluster, and what the operator is told about newer logs."""
    a.crash()
    world = empty_etcd(a.world)
    put_back(world, older, CATALOG)
    recovered = await recover(world, accepts_loss=True)
    return await serve(world, "b"), recovered.strays


async def put_batch(broker: Broker, partition: TopicPartition) -> None:
    data = encode([BatchRecord(0, 1, b"key", b"value")])
    all_stored(await broker.member.store.append([Append(partition, data, [0], [0], 1, 1)]))


@pytest.mark.parametrize("has_checkpoint", [False, True])
def test_records_that_are_newer_than_the_catalog_return_to_their_partitions(has_checkpoint: bool) -> None:
    """Whether their topic was converted, enlarged, replaced or created. Partitions without records return too."""

    async def scenario() -> None:
        a = await with_topic()
        meta = a.member.meta
        known = {name: await a.create(name, 2) for name in ("unused", "used", "replaced")}
        await a.put(TopicPartition("used", 0), b"plain")
        older = part_of(a.world, CATALOG)

        for name in ("unused", "used"):
            await converted(a, name)
            await put_batch(a, TopicPartition(name, 1))
        await meta.begin_drop("replaced")
        await meta.finish_drop("replaced")
        await a.create("replaced", 2)
        await a.create("new", 5)
        await meta.add_partitions("t", 5)
        await meta.refresh()
        written = [TopicPartition("replaced", 0), TopicPartition("new", 1), TopicPartition("t", 3)]
        for partition in written:
            await a.put(partition, str(partition).encode())
        if has_checkpoint:
            await a.member.store.maintenance.checkpoint()
        before = await contents(a)

        b, strays = await with_older_catalog(a, older)
        assert await contents(b) == before
        assert sorted(sentence.split()[1] for sentence in strays) == ["new", "replaced", "t", "unused", "used"]
        topics = {topic.name: topic for topic in await b.member.meta.topics()}
        assert [topics[name].id for name in known] == [topic.id for topic in known.values()]
        log_ids = [log_id for topic in [*topics.values(), await b.create("later")] for log_id in topic.log_ids]
        assert len(set(log_ids)) == len(log_ids)

    async def contents(broker: Broker) -> dict[TopicPartition, object]:
        store = broker.member.store
        return {
            partition: (topic.format, topic.has_byte_offsets, (await store.read(partition, 0, 10_000)).data)
            for topic in await broker.member.meta.topics()
            for partition in topic.partitions()
        }

    run(scenario())


def test_the_copy_of_an_unfinished_conversion_does_not_replace_its_original() -> None:
    async def scenario() -> None:
        a = await with_topic()
        older = part_of(a.world, CATALOG)
        (copy, *_) = copy_specs(await a.member.meta.begin_conversion("t"))
        await copy_logs(a.member.store, [copy])

        b, (stray,) = await with_older_catalog(a, older)
        assert stray.startswith(f"topic recovered-{copy.log_id} has records of t/0")
        assert await read(b, T[0]) == ["old"]

    run(scenario())


def write_as_earlier_release(world: World) -> None:
    """Remove the labels and the version of the metadata from all commits."""
    for name, data in part_of(world, WAL).items():
        sections, body = decode_header(data)
        header = encode_header([replace(section, metadata_version=0, labels={}) for section in sections])
        world.objects[name] = header + data[body:]
    put_back(world, {}, ACKNOWLEDGED, CHECKPOINTS)


def test_the_operator_is_told_where_records_without_a_label_may_belong() -> None:
    async def scenario() -> None:
        a = await with_topic()
        await a.create("unused")
        older = part_of(a.world, CATALOG)
        await converted(a, "unused")
        await put_batch(a, TopicPartition("unused", 0))
        write_as_earlier_release(a.world)

        b, (stray,) = await with_older_catalog(a, older)
        assert "has the records of unused/0, which is empty now" in stray
        assert b.member.store.bounds(TopicPartition(stray.split()[1], 0)).high_watermark == 1

    run(scenario())


def test_data_of_an_earlier_release_cannot_prove_the_catalog_current() -> None:
    """The recovery needs no flag and loses nothing, but the old retention waits."""

    async def scenario() -> None:
        a = await with_short_retention()
        older = part_of(a.world, CATALOG)
        await a.member.meta.alter_topic("t", {"retention.ms": 10**9})
        await write(a, "new")
        a.crash()
        world = empty_etcd(a.world)
        put_back(world, older, CATALOG)
        write_as_earlier_release(world)

        recovered = await recover(world)
        assert recovered.loss is None
        b = await serve(world, "b")
        await work(b)
        assert await read(b, T[0]) == ["old", "new"]
        assert "an earlier release wrote the newest data" in recovered.doubts[0]

        await confirm(world)
        await work(b)
        b.crash()
        assert not (await recover(empty_etcd(world, "2"))).doubts

    run(scenario())


@pytest.mark.parametrize("source", ["backup", "copy", "rollback"])
def test_deletion_waits_after_a_recovery_without_proof(source: str) -> None:
    """Also after etcd is lost once more, and for the garbage collection of earlier releases."""

    async def scenario() -> None:
        a = await with_short_retention()
        world = empty_etcd(a.world)
        if source == "backup":
            world = World(identity="1" * 16)
            await back_up(a.world, world)
        if source == "rollback":
            world.objects["cluster"] = json.dumps(json.loads(world.objects["cluster"]) | {"format": 2}).encode()
        a.crash()
        (doubt,) = (await recover(world, Config(objects="s3://copy") if source == "copy" else CONFIG)).doubts

        b = await serve(world, "b")
        await work(b)
        b.crash()
        world = empty_etcd(world, "2")
        assert (await recover(world)).doubts == [doubt]
        c = await serve(world, "c")
        await work(c)
        assert await read(c, T[0]) == ["old"]
        assert doubt in c.member.store.metrics.problems.messages()[0]
        assert await garbage.find(link_to(world), LinkObjects(link_to(world))) is None

        await confirm(world)
        await work(c)
        assert c.member.store.bounds(T[0]).log_start_offset > 0

    run(scenario())


def test_a_snapshot_from_before_the_confirmation_does_not_bring_the_wait_back() -> None:
    async def scenario() -> None:
        target = World()
        await back_up((await with_topic()).world, target)
        b = await restored(target)
        older = snapshot(b.world, "2")
        await confirm(b.world)
        await work(b)
        b.crash()

        c = await serve(older, "c")
        await work(c)
        assert not is_waiting(c)
        assert len(older.names(CHECKPOINTS, late=False)) == 1

    run(scenario())


def test_leftovers_of_an_interrupted_backup_do_not_outdate_the_restored_catalog() -> None:
    """They are newer than the backup, and are still there when the restored cluster loses its etcd."""

    async def scenario() -> None:
        a = await with_topic()
        target = World()
        await back_up(a.world, target)
        for number in range(3):
            await a.member.meta.change_entries("user", {"later": str(number)})
        await write(a, "later")
        for name in lane_objects(a.world):
            target.put(name, a.world.objects[name])

        b = await restored(target)
        b.crash()
        world = empty_etcd(b.world, "2")
        assert (await recover(world)).loss is None
        assert await read(await serve(world, "c"), T[0]) == ["old"]

    run(scenario())
