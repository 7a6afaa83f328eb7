"""When a subscription with a `timeout` ends, what an outage does to it, and when a group's offsets expire."""

import asyncio
from contextlib import suppress

import pytest
from tests.simulation.product.simulation import Simulation, on_either_engine, on_one_broker

import logmq
from logmq.limits import OFFSETS_EXPIRY_INTERVAL_S


@on_one_broker
async def test_waiting_for_partitions_does_not_count_towards_the_idle_timeout(simulation: Simulation) -> None:
    """The loop gets the partition when its owner has gone. If the owner stays, the loop ends after a minute."""

    async def read_all() -> list[bytes]:
        async with simulation.client().topic("t").subscribe("g", timeout=0) as messages:
            return [message.value async for message in messages]

    topic = simulation.client().topic("t")
    await topic.send(b"one")
    async with topic.subscribe("g") as owner:
        await anext(owner)
        began_s = simulation.now_s
        assert await read_all() == []
        assert simulation.now_s - began_s == pytest.approx(60, abs=1)

        reading = asyncio.create_task(read_all())
        await asyncio.sleep(45)
        assert not reading.done()
    assert await reading == [b"one"]


async def interrupted_by_an_outage(simulation: Simulation, call=anext):
    """A topic with two partitions, a subscription that has just raised `TimedOut`, and the rest of the outage."""
    mq = simulation.client(timeout=2)
    await mq.create_topic("t", partitions=2)
    topic = mq.topic("t")
    await topic.send(b"before")
    messages = topic.subscribe("g", timeout=3)
    await anext(messages)
    await asyncio.sleep(2)

    outage = asyncio.create_task(simulation.hosts[0].kill(down_s=20))
    with pytest.raises(logmq.TimedOut):
        await call(messages)
    return topic, messages, outage


async def send_and_read(topic, messages) -> list[bytes]:
    for partition in (0, 1):
        await topic.send(b"%d" % partition, partition=partition)
    async with asyncio.timeout(10):
        return sorted([message.value async for message in messages])


@on_one_broker
async def test_a_subscription_that_is_closed_in_an_outage_leaves_its_group_afterwards(simulation: Simulation) -> None:
    topic, old, outage = await interrupted_by_an_outage(simulation)
    await old.close()
    await outage
    assert await send_and_read(topic, topic.subscribe("g", timeout=3)) == [b"0", b"1", b"before"]


@on_one_broker
async def test_a_subscription_that_has_raised_makes_way_until_it_is_read_again(simulation: Simulation) -> None:
    topic, old, outage = await interrupted_by_an_outage(simulation)
    await outage
    assert await send_and_read(topic, topic.subscribe("g", timeout=3)) == [b"0", b"1"]
    assert not (await simulation.http("GET", "/groups/g")).json["members"]

    assert await send_and_read(topic, old) == [b"0", b"1"]


@on_one_broker
async def test_a_subscription_makes_way_after_a_commit_has_timed_out(simulation: Simulation) -> None:
    topic, _old, outage = await interrupted_by_an_outage(simulation, logmq.AsyncSubscription.commit)
    await outage
    assert await send_and_read(topic, topic.subscribe("g", timeout=3)) == [b"0", b"1", b"before"]


@on_one_broker
async def test_a_subscription_can_be_read_again_while_it_makes_way(simulation: Simulation) -> None:
    topic, old, outage = await interrupted_by_an_outage(simulation)
    await outage
    await topic.subscribe("g").close()
    assert await send_and_read(topic, old) == [b"0", b"1"]


@on_one_broker(offsets_retention_ms=1_000)
async def test_the_expiry_of_offsets_is_logged_once(simulation: Simulation, caplog) -> None:
    """The line names the group, its topics, and the setting that keeps offsets."""
    topic = simulation.client().topic("t")
    await topic.send(b"one")
    async with topic.subscribe("monthly", timeout=0) as messages:
        assert [message.value async for message in messages] == [b"one"]

    await asyncio.sleep(2 * OFFSETS_EXPIRY_INTERVAL_S + 1)
    (line,) = [record for record in caplog.records if "offsets_retention_ms" in record.message]
    assert (line.levelname, line.group, line.topics) == ("WARNING", "monthly", "t")
    assert await simulation.client().groups() == []


@pytest.mark.parametrize("fails_before_consumed", [False, True])
@on_either_engine
async def test_an_outage_of_the_programs_database_skips_no_payment(simulation: Simulation, fails_before_consumed):
    """The loop catches every error. The pauses grow, and what it had finished without a transaction stays done."""
    mq = simulation.client()
    payments, confirmations = mq.topic("payments", int), mq.topic("confirmations", int)
    await payments.send_many(range(20))
    seen = []
    back_s = simulation.now_s + 60
    async for message in payments.subscribe("g", timeout=0):
        seen.append(message.value)
        if message.value == 0:
            continue
        with suppress(LookupError):
            async with mq.transaction() as transaction:
                if not fails_before_consumed:
                    transaction.consumed(message)
                if simulation.now_s < back_s:
                    raise LookupError
                transaction.consumed(message)
                transaction.send(confirmations, message.value)

    assert [message.value async for message in confirmations.read()] == list(range(1, 20))
    assert seen.count(0) == 1 and 10 < seen.count(1) < 20


@pytest.mark.parametrize("has_other_loop", [False, True])
@on_one_broker
async def test_a_transaction_that_fails_in_another_task_skips_nothing(simulation: Simulation, has_other_loop):
    """A loop whose own transaction fails leaves the other loops of its client alone."""
    mq = simulation.client()
    payments, confirmations = mq.topic("payments", int), mq.topic("confirmations", int)
    await payments.send_many(range(4))
    failures = [2]

    async def confirm(message):
        async with mq.transaction() as transaction:
            if message.value in failures:
                raise LookupError(failures.pop())
            transaction.send(confirmations, message.value)
            transaction.consumed(message)

    async def confirm_all():
        async for message in payments.subscribe("g", timeout=0):
            with suppress(LookupError):
                await (confirm(message) if has_other_loop else asyncio.create_task(confirm(message)))

    if has_other_loop:
        seen = []
        async for message in payments.subscribe("other", timeout=0):
            seen.append(message.value)
            await asyncio.create_task(confirm_all())
        assert seen == [0, 1, 2, 3]
    else:
        await confirm_all()
    assert [message.value async for message in confirmations.read()] == [0, 1, 2, 3]


async def fail_a_transaction(mq) -> None:
    with suppress(LookupError):
        async with mq.transaction():
            raise LookupError


@on_one_broker
async def test_a_transaction_outside_any_loop_repeats_nothing(simulation: Simulation) -> None:
    mq = simulation.client()
    mails = mq.topic("mails", int)
    await mails.send_many(range(3))
    is_sending = asyncio.Event()

    async def fail_meanwhile():
        await is_sending.wait()
        await fail_a_transaction(mq)

    unrelated = asyncio.create_task(fail_meanwhile())
    sent = []
    async for message in mails.subscribe("mailer", timeout=0):
        sent.append(message.value)
        is_sending.set()
        await unrelated
    assert sent == [0, 1, 2]


@on_one_broker
async def test_a_failed_transaction_concerns_the_loops_around_it(simulation: Simulation) -> None:
    mq = simulation.client()
    topic = mq.topic("t", int)
    await topic.send_many(range(2))
    outer, inner = [], []
    subscription = topic.subscribe("inner", timeout=0, auto_commit=False)

    async for message in topic.subscribe("outer", timeout=0):
        outer.append(message.value)
        if outer == [0]:
            async for other in subscription:
                inner.append(other.value)
                if inner == [0]:
                    await fail_a_transaction(mq)
        elif outer == [0, 0, 1]:
            await fail_a_transaction(mq)
    await subscription.close()
    assert (outer, inner) == ([0, 0, 1, 1], [0, 0, 1])


@on_one_broker
async def test_a_loop_over_two_subscriptions_loses_no_message_to_a_failed_transaction(simulation: Simulation) -> None:
    """As with `zip` or `heapq.merge`, the transaction may have been for the message of either subscription."""
    mq = simulation.client()
    topic = mq.topic("t", int)
    await topic.send_many(range(2))
    async with topic.subscribe("a") as first, topic.subscribe("b") as second:
        iterators = [aiter(first), aiter(second)]
        assert [(await anext(one)).value for one in iterators] == [0, 0]
        await fail_a_transaction(mq)
        assert [(await anext(one)).value for one in iterators] == [0, 0]


@pytest.mark.parametrize("has_loop", [False, True])
@on_one_broker
async def test_a_message_that_was_taken_before_a_failed_transaction_comes_again(simulation: Simulation, has_loop):
    mq = simulation.client()
    topic = mq.topic("t", int)
    await topic.send_many(range(2))
    async with topic.subscribe("g") as subscription:
        await anext(aiter(subscription) if has_loop else subscription)
        await fail_a_transaction(mq)
        assert (await anext(subscription)).value == 0


@pytest.mark.parametrize("repetition_count", [0, 3])
@on_one_broker
async def test_each_repetition_is_logged_until_the_message_is_set_aside(simulation, caplog, repetition_count):
    """The loop combines the guide's recipes for transactions and for messages that do not decode."""
    mq = simulation.client()
    payments, confirmations, rejected = mq.topic("payments", int), mq.topic("confirmations", int), mq.topic("rejected")
    await mq.topic("payments").send_many([b"0", b"bad", b"2"])
    failure_count = 0

    async for message in payments.subscribe("g", timeout=0):
        try:
            async with mq.transaction() as transaction:
                transaction.consumed(message)
                transaction.send(confirmations, message.value)
        except logmq.DecodeError as error:
            failure_count += 1
            if failure_count > repetition_count:
                async with mq.transaction() as transaction:
                    transaction.consumed(message)
                    transaction.send(rejected, error.raw, key=message.key)

    assert [message.value async for message in confirmations.read()] == [0, 2]
    assert [message.value async for message in rejected.read()] == [b"bad"]
    lines = [line for line in caplog.messages if "subscription.commit(message)" in line]
    assert len(lines) == repetition_count
    assert all("offset 1 of payments/0" in line for line in lines)


async def next_of(subscription):
    return await anext(subscription)


FETCHES = {
    "task": lambda subscription: asyncio.ensure_future(anext(subscription)),
    "wait_for": lambda subscription: asyncio.wait_for(anext(subscription), 60),
    "helper": lambda subscription: asyncio.create_task(next_of(subscription)),
}


@pytest.mark.parametrize("fetch", FETCHES)
@on_one_broker
async def test_a_message_that_another_task_has_fetched_comes_again(simulation: Simulation, fetch):
    mq = simulation.client()
    topic = mq.topic("t", int)
    await topic.send_many(range(2))
    async with topic.subscribe("g") as subscription:
        await FETCHES[fetch](subscription)
        await fail_a_transaction(mq)
        assert (await FETCHES[fetch](subscription)).value == 0


@pytest.mark.parametrize("fetch", ["task", "wait_for"])
@on_one_broker
async def test_the_opener_of_a_subscription_does_not_repeat_the_message_of_a_mailer(simulation: Simulation, fetch):
    mq = simulation.client()
    topic = mq.topic("t", int)
    await topic.send_many(range(2))
    turns = asyncio.Barrier(2)

    async def mail():
        await FETCHES[fetch](subscription)
        await turns.wait()
        await turns.wait()
        return (await FETCHES[fetch](subscription)).value

    async with topic.subscribe("g") as subscription:
        mailer = asyncio.create_task(mail())
        await turns.wait()
        await fail_a_transaction(mq)
        await turns.wait()
        assert await mailer == 1
