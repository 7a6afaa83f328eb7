"""A job in the outbox exists if and only if its transaction commits, and then exactly once."""

import signal
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
import sqlalchemy as sa
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import Session
from tests.integration.broker import BrokerProcess, run
from tests.integration.outbox.marks import on_any_database
from tests.integration.outbox.shop import KILL_STEPS, Shop, async_url, at_step, relay_batch
from tests.needs import ROOT
from tests.support.ports import free_ports
from tests.support.waiting import eventually, until

import logmq
from logmq.api.outbox.relay import OUTBOX_BATCH_COUNT_MAX, OUTBOX_CLAIM_MS, OUTBOX_RETRY_MS
from logmq.sqlalchemy import Outbox

HOUR_S = 3600
"""Much longer than the deduplication window."""
TOPIC = "tasks.queue.default"


def test_only_what_is_committed_becomes_a_job(shop):
    with Session(shop.engine) as session:
        shop.outbox.enqueue(session, shop.ship, "rolled back")
        session.flush()
        session.rollback()

        shop.outbox.enqueue(session, shop.ship, "first")
        with session.begin_nested() as savepoint:
            shop.outbox.enqueue(session, shop.ship, "rolled back to a savepoint")
            session.flush()
            savepoint.rollback()
        with session.begin_nested():
            shop.outbox.enqueue(session, shop.ship, order="second")
        assert not relay_batch(shop)
        session.commit()

        shop.outbox.enqueue(session, shop.ship, "never committed")
    with shop.engine.begin() as connection:
        shop.outbox.enqueue(connection, shop.ship, "third")

    assert shop.work() == ["first", "second", "third"]
    assert shop.row_count() == 0


async def test_async_sessions_and_an_async_worker(logmq_own_broker, database_url):
    engine = create_async_engine(async_url(database_url))
    async with logmq.AsyncClient(logmq_own_broker.address) as log:
        shop = Shop(log, engine)
        async with engine.begin() as connection:
            await connection.run_sync(shop.metadata.create_all)
            await connection.run_sync(shop.outbox.enqueue, shop.ship, "first")
        async with AsyncSession(engine) as session:
            shop.outbox.enqueue(session, shop.ship, "rolled back")
            await session.flush()
            await session.rollback()
            shop.outbox.enqueue(session, shop.ship, "second")
            await session.commit()

        await log.work(timeout=0, raise_errors=True)
        await eventually(lambda: shop.shipped == ["first", "second"])
    await engine.dispose()


@on_any_database
def test_a_job_keeps_its_options(shop):
    with shop.engine.begin() as connection:
        shop.outbox.enqueue(connection, shop.ship.using(delay=60), "later")
        shop.outbox.enqueue(connection, shop.ship.using(dedup_id="same", key="customer"), "once")
        shop.outbox.enqueue(connection, shop.ship.using(dedup_id="same"), "twice")
        shop.outbox.enqueue(connection, shop.ship.using(priority=5), "urgent")

    assert shop.work() == ["urgent", "once"]
    shop.log.move_time(61)
    assert shop.work() == ["urgent", "once", "later"]
    assert [record.key for record in shop.log.topic(TOPIC).read()] == [None, "customer", None, None]


def test_wrong_arguments_are_refused():
    log, engine = logmq.Client(), sa.create_engine("sqlite://")
    shop, other = Shop(log, engine), Shop(logmq.Client(), engine)
    with pytest.raises(TypeError, match="order"):
        shop.outbox.enqueue(Session(), shop.ship)
    with pytest.raises(TypeError, match="task must be"):
        shop.outbox.enqueue(Session(), print)
    with pytest.raises(TypeError, match="session must be"):
        shop.outbox.enqueue(engine, shop.ship, 1)
    with pytest.raises(ValueError, match="another client"):
        shop.outbox.enqueue(Session(), other.ship, 1)
    with pytest.raises(TypeError, match="engine must be"):
        Outbox(log, "sqlite://", sa.MetaData())
    with pytest.raises(ValueError, match="poll_interval"):
        Outbox(log, engine, sa.MetaData(), poll_interval=0)


@pytest.mark.slow
@pytest.mark.parametrize("step", KILL_STEPS)
@on_any_database
def test_kill_9_at_each_step(shop, database_url, step):
    """The next worker starts when the queue has forgotten the deduplication ids."""
    command = [sys.executable, "-m", "tests.integration.outbox.shop", shop.log.address, database_url, step]
    code, output = run(command, cwd=ROOT)
    assert code == -signal.SIGKILL, output
    shop.log.move_time(HOUR_S)

    assert shop.work() == ([] if step == "before the commit" else [1, 2, 3])
    assert shop.row_count() == 0


@on_any_database
def test_a_job_is_not_repeated_after_the_deduplication_window(shop, monkeypatch):
    now_ms = shop.log._time_source()()
    monkeypatch.setattr(shop.log, "_time_source", lambda: lambda: now_ms)  # so that the claim does not end by itself
    shop.order(1, 2)
    at_step(shop.engine, "between sending and deleting", lambda: 1 / 0)
    with pytest.raises(ZeroDivisionError):
        relay_batch(shop)
    shop.order(3)
    assert not relay_batch(shop), "later jobs wait for the claim to expire"

    monkeypatch.undo()
    shop.log.move_time(HOUR_S)
    assert shop.work() == [1, 2, 3]


def test_a_slow_relay_and_its_successor_make_one_job(shop):
    def take_over():
        shop.log.move_time(OUTBOX_CLAIM_MS / 1000 + 1)
        assert relay_batch(shop)
        shop.order(3)  # which must not get the id of a deleted row

    shop.order(1, 2)
    slow = shop.outbox._relay(shop.log)
    slow.prepare = lambda *_: take_over()  # which it calls just before it sends
    slow.relay_batch()
    slow._table.disconnect()

    assert shop.work() == [1, 2, 3]
    assert len(list(shop.log.topic(TOPIC).read())) == 3


def test_a_claim_from_a_wrong_clock_is_ignored(shop):
    shop.order(1)
    with shop.engine.begin() as connection:
        connection.execute(sa.text(f"UPDATE logmq_outbox SET claimed_until_ms = {2**50}"))
    assert shop.work() == [1]


@on_any_database
def test_a_job_that_is_too_large_stays_and_holds_up_no_other(shop, caplog):
    shop.log.create_topic(TOPIC, settings={"max.message.bytes": 10_000})
    large = "x" * 20_000
    shop.order(1, large, 2)
    assert shop.work() == [1, 2]
    assert shop.row_count() == 1
    until(lambda: "refuses the jobs in rows [2]" in caplog.text)

    shop.log.alter_topic(TOPIC, settings={"max.message.bytes": 100_000})
    shop.log.move_time(OUTBOX_RETRY_MS / 1000 + 1)
    assert shop.work() == [1, 2, large]


@pytest.mark.slow
def test_several_relays_keep_the_order_and_send_each_job_once(shop):
    orders, stop = list(range(3 * OUTBOX_BATCH_COUNT_MAX)), threading.Event()
    with ThreadPoolExecutor() as pool:
        relays = [pool.submit(shop.log.work, queues=["idle"], stop=stop) for _ in range(3)]
        try:
            for order in orders[:100]:
                shop.order(order)
            shop.order(*orders[100:])
            until(lambda: shop.row_count() == 0)
        finally:
            stop.set()
    assert [relay.result() for relay in relays] == [None] * 3
    assert shop.work() == orders


@pytest.mark.slow
@on_any_database
async def test_waiting_for_the_claim_of_a_failed_batch_is_no_recovery(shop, caplog):
    @sa.event.listens_for(shop.engine, "before_cursor_execute")
    def refuse_to_delete(connection, cursor, statement, *_):
        if statement.startswith("DELETE"):
            raise PermissionError

    shop.order(1)
    relay = shop.outbox._relay(shop.log)
    with relay.running():
        await relay.flush()
        await relay.flush()
        assert caplog.text.count("cannot relay the outbox") == 1
        assert "relayed again" not in caplog.text

        with shop.engine.begin() as connection:
            connection.execute(sa.text("delete from logmq_outbox"))
        await eventually(lambda: "relayed again" in caplog.text)


@pytest.mark.slow
def test_a_worker_outlives_a_killed_broker_and_a_missing_table(engine, tmp_path, caplog):
    stop = threading.Event()
    (port,) = free_ports(1)
    broker = BrokerProcess(tmp_path / "data", f"--port={port}")
    with logmq.Client(f"127.0.0.1:{port}", connect_timeout=2) as log, ThreadPoolExecutor() as pool:
        shop = Shop(log, engine)
        worker = pool.submit(log.work, stop=stop)
        try:
            until(lambda: "cannot relay the outbox" in caplog.text)
            shop.metadata.create_all(engine)
            until(lambda: "relayed again" in caplog.text)
            until(lambda: any(queue.workers for queue in log.queues("tasks")))
            caplog.clear()

            broker.kill()
            shop.order(1, 2)
            until(lambda: "cannot relay the outbox" in caplog.text)
            broker = BrokerProcess(tmp_path / "data", f"--port={port}")
            until(lambda: len(shop.shipped) >= 2 and shop.row_count() == 0)
        finally:
            stop.set()
        worker.result()
        assert shop.work() == [1, 2]
    broker.stop()
