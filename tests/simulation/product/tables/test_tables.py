"""What a table promises while its topic is compacted, its broker fails, or its topic is replaced."""

import asyncio

import pytest
from tests.simulation.product.simulation import Simulation, on_a_cluster, on_both_engines, on_one_broker
from tests.simulation.product.tables.topics import BROKER, after_first_fetch, create, names, put, until_stored

import logmq
from logmq.wire.partitioner import partition_of


async def open_elsewhere(simulation: Simulation) -> tuple[object, logmq.AsyncTable[int]]:
    """A table in a process of its own, which can be frozen or cut off."""
    party = simulation.party("reader")
    return party, await party.start(simulation.client().topic("prices", int).table().__aenter__())


@on_both_engines(**BROKER)
async def test_keys_that_are_rewritten_and_compacted_during_the_load_are_there(
    simulation: Simulation, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A read that stops at the end from its beginning would miss them."""
    topic = await create(simulation.client())
    await put(topic, names(4000), 1)

    async def rewrite() -> None:
        await put(topic, names(3000, 3500), 2)
        await until_stored(topic, 4000)

    after_first_fetch(monkeypatch, rewrite)
    async with topic.table() as table:
        assert table.copy() == dict.fromkeys(names(4000), 1) | dict.fromkeys(names(3000, 3500), 2)


@on_both_engines(**BROKER)
async def test_a_key_whose_tombstone_comes_and_goes_during_the_load_is_not_there(
    simulation: Simulation, monkeypatch: pytest.MonkeyPatch
) -> None:
    topic = await create(simulation.client())
    await put(topic, names(300), 1)

    async def delete() -> None:
        await put(topic, names(90, 110), None)
        await until_stored(topic, 280)

    after_first_fetch(monkeypatch, delete)
    async with topic.table() as table:
        assert set(table) == {*names(90), *names(110, 300)}


@on_one_broker(**BROKER)
async def test_keys_that_move_to_an_added_partition_during_the_load_are_there(
    simulation: Simulation, monkeypatch: pytest.MonkeyPatch
) -> None:
    mq = simulation.client()
    topic = await create(mq)
    await put(topic, names(300), 1)

    async def grow() -> None:
        await mq.alter_topic("prices", 2)
        await put(topic, names(300), 2)
        await until_stored(topic, 300 + sum(partition_of(key.encode(), 2) for key in names(300)))  # with the old values

    after_first_fetch(monkeypatch, grow)
    async with topic.table() as table:
        assert table == dict.fromkeys(names(300), 2)


@on_both_engines(**BROKER)
async def test_a_table_that_has_fallen_behind_the_tombstones_loads_again(simulation: Simulation) -> None:
    """It tells of the keys that differ, and of no others."""
    topic = await create(simulation.client())
    await put(topic, names(10), 1)
    reader, table = await open_elsewhere(simulation)
    changes = table.changes(timeout=3)

    reader.freeze()
    await asyncio.sleep(1)  # the fetch that was under way ends empty
    await put(topic, names(3), None)
    await put(topic, ["key-3", "new"], 2)
    await until_stored(topic, 8)
    reader.thaw()

    assert sorted([key async for key in changes]) == [*names(4), "new"]
    assert table == dict.fromkeys(names(4, 10), 1) | {"key-3": 2, "new": 2}


@on_one_broker
async def test_a_table_is_stale_during_an_outage_and_follows_after_it(simulation: Simulation) -> None:
    mq = simulation.client()
    topic = await create(mq)
    receipt = await topic.send(1, key="tea")
    async with topic.table() as table:
        for _ in range(40):
            await asyncio.sleep(0.25)
            assert table.staleness < 3

        outage = asyncio.create_task(simulation.hosts[0].kill(down_s=120))
        await asyncio.sleep(5.1)
        assert table.is_stale
        assert table["tea"] == 1
        began_s = simulation.now_s
        with pytest.raises(logmq.TimedOut, match="within 70 s"):
            await table.wait_for(receipt, timeout=70)
        assert simulation.now_s - began_s == pytest.approx(70)
        await outage

        await table.wait_for(await topic.send(2, key="tea"))
        assert table["tea"] == 2
        await asyncio.sleep(1)
        assert not table.is_stale


@on_one_broker
async def test_a_silent_broker_makes_a_table_stale(simulation: Simulation) -> None:
    """Its connections stay open, and no request fails."""
    topic = await create(simulation.client())
    async with topic.table() as table:
        simulation.hosts[0].party.freeze()
        await asyncio.sleep(5.1)
        assert table.is_stale
        await asyncio.sleep(100)
        assert table.staleness == pytest.approx(106, abs=2)

        simulation.hosts[0].party.thaw()
        await asyncio.sleep(2)
        assert not table.is_stale


@on_a_cluster
async def test_a_table_follows_its_partitions_to_new_leaders(simulation: Simulation) -> None:
    topic = await create(simulation.client(), 6)
    async with topic.table() as table:
        for value, host in enumerate(simulation.hosts):
            await host.kill()
            await put(topic, names(30), value)
            await table.catch_up()
            assert table == dict.fromkeys(names(30), value)


@on_both_engines
async def test_a_table_follows_a_topic_that_is_created_again(simulation: Simulation) -> None:
    """A receipt of the new topic is not mistaken for one of the old, whose offsets were higher."""
    mq = simulation.client()
    topic = await create(mq)
    await put(topic, names(5), 1)
    async with topic.table() as table:
        await mq.delete_topic("prices")
        await create(mq)
        await table.wait_for(await topic.send(2, key="new"))
        assert table == {"new": 2}

        await mq.delete_topic("prices")
        await asyncio.sleep(6)
        assert table.is_stale
        assert table == {"new": 2}
        await create(mq, 2)
        await table.catch_up()
        assert table == {}


@on_both_engines
async def test_emptying_a_topic_empties_its_table(simulation: Simulation) -> None:
    topic = await create(simulation.client(), 2, **{"max.compaction.lag.ms": "1d"})
    await put(topic, names(5), 1)
    async with topic.table() as table:
        changes = table.changes(timeout=2)
        assert (await simulation.http("DELETE", "/topics/prices/records")).status == 204
        assert sorted([key async for key in changes]) == names(5)
        await table.wait_for(await topic.send(2, key="new"))
        assert table == {"new": 2}


@on_one_broker
async def test_a_table_follows_added_partitions(simulation: Simulation) -> None:
    mq = simulation.client()
    topic = await create(mq)
    await put(topic, names(20), 1)
    async with topic.table() as table:
        await mq.alter_topic("prices", 4)
        await put(topic, names(10), None)
        await put(topic, names(10, 20), 2)
        await asyncio.sleep(2.1)
        assert table == dict.fromkeys(names(10, 20), 2)


@on_one_broker
async def test_a_slow_loop_gets_each_changed_key_once(simulation: Simulation) -> None:
    """A wait for the next key can be cancelled, and the loop ends with the table."""
    topic = await create(simulation.client())
    async with topic.table() as table:
        changes = table.changes()
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(anext(changes), 1)
        for value in range(5):
            await put(topic, ["tea", "coffee"], value)
        await topic.send(None, key="unknown")
        await table.catch_up()
    assert [key async for key in changes] == ["tea", "coffee"]
