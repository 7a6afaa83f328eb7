"""G13: the brokers of two etcds never write to one object store."""

import asyncio

import pytest
from tests.contract.stores import append
from tests.simulation.cluster.virtual_time import run
from tests.simulation.cluster.world import LinkObjects
from tests.unit.storage.cluster.brokers import Broker
from tests.unit.storage.cluster.recoveries import (
    T,
    empty_etcd,
    read,
    recover,
    serve,
    snapshot,
    with_topic,
    write,
)

from logmq.errors import StartupError, Unavailable
from logmq.storage.cluster.formats import BROKERS
from logmq.storage.cluster.log.head_notes import is_outdated
from logmq.storage.cluster.metadata.identity import ForeignObjects
from logmq.storage.engine import Appended


def test_an_idle_cluster_is_not_recovered_into_another_etcd() -> None:
    """Neither by the command nor by a broker that starts on a copy of etcd, and the cluster goes on undisturbed."""

    async def scenario() -> None:
        a = await with_topic()
        mistyped = empty_etcd(a.world)
        with pytest.raises(StartupError, match="are using these objects"):
            await recover(mistyped)
        assert not mistyped.values
        with pytest.raises(StartupError, match="are using these objects"):
            await serve(snapshot(a.world, "2"), "b")
        with pytest.raises(StartupError, match="stop all of them"):
            await recover(a.world)
        await write(a, "new")

    run(scenario())


def test_a_broker_that_misses_the_question_acknowledges_only_what_is_recovered(monkeypatch: pytest.MonkeyPatch) -> None:
    """It writes throughout the recovery, with an etcd that works."""

    async def nothing(*_: object) -> None:
        pass

    monkeypatch.setattr("logmq.storage.cluster.metadata.fencing.check_unused", nothing)
    monkeypatch.setattr("logmq.storage.cluster.metadata.catalog_writer.CatalogWriter.run", nothing)

    async def scenario() -> None:
        a = await with_topic()
        world = empty_etcd(a.world)
        recovering = asyncio.ensure_future(recover(world))
        acknowledged = []
        for number in range(50):
            (result,) = await a.member.store.append([append(T[0], b"%d" % number)])
            if isinstance(result, Appended):
                acknowledged.append(str(number))
            await asyncio.sleep(0.3)
        await recovering
        assert acknowledged
        assert set(acknowledged) < set(await read(await serve(world, "b"), T[0]))
        assert a.failures

    run(scenario())


def test_a_frozen_broker_and_its_etcd_stay_out() -> None:
    """Its lease is still valid there. The old etcd is refused even while the new one has no brokers."""

    async def scenario() -> None:
        a = await with_topic()
        a.link.freeze()
        call = a.member.store.append([append(T[0], b"late")])
        await recover(empty_etcd(a.world))
        a.link.thaw()
        assert isinstance((await call)[0], Unavailable)
        with pytest.raises(Unavailable):
            await a.create("late")
        a.crash()
        with pytest.raises(ForeignObjects, match="belong to another etcd"):
            await serve(a.world, "b")

        await recover(a.world)
        b = await serve(a.world, "b")
        assert [topic.name for topic in await b.member.meta.topics()] == ["t"]
        assert await read(b, T[0]) == ["old"]

    run(scenario())


@pytest.mark.parametrize("delay_s", [0, 3, 6.3, 7])
def test_only_one_of_two_simultaneous_recoveries_can_be_used(delay_s: float) -> None:
    """No broker starts on the other etcd."""

    async def scenario() -> None:
        a = await with_topic()
        a.crash()
        worlds = [empty_etcd(a.world, identity) for identity in "12"]
        first = asyncio.ensure_future(recover(worlds[0]))
        await asyncio.sleep(delay_s)
        await asyncio.gather(first, recover(worlds[1]), return_exceptions=True)
        started = await asyncio.gather(*(serve(one, one.identity) for one in worlds), return_exceptions=True)
        assert {type(one) for one in started} == {Broker, ForeignObjects}

    run(scenario())


@pytest.mark.parametrize("change", ["records", "settings"])
def test_a_broker_stops_when_etcd_goes_back_under_it(change: str) -> None:
    """It never applies the outdated retention, and the next start knows that etcd is outdated."""

    async def scenario() -> None:
        a = await with_topic()
        await a.member.meta.alter_topic("t", {"retention.ms": 1})
        older = dict(a.world.values)
        if change == "records":
            await write(a, "new")
        else:
            await a.member.meta.alter_topic("t", {})
        a.world.values = older
        await asyncio.sleep(1)
        await a.member.store.maintain()
        assert a.failures
        assert a.member.store.bounds(T[0]).log_start_offset == 0
        await a.member.close()
        assert await is_outdated(a.link, LinkObjects(a.link))

    run(scenario())


def test_no_heads_are_replaced_under_a_broker_that_joins_during_a_recovery() -> None:
    """etcd was not outdated, so the broker could start. It then misses both the question and the claim."""

    async def scenario() -> None:
        a = await with_topic()
        a.crash()
        recovering = asyncio.ensure_future(recover(a.world))
        await asyncio.sleep(1)
        b = await serve(a.world, "b")
        b.link.freeze()
        with pytest.raises(StartupError, match="stop all of them"):
            await recovering
        b.link.thaw()
        await write(b, "new")

    run(scenario())


def test_a_recovery_waits_for_the_leases_of_killed_brokers(caplog: pytest.LogCaptureFixture) -> None:
    """It says so, and does not know their `cluster_lease_ms`."""

    async def scenario() -> None:
        a = await with_topic()
        a.crash()
        await a.link.announce(BROKERS + "killed", b"", 60)
        assert (await recover(a.world)).topic_count == 1
        assert "for their leases to end" in caplog.text

    run(scenario())
