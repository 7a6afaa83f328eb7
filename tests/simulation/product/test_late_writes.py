"""A write that lingers in its producer arrives in the former partition, with a time before that of the newest one."""

import asyncio
import pickle
from datetime import timedelta

import pytest
from tests.simulation.product.simulation import on_either_engine, on_one_broker
from tests.simulation.product.tables.topics import BROKER, create, until_stored
from tests.simulation.product.test_boundaries import OLD_HOME, created, last_of, open_transaction
from tests.simulation.product.test_key_order import MOVING, history

import logmq
from logmq.api.reading import history_feed


async def grown(simulation):
    """Returns the topic, the receipt of its newest message, and a function that makes a late write."""
    mq, topic = await created(simulation)
    await topic.send(0, key=MOVING)
    first = await last_of(topic)
    await mq.alter_topic("t", 3)
    await asyncio.sleep(1)

    async def write_late():
        await topic.send(-1, key=MOVING, partition=OLD_HOME, timestamp=first.timestamp + timedelta(milliseconds=1))

    return topic, await topic.send(1, key=MOVING, if_last=first), write_late


@on_either_engine
async def test_each_reader_that_has_missed_it_gets_a_conflict_until_it_reads_again(simulation):
    topic, receipt, write_late = await grown(simulation)
    for _ in range(2):
        message = await last_of(topic)
        await write_late()
        fresh = pickle.loads(pickle.dumps(await last_of(topic)))
        assert fresh == message

        for outdated in (message, receipt):
            with pytest.raises(logmq.Conflict, match="may have arrived after"):
                await history(topic, MOVING, after=outdated)
            with pytest.raises(logmq.Conflict, match="may have arrived after"):
                await anext(topic.subscribe(key=MOVING, after=outdated, timeout=0))
            with pytest.raises(logmq.Conflict, match="may have arrived after"):
                await topic.send(9, key=MOVING, if_last=outdated)

        receipt = await topic.send(2, key=MOVING, if_last=fresh)
        assert await history(topic, MOVING, after=receipt) == []
        receipt = await topic.send(3, key=MOVING, if_last=receipt)
    assert await history(topic, MOVING) == [0, -1, -1, 1, 2, 3, 2, 3]


@on_one_broker
async def test_no_way_of_reading_the_last_message_is_blocked(simulation):
    topic, receipt, write_late = await grown(simulation)
    await write_late()
    for timeout in (0, 5):
        await topic.send(2, key=MOVING, if_last=await topic.get(MOVING, timeout=timeout))
    for options in ({"start": -1}, {"partition": receipt.partition}, {"start": -99}):
        await topic.send(2, key=MOVING, if_last=[one async for one in topic.read(key=MOVING, **options)][-1])
    await topic.send(2, key=MOVING, if_last=[one async for one in topic.subscribe(key=MOVING, timeout=0)][-1])


@on_either_engine
async def test_a_receipt_conflicts_only_with_later_writes_if_its_condition_had_no_history(simulation):
    topic, _, write_late = await grown(simulation)
    await write_late()
    deleted = await topic.send(None, key=MOVING, if_last=await topic.get(MOVING))
    assert await history(topic, MOVING, after=deleted) == []
    receipt = await topic.send(2, key=MOVING, if_last=None)
    receipt = await topic.send(3, key=MOVING, if_last=receipt)

    await write_late()
    with pytest.raises(logmq.Conflict, match="may have arrived after"):
        await topic.send(4, key=MOVING, if_last=receipt)


@on_one_broker
async def test_a_follower_that_cannot_say_what_it_has_seen_is_not_blocked(simulation):
    topic, _, write_late = await grown(simulation)
    await write_late()
    newest = await topic.get(MOVING)
    await topic.send(2, key=MOVING, if_last=newest)
    assert [one.value async for one in topic.subscribe(key=MOVING, after=newest, timeout=0)] == [2]


@on_one_broker
async def test_it_is_noticed_if_it_arrives_between_two_pages(simulation, monkeypatch):
    monkeypatch.setattr(history_feed, "HTTP_READ_COUNT_MAX", 2)
    topic, _, write_late = await grown(simulation)
    await topic.send_many(range(2, 9), key=MOVING)
    async for last in topic.read(key=MOVING):
        if last.value == 1:
            await write_late()
    with pytest.raises(logmq.Conflict):
        await topic.send(9, key=MOVING, if_last=last)
    await topic.send(9, key=MOVING, if_last=await last_of(topic))


@on_one_broker(**BROKER)
async def test_a_history_continues_after_the_receipt_of_another_key(simulation):
    """Also once compaction has removed that message, but not in a topic that was created again."""
    mq = simulation.client()
    topic = await create(mq)
    await topic.send(0, key="early")
    receipts = [await topic.send(1, key="other", if_last=None), await topic.send(2, key="other")]
    await topic.send(3, key="late")
    for _ in range(2):
        for receipt in receipts:
            assert [await history(topic, key, after=receipt) for key in ("early", "late")] == [[], [3]]
        await topic.send(4, key="other")
        await until_stored(topic, 3)

    await mq.delete_topic("prices")
    await mq.topic("prices", int).send_many([5, 6], key="other")
    for receipt in receipts:
        with pytest.raises(logmq.Conflict, match="is gone"):
            await history(topic, "late", after=receipt)


@on_one_broker
async def test_the_receipt_of_another_key_may_be_behind_an_open_transaction(simulation):
    _, topic = await created(simulation)
    await open_transaction(simulation)
    assert await history(topic, "k", after=await topic.send(0, key=MOVING)) == []


@on_one_broker
async def test_a_late_write_does_not_stop_a_follower_after_an_unconditional_receipt(simulation):
    topic, _, write_late = await grown(simulation)
    receipt = await topic.send(2, key=MOVING)
    await write_late()
    await topic.send(3, key=MOVING)
    assert [one.value async for one in topic.subscribe(key=MOVING, after=receipt, timeout=5)] == [3]
