"""Sends to topics with strays, and with fewer partitions than before."""

import asyncio

import pytest
from tests.simulation.product.foreign import send_by_crc32
from tests.simulation.product.simulation import on_both_engines, on_either_engine, on_one_broker
from tests.simulation.product.test_key_order import KEYS, history, send_all

import logmq
from logmq.broker.consuming.index.partition import PartitionIndex
from logmq.broker.consuming.key_index import KeyIndex


async def with_strays(simulation):
    """A topic that has gone over to CRC32, and the partitions in which murmur2 has left `KEYS`."""
    mq = simulation.client()
    await mq.create_topic("t", 4)
    topic = mq.topic("t", int)
    before = await send_all(topic, 0)
    await mq.topic("t").send(b"to be damaged", key="old", partition=0)
    await send_by_crc32(simulation, "t", 4, {f"other-{number}": 0 for number in range(300)})
    await asyncio.sleep(11)
    return topic, before


@on_one_broker
async def test_a_client_follows_a_stray_that_another_producer_has_moved(simulation):
    topic, before = await with_strays(simulation)
    assert await send_all(topic, 1) == before
    await send_by_crc32(simulation, "t", 4, dict.fromkeys(KEYS, 2))
    assert await send_all(topic, 3) == await send_all(simulation.client().topic("t", int), 4) != before


@pytest.mark.parametrize("is_indexed", [True, False])
@on_both_engines
async def test_the_keys_of_a_request_are_looked_up_together(simulation, monkeypatch, is_indexed):
    topic, before = await with_strays(simulation)
    calls = []

    def counted(method):
        return lambda *arguments: calls.append(method) or method(*arguments)

    monkeypatch.setattr(PartitionIndex, "_may_grow", lambda _: is_indexed)
    for name in ("_at_leader", "scanning"):
        monkeypatch.setattr(KeyIndex, name, counted(getattr(KeyIndex, name)))
    await topic.send_many(range(100), key=lambda number: f"new-{number}")
    assert 0 < len(calls) <= 2 * 4
    await topic.send_many(range(100), key=lambda number: KEYS[number] if number < len(KEYS) else f"newer-{number}")
    assert await send_all(topic, 1) == before


@on_one_broker
async def test_damage_does_not_stop_sends_to_a_topic_with_strays(simulation):
    topic, before = await with_strays(simulation)
    await simulation.hosts[0].restart()
    disk = simulation.hosts[0].disk
    disk.flip("t.log", disk.content("t.log").index(b"to be damaged"), 0)
    with pytest.raises(logmq.Damaged):
        await history(topic, "old")

    assert await topic.send_many(range(20), key=lambda number: f"new-{number}") == 20
    after = await send_all(topic, 1)
    assert all(new == old for new, old in zip(after, before, strict=True) if old != 0)  # the intact partitions


@on_either_engine
async def test_keys_are_placed_again_if_their_partition_is_gone(simulation):
    admin = simulation.client()
    await admin.create_topic("t", 6)
    topic = simulation.client().topic("t", int)
    await send_all(topic, 0)
    await admin.delete_topic("t")
    await admin.create_topic("t", 2)

    await topic.send_many(range(36), key=lambda number: KEYS[number % 12])
    for number, key in enumerate(KEYS):
        assert await history(topic, key) == [number, number + 12, number + 24]
    with pytest.raises(logmq.UnknownPartition):
        await topic.send(0, partition=5)


@on_one_broker
async def test_the_first_growth_asks_for_a_fixed_hash(simulation, caplog):
    mq = simulation.client()
    for name in ("t", "unfixed"):
        await mq.create_topic(name, 1)
        await send_by_crc32(simulation, name, 1, dict.fromkeys(KEYS, 0))
    await mq.alter_topic("t", settings={"key.hash": "crc32"})
    for name in ("t", "unfixed"):
        await mq.alter_topic(name, 4)
    assert [one.topic for one in caplog.records if "set key.hash" in one.message] == ["unfixed"]

    await send_all(mq.topic("t", int), 1)
    await send_by_crc32(simulation, "t", 4, dict.fromkeys(KEYS, 2))
    for key in KEYS:
        assert await history(mq.topic("t", int), key) == [0, 1, 2]
