"""However SQLAlchemy's manual configures a session, a job is committed and rolled back with the application's rows."""

import pytest
import sqlalchemy as sa
from flask import Flask
from flask_sqlalchemy import SQLAlchemy
from sqlalchemy import orm
from sqlalchemy.ext.asyncio import AsyncSession, async_scoped_session, async_sessionmaker, create_async_engine
from sqlalchemy.ext.horizontal_shard import ShardedSession
from tests.integration.outbox.shop import async_url, new_shop
from tests.support.ports import refusing_address

import logmq
from logmq.sqlalchemy import Outbox


class Base(orm.DeclarativeBase):
    pass


class OtherBase(orm.DeclarativeBase):
    pass


class Order(Base):
    __tablename__ = "orders"
    id = orm.mapped_column(sa.Integer, primary_key=True)
    shard = "main"


def routing_session(engine, other):
    class RoutingSession(orm.Session):
        def get_bind(self, mapper=None, clause=None):
            is_ours = self._flushing and not issubclass(mapper.class_, OtherBase)
            return engine if is_ours else other

    return RoutingSession()


def sharded_session(engine, other, choose=lambda order: order.shard):
    return ShardedSession(
        shards={"other": other, "main": engine},
        shard_chooser=lambda mapper, instance, clause=None: choose(instance),
        identity_chooser=lambda *_, **__: ["main"],
        execute_chooser=lambda _: ["main"],
    )


def configured_later(engine, _):
    new_session = orm.sessionmaker()
    new_session.configure(bind=engine)
    return new_session()


def bound_later(engine, _):
    session = orm.Session()
    session.bind_mapper(Order, engine)
    return session


SESSIONS = {
    "configure": configured_later,
    "no autobegin": lambda engine, _: orm.Session(engine, autobegin=False),
    "no autoflush or expiry": lambda engine, _: orm.Session(engine, autoflush=False, expire_on_commit=False),
    "isolation level": lambda engine, _: orm.Session(engine.execution_options(isolation_level="SERIALIZABLE")),
    "scoped": lambda engine, _: orm.scoped_session(orm.sessionmaker(binds={Base: engine})),
    "binds by base": lambda engine, other: orm.Session(binds={OtherBase: other, Base: engine}),
    "binds by class": lambda engine, other: orm.Session(binds={OtherBase: other, Order: engine}),
    "binds by table": lambda engine, other: orm.Session(binds={OtherBase: other, Order.__table__: engine}),
    "binds to a copy": lambda engine, other: orm.Session(binds={OtherBase: other, Base: engine.execution_options()}),
    "another default": lambda engine, other: orm.Session(other, binds={Base: engine}),
    "the default": lambda engine, other: orm.Session(engine, binds={OtherBase: other}),
    "bind_mapper": bound_later,
    "get_bind": routing_session,
    "shards by attribute": sharded_session,
    "shards by context": lambda engine, other: sharded_session(engine, other, lambda _: "main"),
}
ASYNC_SESSIONS = {
    "bind": AsyncSession,
    "binds": lambda engine: AsyncSession(binds={Base: engine}),
    "scoped": lambda engine: async_scoped_session(async_sessionmaker(binds={Base: engine}), lambda: 0),
    "sync_session_class": lambda engine: AsyncSession(
        sync_session_class=lambda **_: routing_session(engine.sync_engine, None)
    ),
}


@pytest.fixture
def database_url(request, new_database):
    return new_database(getattr(request, "param", "sqlite"))


@pytest.fixture
def shop(engine, logmq_own_broker):
    """While a test has a broker, the outbox also follows each row to its commit."""
    Base.metadata.create_all(engine)
    with logmq.Client(refusing_address()) as log:
        yield new_shop(log, engine)


def add_order(shop, session) -> None:
    session.add(Order())
    shop.outbox.enqueue(session, shop.ship, 1)


def check(shop, session) -> None:
    """On SQLite, a second connection for the job would also find the database locked."""
    for end, row_count in ((session.rollback, 0), (session.commit, 1)):
        session.begin()
        add_order(shop, session)
        session.flush()
        end()
        assert shop.row_count() == row_count
    session.close()


@pytest.mark.parametrize("kind", SESSIONS)
def test_a_session(shop, kind):
    check(shop, SESSIONS[kind](shop.engine, sa.create_engine("sqlite://", poolclass=sa.NullPool)))


@pytest.mark.parametrize("kind", ASYNC_SESSIONS)
async def test_an_async_session(shop, database_url, kind):
    session = ASYNC_SESSIONS[kind](create_async_engine(async_url(database_url), poolclass=sa.NullPool))
    for end, row_count in ((session.rollback, 0), (session.commit, 1)):
        add_order(shop, session)
        await session.flush()
        await end()
        assert shop.row_count() == row_count
    await session.close()


@pytest.mark.parametrize("mode", ["conditional_savepoint", "create_savepoint", "rollback_only", "control_fully"])
def test_a_session_that_joins_a_transaction(shop, mode):
    with shop.engine.connect() as connection:
        connection.execute(sa.insert(Order))
        with orm.Session(binds={Base: connection}, join_transaction_mode=mode) as session, session.begin():
            add_order(shop, session)
        assert shop.row_count() == (mode == "control_fully")
        connection.commit()
    assert shop.row_count() == 1


def test_a_bind_key_of_flask(shop, database_url):
    app = Flask(__name__)
    app.config.update(SQLALCHEMY_DATABASE_URI="sqlite://", SQLALCHEMY_BINDS={"orders": database_url})
    db = SQLAlchemy(app)
    with app.app_context():
        Outbox(shop.log, db.engines["orders"], db.metadatas["orders"]).enqueue(db.session, shop.ship, 1)
        db.session.commit()
        db.engines["orders"].dispose()
    assert shop.row_count() == 1


@pytest.mark.needs("mariadb")
@pytest.mark.parametrize("database_url", ["mariadb"], indirect=True)
async def test_two_phase_commits(shop, database_url):
    check(shop, orm.Session(binds={Base: shop.engine}, twophase=True))

    async with create_async_engine(async_url(database_url), poolclass=sa.NullPool).connect() as connection:
        for steps, row_count in ((["rollback"], 1), (["commit"], 2), (["prepare", "commit"], 3)):
            await connection.run_sync(sa.Connection.begin_twophase)
            shop.outbox.enqueue(connection, shop.ship, 1)
            for step in steps:
                await connection.run_sync(lambda blocking, step=step: getattr(blocking.get_transaction(), step)())
            assert shop.row_count() == row_count
