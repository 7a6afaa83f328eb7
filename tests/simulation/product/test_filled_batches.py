"""`batches(size, wait=...)` waits for a list to fill, and loses or repeats nothing while it does."""

import asyncio

import pytest
from tests.simulation.product.simulation import Simulation, on_one_broker

import logmq


async def send_slowly(topic: logmq.AsyncTopic[int], count: int, partition_count: int = 1) -> None:
    for number in range(count):
        await topic.send(number, partition=number % partition_count)
        await asyncio.sleep(0.1)


async def new_topic(simulation: Simulation, partition_count: int) -> logmq.AsyncTopic[int]:
    mq = simulation.client()
    await mq.create_topic("t", partition_count)
    return mq.topic("t", int)


@pytest.mark.parametrize("group", [None, "g"])
@on_one_broker
async def test_live_messages_fill_the_lists_of_each_partition(simulation: Simulation, group: str | None) -> None:
    """The last lists are not full when the subscription has been idle for long enough to end."""
    topic = await new_topic(simulation, 2)
    sending = asyncio.create_task(send_slowly(topic, 50, 2))
    batches = [batch async for batch in topic.subscribe(group, timeout=1).batches(10, wait=600)]
    await sending
    assert list(map(len, batches)) == [10, 10, 10, 10, 5, 5]
    assert [one.value for batch in batches for one in batch if one.partition == 1] == list(range(1, 50, 2))


@on_one_broker
async def test_the_wait_counts_from_the_first_message_of_each_partition(simulation: Simulation) -> None:
    topic = await new_topic(simulation, 3)
    async with topic.subscribe() as subscription:
        batches = subscription.batches(500, wait=4)
        sending = asyncio.create_task(send_slowly(topic, 9, 3))
        began_s = simulation.now_s
        sizes = [len(await anext(batches)) for _ in range(3)]
    await sending
    assert (sizes, simulation.now_s - began_s) == ([3, 3, 3], pytest.approx(4.2, abs=0.2))


@on_one_broker
async def test_the_rest_of_a_backlog_waits_for_live_messages(simulation: Simulation) -> None:
    topic = await new_topic(simulation, 1)
    await topic.send_many(range(13))
    sending = asyncio.create_task(send_slowly(topic, 7))
    assert [len(batch) async for batch in topic.subscribe(timeout=1).batches(10, wait=5)] == [10, 10]
    await sending
    assert [len(batch) async for batch in topic.read().batches(15, wait=600)] == [15, 5]


@on_one_broker(consumer_heartbeat_interval_ms=500)
async def test_a_rebalance_does_not_wait_for_a_list_and_repeats_none_of_it(simulation: Simulation) -> None:
    async def member() -> list[int]:
        subscription = simulation.client().topic("t", int).subscribe("g", timeout=10)
        return [one.value async for batch in subscription.batches(25, wait=600) for one in batch]

    topic = await new_topic(simulation, 2)
    first = asyncio.create_task(member())
    sending = asyncio.create_task(send_slowly(topic, 80, 2))
    await asyncio.sleep(2)
    second = await member()
    await sending
    assert sorted([await first, second]) == [list(range(0, 80, 2)), list(range(1, 80, 2))]
    assert await simulation.client().lag("g", "t") == 0


@on_one_broker
async def test_closing_commits_nothing_of_a_list_that_was_filling(simulation: Simulation) -> None:
    topic = await new_topic(simulation, 1)
    await topic.send_many(range(13))
    subscription = topic.subscribe("g")
    asyncio.get_running_loop().call_later(5, lambda: closing.append(asyncio.ensure_future(subscription.close())))
    closing: list[asyncio.Future[None]] = []
    assert [len(batch) async for batch in subscription.batches(10, wait=600)] == [10]
    await asyncio.gather(*closing)
    assert await simulation.client().lag("g", "t") == 3
