"""G13: a backup of a running cluster has one moment of it."""

import asyncio

import pytest
from tests.contract.stores import append
from tests.simulation.cluster.virtual_time import run
from tests.simulation.cluster.world import World
from tests.support.waiting import eventually
from tests.unit.storage.cluster.backups import back_up, restored
from tests.unit.storage.cluster.recoveries import (
    T,
    confirm,
    empty_etcd,
    read,
    recover,
    serve,
    snapshot,
    with_topic,
    write,
)

from logmq.errors import StartupError
from logmq.storage.cluster.formats import CHECKPOINTS, PACKS, SEGMENTS, WAL
from logmq.storage.cluster.metadata.catalog import CATALOG
from logmq.storage.cluster.metadata.identity import ForeignObjects


def test_a_slow_backup_is_consistent_while_a_broker_writes_and_collects() -> None:
    """Each round appends to all partitions atomically, and replaces objects."""

    async def scenario() -> None:
        a = await with_topic()
        target = World()
        texts = ["old"]
        for _ in range(2):
            acknowledged_count = len(texts)
            copying = asyncio.ensure_future(back_up(a.world, target, delay_s=0.5))
            while not copying.done():
                texts.append(str(len(texts)))
                await a.member.store.append([append(one, texts[-1].encode()) for one in T], atomic=True)
                await asyncio.sleep(0.3)
                await a.member.store.maintenance.checkpoint()
            assert not copying.result().problems
            b = await restored(target)
            (found,) = {tuple(await read(b, partition)) for partition in T}
            assert acknowledged_count <= len(found) < len(texts)
            assert list(found) == texts[: len(found)]
            b.crash()
        await a.member.store.maintenance.checkpoint()
        assert len(a.world.names(CHECKPOINTS, late=False)) == 1, "garbage is collected again"

    run(scenario())


def test_a_later_backup_copies_what_is_new_and_deletes_what_is_gone() -> None:
    """If it is interrupted, the earlier one stays as it was."""

    async def scenario() -> None:
        a = await with_topic()
        target = World()
        await back_up(a.world, target)
        await a.put(T[0], b"new")
        assert (await back_up(a.world, target)).copied_count == 1

        await a.member.meta.begin_drop("t")
        await a.member.meta.finish_drop("t")
        await a.member.store.maintenance.checkpoint()
        interrupted = asyncio.ensure_future(back_up(a.world, target))
        await eventually(lambda: bool(target.names(CHECKPOINTS, late=False)))
        interrupted.cancel()
        assert await read(await restored(target), T[0]) == ["old", "new"]

        await back_up(a.world, target)
        assert not target.names(WAL, late=False)
        assert len(target.names(CATALOG, late=False)) == 1

    run(scenario())


def test_two_restores_of_one_backup_share_no_epoch_and_no_ids() -> None:
    """Clients of the first may meet the second."""

    async def scenario() -> None:
        a = await with_topic()
        target = World()
        await back_up(a.world, target)
        first = await restored(target)
        topic = await first.create("new")
        producer_id = await first.member.meta.take_producer_ids(1000)
        second = await restored(target)
        assert (await second.create("new")).id > topic.id
        assert second.member.store.epochs.is_before_loss(first.member.store.epochs.current)
        assert second.member.store.epochs.loss.first_producer_id > producer_id + 1000

    run(scenario())


def test_a_backup_overwrites_nothing_else() -> None:
    """Not its own cluster, the backup of another one, a backup that was restored, or somebody's files."""

    async def scenario() -> None:
        a = await with_topic()
        of_other = World()
        await back_up((await with_topic()).world, of_other)
        in_use = World()
        await back_up(a.world, in_use)
        await recover(in_use)
        files = World()
        files.put("wal/report.txt", b"")
        for target in (a.world, of_other, in_use, files):
            before = dict(target.objects)
            with pytest.raises((StartupError, ForeignObjects), match="choose another path"):
                await back_up(a.world, target)
            assert target.objects == before

    run(scenario())


def test_a_backup_is_not_used_with_the_etcd_of_its_cluster() -> None:
    """Nor does the etcd of a restored cluster start on the original objects."""

    async def scenario() -> None:
        a = await with_topic()
        target = World()
        await back_up(a.world, target)
        a.crash()
        b = await restored(target)
        b.crash()

        target.values = a.world.values
        with pytest.raises(ForeignObjects, match="are a backup"):
            await serve(target, "c")
        with pytest.raises(StartupError, match="into an empty etcd"):
            await recover(target)
        mixed = empty_etcd(a.world)
        mixed.values = b.world.values
        with pytest.raises(ForeignObjects, match="belong to another etcd"):
            await serve(mixed, "c")

    run(scenario())


@pytest.mark.parametrize("fault", ["missing", "damaged"])
def test_a_good_backup_is_not_replaced_by_one_that_lacks_records(fault: str) -> None:
    """The records have moved to another object since the first backup, which now has their only good copy."""

    async def scenario() -> None:
        a = await with_topic()
        target = World()
        await back_up(a.world, target)
        await a.member.store.maintenance.checkpoint()
        moved = {name: data for name, data in a.world.objects.items() if name.startswith((PACKS, SEGMENTS))}
        assert moved and moved.keys().isdisjoint(target.objects)
        for name, data in moved.items():
            if fault == "missing":
                del a.world.objects[name]
            else:
                a.world.objects[name] = data.replace(b"old", b"bad")

        with pytest.raises(StartupError, match=f"is {fault} in the cluster, so the previous backup is kept"):
            await back_up(a.world, target)
        assert await read(await restored(target), T[0]) == ["old"]

        a.world.objects.update(moved)
        assert not (await back_up(a.world, target)).problems
        assert await read(await restored(target), T[0]) == ["old"]

    run(scenario())


def test_a_full_backup_repairs_its_target() -> None:
    async def scenario() -> None:
        a = await with_topic()
        target = World()
        await back_up(a.world, target)
        target.objects[target.names(WAL, late=False)[-1]] = b"cut"
        await back_up(a.world, target, full=True)
        assert await read(await restored(target), T[0]) == ["old"]

    run(scenario())


async def assert_refused(world: World, target: World, reason: str) -> None:
    before = dict(target.objects)
    with pytest.raises(StartupError, match=reason):
        await back_up(world, target)
    assert target.objects == before


@pytest.mark.parametrize("later", ["record", "user"])
@pytest.mark.parametrize("records_fork", [True, False], ids=["today", "restored by an earlier release"])
def test_a_rehearsal_does_not_replace_a_newer_backup(later: str, records_fork: bool) -> None:
    """Not even once it has more commits and changes than the original."""

    async def scenario() -> None:
        a = await with_topic()
        target = World()
        await back_up(a.world, target)
        rehearsal = await restored(target)
        await confirm(rehearsal.world)
        if not records_fork:
            del rehearsal.world.values["entries/recovery/forks"]
        if later == "record":
            await write(a, "later")
        else:
            await a.member.meta.change_entries("user", {"later": ""})
        await back_up(a.world, target)

        for number in range(3):
            await write(rehearsal, "rehearsed")
            await rehearsal.member.meta.change_entries("user", {"rehearsed": str(number)})
        await assert_refused(rehearsal.world, target, "not part of this cluster's history")
        await back_up(a.world, target)

    run(scenario())


def test_a_restored_cluster_continues_its_backup_once_it_is_confirmed() -> None:
    """Then the original no longer does. Before that, the restored one can use another target."""

    async def scenario() -> None:
        a = await with_topic()
        target = World()
        await back_up(a.world, target)
        b = await restored(target)
        await write(b, "new")
        await assert_refused(b.world, target, "may be a rehearsal")
        other = World()
        for _ in range(2):
            await back_up(b.world, other)

        await confirm(b.world)
        await back_up(b.world, target)
        await assert_refused(a.world, target, "not part of this cluster's history")
        assert await read(await restored(target), T[0]) == ["old", "new"]

    run(scenario())


def test_a_backup_continues_after_losses_of_etcd() -> None:
    async def scenario() -> None:
        broker = await with_topic()
        target = World()
        await back_up(broker.world, target)
        for identity in "12":
            await write(broker, identity)
            broker.crash()
            world = empty_etcd(broker.world, identity)
            await recover(world)
            broker = await serve(world, f"broker{identity}")
        await back_up(broker.world, target)
        assert await read(await restored(target), T[0]) == ["old", "1", "2"]

    run(scenario())


def test_an_older_copy_of_the_whole_cluster_does_not_replace_the_backup() -> None:
    """With snapshots of both etcd and the bucket, no recovery takes place."""

    async def scenario() -> None:
        a = await with_topic()
        older = snapshot(a.world)
        older.objects = dict(a.world.objects)
        await write(a, "later")
        target = World()
        await back_up(a.world, target)
        await assert_refused(older, target, "not part of this cluster's history")

    run(scenario())


def test_a_backup_with_a_damaged_catalog_is_repaired() -> None:
    async def scenario() -> None:
        a = await with_topic()
        target = World()
        await back_up(a.world, target)
        target.objects[target.names(CATALOG, late=False)[-1]] = b"cut"
        await back_up(a.world, target)
        assert await read(await restored(target), T[0]) == ["old"]

    run(scenario())
