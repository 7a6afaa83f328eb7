"""Saves on real threads and in child processes. tests/simulation/product/test_progress.py has the rules."""

import asyncio
import os
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
import sqlalchemy as sa
from asgiref.sync import sync_to_async
from sqlalchemy import orm
from sqlalchemy.ext.asyncio import AsyncSession
from tests.support.ports import refusing_address
from tests.support.waiting import until

import logmq

mq = logmq.Client(refusing_address())
in_both_slots = pytest.mark.parametrize("slots", [{"concurrency": 1}, {"processes": 1}], ids=["thread", "process"])


@pytest.fixture(autouse=True)
def attached(logmq_own_broker):
    with logmq_own_broker.attach(mq):
        yield


@pytest.fixture
def client(logmq_own_broker):
    with logmq.Client(logmq_own_broker.address) as client:
        yield client


@mq.task(resumable=True, max_attempts=2, backoff=0)
def stumble(count: int, crashes: bool) -> int:
    job = logmq.current_job()
    if job.bookmark(int) == count:
        return job.attempt
    job.save_bookmark(job.attempt)
    if crashes:
        os._exit(1)
    raise OSError("503")


@mq.task(resumable=True, max_attempts=1, time_limit=4)
def outlast_the_limit() -> None:
    for page in range(50):
        time.sleep(0.1)
        logmq.current_job().save_bookmark(page)


@mq.task(max_attempts=1)
async def save_on_threads() -> None:
    job, loop = logmq.current_job(), asyncio.get_running_loop()

    def advance():
        return job.save_bookmark(job.bookmark(int, 0) + 1)

    await asyncio.to_thread(advance)
    await sync_to_async(advance, thread_sensitive=False)()
    await asyncio.to_thread(lambda: asyncio.run_coroutine_threadsafe(advance(), loop).result())
    raise OSError("so that the bookmark stays")


@in_both_slots
def test_a_job_outlasts_more_failures_than_its_limit(slots):
    job = stumble.enqueue(12, crashes=False)
    mq.work(timeout=0, **slots)
    assert job.result(timeout=0) == 13


def test_a_job_outlasts_more_dead_processes_than_its_limit():
    job = stumble.enqueue(3, crashes=True)
    mq.work(timeout=0, processes=1)
    assert job.result(timeout=0) == 4


@pytest.mark.slow
@in_both_slots
def test_a_save_restarts_the_time_limit(slots):
    job = outlast_the_limit.enqueue()
    mq.work(timeout=0, **slots)
    assert job.status().state == "done"


@in_both_slots
def test_an_async_job_can_save_on_a_thread(slots):
    job = save_on_threads.enqueue()
    mq.work(timeout=0, **slots)
    assert job.status().bookmark == 3


def test_a_save_on_a_thread_stops_an_async_job(client):
    stop = threading.Event()

    def read_pages():
        stop.set()
        until(lambda: logmq.current_job().is_stopping)
        logmq.current_job().save_bookmark(1)

    @client.task(name="read")
    async def read() -> None:
        await asyncio.to_thread(read_pages)

    job = read.enqueue()
    client.work(stop=stop, raise_errors=True)
    assert (job.status().state, job.status().attempts, job.status().bookmark) == ("ready", 0, 1)


@pytest.mark.parametrize(("resumable", "may_stop", "count"), [(True, True, 1), (True, False, 5), (False, True, 5)])
def test_a_save_ends_a_cancelled_job_on_a_thread(client, resumable, may_stop, count):
    paid = []

    @client.task(name="read", resumable=resumable)
    def read() -> None:
        assert job.cancel()
        for page in range(5):
            paid.append(page)
            logmq.current_job().save_bookmark(page, may_stop=may_stop)

    job = read.enqueue()
    client.work(timeout=0, raise_errors=True)
    assert (job.status().state, len(paid)) == ("cancelled", count)


def test_a_step_that_outlives_its_run_is_logged(client, caplog):
    jobs = []
    client.task(name="read")(lambda: jobs.append(logmq.current_job())).enqueue()
    client.work(timeout=0)
    with ThreadPoolExecutor() as pool:
        assert isinstance(pool.submit(jobs[0].save_bookmark, 1).exception(), logmq.JobFinished)
    assert "goes on after the end of its run" in caplog.text


def is_refused(job):
    """Whether a job has failed without a bookmark, because it has saved inside a transaction."""
    status = job.status()
    if status.state == "done":
        return False
    assert (status.state, status.bookmark) == ("failed", None)
    return "inside a database transaction" in status.error


@pytest.mark.parametrize(
    ("statement", "commits", "is_unrelated", "expected"),
    [
        ("INSERT INTO pages VALUES (1)", False, False, True),
        ("INSERT INTO pages VALUES (1)", False, True, False),
        ("INSERT INTO pages VALUES (1)", True, False, False),
        ("-- one page\nINSERT INTO pages VALUES (1)", False, False, True),
        ("WITH one AS (SELECT 1) INSERT INTO pages SELECT * FROM one", False, False, False),  # sqlite3 commits it
        ("SELECT 1", False, False, False),
        ("SELECT 1", True, False, False),
        ("SAVEPOINT step", False, False, True),
    ],
)
def test_a_save_before_the_commit_raises(client, tmp_path, statement, commits, is_unrelated, expected):
    engine = sa.create_engine(f"sqlite:///{tmp_path}/shop.db", poolclass=sa.NullPool)

    @client.task(name="read", max_attempts=1)
    def read() -> None:
        with engine.connect() as connection:
            connection.execute(sa.text("CREATE TABLE pages (number)"))
            for page in range(2):
                connection.execute(sa.text(statement))
                if commits:
                    connection.commit()
                logmq.current_job().save_bookmark(page, unrelated_transaction=is_unrelated)

    job = read.enqueue()
    client.work(timeout=0)
    assert is_refused(job) == expected


@pytest.mark.parametrize("autocommit", [None, "engine", "connection"])
def test_a_save_after_a_write_on_the_drivers_cursor_raises_without_autocommit(client, tmp_path, autocommit):
    options = {"isolation_level": "AUTOCOMMIT"} if autocommit == "engine" else {}
    engine = sa.create_engine(f"sqlite:///{tmp_path}/shop.db", poolclass=sa.NullPool, **options)
    if autocommit == "connection":
        engine = engine.execution_options(isolation_level="AUTOCOMMIT")

    @client.task(name="load", max_attempts=1)
    def load() -> None:
        with engine.begin() as connection:
            connection.connection.cursor().execute("CREATE TABLE pages (number)").execute("INSERT INTO pages SELECT 1")
            logmq.current_job().save_bookmark(1)

    job = load.enqueue()
    client.work(timeout=0)
    assert is_refused(job) == (autocommit is None)


class Base(orm.DeclarativeBase):
    pass


class Page(Base):
    __tablename__ = "pages"

    id: orm.Mapped[int] = orm.mapped_column(primary_key=True)
    text: orm.Mapped[str] = orm.mapped_column(default="")


CHANGES = {
    "add": lambda session, _: session.add(Page()),
    "add_all": lambda session, _: session.add_all([Page()]),
    "merge": lambda session, _: session.merge(Page(id=7)),
    "delete": lambda session, page: session.delete(page),
    "set": lambda _, page: setattr(page, "text", "new"),
    "nothing": lambda _, page: setattr(page, "text", page.text),
}


@pytest.mark.parametrize("change", CHANGES)
@pytest.mark.parametrize("commits", [False, True])
def test_a_save_before_the_flush_of_a_session_raises(client, tmp_path, change, commits):
    engine = sa.create_engine(f"sqlite:///{tmp_path}/shop.db", poolclass=sa.NullPool)
    Base.metadata.create_all(engine)
    with orm.Session(engine) as session:
        session.add(Page(id=1))
        session.commit()

    @client.task(name="read", max_attempts=1)
    def read() -> None:
        with orm.Session(engine, expire_on_commit=False) as session:
            page = session.get(Page, 1)
            session.commit()  # so that only the session knows of the change
            CHANGES[change](session, page)
            if commits:
                session.commit()
            logmq.current_job().save_bookmark(1)

    job = read.enqueue()
    client.work(timeout=0)
    assert is_refused(job) == (change != "nothing" and not commits)


def test_a_loop_that_reads_writes_commits_and_saves_is_not_refused(client, tmp_path):
    engine = sa.create_engine(f"sqlite:///{tmp_path}/shop.db", poolclass=sa.NullPool)
    Base.metadata.create_all(engine)
    with orm.Session(engine) as session, session.begin():
        session.add_all([Page(), Page(), Page()])

    @client.task(name="read", max_attempts=1)
    def read() -> None:
        with orm.Session(engine) as session:
            for page in session.scalars(sa.select(Page)).all():
                page.text = "new"
                position = page.id
                session.commit()
                logmq.current_job().save_bookmark(position)

    job = read.enqueue()
    client.work(timeout=0)
    assert not is_refused(job)


@pytest.mark.parametrize("is_unrelated", [False, True])
def test_a_save_before_the_flush_of_an_async_session_raises_too(client, is_unrelated):
    @client.task(name="read", max_attempts=1)
    async def read() -> None:
        session = AsyncSession()
        session.add(Page())
        await logmq.current_job().save_bookmark(1, unrelated_transaction=is_unrelated)

    job = read.enqueue()
    client.work(timeout=0)
    assert is_refused(job) != is_unrelated


def test_the_option_must_be_a_bool(client):
    with pytest.raises(TypeError, match="resumable"):
        client.task(resumable="yes")(lambda: None)
