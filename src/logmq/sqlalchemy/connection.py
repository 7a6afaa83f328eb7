"""The connection of a relay. api/outbox/databases.py explains its settings.

An engine's listeners may select a schema or a role. MySQL and SQLite keep that for the whole session. PostgreSQL may
forget it at the end of the transaction, after SET LOCAL or behind PgBouncer, so there the relay chooses a `_Mode`.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from enum import Enum, auto
from typing import Any, Protocol

import sqlalchemy as sa

from logmq.api.outbox.databases import (
    MYSQL_ISOLATION,
    POSTGRESQL_ISOLATION,
    may_lack_session,
    mysql_write,
    postgresql_limit_locks,
    postgresql_may_autocommit,
    sqlite_write,
)
from logmq.api.outbox.relay import OUTBOX_CLAIM_MS
from logmq.runtime.clock import monotonic

_MYSQL = ("mysql", "mariadb")
_POSTGRESQL_SCOPE = "SELECT current_setting('search_path'), current_user"


class RelayConnection(Protocol):
    """Runs statements on the relay's thread, and commits each. It connects when it has to."""

    def read(self, statement: sa.Executable, values: dict[str, int]) -> list[Any]:
        """Returns the rows."""

    def write(self, statement: sa.Executable) -> int:
        """Returns the number of rows that have matched."""

    def close(self) -> None:
        """Disconnect."""

    def driver_connection(self) -> object:
        """For any thread: the driver's object, or None."""


def is_shared(engine: sa.Engine) -> bool:
    """Whether the engine's only connection may be the only way to its database."""
    if isinstance(engine.pool, sa.QueuePool):  # with an async driver, its connections belong to another event loop
        return is_in_memory(engine) and not engine.dialect.is_async
    return engine.dialect.name == "sqlite" and isinstance(engine.pool, sa.StaticPool)


def is_in_memory(engine: sa.Engine) -> bool:
    """Whether each new connection gets an empty database of its own."""
    return engine.dialect.name == "sqlite" and engine.url.database in (None, "", ":memory:")


def relay_connection(engine: sa.Engine) -> RelayConnection:
    """The kind that suits an engine, which may be the `sync_engine` of an `AsyncEngine`. This does no I/O."""
    connection = _SharedConnection(engine) if is_shared(engine) else _OwnConnection(engine)
    return _OnOwnLoop(connection) if engine.dialect.is_async else connection


def configuration_of(engine: sa.Engine) -> object:
    """What a relay's connection takes from the engine when it is opened. If this changes, it has to be opened again."""
    pool = engine.pool
    events = (
        engine.dialect.dispatch.do_connect,
        pool.dispatch.connect,
        pool.dispatch.checkout,
        engine.dispatch.engine_connect,
        engine.dispatch.begin,
        engine.dispatch.before_execute,
        engine.dispatch.before_cursor_execute,
    )
    return pool, engine.get_execution_options(), [list(listeners) for listeners in events]


class _Mode(Enum):
    """What surrounds each statement. The later ones cost more, and are closer to what the application does."""

    AUTOCOMMIT = auto()
    TRANSACTION = auto()
    CHECKOUT = auto()
    """A transaction on a connection that has just been taken from the pool, as in `with engine.begin()`."""


class _OwnConnection:
    """Has the engine's settings and listeners, but comes from a copy of its pool."""

    def __init__(self, engine: sa.Engine) -> None:
        self._engine = engine
        self._dialect_name = engine.dialect.name
        self._pool: sa.Pool | None = None
        self._connection: sa.Connection | None = None
        self._driver_connection: object = None
        self._connected_s = 0.0
        self._mode = _Mode.AUTOCOMMIT
        self._trusts_session = True

    def read(self, statement: sa.Executable, values: dict[str, int]) -> list[Any]:
        return self._run(lambda connection: list(connection.execute(statement, values)))

    def write(self, statement: sa.Executable) -> int:
        return self._run(lambda connection: self._write(connection, statement))

    def close(self) -> None:
        connection, self._connection = self._connection, None
        pool, self._pool = self._pool, None
        self._trusts_session = True
        if connection is not None:
            connection.invalidate()  # which closes it, even if it is broken
            connection.close()
        if pool is not None:
            pool.dispose()

    def driver_connection(self) -> object:
        return self._driver_connection

    def _write(self, connection: sa.Connection, statement: sa.Executable) -> int:
        if self._dialect_name == "sqlite":
            with sqlite_write(connection.exec_driver_sql):
                return connection.execute(statement).rowcount
        if self._dialect_name in _MYSQL:
            with mysql_write(connection.exec_driver_sql):
                return connection.execute(statement).rowcount
        if self._dialect_name == "postgresql" and self._mode is not _Mode.AUTOCOMMIT:
            connection.exec_driver_sql(postgresql_limit_locks(OUTBOX_CLAIM_MS)).close()
        return connection.execute(statement).rowcount

    def _run[T](self, step: Callable[[sa.Connection], T]) -> T:
        recycle_s = self._engine.pool._recycle  # the pool itself applies `pool_recycle` only at a checkout
        if self._connection is not None and 0 <= recycle_s < monotonic() - self._connected_s:
            self.close()

        try:
            return self._run_once(step)
        except sa.exc.DBAPIError as error:
            if not (self._dialect_name == "postgresql" and self._trusts_session and may_lack_session(error)):
                raise

        # Behind PgBouncer, asyncpg's prepared statements get lost, unless the pool closes each connection after use.
        self.close()
        self._trusts_session = False
        return self._run_once(step)

    def _run_once[T](self, step: Callable[[sa.Connection], T]) -> T:
        connection = self._connection or self._connect()
        if self._mode is _Mode.AUTOCOMMIT:
            return step(connection)

        try:
            with connection.get_transaction() or connection.begin():  # a listener may have begun it
                return step(connection)
        finally:
            if self._mode is _Mode.CHECKOUT:
                self._connection = None
                connection.close()

    def _connect(self) -> sa.Connection:
        if self._pool is None:
            _initialize_dialect(self._engine)
            self._pool = self._engine.pool.recreate()
            if self._dialect_name == "postgresql":
                sa.event.listen(self._pool, "checkout", self._avoid_serializable, insert=True)
        connection = self._connection = sa.Connection(self._engine, self._pool.connect())
        self._driver_connection = connection.connection.driver_connection
        self._connected_s = monotonic()
        connection.execution_options(stream_results=False, yield_per=0)

        if self._dialect_name == "postgresql":
            self._mode = self._set_up_postgresql(connection)
        else:
            self._mode = self._set_up_other(connection)
        return connection

    def _avoid_serializable(self, dbapi_connection: Any, entry: sa.pool.ConnectionPoolEntry, _proxy: object) -> None:
        """Runs before the application's listeners. Once they have begun a transaction, its level is fixed."""
        dialect = self._engine.dialect
        is_serializable = dialect.default_isolation_level == "SERIALIZABLE"
        if is_serializable and not _may_be_in_transaction(dialect, entry.driver_connection):
            dialect.set_isolation_level(dbapi_connection, POSTGRESQL_ISOLATION)

    def _set_up_postgresql(self, connection: sa.Connection) -> _Mode:
        driver_connection: Any = connection.connection.driver_connection
        if connection.dialect.driver == "psycopg":
            # Behind PgBouncer, the name of a prepared statement may stand for that of another client.
            driver_connection.prepare_threshold = None

        if _may_be_in_transaction(connection.dialect, driver_connection):
            return _Mode.CHECKOUT
        if not connection.connection.autocommit:
            _use_read_committed(connection)
        if not self._trusts_session:
            return _Mode.CHECKOUT
        if self._engine.dispatch.begin:
            return _Mode.TRANSACTION
        if not postgresql_may_autocommit(lambda query: connection.exec_driver_sql(query).scalar()):
            _use_read_committed(connection)
            return _Mode.TRANSACTION

        # Most listeners for statements only observe them, but one may also run SET LOCAL.
        scope = connection.exec_driver_sql(_POSTGRESQL_SCOPE).one()
        mode = _try_autocommit(connection)
        if connection.exec_driver_sql(_POSTGRESQL_SCOPE).one() == scope:
            return mode
        _use_read_committed(connection)
        return _Mode.TRANSACTION

    def _set_up_other(self, connection: sa.Connection) -> _Mode:
        mode = _try_autocommit(connection)
        if self._dialect_name in _MYSQL:
            connection.exec_driver_sql(MYSQL_ISOLATION)
        elif self._dialect_name == "sqlite" and _is_in_transaction(connection.connection.driver_connection):
            connection.exec_driver_sql("COMMIT")  # a listener or the driver's own setting has begun one
        return mode


def _initialize_dialect(engine: sa.Engine) -> None:
    """The first connection does that. Other threads wait for it only if it is from their pool."""
    if engine.dialect.server_version_info is None and not engine.dialect.is_async:
        with engine.connect() as first:
            first.scalar(sa.select(1))  # behind PgBouncer, pg8000 cannot commit without a statement
            first.commit()  # it stays in that pool, and a rollback would undo what listeners have set


def _use_read_committed(connection: sa.Connection) -> None:
    connection.rollback()  # only for SQLAlchemy
    connection.execution_options(isolation_level=POSTGRESQL_ISOLATION)


def _may_be_in_transaction(dialect: sa.Dialect, driver_connection: Any) -> bool:
    """Whether a listener may have begun one on a connection to PostgreSQL that has just come out of its pool."""
    if dialect.driver == "asyncpg":
        return bool(driver_connection.is_in_transaction())
    if dialect.driver in ("psycopg", "psycopg2"):
        return bool(driver_connection.info.transaction_status)  # 0 is idle
    return True  # pg8000 does not tell, and behind PgBouncer it needs a transaction anyway


def _try_autocommit(connection: sa.Connection) -> _Mode:
    connection.connection.commit()  # SQLAlchemy does not know of the statements that the pool's listeners have run
    connection.rollback()  # only for SQLAlchemy
    try:
        connection.execution_options(isolation_level="AUTOCOMMIT")
    except sa.exc.ArgumentError, NotImplementedError:  # a third-party dialect may lack it
        return _Mode.TRANSACTION
    connection.begin()  # only for SQLAlchemy, and never ended: some drivers would send each COMMIT
    return _Mode.AUTOCOMMIT


class _SharedConnection:
    """Uses the application's connection to SQLite, but never during one of its transactions, which it would end."""

    def __init__(self, engine: sa.Engine) -> None:
        self._engine = engine

    def read(self, statement: sa.Executable, values: dict[str, int]) -> list[Any]:
        if self._is_in_use():
            return []
        with self._engine.begin() as connection:
            return list(connection.execute(statement, values))

    def write(self, statement: sa.Executable) -> int:
        with self._engine.begin() as connection:
            return connection.execute(statement).rowcount

    def close(self) -> None:
        pass

    def driver_connection(self) -> object:
        return None

    def _is_in_use(self) -> bool:
        pool = self._engine.pool
        if not isinstance(pool, sa.StaticPool):  # then the pool makes the relay wait
            return False
        driver_connection = pool.connection.driver_connection
        is_always_in_transaction = getattr(driver_connection, "autocommit", None) is False
        return _is_in_transaction(driver_connection) and not is_always_in_transaction


def _is_in_transaction(sqlite_connection: Any) -> bool:
    return getattr(sqlite_connection, "in_transaction", False)


class _OnOwnLoop:
    """Drives a connection that has an async driver."""

    def __init__(self, connection: RelayConnection) -> None:
        self._connection = connection
        self._runner = asyncio.Runner()

    def read(self, statement: sa.Executable, values: dict[str, int]) -> list[Any]:
        return self._run(lambda: self._connection.read(statement, values))

    def write(self, statement: sa.Executable) -> int:
        return self._run(lambda: self._connection.write(statement))

    def close(self) -> None:
        with self._runner, suppress(sa.exc.SQLAlchemyError):
            self._run(self._connection.close)
        self._runner = asyncio.Runner()

    def driver_connection(self) -> object:
        return self._connection.driver_connection()

    def _run[T](self, function: Callable[[], T]) -> T:
        from sqlalchemy.ext.asyncio import AsyncSession  # noqa: PLC0415 - it needs greenlet, which is optional

        # This is the public way to call blocking code that uses an async driver. The session itself is not needed.
        return self._runner.run(AsyncSession().run_sync(lambda _: function()))
