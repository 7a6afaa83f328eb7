"""Tests as the author of a FastAPI application would write them, with each of the usual database fixtures."""

from collections.abc import Iterator
from types import SimpleNamespace

import httpx2
import pytest
import sqlalchemy as sa
from fastapi import Depends, FastAPI, HTTPException
from fastapi.testclient import TestClient
from sqlalchemy import orm
from sqlalchemy.ext.asyncio import AsyncSession, async_sessionmaker, create_async_engine
from tests.integration.outbox.marks import on_any_database
from tests.integration.outbox.shop import Shop, async_url, new_shop

import logmq
from logmq.sqlalchemy import Outbox

DAY_S = 86_400
IN_MEMORY = {"poolclass": sa.StaticPool, "connect_args": {"check_same_thread": False}}


def create_app(engine: sa.Engine) -> SimpleNamespace:
    api, log, mails = FastAPI(), logmq.Client(), []
    sessions = orm.sessionmaker(engine)
    users = sa.Table("users", sa.MetaData(), sa.Column("email", sa.String(99), primary_key=True))
    outbox = Outbox(log, engine, users.metadata)

    def get_session() -> Iterator[orm.Session]:
        with sessions() as session:
            yield session

    @log.task
    def send_mail(to: str, subject: str = "Hello") -> None:
        if to.endswith(".invalid"):
            raise LookupError(to)
        mails.append((to, subject))

    @log.task(queue="accounts")
    def onboard(email: str) -> None:
        with sessions.begin() as session:
            assert session.scalar(users.select().where(users.c.email == email))
            outbox.enqueue(session, send_mail, email, subject="Welcome")
            outbox.enqueue(session, send_mail.using(delay=DAY_S), email, "Tips")

    @log.task
    def count_down(count: int) -> None:
        mails.append(count)
        if count:
            with sessions.begin() as session:
                outbox.enqueue(session, count_down, count - 1)

    @api.post("/users")
    def sign_up(email: str, session: orm.Session = Depends(get_session)) -> None:  # noqa: B008
        session.execute(users.insert().values(email=email))
        outbox.enqueue(session, onboard, email)
        session.flush()
        if "@" not in email:
            raise HTTPException(422)
        session.commit()

    @api.post("/ping")
    def ping(email: str) -> None:
        send_mail.enqueue(email)

    return SimpleNamespace(**locals())


def with_savepoints(engine: sa.Engine) -> sa.Engine:
    """What SQLAlchemy's manual prescribes for SQLite."""
    if engine.dialect.name == "sqlite":
        sa.event.listen(engine, "connect", lambda connection, _: setattr(connection, "isolation_level", None))
        sa.event.listen(engine, "begin", lambda connection: connection.exec_driver_sql("BEGIN"))
    return engine


SET_UPS = [
    "commits in memory",
    "rolls back in sqlite",
    pytest.param("rolls back in memory", marks=pytest.mark.slow),
    pytest.param("replaces in sqlite", marks=pytest.mark.slow),
    *(
        pytest.param(f"{style} in {server}", marks=pytest.mark.needs(server))
        for server in ("postgresql", "mariadb")
        for style in ("commits", "rolls back")
    ),
]
"""What the suite does, and where the application's database is. One that is replaced does not even have its tables."""


@pytest.fixture(params=SET_UPS)
def app(request, logmq_own_broker, new_database):
    style, _, place = request.param.partition(" in ")
    if place == "memory":
        engine = sa.create_engine("sqlite://", **IN_MEMORY)
    else:
        engine = sa.create_engine(new_database(place))
    app = create_app(engine)

    test_engine = with_savepoints(sa.create_engine("sqlite://", **IN_MEMORY) if style == "replaces" else engine)
    app.users.metadata.create_all(test_engine)
    app.sessions.configure(bind=test_engine)
    app.client = TestClient(app.api)
    with logmq_own_broker.attach(app.log):
        if style == "rolls back":
            with engine.connect() as connection, connection.begin() as transaction:
                app.sessions.configure(bind=connection, join_transaction_mode="create_savepoint")
                yield app
                transaction.rollback()
            with engine.connect() as connection:
                assert connection.scalar(sa.text("SELECT count(*) FROM users")) == 0
        else:
            yield app
    test_engine.dispose()
    engine.dispose()


def work(app) -> list:
    app.log.work(timeout=0, raise_errors=True)
    return app.mails


def test_signing_up_sends_a_mail_now_and_one_tomorrow(app, logmq_own_broker):
    app.client.post("/users?email=ada@example.com")
    assert work(app) == [("ada@example.com", "Welcome")]
    assert work(app) == [("ada@example.com", "Welcome")]

    logmq_own_broker.move_time(DAY_S)
    assert work(app) == [("ada@example.com", "Welcome"), ("ada@example.com", "Tips")]


def test_a_database_in_memory_may_be_the_only_connection_of_a_pool(logmq_own_broker):
    engine = sa.create_engine("sqlite://", **IN_MEMORY | {"poolclass": sa.QueuePool}, pool_size=1, max_overflow=0)
    app = create_app(engine)
    app.users.metadata.create_all(engine)
    with logmq_own_broker.attach(app.log):
        with engine.begin() as connection:
            app.outbox.enqueue(connection, app.count_down, 1)
        assert work(app) == [1, 0]
    engine.dispose()


def test_a_refused_request_enqueues_nothing(app, logmq_own_broker):
    assert app.client.post("/users?email=ada").status_code == 422
    assert logmq_own_broker.enqueued(app.onboard) == []
    assert work(app) == []


def test_what_was_enqueued_can_be_listed_and_then_run(app, logmq_own_broker):
    app.client.post("/users?email=ada@example.com")
    app.client.post("/ping?email=bob@example.com")
    assert logmq_own_broker.enqueued(app.onboard) == [{"email": "ada@example.com"}]
    assert logmq_own_broker.enqueued(app.send_mail) == [{"to": "bob@example.com"}]
    assert app.mails == []

    assert len(work(app)) == 2
    assert logmq_own_broker.enqueued(app.onboard) == []
    assert logmq_own_broker.enqueued(app.send_mail) == [{"to": "ada@example.com", "subject": "Tips"}]


def test_a_chain_of_jobs_runs_to_its_end(app):
    app.count_down.enqueue(4)
    assert work(app) == [4, 3, 2, 1, 0]


def test_a_failing_task_fails_the_test(app):
    app.client.post("/users?email=ada@example.invalid")
    with pytest.raises(LookupError):
        work(app)


def test_only_what_a_session_commits_is_run(app):
    with app.sessions() as session:
        app.outbox.enqueue(session, app.send_mail, "rolled back")
        session.flush()
        session.rollback()
        with session.begin_nested() as savepoint:
            app.outbox.enqueue(session, app.send_mail, "rolled back to a savepoint")
            session.flush()
            savepoint.rollback()
        with session.begin_nested():
            app.outbox.enqueue(session, app.send_mail, "committed")
        assert work(app) == []
        session.commit()
    assert work(app) == [("committed", "Hello")]


def test_a_request_without_the_outbox(logmq_own_broker):
    app = create_app(sa.create_engine("sqlite://", **IN_MEMORY))
    app.users.metadata.create_all(app.engine)
    with logmq_own_broker.attach(app.log):
        TestClient(app.api).post("/ping?email=ada@example.com")
        assert work(app) == [("ada@example.com", "Hello")]
    app.engine.dispose()


@on_any_database
def test_more_jobs_than_one_batch(shop, monkeypatch):
    monkeypatch.setattr("logmq.api.outbox.relay.OUTBOX_BATCH_COUNT_MAX", 2)
    shop.order(*range(9))
    assert shop.work() == list(range(9))


def test_the_jobs_of_one_test_do_not_reach_the_next(logmq_broker, engine):
    app = create_app(with_savepoints(engine))
    app.users.metadata.create_all(engine)
    with logmq_broker.attach(app.log):
        with engine.connect() as connection, connection.begin() as transaction:
            app.sessions.configure(bind=connection, join_transaction_mode="create_savepoint")
            TestClient(app.api).post("/users?email=ada@example.com")
            transaction.rollback()
        assert logmq_broker.enqueued(app.onboard) == []


def test_outside_tests_no_job_precedes_the_real_commit(engine, monkeypatch):
    monkeypatch.setattr("logmq.sqlalchemy.outbox.test_brokers", set())  # the test above has left its broker running
    with logmq.Broker() as broker:
        shop = new_shop(broker, with_savepoints(engine))
        with engine.begin() as connection:
            with orm.Session(connection) as session, session.begin():
                shop.outbox.enqueue(session, shop.ship, 1)
            assert shop.work() == []
        assert shop.work() == [1]


def test_only_a_task_can_be_listed(logmq_own_broker):
    with pytest.raises(TypeError, match="task must be"):
        logmq_own_broker.enqueued("send_mail")


async def test_an_async_suite_that_rolls_back(logmq_own_broker, database_url):
    engine = create_async_engine(async_url(database_url))
    with_savepoints(engine.sync_engine)
    shop, api, sessions = Shop(logmq.AsyncClient(), engine), FastAPI(), async_sessionmaker(engine)

    @shop.log.task
    async def pack(order: int) -> None:
        async with sessions.begin() as session:
            shop.outbox.enqueue(session, shop.ship, order)

    @api.post("/orders")
    async def order() -> None:
        async with sessions.begin() as session:
            shop.outbox.enqueue(session, pack, 7)

    async with engine.begin() as connection:
        await connection.run_sync(shop.metadata.create_all)
    browser = httpx2.AsyncClient(transport=httpx2.ASGITransport(api), base_url="http://test")
    with logmq_own_broker.attach(shop.log):
        async with engine.connect() as connection, browser:
            await connection.begin()
            sessions.configure(bind=connection, join_transaction_mode="create_savepoint")
            await browser.post("/orders")
            assert logmq_own_broker.enqueued(pack) == [{"order": 7}]
            await shop.log.work(timeout=0, raise_errors=True)
    await engine.dispose()
    assert shop.shipped == [7]


async def test_an_async_suite_with_a_database_in_memory(logmq_own_broker):
    engine = create_async_engine("sqlite+aiosqlite://")
    shop = Shop(logmq.AsyncClient(), engine)
    async with engine.begin() as connection:
        await connection.run_sync(shop.metadata.create_all)

    with logmq_own_broker.attach(shop.log):
        async with AsyncSession(engine) as session, session.begin():
            shop.outbox.enqueue(session, shop.ship, 7)
        await shop.log.work(timeout=0, raise_errors=True)
    await engine.dispose()
    assert shop.shipped == [7]
