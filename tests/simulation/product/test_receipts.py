"""A receipt identifies its message, so a history does not continue after a message that a restore has lost."""

import asyncio
import json
import pickle

import pytest
from tests.simulation.product.log.engines import ClusterBackup, DiskBackup
from tests.simulation.product.simulation import on_a_cluster, on_either_engine, on_one_broker

import logmq

STAMPED = {"message.timestamp.type": "LogAppendTime"}


async def history(topic, key, after):
    return [message.value async for message in topic.read(key=key, after=after)]


async def backed_up(simulation):
    backup = (DiskBackup if len(simulation.hosts) == 1 else ClusterBackup)(simulation)
    await backup.make()
    return backup


async def assert_is_gone(topic, receipt):
    with pytest.raises(logmq.Conflict, match="is gone"):
        await history(topic, "alice", receipt)
    with pytest.raises(logmq.Conflict, match="is gone"):
        await anext(topic.subscribe(key="alice", after=receipt, timeout=5))


@pytest.mark.parametrize("settings", [{}, STAMPED])
@pytest.mark.parametrize("successor", ["alice", "bob"])
@on_either_engine
async def test_the_receipt_of_a_lost_message_conflicts(simulation, settings, successor):
    mq = simulation.client()
    await mq.create_topic("accounts", settings=settings)
    topic = mq.topic("accounts", int)
    kept = await topic.send(1, key="alice")
    backup = await backed_up(simulation)
    lost = await topic.send(2, key="alice")
    await asyncio.sleep(1)

    await backup.restore()
    assert await topic.send(3, key=successor) == lost

    await assert_is_gone(topic, pickle.loads(pickle.dumps(lost)))
    with pytest.raises(logmq.Conflict):
        await topic.send(4, key=successor, if_last=lost)
    assert await history(topic, successor, kept) == [3]


@on_a_cluster
async def test_an_offset_conflicts_only_if_another_key_got_it_after_a_loss(simulation):
    topic = simulation.client().topic("accounts", int)
    before = logmq.Receipt(*await topic.send(1, key="bob"))
    assert await history(topic, "alice", before) == []
    backup = await backed_up(simulation)
    lost = logmq.Receipt(*await topic.send(2, key="alice"))

    await backup.restore()
    dated = await topic.send(3, key="bob")
    own = logmq.Receipt(*await topic.send(4, key="alice"))

    for _ in range(2):  # a second loss does not hide the first
        await assert_is_gone(topic, lost)
        assert [await history(topic, "alice", one) for one in (before, dated, own)] == [[4], [4], []]
        await (await backed_up(simulation)).restore()


@pytest.mark.parametrize("settings", [{}, STAMPED])
@on_one_broker
async def test_the_receipt_of_a_repeated_send_holds(simulation, settings):
    party = simulation.party("sender")

    async def send():
        mq = simulation.client()
        await mq.create_topic("accounts", settings=settings)
        topic = mq.topic("accounts", int)
        await topic.send(1, key="alice")
        simulation.network.lose_answers(party, 2)
        receipt = await topic.send(2, key="alice")
        assert await history(topic, "alice", receipt) == []
        assert await topic.send(3, key="alice", if_last=receipt) == (0, 2)

    await party.start(send())


@on_one_broker
async def test_a_receipt_is_still_a_pair_for_tasks_topics_and_json(simulation):
    mq = simulation.client()

    @mq.task(name="echo")
    async def echo(receipt: logmq.Receipt | None) -> logmq.Receipt:
        return receipt

    receipt = await mq.topic("accounts", int).send(1, key="alice")
    assert (repr(receipt), json.dumps(receipt)) == ("Receipt(partition=0, offset=0)", "[0, 0]")
    await mq.topic("receipts", logmq.Receipt).send(receipt)
    working = asyncio.create_task(simulation.work(mq))
    assert await (await echo.enqueue(receipt)).result() == receipt
    working.cancel()
