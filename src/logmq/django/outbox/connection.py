"""The database connection of a relay, and how the project's own connections to SQLite get along with it.

api/outbox/databases.py explains the settings.
"""

import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, nullcontext
from functools import partial
from math import inf
from typing import Any

from django.conf import settings
from django.db import OperationalError, connections, transaction

from logmq.api.outbox.databases import (
    MYSQL_ISOLATION,
    POSTGRESQL_ISOLATION,
    SQLITE_RETRY_S,
    is_sqlite_locked,
    mysql_write,
    postgresql_limit_locks,
    postgresql_may_autocommit,
    sqlite_write,
)
from logmq.api.outbox.relay import OUTBOX_CLAIM_MS
from logmq.api.worker.databases.django import lending
from logmq.diagnostics.log_relay import logger
from logmq.runtime.clock import monotonic

_log = logger("logmq.outbox")

_RELAY_LOCK_S = 0.1
"""How long a relay may have reserved SQLite before it notices a reader and gives way, if it loses the processor."""


@contextmanager
def borrowed(database: str) -> Iterator[bool]:
    """Within this block, this thread uses the connection that a test has lent. Yields whether there is one."""
    loan = lending.loan_of(database)
    with nullcontext() if loan is None else loan.borrowed():
        yield loan is not None


@contextmanager
def outside_pool(database: str) -> Iterator[None]:
    """Within this block, this thread has a new connection, even if the database has a pool."""
    connection = connections.create_connection(database)
    options = {name: value for name, value in connection.settings_dict["OPTIONS"].items() if name != "pool"}
    connection.settings_dict = connection.settings_dict | {"OPTIONS": options}
    connections[database] = connection
    try:
        yield
    finally:
        del connections[database]
        connection.close()


@contextmanager
def read_committed(database: str) -> Iterator[None]:
    """On PostgreSQL, a transaction that cannot fail those of the application. An open transaction keeps its level."""
    connection = connections[database]
    if connection.vendor != "postgresql" or not connection.get_autocommit():
        yield
        return

    with transaction.atomic(database):
        with connection.cursor() as cursor:
            cursor.execute(f"SET TRANSACTION ISOLATION LEVEL {POSTGRESQL_ISOLATION}")
            cursor.execute(postgresql_limit_locks(OUTBOX_CLAIM_MS))
        yield


class RelayConnection:
    """The connection of the thread that uses this."""

    def __init__(self, database: str) -> None:
        self._database = database
        self._wrapper: Any = None
        """Django's connection of that thread, unless it is borrowed."""
        self._prepared: object = None
        """The driver's connection that has the settings."""
        self._close_at_s = inf
        self._may_autocommit = True
        self._has_warned = False

    @contextmanager
    def reading(self) -> Iterator[None]:
        """A block with one query."""
        with borrowed(self._database) as is_borrowed:
            self._wrapper = None if is_borrowed else connections[self._database]
            if not is_borrowed:
                self._prepare(self._wrapper)
            with nullcontext() if self._may_autocommit else read_committed(self._database):
                yield

    @contextmanager
    def writing(self) -> Iterator[None]:
        """A block with one statement that changes rows."""
        with self.reading():
            connection = connections[self._database]
            if connection.vendor == "sqlite" and not connection.in_atomic_block:
                with connection.cursor() as cursor, sqlite_write(cursor.execute):
                    yield
            elif connection.vendor == "mysql":
                with connection.cursor() as cursor, mysql_write(cursor.execute):
                    yield
            else:
                yield

    def driver_connection(self) -> object:
        """For any thread: the driver's object, or None."""
        return getattr(self._wrapper, "connection", None)

    def close(self) -> None:
        """Disconnect. If the connection is broken, the idle ones in its pool probably are too."""
        connection = connections[self._database]
        is_broken = getattr(connection.connection, "broken", False)
        connection.close()
        if is_broken and hasattr(getattr(connection, "pool", None), "drain"):  # since psycopg-pool 3.3
            connection.pool.drain()

    def _prepare(self, connection: Any) -> None:
        if monotonic() >= self._close_at_s and not connection.in_atomic_block:
            connection.close()
            self._prepared = None  # a pool may hand out the same one again
        connection.ensure_connection()
        if connection.connection is self._prepared or connection.in_atomic_block:
            return

        if not connection.get_autocommit():  # because of the setting AUTOCOMMIT
            connection.commit()  # a receiver of `connection_created` may have run a statement
            connection.set_autocommit(True)
        with connection.cursor() as cursor:
            if connection.vendor == "mysql":
                cursor.execute(MYSQL_ISOLATION)
            elif connection.vendor == "sqlite":
                self._check_sqlite(connection, cursor)
            elif connection.vendor == "postgresql":
                self._may_autocommit = postgresql_may_autocommit(partial(_value_of, cursor))
        self._prepared = connection.connection
        self._close_at_s = monotonic() + _lifetime_s(connection)

    def _check_sqlite(self, connection: Any, cursor: Any) -> None:
        has_wal = cursor.execute("PRAGMA journal_mode").fetchone() == ("wal",)
        if has_wal and connection.transaction_mode in (None, "DEFERRED") and not self._has_warned:
            self._has_warned = True
            _log.warning(
                'set "transaction_mode": "IMMEDIATE" in DATABASES[%r]["OPTIONS"]. In WAL mode, a transaction that has '
                'read otherwise fails with "database is locked" if the outbox is relayed before it writes',
                self._database,
            )


def _value_of(cursor: Any, query: str) -> object:
    cursor.execute(query)
    return cursor.fetchone()[0]


def _lifetime_s(connection: Any) -> float:
    """CONN_MAX_AGE=0 means until the end of the request. For a relay, a new connection for each poll is too costly."""
    of_pool = getattr(getattr(connection, "pool", None), "max_lifetime", None)
    return of_pool or connection.settings_dict["CONN_MAX_AGE"] or inf


def on_connection_created(connection: Any, **_: object) -> None:
    """Protect each connection to a SQLite database that has an outbox."""
    if connection.vendor != "sqlite" or _outlast_relay in connection.execute_wrappers:
        return
    of_backends = [backend.get("OPTIONS", {}) for backend in getattr(settings, "TASKS", {}).values()]
    all_options = [getattr(settings, "LOGMQ", None), *of_backends]
    if any(isinstance(options, Mapping) and options.get("OUTBOX") == connection.alias for options in all_options):
        connection.execute_wrappers.insert(0, _outlast_relay)  # `execute_wrapper` removes the last one at its end


def _outlast_relay(execute: Callable[..., Any], sql: str, params: Any, many: bool, context: Any) -> Any:
    """Repeat a statement that has met a relay's attempt to begin. In a transaction that has read, SQLite does not."""
    deadline_s = monotonic() + _RELAY_LOCK_S
    while True:
        try:
            return execute(sql, params, many, context)
        except OperationalError as error:
            if many or not is_sqlite_locked(error) or monotonic() > deadline_s:  # `many` may be partly done
                raise
        time.sleep(SQLITE_RETRY_S)
