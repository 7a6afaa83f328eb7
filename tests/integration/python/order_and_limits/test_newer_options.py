"""How `rate_per_key` and `debounce` become headers on each way to the broker."""

import asyncio

import pytest
import sqlalchemy as sa
from tests.integration.outbox.shop import new_shop

import logmq
from logmq.records.job_headers import DEBOUNCE, DUE, MAX_DEBOUNCE, RATE_PER_KEY, UNIQUE

TOPIC = "tasks.queue.default"


@pytest.fixture
def broker(logmq_own_broker):
    return logmq_own_broker


@pytest.fixture
def engine(tmp_path):
    engine = sa.create_engine(f"sqlite:///{tmp_path}/app.db")
    yield engine
    engine.dispose()


def values_of(header, mq):
    return [message.headers.get(header) for message in mq.topic(TOPIC).read()]


def test_a_rate_becomes_a_header_unless_the_key_is_gone(broker):
    task = broker.task(name="sync", exclusive="all", rate_per_key=5)(lambda: None)
    task.enqueue()
    task.using(rate_per_key=1 / 86_400).enqueue()
    broker.enqueue_many([broker.remote_task("sync").using(exclusive="all", rate_per_key=0.5).bind()])
    task.using(exclusive=False).enqueue()
    assert values_of(RATE_PER_KEY, broker) == ["5", "1.1574074074074073e-05", "0.5", None]


def test_a_schedule_gives_its_rate_to_each_tick(broker):
    broker.task(name="sweep", every=3600, exclusive="all", rate_per_key=2)(lambda: None)
    broker.work(timeout=0)
    broker.move_time(3600)
    broker.work(timeout=0)
    assert set(values_of(RATE_PER_KEY, broker)) == {"2"}


@pytest.mark.parametrize(
    ("options", "error", "text"),
    [
        ({"exclusive": True, "rate_per_key": "5/s"}, TypeError, "a number of jobs a second, such as 5 or 100 / 60"),
        ({"exclusive": True, "rate_per_key": True}, TypeError, "a number of jobs a second"),
        ({"exclusive": True, "rate_per_key": 0}, ValueError, r"from 0\.000001 to 1000000 jobs a second, not 0"),
        ({"exclusive": True, "rate_per_key": float("nan")}, ValueError, "not nan"),
        ({"exclusive": True, "rate_per_key": float("inf")}, ValueError, "not inf"),
        ({"rate_per_key": 5}, ValueError, "rate_per_key needs exclusive"),
        ({"unique": True, "rate_per_key": 5}, ValueError, "rate_per_key needs exclusive"),
        ({"rate_limit": "5/s"}, TypeError, r'Celery\'s `rate_limit`, use @mq.task\(limit=logmq.Limit\("api", rate=5'),
    ],
)
def test_a_wrong_rate_is_refused(options, error, text):
    with logmq.Client("127.0.0.1:1") as mq:  # which is never asked
        with pytest.raises(error, match=text):
            mq.task(name="sync", **options)(lambda: None)
        with pytest.raises(error, match=text):
            mq.remote_task("sync").using(**options)


@pytest.mark.parametrize("option", ["rate_per_key", "debounce", "max_debounce"])
def test_they_cannot_be_defaults(option):
    with pytest.raises(ValueError, match=f"task_defaults cannot have '{option}'"):
        logmq.Client("127.0.0.1:1", task_defaults={option: 1})


def test_an_async_client_sends_the_same_headers(broker):
    async def enqueue():
        async with logmq.AsyncClient(broker.address) as mq:
            options = {"debounce": 1.5, "max_debounce": 60, "exclusive": "all", "rate_per_key": 5}
            await mq.task(name="index", **options)(lambda: None).enqueue()

    asyncio.run(enqueue())
    (message,) = broker.topic(TOPIC).read()
    assert [message.headers[name] for name in (DEBOUNCE, MAX_DEBOUNCE, RATE_PER_KEY)] == ["1500ms", "60000ms", "5"]
    assert {UNIQUE, DUE} <= set(message.headers)


def test_the_calls_of_several_transactions_are_debounced_from_when_they_are_relayed(broker, engine):
    shop = new_shop(broker, engine)
    ship = shop.ship.using(debounce=3 * 3600, exclusive="all", rate_per_key=5)
    jobs = []
    for _ in range(3):
        with engine.begin() as connection:
            jobs.append(shop.outbox.enqueue(connection, ship, 7))
        assert shop.work() == []
        broker.move_time(2 * 3600)

    assert shop.work() == []
    broker.move_time(3601)
    assert shop.work() == [7]
    assert [job.status().state for job in jobs] == ["done"] * 3
    assert values_of(RATE_PER_KEY, broker) == ["5"] * 3
