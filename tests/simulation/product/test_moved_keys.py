"""Copies, parts of histories and conditions, for keys that have moved between partitions."""

import asyncio
from datetime import timedelta

import pytest
from tests.simulation.product.foreign import send_by_crc32
from tests.simulation.product.simulation import on_either_engine, on_one_broker
from tests.simulation.product.test_key_order import KEYS, MOVING, grown, history

import logmq


@on_one_broker
async def test_an_unmarked_growth_keeps_the_order_of_a_foreign_hash(simulation):
    """Also after another growth, whose boundary has no hash."""
    keys = [f"k{number}" for number in range(30)]
    mq = simulation.client()
    host = simulation.hosts[0]
    await mq.create_topic("t", 2)
    await send_by_crc32(simulation, "t", 2, dict.fromkeys(keys, 0))
    await asyncio.sleep(1)
    await host.party.start(host.broker.topics.add_partitions("t", 4))
    await send_by_crc32(simulation, "t", 4, dict.fromkeys(keys, 1))

    for count in (5, 6):
        assert [await history(mq.topic("t", int), key) for key in keys] == [[0, 1]] * len(keys)
        await mq.alter_topic("t", count)

    _, answer = await simulation.http("POST", "/topics/t/copies", {"to": "copy"})
    assert "out of order" in answer["warning"]


@on_either_engine
async def test_a_copy_keeps_the_order_of_keys(simulation):
    await grown(simulation)
    mq = simulation.client()
    for body, expected in [
        ({"to": "same"}, [0, 1]),
        ({"to": "one", "partitions": 1}, [0, 1]),
        ({"to": "same", "append": True}, [0, 1, 2, 0, 1]),
    ]:
        status, answer = await simulation.http("POST", "/topics/t/copies", body)
        assert (status, answer.get("warning")) == (200, None)
        copy = mq.topic(body["to"], int)
        for key in KEYS:
            messages = [one async for one in copy.read(key=key)]
            assert [one.value for one in messages] == expected
            await copy.send(2, key=key, if_last=messages[-1])


@on_one_broker
async def test_a_history_continues_after_a_message_or_a_receipt(simulation):
    topic = await grown(simulation)
    await simulation.client().alter_topic("t", 4)
    for key in KEYS:
        assert await history(topic, key, after=await topic.send(2, key=key)) == []
        async for one in topic.read(key=key):
            assert await history(topic, key, after=one) == [0, 1, 2][one.value + 1 :]
            assert await history(topic, key, after=one, until=-1) == [0, 1][one.value + 1 :]

    for arguments in ({}, {"key": "another"}, {"key": one.key, "partition": 0}):
        with pytest.raises(ValueError, match="after"):
            topic.read(after=one, **arguments)
    with pytest.raises(TypeError, match="after"):
        topic.read(key=MOVING, after=3)


@on_one_broker
async def test_a_conflict_says_when_get_cannot_resolve_it(simulation):
    mq = simulation.client()
    await mq.create_topic("t", 2)
    topic = mq.topic("t", int)
    await topic.send(0, key=MOVING)
    await mq.alter_topic("t", 3)
    await topic.send(1, key=MOVING, timestamp=(await topic.get(MOVING)).timestamp - timedelta(minutes=5))

    with pytest.raises(logmq.Conflict, match=r"timestamp.*read\(key="):
        await topic.send(2, key=MOVING, if_last=await topic.get(MOVING))
    await topic.send(2, key=MOVING, if_last=[one async for one in topic.read(key=MOVING)][-1])


@on_either_engine
async def test_a_message_of_a_partition_that_is_gone_is_a_conflict(simulation):
    mq = simulation.client()
    await mq.create_topic("t", 3)
    topic = mq.topic("t", int)
    last = await topic.send(0, key="k", partition=2)
    for count in (2, 1):
        await mq.delete_topic("t")
        await mq.create_topic("t", count)
        await topic.send(1, key="k")
        with pytest.raises(logmq.Conflict):
            await topic.send(2, key="k", if_last=last)
