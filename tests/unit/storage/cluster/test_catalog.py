"""When the metadata reaches the object store, and what that costs."""

import asyncio
import gzip
import json
from itertools import count

import pytest
from tests.simulation.cluster.machine import CONFIG
from tests.simulation.cluster.virtual_time import run
from tests.simulation.cluster.world import World
from tests.support.waiting import eventually
from tests.unit.storage.cluster.brokers import brokers
from tests.unit.storage.cluster.recoveries import (
    T,
    clock,
    noted,
    serve,
    with_topic,
)

from logmq.errors import Unavailable
from logmq.model import Format
from logmq.storage.cluster.metadata.catalog import CATALOG, number_of
from logmq.storage.cluster.metadata.catalog_writer import wait_for_brokers
from logmq.storage.cluster.metadata.meta import ClusterMeta
from logmq.storage.engine import specs_of


def saved(world: World) -> dict[str, str]:
    """The newest catalog, read without LogMQ."""
    return json.loads(gzip.decompress(world.objects[max(world.names(CATALOG, late=False))]))["values"]


def test_no_record_is_acknowledged_before_its_topic_is_saved() -> None:
    """The topic's author has crashed, or is of an earlier version."""

    async def scenario() -> None:
        a = await serve(World(), "a")
        await ClusterMeta(a.link, "other", {}, CONFIG, clock()).create_topic("t", Format.PLAIN, 1, {})
        await a.member.meta.refresh()
        await a.put(T[0], b"x")
        assert "topics/t" in saved(a.world)

    run(scenario())


def test_brokers_save_the_changes_of_a_command(caplog: pytest.LogCaptureFixture) -> None:
    """The command waits for that, and warns if no broker runs."""

    async def scenario() -> None:
        a = await serve(World(), "a")
        command = ClusterMeta(a.link, "command", {}, CONFIG, clock())
        await command.change_entries("user", {"ada": ""})
        await wait_for_brokers(a.link)
        assert "entries/user/ada" in saved(a.world)
        assert "only in etcd" not in caplog.text

        a.crash()
        await command.change_entries("user", {"ada": None})
        await wait_for_brokers(a.link)
        assert "only in etcd" in caplog.text
        await serve(a.world, "b")
        assert "entries/user/ada" not in saved(a.world)

    run(scenario())


def test_a_change_during_an_outage_of_the_store_takes_effect_but_is_not_confirmed() -> None:
    """A user can still be locked out. The change is saved when the store is back."""

    async def scenario() -> None:
        a = await serve(World(), "a")
        await a.member.meta.change_entries("user", {"ada": ""})
        a.link.is_store_cut_off = True
        with pytest.raises(Unavailable, match="could not be saved"):
            await a.member.meta.change_entries("user", {"ada": None})
        assert await a.member.meta.entries("user") == {}
        a.link.is_store_cut_off = False
        await eventually(lambda: "entries/user/ada" not in saved(a.world), 0.5)

    run(scenario())


def test_a_change_costs_one_object_and_only_the_last_is_kept() -> None:
    """The number of brokers makes no difference. A catalog that somebody deletes is written again."""

    async def scenario() -> None:
        async with brokers("a", "b", "c") as running:
            world = running[0].world
            before = number_of(max(world.names(CATALOG, late=False)))
            for number in range(9):
                await running[number % 3].create(f"t{number}")
                assert f"topics/t{number}" in saved(world)
            await asyncio.sleep(5)
            (name,) = world.names(CATALOG, late=False)
            assert number_of(name) == before + 9

            values = saved(world)
            world.delete([name])
            await asyncio.sleep(5)
            assert saved(world) == values

    run(scenario())


def test_an_append_costs_no_extra_request(monkeypatch: pytest.MonkeyPatch) -> None:
    """The store gets one request for each."""

    async def scenario() -> None:
        a = await with_topic()
        await noted(a)
        requests = count()
        call_store = a.link.call_store

        def counted(*arguments, **options):
            next(requests)
            return call_store(*arguments, **options)

        monkeypatch.setattr(a.link, "call_store", counted)
        for _ in range(50):
            await a.put(T[0], b"x")
        assert next(requests) == 50

    run(scenario())


def test_a_slow_save_does_not_bring_back_a_replaced_setting() -> None:
    """Another broker raises the retention while this one is still saving a short one."""

    async def scenario() -> None:
        a = await with_topic()
        a.link.faults.store_delay_s = 0.4

        async def shorten() -> None:
            topic = await a.member.meta.alter_topic("t", {"retention.ms": 1})
            await a.member.store.configure(specs_of(topic))

        shortening = asyncio.ensure_future(shorten())
        await asyncio.sleep(0.1)
        await ClusterMeta(a.link, "other", {}, CONFIG, clock()).alter_topic("t", {"retention.ms": 10**9})
        await shortening
        assert a.member.store.partitions.find(T[0]).settings.retention_ms == 10**9

    run(scenario())
