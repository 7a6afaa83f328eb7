"""`cancel_jobs` and `retry_jobs` also reach the jobs that still wait in the client's outbox."""

import asyncio
from itertools import count

import pytest
import sqlalchemy as sa
from sqlalchemy.orm import Session
from tests.integration.outbox.shop import Shop, new_shop

import logmq
from logmq.api.outbox import relay
from logmq.api.outbox.relay import OUTBOX_BATCH_COUNT_MAX, OUTBOX_CLAIM_MS


@pytest.fixture
def broker(tmp_path):
    """Not a test broker, beside which an outbox behaves differently."""
    with logmq.Broker(tmp_path / "data", port=0) as broker:
        yield broker


@pytest.fixture
def mq(broker):
    with logmq.Client(broker.address) as client:
        yield client


@pytest.fixture
def sqlite(tmp_path):
    engine = sa.create_engine(f"sqlite:///{tmp_path}/app.db")
    yield engine
    engine.dispose()


@pytest.mark.slow
def test_matching_jobs_are_cancelled_although_no_worker_runs(mq, engine):
    shop = new_shop(mq, engine)
    shop.order(1, *[7] * (OUTBOX_BATCH_COUNT_MAX + 50), 2)
    assert mq.cancel_jobs(argument=("order", 7)) == OUTBOX_BATCH_COUNT_MAX + 50
    assert sorted(shop.work()) == [1, 2]


def test_the_jobs_at_the_broker_are_cancelled_even_if_the_outbox_cannot_be_read(mq, sqlite):
    shop = new_shop(mq, sqlite)
    job = shop.ship.enqueue(7)
    with sqlite.begin() as connection:
        connection.exec_driver_sql("DROP TABLE logmq_outbox")
    with pytest.raises(sa.exc.OperationalError):
        mq.cancel_jobs(argument=("order", 7))
    assert job.status().state == "cancelled"


def test_in_a_test_the_jobs_are_counted_and_cancelled_too(logmq_own_broker, sqlite):
    shop = new_shop(logmq_own_broker, sqlite)
    shop.order(7, 8)
    assert shop.log.cancel_jobs(argument=("order", 7), dry_run=True) == 1
    assert shop.log.cancel_jobs(argument=("order", 7)) == 1
    assert shop.work() == [8]


def test_the_async_client_cancels_them(broker, sqlite):
    async def main():
        async with logmq.AsyncClient(broker.address) as mq:
            shop = new_shop(mq, sqlite)
            shop.order(7, 8, 7)
            assert await mq.cancel_jobs(argument=("order", 7)) == 2
            await mq.work(timeout=0)
            return shop.shipped

    assert asyncio.run(main()) == [8]


def test_a_delayed_job_is_made_ready(mq, sqlite):
    shop = new_shop(mq, sqlite)
    with Session(sqlite) as session, session.begin():
        shop.outbox.enqueue(session, shop.ship.using(delay=3600), 7)
    assert mq.retry_jobs("ship", "delayed") == 1
    assert shop.work() == [7]


def test_the_rows_of_another_application_are_passed_over(broker, mq, sqlite):
    shop = new_shop(mq, sqlite)
    with logmq.Client(broker.address, application="other") as other:
        Shop(other, sqlite).order(7)
        shop.order(7)
        assert mq.cancel_jobs("ship") == 1
    assert shop.row_count() == 1


def test_the_database_is_not_needed_for_jobs_that_cannot_be_in_it(mq, sqlite):
    Shop(mq, sqlite)  # without its table
    assert mq.retry_jobs("ship") == mq.cancel_jobs("ship", "failed") == mq.cancel_jobs("ship", group="other") == 0


def test_rows_that_cannot_be_relayed_are_an_error(mq, sqlite, monkeypatch):
    monkeypatch.setattr(relay, "monotonic", count(step=10).__next__)
    shop = new_shop(mq, sqlite)
    shop.order(7)
    with sqlite.begin() as connection:
        until_ms = mq._time_source()() + 2 * OUTBOX_CLAIM_MS
        connection.exec_driver_sql(f"UPDATE logmq_outbox SET claimed_until_ms = {until_ms}")
    with pytest.raises(logmq.TimedOut, match="the jobs in the outbox were not changed"):
        mq.cancel_jobs("ship")
