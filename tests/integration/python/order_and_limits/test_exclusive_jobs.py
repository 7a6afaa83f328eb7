"""What a client sends for exclusive jobs: the header for `max_per_key`, and the same partition for the same key."""

import asyncio
from collections import defaultdict

import pytest
import sqlalchemy as sa
from pydantic import BaseModel
from tests.integration.outbox.shop import new_shop, relay_batch

import logmq
from logmq.limits import JOBS_PER_KEY_MAX
from logmq.records.job_headers import EXCLUSIVE, MAX_PER_KEY

TOPIC = "tasks.queue.default"


@pytest.fixture
def broker(logmq_own_broker):
    return logmq_own_broker


@pytest.fixture
def shop(broker, tmp_path):
    engine = sa.create_engine(f"sqlite:///{tmp_path}/app.db")
    yield new_shop(broker, engine)
    engine.dispose()


def limits_in(broker):
    return [message.headers.get(MAX_PER_KEY) for message in broker.topic(TOPIC).read()]


def test_max_per_key_becomes_a_header_unless_it_is_1_or_the_key_is_gone(broker):
    task = broker.task(name="sync", exclusive="all", max_per_key=3)(lambda: None)
    task.enqueue()
    task.using(exclusive="other").enqueue()
    task.using(max_per_key=JOBS_PER_KEY_MAX).enqueue()
    broker.remote_task("sync").using(exclusive="all", max_per_key=2).enqueue()
    task.using(max_per_key=1).enqueue()
    task.using(exclusive=False).enqueue()
    assert limits_in(broker) == ["3", "3", "10000", "2", None, None]


@pytest.mark.parametrize(
    ("options", "error", "text"),
    [
        ({"exclusive": True, "max_per_key": True}, TypeError, "max_per_key must be int, not bool"),
        ({"exclusive": True, "max_per_key": 2.0}, TypeError, "max_per_key must be int, not float"),
        ({"exclusive": True, "max_per_key": "2"}, TypeError, "max_per_key must be int, not str"),
        ({"exclusive": True, "max_per_key": 0}, ValueError, "at least 1, not 0"),
        ({"exclusive": True, "max_per_key": JOBS_PER_KEY_MAX + 1}, ValueError, "at most 10000, not 10001"),
        ({"max_per_key": 2}, ValueError, "needs exclusive"),
        ({"unique": True, "exclusive": "k", "max_per_key": 2}, ValueError, "equal calls would run at once"),
        ({"unique": True, "max_per_key": 2}, ValueError, "needs exclusive"),
        ({"exclusive": False, "max_per_key": 1}, ValueError, "needs exclusive"),
    ],
)
def test_a_wrong_max_per_key_is_refused(options, error, text):
    with logmq.Client("127.0.0.1:1") as mq:  # which is never asked
        with pytest.raises(error, match=text):
            mq.task(name="sync", **options)(lambda: None)
        with pytest.raises(error, match=text):
            mq.remote_task("sync").using(**options)


def test_the_jobs_of_an_exclusive_key_share_a_partition_however_they_are_sent(broker, shop):
    broker.create_topic(TOPIC, 4)
    topic = broker.topic(TOPIC)
    task = shop.ship.using(exclusive=True)
    numbers = range(7)

    for number in [*numbers, *numbers]:
        task.enqueue(number)
    asyncio.run(task.aenqueue(0))
    broker.enqueue_many(map(task.bind, numbers))
    with shop.engine.begin() as connection:
        shop.outbox.enqueue_many(connection, map(task.bind, numbers))
    relay_batch(shop)

    jobs = list(topic.read())
    with topic.buffered() as buffer:
        for job in jobs:
            buffer.send(job.value, headers=job.raw_headers)
    with broker.transaction() as transaction:
        for job in jobs:
            transaction.send(topic, job.value, headers=job.raw_headers)

    partitions = defaultdict(set)
    for job in topic.read():
        assert job.key is None
        partitions[job.headers[EXCLUSIVE]].add(job.partition)
    assert [len(found) for found in partitions.values()] == [1] * len(numbers)
    assert len(set.union(*partitions.values())) > 1


class Account(BaseModel):
    id: int
    region: str = "eu"


@pytest.mark.parametrize("options", [{"exclusive": lambda call: (call.arguments["account"],)}, {"unique": True}])
def test_equal_models_exclude_each_other_and_share_a_partition(broker, options):
    @broker.task(name="deposit", **options)
    def deposit(account: Account) -> None: ...

    broker.create_topic(TOPIC, 4)
    for id in range(5):
        jobs = [deposit.enqueue(Account(id=id)), deposit.enqueue(Account(id=id, region="eu"))]
        assert len({job.id.partition("-")[0] for job in jobs}) == 1
    info = broker.queue("tasks", TOPIC).info()
    assert (info.ready, info.waiting) == (5, 5)


def test_a_message_key_or_a_partition_takes_precedence_over_the_exclusive_key(broker):
    broker.create_topic(TOPIC, 4)
    topic = broker.topic(TOPIC)
    for partition, key in enumerate("abcd"):
        assert topic.send(b"", headers={EXCLUSIVE: "all"}, partition=partition).partition == partition
        assert topic.send(b"", headers={EXCLUSIVE: "all"}, key=key).partition == topic.send(b"", key=key).partition
