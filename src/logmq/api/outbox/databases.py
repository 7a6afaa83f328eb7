"""What the relay of an outbox has to do in each database, so that it and the application never wait for each other.

In all of them, the relay has a connection of its own in autocommit mode. It holds no lock between two statements, so
it blocks nobody if its process is frozen or its machine is lost. There are two exceptions: serializable databases
(`postgresql_may_autocommit`), and engines whose settings last only for a transaction (sqlalchemy/connection.py).
"""

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Final

from logmq.runtime.clock import monotonic

MYSQL_ISOLATION = "SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED"
"""The application may have chosen READ UNCOMMITTED, which applies in autocommit mode too."""

POSTGRESQL_ISOLATION: Final = "READ COMMITTED"
"""If the outbox is read in serializable transactions, those of the application fail when they insert a row."""

SQLITE_RETRY_S = 0.002
_SQLITE_RETRY_FOR_S = 2.0
_SQLITE_BUSY_TIMEOUT_MS = 5000
_SQLITE_BUSY_OR_LOCKED = {5, 6, 262}
"""SQLITE_BUSY, SQLITE_LOCKED and SQLITE_LOCKED_SHAREDCACHE."""
_POSTGRESQL_CONFLICTS = {"40001", "40P01"}
"""A serialization failure and a deadlock."""
_POSTGRESQL_NAME_ERRORS = ("26", "42")
"""The classes of errors for a prepared statement, a table, a setting or a privilege that is missing."""


def postgresql_may_autocommit(query_value: Callable[[str], object]) -> bool:
    """Whether statements in autocommit mode are harmless. `query_value` returns the only value of a query.

    Such statements have the database's default isolation level. If that is serializable, each needs a transaction at
    `POSTGRESQL_ISOLATION`. The session's default must stay, since a pool or PgBouncer passes the session on.
    """
    return query_value("SELECT current_setting('default_transaction_isolation')") != "serializable"


def postgresql_limit_locks(timeout_ms: int) -> str:
    """The statement that makes the server end a transaction if the relay is frozen or lost before its commit."""
    return f"SELECT set_config('idle_in_transaction_session_timeout', '{timeout_ms}', true)"


def mysql_delete_hint(table_name: str) -> str:
    """What MySQL needs after the word DELETE, for the same reason for which MariaDB needs `mysql_write`."""
    return f"/*+ INDEX(`{table_name}` PRIMARY) */"


@contextmanager
def mysql_write(execute: Callable[[str], object]) -> Iterator[None]:
    """A block in which MariaDB looks up the rows of UPDATE and DELETE by the primary key.

    It would otherwise scan a small table, and wait for each row that an open transaction has inserted. FORCE INDEX
    does not prevent that for DELETE.
    """
    execute("SET SESSION sql_safe_updates = 1")
    try:
        yield
    finally:
        with suppress(Exception):  # if the connection is broken, the setting has ended with it
            execute("SET SESSION sql_safe_updates = DEFAULT")


@contextmanager
def sqlite_write(execute: Callable[[str], object]) -> Iterator[None]:
    """A transaction that begins at a moment when nobody else has one.

    An ordinary write would reserve the database, and then wait for its readers. A transaction of the application that
    has read and now wants to write would then fail at once with "database is locked".
    """
    execute("PRAGMA busy_timeout = 0")
    try:
        has_begun = _begin_in_a_gap(execute)
    finally:
        execute(f"PRAGMA busy_timeout = {_SQLITE_BUSY_TIMEOUT_MS}")
    if not has_begun:  # transactions that always overlap must not keep the jobs waiting for ever
        execute("BEGIN EXCLUSIVE")

    try:
        yield
        execute("COMMIT")
    except Exception:
        with suppress(Exception):  # SQLite rolls back by itself after some errors
            execute("ROLLBACK")
        raise


def _begin_in_a_gap(execute: Callable[[str], object]) -> bool:
    deadline_s = monotonic() + _SQLITE_RETRY_FOR_S
    while monotonic() < deadline_s:
        try:
            execute("BEGIN EXCLUSIVE")
        except Exception as error:
            if not is_sqlite_locked(error):
                raise
            time.sleep(SQLITE_RETRY_S)
        else:
            return True
    return False


def is_sqlite_locked(error: Exception) -> bool:
    """Whether an error of SQLAlchemy or Django says that another connection to SQLite has a lock."""
    return getattr(error.__cause__, "sqlite_errorcode", None) in _SQLITE_BUSY_OR_LOCKED


def is_conflict(error: Exception) -> bool:
    """Whether a statement has had no effect because of a concurrent one, so that it can simply be repeated."""
    return _sqlstate(error) in _POSTGRESQL_CONFLICTS or is_sqlite_locked(error)


def may_lack_session(error: Exception) -> bool:
    """Whether PostgreSQL may have refused a statement for lack of something that an earlier one has set up."""
    return _sqlstate(error).startswith(_POSTGRESQL_NAME_ERRORS)


def _sqlstate(error: Exception) -> str:
    cause = error.__cause__
    return getattr(cause, "sqlstate", None) or getattr(cause, "pgcode", None) or ""
