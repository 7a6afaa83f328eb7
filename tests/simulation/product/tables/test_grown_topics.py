"""Keys that are in several partitions of a compacted topic."""

import asyncio
from datetime import UTC, datetime, timedelta

import pytest
from tests.simulation.parties import current_party
from tests.simulation.product.simulation import Simulation, on_a_cluster, on_both_engines, on_one_broker
from tests.simulation.product.tables.topics import BROKER, create, names, put, stored, until_stored

from logmq.broker.moved_keys import survey, verdicts
from logmq.storage.cluster.metadata import meta as cluster_meta
from logmq.wire.partitioner import crc32_partition_of, partition_of


def moving(before: int, after: int) -> list[str]:
    return [key for key in names(100) if partition_of(key.encode(), before) != partition_of(key.encode(), after)]


async def values_of(topic, keys: list[str]) -> dict[str, int]:
    """What `get` finds."""
    return {key: message.value for key in keys if (message := await topic.get(key)) is not None}


@on_both_engines(**BROKER)
async def test_keys_that_are_deleted_after_growth_stay_deleted(simulation: Simulation) -> None:
    """Also once their tombstones are gone. An overwritten key keeps the value in its old partition too."""
    mq = simulation.client()
    topic = await create(mq, 2)
    await put(topic, names(100), 1)
    await until_stored(topic, 100)
    await asyncio.sleep(1)
    await mq.alter_topic("prices", 3)
    await put(topic, names(50), None)
    await put(topic, names(50, 75), 2)
    expected = dict.fromkeys(names(50, 75), 2) | dict.fromkeys(names(75, 100), 1)

    left_behind = [(key, 1) for key in moving(2, 3) if expected.get(key) == 2]
    await until_stored(topic, 50 + len(left_behind))
    assert sorted(await stored(topic)) == sorted([*expected.items(), *left_behind])
    assert await values_of(topic, names(100)) == expected
    assert (await simulation.http("GET", f"/topics/prices/keys/{moving(2, 3)[0]}")).status == 404
    async with topic.table() as table:
        assert table == expected


@on_one_broker(**BROKER)
async def test_keys_of_librdkafka_are_followed_through_two_growths(
    simulation: Simulation, monkeypatch: pytest.MonkeyPatch
) -> None:
    """There are more of them than a survey holds at once."""
    monkeypatch.setattr(survey, "MOVED_KEYS_MAX", 5)
    mq = simulation.client()
    topic = await create(mq, 2, **{"min.compaction.lag.ms": "5s"})
    for count, value in [(2, 1), (3, 2), (5, None)]:
        await asyncio.sleep(0.01)
        await mq.alter_topic("prices", count)
        for key in names(40):
            await topic.send(value, key=key, partition=crc32_partition_of(key.encode(), count))
    await until_stored(topic, 0)


@pytest.mark.slow
@on_one_broker(**BROKER)
async def test_a_tombstone_is_kept_for_its_time_after_the_old_value_has_gone(
    simulation: Simulation, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A reader that has seen the value still finds it, however long a queue has held that value back."""
    monkeypatch.setattr(verdicts, "_EVIDENCE_COUNT", 1)
    mq = simulation.client()
    topic = await create(mq, 1, **{"delete.retention.ms": "8s"})
    key = moving(1, 2)[0]
    await topic.send(1, key=key)
    await asyncio.sleep(0.01)
    await mq.alter_topic("prices", 2)
    store = simulation.hosts[0].broker.store
    store.hold_back(lambda partition: 0 if partition.index == 0 else None)
    await topic.send(None, key=key)
    await asyncio.sleep(20)
    assert len(await stored(topic)) == 2

    store.hold_back(lambda _: None)
    await until_stored(topic, 1)
    await simulation.hosts[0].kill()
    await asyncio.sleep(6)
    assert await stored(topic) == [(key, None)]
    await until_stored(topic, 0)


@on_one_broker(**BROKER)
async def test_values_in_partitions_of_the_producers_choice_are_all_kept(simulation: Simulation) -> None:
    """A tombstone that hides one of them stays, and the others go."""
    mq = simulation.client()
    topic = await create(mq, 2)
    for partition in range(2):
        await put(topic, names(20), partition, partition=partition)
    await asyncio.sleep(0.01)
    await mq.alter_topic("prices", 3)
    await put(topic, names(10), 2, partition=2)
    await put(topic, [*names(10, 20), "nowhere else"], None, partition=2)

    await until_stored(topic, 60)
    await asyncio.sleep(10)
    assert len(await stored(topic)) == 60
    assert await values_of(topic, names(20)) == dict.fromkeys(names(10), 2)


@on_one_broker(**BROKER)
async def test_a_value_that_is_written_to_the_old_partition_long_after_growth_is_kept(simulation: Simulation) -> None:
    """No producer that hashes keys would have put it there."""
    mq = simulation.client()
    topic = await create(mq, 1)
    await asyncio.sleep(0.01)
    await mq.alter_topic("prices", 2)
    simulation.skip(3600)
    await put(topic, moving(1, 2), 0, partition=0)
    await asyncio.sleep(0.01)
    await put(topic, moving(1, 2), None)
    await asyncio.sleep(15)
    assert len(await stored(topic)) == 2 * len(moving(1, 2))


@on_one_broker(**BROKER)
async def test_a_few_keys_that_fit_a_hash_by_chance_keep_their_values(simulation: Simulation) -> None:
    """A program may keep its state for each partition under one key."""
    mq = simulation.client()
    topic = await create(mq, 1)
    key = moving(1, 2)[0]
    await topic.send(1, key=key)
    await asyncio.sleep(0.01)
    await mq.alter_topic("prices", 2)
    await topic.send(None, key=key, partition=1)
    await asyncio.sleep(15)
    assert [(one.partition, one.value) async for one in topic.read()] == [(0, 1), (1, None)]


@on_one_broker(**BROKER)
async def test_a_backdated_value_in_the_new_partition_is_not_removed(simulation: Simulation) -> None:
    """The latest timestamp wins in `get` and in a table, but that may not be the latest write."""
    mq = simulation.client()
    topic = await create(mq, 1)
    key = moving(1, 2)[0]
    await topic.send(1, key=key)
    await asyncio.sleep(0.01)
    await mq.alter_topic("prices", 2)
    await topic.send(2, key=key, timestamp=datetime.fromtimestamp(current_party().now_ms() / 1000, UTC) - timedelta(1))
    await asyncio.sleep(15)

    assert await stored(topic) == [(key, 1), (key, 2)]
    async with topic.table() as table:
        assert table == await values_of(topic, [key]) == {key: 1}


@on_a_cluster(**BROKER)
async def test_a_topic_that_has_no_record_of_its_growth_keeps_values_and_tombstones(
    simulation: Simulation, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Earlier releases could give added partitions the very next log ids."""
    monkeypatch.setattr(cluster_meta, "_skip_log_ids", lambda *_: None)
    mq = simulation.client()
    topic = await create(mq, 2)
    await put(topic, names(100), 1)
    await mq.alter_topic("prices", 3)
    await asyncio.sleep(1)
    assert simulation.hosts[0].broker.topics.get("prices").growths() == []
    await put(topic, names(100), None)

    await until_stored(topic, 2 * len(moving(2, 3)))
    await asyncio.sleep(35)  # a cluster compacts every 15 s
    assert await values_of(topic, names(100)) == {}


@on_one_broker
async def test_old_records_do_not_change_the_hash_of_a_grown_topic(simulation: Simulation) -> None:
    """With today's number of partitions, the only key lies where the other hash would put it."""
    mq = simulation.client()
    topic = await create(mq, 1)
    key = next(key for key in moving(1, 2) if crc32_partition_of(key.encode(), 2) == 0)
    await topic.send(1, key=key)
    await asyncio.sleep(0.01)
    await mq.alter_topic("prices", 2)
    assert (await topic.send(2, key=key)).partition == 1


@on_one_broker(**BROKER)
async def test_a_topic_that_has_not_grown_is_not_surveyed(
    simulation: Simulation, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delattr(survey.Survey, "moved_keys")
    topic = await create(simulation.client(), 3)
    await put(topic, names(100), 1)
    await put(topic, names(50), None)
    await until_stored(topic, 50)


@on_one_broker(**BROKER)
async def test_compaction_comes_to_rest(simulation: Simulation, caplog: pytest.LogCaptureFixture) -> None:
    """Neither tombstones that stay nor values that have gone make it due again."""
    mq = simulation.client()
    topic = await create(mq, 2)
    await put(topic, names(20), 1, partition=0)
    await asyncio.sleep(0.01)
    await put(topic, names(20), None, partition=1)
    await asyncio.sleep(15)

    caplog.clear()
    with caplog.at_level("INFO", "logmq"):
        await asyncio.sleep(10)
    assert "compacted" not in caplog.messages
    assert await values_of(topic, names(20)) == {}
