"""Failed transactions on real threads. tests/simulation/product/test_subscriptions.py has the other rules."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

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
