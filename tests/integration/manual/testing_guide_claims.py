"""Each statement of docs/jobs/testing.md as a user's test. test_job_guides.py runs them in a project of their own.

So they have only LogMQ's fixtures, and share the clients of their modules, as the tests of an application do.
"""

import asyncio
import subprocess
import sys

import pytest
import sqlalchemy as sa
from reminders import mq, remind
from sqlalchemy.orm import Session

import logmq
import logmq.testing
from logmq.sqlalchemy import Outbox

DAY_S = 86_400
ran = []

async_mq = logmq.AsyncClient(application="shop")
accounts = logmq.Client(application="accounts")
engine = sa.create_engine("sqlite:///production.db")
metadata = sa.MetaData()
outbox = Outbox(accounts, engine, metadata)


@pytest.fixture
def broker(logmq_own_broker):
    ran.clear()
    with logmq_own_broker.attach(mq), logmq_own_broker.attach(accounts):
        yield logmq_own_broker


# -- work and move_time ------------------------------------------------------------------------------------------------


@mq.task
def fail_once() -> int:
    if logmq.current_job().attempt == 1:
        raise KeyError("as planned")
    return logmq.current_job().attempt


@mq.task
def unstorable():
    return object()


@mq.task
def oversized() -> str:
    return "x" * 10_000_000


@mq.task(cron="0 3 * * *", queue="reports")
def nightly() -> None:
    ran.append("nightly")


def test_attach_makes_the_client_use_the_broker_of_the_fixture(broker):
    remind.enqueue("ada@example.com")
    assert "shop.queue.default" in broker.topics()


def test_work_runs_only_the_jobs_that_are_ready(broker):
    ready, delayed = remind.enqueue("ada"), remind.using(delay=60).enqueue("bob")
    mq.work(timeout=0)
    assert (ready.status().state, delayed.status().state) == ("done", "delayed")


def test_an_exception_is_logged(broker, caplog):
    fail_once.enqueue()
    mq.work(timeout=0)
    assert "as planned" in caplog.text


def test_raise_errors_raises_the_exception(broker):
    fail_once.enqueue()
    with pytest.raises(KeyError, match="as planned"):
        mq.work(timeout=0, raise_errors=True)


@pytest.mark.parametrize(("task", "error"), [(unstorable, TypeError), (oversized, logmq.MessageTooLarge)])
def test_raise_errors_raises_for_a_result_that_cannot_be_stored(broker, task, error):
    task.enqueue()
    with pytest.raises(error):
        mq.work(timeout=0, raise_errors=True)


def test_move_time_ends_a_back_off(broker):
    job = fail_once.enqueue()
    mq.work(timeout=0)
    assert job.status().state == "delayed"
    broker.move_time(3600)
    mq.work(timeout=0, raise_errors=True)
    assert job.result(timeout=0) == 2


def test_move_time_makes_a_schedule_due_once_work_has_set_it(broker):
    mq.work(timeout=0)
    broker.move_time(DAY_S)
    mq.work(timeout=0, raise_errors=True)
    assert ran == ["nightly"]


def test_move_time_makes_a_periodic_task_due_before_the_first_work(broker):
    broker.move_time(DAY_S)
    mq.work(timeout=0, raise_errors=True)
    assert ran == ["nightly"]


# -- async tests -------------------------------------------------------------------------------------------------------


@mq.task
async def double(number: int) -> int:
    return 2 * number


@async_mq.task
async def note_loop() -> None:
    ran.append(asyncio.get_running_loop())


@pytest.mark.asyncio
async def test_an_async_test_works_on_a_thread(broker):
    job = await double.aenqueue(4)
    with pytest.raises(RuntimeError, match="to_thread"):
        mq.work(timeout=0)
    await asyncio.to_thread(mq.work, timeout=0)
    assert await job.result(timeout=0) == 8


@pytest.mark.asyncio
@pytest.mark.parametrize("turn", range(2))  # each test has another loop
async def test_an_async_client_runs_its_tasks_on_the_loop_of_the_test(broker, turn):
    with broker.attach(async_mq):
        await note_loop.enqueue()
        assert broker.enqueued(note_loop) == [{}]
        await async_mq.work(timeout=0)
    assert ran == [asyncio.get_running_loop()]


# -- enqueued ----------------------------------------------------------------------------------------------------------


def test_enqueued_lists_the_waiting_calls_and_runs_nothing(broker):
    job = remind.enqueue("ada")
    remind.using(delay=60).enqueue("bob")
    assert broker.enqueued(remind) == [{"email": "ada"}, {"email": "bob"}]
    assert job.status().state == "ready"
    mq.work(timeout=0)
    assert broker.enqueued(remind) == [{"email": "bob"}]


# -- FakeJob -----------------------------------------------------------------------------------------------------------


@mq.task
def describe_job() -> list:
    job = logmq.current_job()
    return [
        job.attempt,
        job.headers["tenant"],
        job.bookmark(int),
        job.is_cancelled,
        [one.result() for one in double.parents()],
    ]


def test_a_direct_call_has_no_job():
    with pytest.raises(RuntimeError):
        describe_job()


def test_a_fake_job_has_headers_parents_a_bookmark_and_a_cancellation():
    faked = {"headers": {"tenant": "acme"}, "parents": {double: [8]}, "bookmark": 40, "is_cancelled": True}
    with logmq.testing.FakeJob(attempt=2, **faked):
        assert describe_job() == [2, "acme", 40, True, [8]]


# -- with a database ---------------------------------------------------------------------------------------------------

database = {}
"""Stands for the application's `sessionmaker`, which fixtures bind anew."""


@accounts.task
def welcome(email: str) -> None:
    ran.append(email)


@accounts.task
def invite(email: str) -> None:
    with new_session() as session, session.begin():
        outbox.enqueue(session, welcome, email)


def new_session():
    return Session(database["bind"], join_transaction_mode="create_savepoint")


@pytest.fixture(params=["own database", "test database", "rolled back connection"])
def bound(request, tmp_path):
    used = engine if request.param == "own database" else sa.create_engine(f"sqlite:///{tmp_path}/test.db")
    metadata.create_all(used)
    if request.param == "rolled back connection":
        with used.connect() as database["bind"], database["bind"].begin() as transaction:
            database["bind"].exec_driver_sql("BEGIN")  # Python's sqlite3 would begin only at the first write
            yield
            transaction.rollback()
    else:
        database["bind"] = used
        yield
    used.dispose()


def test_a_job_counts_as_enqueued_when_its_session_commits(broker, bound):
    with new_session() as session:
        outbox.enqueue(session, welcome, "rolled back")
        session.rollback()
        outbox.enqueue(session, welcome, "ada")
        session.commit()
    assert broker.enqueued(welcome) == [{"email": "ada"}]
    accounts.work(timeout=0, raise_errors=True)
    assert ran == ["ada"]


def test_work_runs_the_jobs_that_other_jobs_put_into_the_outbox(broker, bound):
    with new_session() as session, session.begin():
        outbox.enqueue(session, invite, "ada")
    accounts.work(timeout=0, raise_errors=True)
    assert ran == ["ada"]


IN_PRODUCTION = """
import sqlalchemy as sa, logmq
from sqlalchemy.orm import Session
from logmq.sqlalchemy import Outbox

mq, metadata, engine = logmq.Client({address!r}), sa.MetaData(), sa.create_engine({url!r})
outbox = Outbox(mq, engine, metadata)
metadata.create_all(engine)
task = mq.task(name="early")(lambda: print("too early"))
with engine.connect() as connection, connection.begin() as transaction:
    connection.exec_driver_sql("BEGIN")
    with Session(connection, join_transaction_mode="create_savepoint") as session, session.begin():
        outbox.enqueue(session, task)
    transaction.rollback()
mq.work(timeout=0)
"""


def test_in_another_process_only_the_real_commit_counts(logmq_own_broker, tmp_path):
    program = IN_PRODUCTION.format(address=logmq_own_broker.address, url=f"sqlite:///{tmp_path}/shop.db")
    assert "too early" not in subprocess.check_output([sys.executable, "-c", program], text=True)
