"""Each form of `start`, `until` and `partition` together with `key`."""

import asyncio
from datetime import timedelta
from itertools import product

import pytest
from tests.simulation.product.simulation import on_one_broker

import logmq
from logmq.wire.partitioner import partition_of

KEY = next(key for key in map(str, range(99)) if [partition_of(key.encode(), count) for count in (2, 3)] == [1, 0])
"""It moves to an earlier partition when a third one is added."""


async def values(topic, key=KEY, **arguments):
    return [message.value async for message in topic.read(key=key, **arguments)]


async def send(topic, numbers):
    """One a minute, each followed by another key's messages in its partition."""
    for number in numbers:
        receipt = await topic.send(number, key=KEY)
        for _ in range(3):
            await topic.send(-1, key="other", partition=receipt.partition)
        await asyncio.sleep(60)


async def created(simulation, partitions):
    mq = simulation.client()
    await mq.create_topic("t", partitions=partitions)
    return mq.topic("t", int)


@pytest.mark.parametrize(("count", "partition"), [(1, None), (2, None), (2, 1)])
@on_one_broker
async def test_positions_slice_the_history(simulation, count, partition):
    topic = await created(simulation, count)
    await send(topic, range(4))
    history = [message async for message in topic.read(key=KEY)]
    home = history[0].partition

    def forms(number):
        message = history[number]
        age = timedelta(minutes=4.5 - number)
        near = [message.offset, message.offset - 1, {home: message.offset}, number - 4, message.timestamp, age]
        ends = [(0, "earliest"), (0, 0), (0, -99), (4, "latest"), (4, {home: "latest"})]
        return [(number, form) for form in near] + ends

    for (first, start), (last, until) in product(forms(1), forms(3)):
        found = await values(topic, start=start, until=until, partition=partition)
        assert found == list(range(first, last)), (start, until)
    for _, start in forms(1):
        assert await values(topic, "missing", start=start, partition=partition) == []


@on_one_broker
async def test_positions_outside_the_topic(simulation):
    topic = await created(simulation, 2)
    await send(topic, [0])
    assert (await values(topic, until=99), await values(topic, partition=0)) == ([0], [])
    with pytest.raises(logmq.OffsetOutOfRange):
        await values(topic, start=99)
    for arguments in ({"partition": 2}, {"partition": 2, "start": -1}, {"start": {2: 0}}):
        with pytest.raises(logmq.UnknownPartition):
            await values(topic, **arguments)


@on_one_broker
async def test_a_key_that_has_moved_keeps_its_order(simulation):
    topic = await created(simulation, 2)
    await send(topic, [0, 1])
    mq = simulation.client()
    await mq.alter_topic("t", partitions=3)
    await send(mq.topic("t", int), [2, 3])

    for start in (-3, timedelta(minutes=3.5), {1: 1}):
        assert await values(topic, start=start) == [1, 2, 3]
        assert await values(topic, start=start, until=-1) == [1, 2]
    assert await values(topic, start=-1, partition=1) == [1]
    with pytest.raises(ValueError, match="add partition="):
        await values(topic, start=1)


@on_one_broker
async def test_a_long_history_ends_where_it_did_at_the_call(simulation):
    topic = simulation.client().topic("t")
    await topic.send_many([bytes(600_000)] * 3, key=KEY)
    count = 0
    async for _ in topic.read(key=KEY):
        count += 1
        await topic.send(b"later", key=KEY)
    assert count == 3
