"""The relay and the application do not get in each other's way, whatever the database, the pool and the isolation."""

import os
import sqlite3
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager

import pytest
import sqlalchemy as sa
from sqlalchemy.ext.asyncio import create_async_engine
from tests.integration.outbox.shop import Shop, async_url, at_step, new_shop, relay_batch
from tests.support.waiting import until

import logmq
from logmq.api.outbox import relay as relaying

CLAIM_S = relaying.OUTBOX_CLAIM_MS / 1000 + 1
POOLS = {
    "null": {"poolclass": sa.NullPool},
    "static": {"poolclass": sa.StaticPool},
    "single": {"pool_size": 1, "max_overflow": 0, "pool_pre_ping": True},
}


@contextmanager
def engine_for(url, **options):
    engine = sa.create_engine(url, **options)
    try:
        yield engine
    finally:
        engine.dispose()


@contextmanager
def working(shop):
    stop = threading.Event()
    with ThreadPoolExecutor() as pool:
        worker = pool.submit(shop.log.work, stop=stop)
        try:
            yield
        finally:
            stop.set()
    worker.result()


def events_of(engine, name: str) -> list:
    events = []
    sa.event.listen(engine, name, lambda *arguments: events.append(arguments))
    return events


@pytest.mark.parametrize("step", ["during the claim", "during the deletion"])
def test_a_frozen_relay_holds_no_locks(logmq_own_broker, server_url, step):
    frozen, thawed = threading.Event(), threading.Event()
    with engine_for(server_url) as engine, ThreadPoolExecutor() as pool:
        shop = new_shop(logmq_own_broker, engine)
        shop.order(1, 2)
        at_step(engine, step, lambda: frozen.set() or thawed.wait())
        pool.submit(relay_batch, shop)
        try:
            assert frozen.wait(60)
            shop.order(3)
            shop.log.move_time(CLAIM_S)
            assert shop.work() == [1, 2, 3]
        finally:
            thawed.set()


@pytest.mark.parametrize("level", ["READ UNCOMMITTED", "READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"])
def test_an_open_transaction_neither_runs_nor_holds_up_others(logmq_own_broker, server_url, level):
    with engine_for(server_url, isolation_level=level) as engine:
        shop = new_shop(logmq_own_broker, engine)
        with engine.connect() as slow:
            for start in (0, 25):
                shop.outbox.enqueue(slow, shop.ship, "open")
                shop.order(*range(start, start + 25))
            shop.outbox.enqueue(slow, shop.ship, "open")

            assert shop.work() == list(range(50))
            slow.commit()
        assert shop.work()[50:] == ["open"] * 3


def test_a_relay_gives_back_a_claim_that_it_got_only_in_part(logmq_own_broker, server_url):
    def claim_the_first():
        with engine.begin() as connection:
            until_ms = shop.log._time_source()() + relaying.OUTBOX_CLAIM_MS + 1
            connection.execute(sa.text(f"UPDATE logmq_outbox SET claimed_until_ms = {until_ms} WHERE id = 1"))

    with engine_for(server_url, isolation_level="AUTOCOMMIT") as engine:
        shop = new_shop(logmq_own_broker, engine)
        shop.order(1, 2)
        at_step(engine, "before the claim", claim_the_first)
        assert not relay_batch(shop)

        with engine.begin() as connection:
            connection.execute(sa.text("DELETE FROM logmq_outbox WHERE id = 1"))
        assert shop.work() == [2]


@pytest.mark.parametrize("pool", POOLS)
def test_any_pool_will_do(logmq_own_broker, database_url, pool):
    with engine_for(database_url, **POOLS[pool]) as engine:
        shop = new_shop(logmq_own_broker, engine)
        shop.order(1)
        assert shop.work() == [1]
        assert shop.row_count() == 0


def test_an_idle_relay_has_one_connection_and_only_reads(logmq_own_broker, database_url):
    with engine_for(database_url, poolclass=sa.NullPool) as engine:
        shop = new_shop(logmq_own_broker, engine, poll_interval=0.001)
        connects, closes = events_of(engine, "connect"), events_of(engine, "close")
        commits, statements = events_of(engine, "commit"), events_of(engine, "before_cursor_execute")
        with working(shop):
            until(lambda: len(statements) > 20)
        assert (len(connects), len(closes), commits) == (1, 1, [])
        assert all(text.startswith("SELECT") for _, _, text, *_ in statements[1:])


def test_a_relay_needs_no_free_connection_in_the_pool(logmq_own_broker, database_url):
    with engine_for(database_url, **POOLS["single"]) as engine:
        shop = new_shop(logmq_own_broker, engine)
        shop.order(1)
        with engine.connect():
            assert shop.work() == [1]


def test_a_relay_follows_pool_recycle(logmq_own_broker, database_url, monkeypatch):
    now_s = 0
    monkeypatch.setattr("logmq.sqlalchemy.connection.monotonic", lambda: now_s)
    with engine_for(database_url, pool_recycle=3600) as engine:
        shop = new_shop(logmq_own_broker, engine)
        connects = events_of(engine, "connect")
        relay = shop.outbox._relay(shop.log)
        counts = []
        for _ in range(4):
            relay.relay_batch()
            counts.append(len(connects))
            now_s += 2000
        relay._table.disconnect()
    assert counts == [1, 1, 2, 2]


def test_a_connection_that_the_server_has_closed_is_replaced_without_an_error(logmq_own_broker, server_url):
    with engine_for(server_url, pool_pre_ping=True) as engine:
        shop = new_shop(logmq_own_broker, engine)
        connects = events_of(engine, "connect")
        relay = shop.outbox._relay(shop.log)
        relay.relay_batch()
        ((of_relay, _),) = connects
        with engine.connect() as connection:
            if engine.dialect.name == "postgresql":
                connection.exec_driver_sql(f"SELECT pg_terminate_backend({of_relay.info.backend_pid}, 60000)")
            else:
                connection.exec_driver_sql(f"KILL {of_relay.thread_id()}")

        shop.order(1)
        assert relay.relay_batch()
        relay._table.disconnect()
        assert shop.work() == [1]


def test_polling_slows_down_while_there_are_no_rows(shop, monkeypatch):
    now_s = 0
    monkeypatch.setattr(relaying, "monotonic", lambda: now_s)
    relay = shop.outbox._relay(shop.log)
    assert relay._pause_s() == 0.2

    shop.order(1)
    relay.relay_batch()
    relay._table.disconnect()
    assert relay._pause_s() == 0.025
    now_s = 5
    assert relay._pause_s() == 0.1
    now_s = 3600
    assert relay._pause_s() == 0.2


def test_a_statement_that_hangs_is_logged(logmq_own_broker, server_url, caplog):
    """As behind a lost relay of an earlier release, which claims in a transaction."""
    with engine_for(server_url) as engine, engine.connect() as lost:
        shop = new_shop(logmq_own_broker, engine)
        shop.order(1)
        lost.execute(sa.text("UPDATE logmq_outbox SET try_count = 1"))
        with working(shop):
            until(lambda: "look for a transaction" in caplog.text)
            lost.rollback()
            until(lambda: shop.shipped == [1])


@pytest.mark.needs("postgresql")
def test_a_serialization_failure_is_no_error(logmq_own_broker, postgresql):
    """In autocommit mode, the server's own default isolation level applies."""
    options = {"options": "-c default_transaction_isolation=repeatable\\ read"}
    with engine_for(postgresql, connect_args=options) as engine, ThreadPoolExecutor() as pool:
        shop = new_shop(logmq_own_broker, engine)
        shop.order(1)
        with engine.begin() as other:
            other.execute(sa.text("UPDATE logmq_outbox SET try_count = 0"))
            relayed = pool.submit(relay_batch, shop)
            until(lambda: other.scalar(sa.text("SELECT count(*) FROM pg_locks WHERE NOT granted")))
        assert relayed.result()
        assert shop.work() == [1]


@pytest.mark.needs("postgresql")
@pytest.mark.parametrize("driver", ["psycopg", "psycopg2", "asyncpg"])
@pytest.mark.parametrize("options", [{}, {"isolation_level": "AUTOCOMMIT"}], ids=["default", "autocommit"])
def test_polling_fails_no_transaction_if_the_database_is_serializable(
    logmq_own_broker, serializable_url, driver, options
):
    url = sa.make_url(serializable_url).set(drivername=f"postgresql+{driver}")
    create_engine = create_async_engine if driver == "asyncpg" else sa.create_engine
    with engine_for(serializable_url) as web, logmq.Client(logmq_own_broker.address) as worker:
        shop = new_shop(logmq_own_broker, web)
        relaying_shop = Shop(worker, create_engine(url, poolclass=sa.NullPool, **options))
        with web.begin() as connection:
            connection.exec_driver_sql("CREATE TABLE prices AS SELECT 1 AS price")

        with web.begin() as connection:
            connection.exec_driver_sql("SELECT * FROM prices")
            with web.begin() as other:
                other.exec_driver_sql("UPDATE prices SET price = 2")
            assert not relay_batch(relaying_shop)
            shop.outbox.enqueue(connection, shop.ship, 1)
        assert relay_batch(relaying_shop)
        assert shop.work() == [1]


def test_a_transaction_on_sqlite_can_write_after_it_has_read(logmq_own_broker, tmp_path):
    path = tmp_path / "app.db"
    with engine_for(f"sqlite:///{path}") as engine, closing(sqlite3.connect(path)) as request:
        shop = new_shop(logmq_own_broker, engine)
        shop.order(1)
        request.execute("BEGIN")
        request.execute("SELECT * FROM logmq_outbox").fetchall()

        gave_way, written = threading.Event(), threading.Event()
        sa.event.listen(engine, "handle_error", lambda _: gave_way.set() or (written.wait(60) and None))
        with ThreadPoolExecutor() as pool:
            relayed = pool.submit(relay_batch, shop)
            try:
                until(lambda: gave_way.is_set() or relayed.done())
                request.execute("CREATE TABLE users (email)")
                request.commit()
            finally:
                written.set()
        assert relayed.result()


@pytest.mark.parametrize("begin", ["BEGIN", "BEGIN IMMEDIATE", "by the driver"])
def test_sqlite_with_real_transactions(logmq_own_broker, tmp_path, begin):
    """The two ways that SQLAlchemy's manual recommends. An idle relay keeps no transaction open."""
    options = {"autocommit": False} if begin == "by the driver" else {"isolation_level": None}
    with engine_for(f"sqlite:///{tmp_path}/app.db", connect_args=options) as engine:
        if begin != "by the driver":
            sa.event.listen(engine, "begin", lambda connection: connection.exec_driver_sql(begin))
        shop = new_shop(logmq_own_broker, engine)
        shop.order(1)
        with working(shop):
            until(lambda: shop.shipped == [1] and shop.row_count() == 0)
            shop.order(2)
            until(lambda: shop.shipped == [1, 2])


def test_a_forked_process_has_its_own_connections(shop):
    def connection_id():
        with shop.engine.connect() as connection:
            return id(connection.connection.dbapi_connection)

    inherited = connection_id()
    if (child := os.fork()) == 0:
        try:
            os._exit(connection_id() == inherited)
        finally:
            os._exit(2)
    assert os.waitpid(child, 0)[1] == 0
    assert (connection_id(), shop.row_count()) == (inherited, 0)


@pytest.fixture(params=["default", "null"])
async def async_shop(request, logmq_own_broker, database_url):
    engine = create_async_engine(
        async_url(database_url), isolation_level="SERIALIZABLE", **POOLS.get(request.param, {})
    )
    async with logmq.AsyncClient(logmq_own_broker.address) as log:
        shop = Shop(log, engine)
        async with engine.begin() as connection:
            await connection.run_sync(shop.metadata.create_all)
        yield shop
    await engine.dispose()


async def test_an_async_connection_enqueues_what_it_commits(async_shop):
    shop = async_shop
    async with shop.engine.connect() as connection:
        shop.outbox.enqueue(connection, shop.ship, "rolled back")
        await connection.rollback()
        shop.outbox.enqueue(connection, shop.ship, "first")
        await connection.commit()
        shop.outbox.enqueue(connection, shop.ship, "never committed")

    async with shop.engine.begin() as connection:
        shop.outbox.enqueue(connection, shop.ship, "second")
        async with connection.begin_nested() as savepoint:
            shop.outbox.enqueue(connection, shop.ship, "rolled back to a savepoint")
            await savepoint.rollback()
        async with connection.begin_nested():
            shop.outbox.enqueue(connection, shop.ship, "third")

    await shop.log.work(timeout=0, raise_errors=True)
    assert shop.shipped == ["first", "second", "third"]


async def test_an_async_connection_commits_nothing_if_the_row_is_refused(async_shop):
    shop = async_shop
    async with shop.engine.begin() as connection:
        await connection.exec_driver_sql("CREATE TABLE users (id INTEGER)")
        await connection.run_sync(shop.metadata.drop_all)

    async def sign_up():
        async with shop.engine.begin() as connection:
            await connection.exec_driver_sql("INSERT INTO users VALUES (1)")
            shop.outbox.enqueue(connection, shop.ship, 1)

    with pytest.raises(sa.exc.DBAPIError, match="logmq_outbox"):
        await sign_up()
    async with shop.engine.connect() as connection:
        assert await connection.scalar(sa.text("SELECT count(*) FROM users")) == 0

    async with shop.engine.execution_options(isolation_level="AUTOCOMMIT").connect() as connection:
        with pytest.raises(ValueError, match="autocommit"):
            shop.outbox.enqueue(connection, shop.ship, 1)
