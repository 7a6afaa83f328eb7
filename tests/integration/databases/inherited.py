"""Connects in every way that SQLAlchemy has, before LogMQ is imported."""

import asyncio
import gc
import os
import selectors
from functools import partial

import flask
import sqlalchemy as sa
from flask_sqlalchemy import SQLAlchemy
from sqlalchemy import orm
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine

URL = sa.make_url(os.environ["URL"])
IS_POSTGRESQL = URL.get_backend_name() == "postgresql"
SESSION_ID = sa.text("SELECT pg_backend_pid()" if IS_POSTGRESQL else "SELECT connection_id()")

app = flask.Flask(__name__)
app.config["SQLALCHEMY_BINDS"] = {"other": URL}
db = SQLAlchemy(app)


class Row(db.Model):
    __bind_key__ = "other"
    id = sa.Column(sa.Integer, primary_key=True)


def in_flask():
    with app.app_context():
        return db.session.scalar(SESSION_ID, bind_arguments={"mapper": Row})


def in_engine(engine):
    with engine.connect() as connection:
        return connection.scalar(SESSION_ID)


def in_raw(connection):
    cursor = connection.cursor()
    cursor.execute(SESSION_ID.text)
    return cursor.fetchone()[0]


async def in_async_engine(engine):
    async with engine.connect() as connection:
        return await connection.scalar(SESSION_ID)


with app.app_context():
    db.create_all("other")

scoped = orm.scoped_session(orm.sessionmaker(sa.create_engine(URL, pool_size=1, max_overflow=0)))
uncommitted = Row()
scoped.add(uncommitted)
scoped.begin_nested()
autocommit = sa.create_engine(URL, poolclass=sa.NullPool).connect().execution_options(isolation_level="AUTOCOMMIT")
bare_pool = sa.create_engine(URL).pool.recreate()

WAYS = {
    "flask": in_flask,
    "scoped session": partial(scoped.scalar, SESSION_ID),
    "connection": partial(autocommit.scalar, SESSION_ID),
    "raw connection": partial(in_raw, sa.create_engine(URL).raw_connection()),
    "bare pool": lambda: in_raw(bare_pool.connect()),
    "options": partial(in_engine, sa.create_engine(URL).execution_options(logging_token="a")),
}
for pool in (sa.QueuePool, sa.StaticPool, sa.pool.SingletonThreadPool, sa.AssertionPool):
    WAYS[pool.__name__] = partial(in_engine, sa.create_engine(URL, poolclass=pool))

ASYNC_WAYS = {}
for driver in ("asyncpg", "psycopg") if IS_POSTGRESQL else ():
    url = URL.set(drivername=f"postgresql+{driver}")
    ASYNC_WAYS[driver] = partial(in_async_engine, create_async_engine(url))
    ASYNC_WAYS[f"{driver} session"] = partial(AsyncSession(create_async_engine(url)).scalar, SESSION_ID)


async def session_ids():
    return {name: way() for name, way in WAYS.items()} | {name: await way() for name, way in ASYNC_WAYS.items()}


loop = asyncio.SelectorEventLoop(selectors.PollSelector())  # a fork would share an epoll
FIRST_IDS = loop.run_until_complete(session_ids())
gc.freeze()
