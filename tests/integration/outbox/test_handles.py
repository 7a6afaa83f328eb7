"""The job that an outbox returns can be asked about from the commit on, in any process."""

import asyncio
from contextlib import contextmanager
from uuid import uuid4

import pytest
import sqlalchemy as sa
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import Session, sessionmaker
from tests.integration.outbox.marks import on_any_database
from tests.integration.outbox.shop import Shop, async_url, relay_batch
from tests.support.moved_time import stepping

import logmq
from logmq.api.task_queue import jobs


def order(shop, task=None):
    with shop.engine.begin() as connection:
        return shop.outbox.enqueue(connection, task or shop.ship, 7)


def before_lookup(shop, number, action):
    """Call `action` just before the table is searched for the `number`th time."""
    lookups = shop.log._tasks.outbox_lookups
    actions = [action] + [tuple] * (number - 1)

    def lookup(_):
        if actions:
            actions.pop()()

    lookups.insert(0, lookup)


def test_another_process_follows_a_job_from_its_commit(shop, logmq_own_broker):
    job = order(shop)
    later = order(shop, shop.ship.using(delay=3600))
    with logmq.Client(logmq_own_broker.address) as log:
        seen = Shop(log, shop.engine).ship.job(job.uuid)
        status = seen.status()
        assert (status.state, status.attempts, status.uuid, seen.history()) == ("ready", 0, job.uuid, [])
        assert later.status().state == "delayed"
        with pytest.raises(logmq.TimedOut, match="still in the outbox"):
            seen.result(timeout=0)

        shop.work()
        assert (seen.status().state, job.result(), later.status().state) == ("done", None, "delayed")


def test_a_job_that_was_rolled_back_or_is_of_another_task_is_unknown(shop):
    committed = order(shop)
    with Session(shop.engine) as session:
        rolled_back = shop.outbox.enqueue(session, shop.ship, 8)
        session.flush()
    other_task = shop.log._tasks.by_name["idle"].task

    for job in (rolled_back, shop.ship.job(uuid4()), other_task.job(committed.uuid)):
        for call in (job.status, job.result, job.cancel):
            with pytest.raises(logmq.UnknownJob):
                call()


@on_any_database
def test_a_job_that_is_relayed_during_the_lookup_is_found(shop):
    job = order(shop)
    before_lookup(shop, 1, lambda: relay_batch(shop))
    assert job.status().state == "ready"
    assert shop.row_count() == 0


@on_any_database
def test_result_waits_for_the_relay(shop):
    job = order(shop)
    before_lookup(shop, 2, shop.work)
    assert job.result() is None
    assert shop.shipped == [7]


def test_cancel_waits_for_the_relay_but_not_for_ever(shop, monkeypatch):
    job = order(shop)
    with monkeypatch.context() as patch:
        patch.setattr(jobs, "monotonic", stepping(5))
        with pytest.raises(logmq.TimedOut):
            job.cancel()

    before_lookup(shop, 2, lambda: relay_batch(shop))
    assert job.cancel()
    assert (shop.work(), job.status().state) == ([], "cancelled")


def test_a_job_within_the_transaction_of_a_test_is_found(shop):
    with shop.engine.connect() as connection, connection.begin() as transaction:
        with Session(connection) as session, session.begin():
            job = shop.outbox.enqueue(session, shop.ship, 7)
        assert job.status().state == "ready"
        transaction.rollback()


def test_a_lookup_needs_no_connection_of_the_pool(shop, database_url, logmq_own_broker):
    job = order(shop)
    engine = sa.create_engine(database_url, pool_size=1, max_overflow=0, pool_timeout=0)
    with logmq.Client(logmq_own_broker.address) as log, engine.connect():
        assert Shop(log, engine).ship.job(job.uuid).status().state == "ready"
    engine.dispose()


@on_any_database
async def test_the_job_of_an_async_client_is_awaited(logmq_own_broker, database_url):
    engine = create_async_engine(async_url(database_url))
    async with logmq.AsyncClient(logmq_own_broker.address) as log:
        shop = Shop(log, engine)
        async with engine.begin() as connection:
            await connection.run_sync(shop.metadata.create_all)
        async with AsyncSession(engine) as session, session.begin():
            job = shop.outbox.enqueue(session, shop.ship, 7)

        assert (await job.status()).state == "ready"
        await asyncio.gather(job.result(), log.work(timeout=0, raise_errors=True))
        assert (await job.status()).state == "done"
    await engine.dispose()


@pytest.mark.parametrize("kind", ["session", "connection", "async connection"])
def test_many_calls_join_a_transaction_with_the_headers_of_that_moment(shop, database_url, kind):
    class Tenants(logmq.Middleware):
        @contextmanager
        def enqueueing(self, calls):
            for call in calls:
                call.headers["tenant"] = "acme"
            yield

    def add(target):
        with pytest.raises(TypeError):
            shop.outbox.enqueue_many(target, (shop.ship.bind(order) for order in [0, None]))
        assert shop.outbox.enqueue_many(target, []) == []
        by_name = shop.log.remote_task("ship")
        jobs = shop.outbox.enqueue_many(target, [shop.ship.bind(1), by_name.bind(2)])
        return [*jobs, shop.outbox.enqueue(target, by_name, 3)]

    async def add_async():
        engine = create_async_engine(async_url(database_url))
        async with engine.begin() as connection:
            jobs = add(connection)
        await engine.dispose()
        return jobs

    shop.log.middleware = [Tenants()]
    if kind == "async connection":
        jobs = asyncio.run(add_async())
    else:
        with sessionmaker(shop.engine).begin() if kind == "session" else shop.engine.begin() as target:
            jobs = add(target)
    shop.log.middleware = []

    assert shop.work() == [1, 2, 3]
    sent = shop.log.topic("tasks.queue.default", dict).read()
    assert [(one.value["id"], one.headers["tenant"]) for one in sent] == [(job.uuid, "acme") for job in jobs]


def test_a_job_within_the_transaction_of_a_test_is_found_until_it_has_been_sent(shop):
    def look_and_fail(*_):
        assert job.status().state == "ready"
        raise ConnectionError

    with shop.engine.connect() as connection, connection.begin() as transaction:
        with Session(connection) as session, session.begin():
            job = shop.outbox.enqueue(session, shop.ship, 7)
        relay = shop.outbox._relay(shop.log)
        relay.prepare = look_and_fail
        with pytest.raises(ConnectionError):
            relay.relay_batch()

        assert shop.work() == [7]
        transaction.rollback()
