"""Saves of bookmarks within the transactions of PostgreSQL. A transaction that has only read does not prevent one."""

import asyncio
import threading
from contextvars import Context

import psycopg
import pytest
import sqlalchemy as sa
from psycopg.rows import dict_row
from sqlalchemy.ext.asyncio import create_async_engine

import logmq

pytestmark = pytest.mark.needs("postgresql")

READ = "SELECT count(*) FROM pages"
WRITE = "INSERT INTO pages VALUES (1)"
with_each_statement = pytest.mark.parametrize("statement", [READ, WRITE, "SELECT add_page()"])


@pytest.fixture(scope="module")
def url(shared_url):
    with sa.create_engine(shared_url, poolclass=sa.NullPool).begin() as connection:
        connection.exec_driver_sql("CREATE TABLE pages (number int)")
        connection.exec_driver_sql(f"CREATE FUNCTION add_page() RETURNS void LANGUAGE sql AS '{WRITE}'")
    return sa.make_url(shared_url)


@pytest.fixture
def options(url):
    """The arguments with which psycopg connects."""
    return {"host": url.query["host"], "user": url.username, "dbname": url.database, "row_factory": dict_row}


@pytest.fixture
def is_refused(logmq_own_broker):
    """A function that runs a task, and returns whether its save was refused."""

    def is_refused(function):
        with logmq.Client(logmq_own_broker.address) as mq:
            job = mq.task(name="load", max_attempts=1)(function).enqueue()
            mq.work(timeout=0)
            status = job.status()
        if status.state == "done":
            return False
        assert status.bookmark is None
        assert "inside a database transaction" in status.error
        return True

    return is_refused


def save():
    return logmq.current_job().save_bookmark(1)


@with_each_statement
@pytest.mark.parametrize("driver", ["psycopg", "psycopg2"])
def test_a_save_with_sqlalchemy_is_refused_after_a_write(is_refused, url, driver, statement):
    engine = sa.create_engine(url.set(drivername=f"postgresql+{driver}"), poolclass=sa.NullPool)

    def load() -> None:
        with engine.begin() as connection:
            connection.exec_driver_sql(statement)
            save()
            connection.exec_driver_sql(WRITE)

    assert is_refused(load) == (statement != READ)


@with_each_statement
@pytest.mark.parametrize("driver", ["psycopg", "asyncpg"])
def test_a_save_with_an_async_engine_is_refused_after_a_write(is_refused, url, driver, statement):
    engine = create_async_engine(url.set(drivername=f"postgresql+{driver}"), poolclass=sa.NullPool)

    async def load() -> None:
        async with engine.begin() as connection:
            await connection.exec_driver_sql(statement)
            await save()
            await connection.exec_driver_sql(WRITE)

    assert is_refused(load) == (statement != READ)


@with_each_statement
@pytest.mark.parametrize("end", ["open", "commit", "autocommit"])
def test_a_save_with_plain_psycopg_is_refused_after_an_uncommitted_write(is_refused, options, statement, end):
    def load() -> None:
        with psycopg.connect(**options, autocommit=end == "autocommit") as connection:
            connection.execute(statement)
            if end == "commit":
                connection.commit()
            save()

    assert is_refused(load) == (statement != READ and end == "open")


@pytest.mark.parametrize("statement", [READ, WRITE])
@pytest.mark.parametrize("is_driver_async", [False, True])
def test_an_async_task_with_plain_psycopg_is_refused_after_a_write(is_refused, options, statement, is_driver_async):
    async def load() -> None:
        if is_driver_async:
            async with await psycopg.AsyncConnection.connect(**options) as connection:
                await connection.execute(statement)
                await save()
        else:
            with psycopg.connect(**options) as connection:
                await asyncio.to_thread(connection.execute, statement)
                await save()

    assert is_refused(load) == (statement != READ)


@pytest.mark.parametrize("autocommit", [False, True])
def test_a_connection_that_streams_is_not_queried(is_refused, options, autocommit):
    def load() -> None:
        with psycopg.connect(**options, autocommit=autocommit) as connection:
            rows = connection.cursor().stream("SELECT generate_series(1, 3)")
            next(rows)
            try:
                save()
            finally:
                assert len(list(rows)) == 2

    assert is_refused(load) != autocommit


def test_a_connection_in_a_pipeline_is_not_queried(is_refused, options):
    def load() -> None:
        with psycopg.connect(**options, autocommit=True) as connection, connection.pipeline():
            connection.execute(WRITE)
            save()

    assert is_refused(load)


def test_a_cursor_on_the_server_goes_on_after_a_save(is_refused, options):
    def load() -> None:
        with psycopg.connect(**options) as connection, connection.cursor("pages") as cursor:
            cursor.execute("SELECT generate_series(1, 3)")
            cursor.fetchone()
            save()
            assert len(cursor.fetchall()) == 2

    assert not is_refused(load)


def test_the_transaction_of_the_next_user_of_a_connection_does_not_count(is_refused, options):
    def load() -> None:
        with psycopg.connect(**options) as connection:
            connection.execute(WRITE)
            connection.commit()
            next_user = threading.Thread(target=connection.execute, args=[WRITE], context=Context())
            next_user.start()
            next_user.join()
            save()

    assert not is_refused(load)
