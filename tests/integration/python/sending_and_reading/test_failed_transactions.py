"""Failed transactions on real threads. tests/simulation/product/test_subscriptions.py has the other rules."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from contextvars import Context

import pytest

import logmq


@pytest.mark.parametrize(
    ("place", "calls_consumed", "expected"),
    [
        ("loop", False, [0, 0, 1]),
        ("to_thread", False, [0, 0, 1]),
        ("pool", True, [0, 0, 1]),
        ("pool", False, [0, 1]),
    ],
)
def test_a_thread_repeats_only_the_message_that_it_names_or_inherits(logmq_own_broker, place, calls_consumed, expected):
    def fail(message):
        with suppress(LookupError), mq.transaction() as transaction:
            if calls_consumed:
                transaction.consumed(message)
            raise LookupError

    seen = []
    with logmq.Client(logmq_own_broker.address) as mq, ThreadPoolExecutor(1) as pool:
        places = {
            "loop": fail,
            "to_thread": lambda message: asyncio.run(asyncio.to_thread(fail, message)),
            "pool": lambda message: pool.submit(fail, message).result(),
        }
        topic = mq.topic("t", int)
        topic.send_many(range(2))
        for message in topic.subscribe("g", timeout=0):
            seen.append(message.value)
            if seen == [0]:
                places[place](message)
    assert seen == expected


def fail_a_transaction(mq):
    with suppress(LookupError), mq.transaction():
        raise LookupError


@pytest.mark.parametrize("helper", ["to_thread", "pool"])
def test_a_message_that_a_helper_thread_has_fetched_comes_again(logmq_own_broker, helper):
    def fetch():
        if helper == "pool":
            return pool.submit(next, subscription).result()
        return asyncio.run(asyncio.to_thread(next, subscription))

    with logmq.Client(logmq_own_broker.address) as mq, ThreadPoolExecutor(1) as pool:
        topic = mq.topic("t", int)
        topic.send_many(range(3))
        with topic.subscribe("g") as subscription:
            fetch()
            fail_a_transaction(mq)
            assert fetch().value == 0

            Context().run(fail_a_transaction, mq)  # as in an unrelated thread
            assert fetch().value == 1


@pytest.mark.parametrize("has_for_loop", [False, True])
def test_the_opener_of_a_subscription_does_not_repeat_the_message_of_a_mailer(logmq_own_broker, has_for_loop):
    turns = threading.Barrier(2, timeout=30)
    sent = []

    def mail():
        messages = iter(subscription) if has_for_loop else subscription
        sent.append(next(messages).value)
        turns.wait()
        turns.wait()
        sent.append(next(messages).value)

    with logmq.Client(logmq_own_broker.address) as mq:
        topic = mq.topic("t", int)
        topic.send_many(range(2))
        with topic.subscribe("g") as subscription:
            mailer = threading.Thread(target=mail, context=Context())
            mailer.start()
            turns.wait()
            fail_a_transaction(mq)
            turns.wait()
            mailer.join()
    assert sent == [0, 1]
