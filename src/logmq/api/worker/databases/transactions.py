"""Tells whether a job has work in its database that a rollback would undo, so that a bookmark must not be saved yet.

An open transaction counts as such work unless it is known not to have written. The text of its statements cannot tell,
since a query can call a function that writes. So the database is asked:

    PostgreSQL   gives a transaction an id at its first write. Finding that out takes a query
    SQLite       has no transaction before the first write, unless the program has sent BEGIN
    others       cannot tell

A connection that is busy is never queried, and counts as having written. Nor is a transaction queried before its own
first query: that would take its snapshot early, after which PostgreSQL refuses `SET TRANSACTION`.

The threads of a pool do not know their job. So the connections and sessions that a job has opened count on any thread.
"""

import asyncio
import re
import sys
from contextlib import suppress
from functools import partial
from typing import Any, NamedTuple
from weakref import WeakKeyDictionary, WeakSet, ref

from logmq.api.worker.databases import django
from logmq.api.worker.databases.queries import Caller, Used, current_caller
from logmq.runtime.loops import running_task

_PQTRANS_IDLE = 0
_PQTRANS_ACTIVE = 1
_PQTRANS_INTRANS = 2
_IF_WRITTEN = "SELECT 1 WHERE pg_catalog.txid_current_if_assigned() IS NOT NULL"
"""Its answer is the number of rows, because the program may have chosen any type for the rows themselves."""
_NO_QUERY = re.compile(r"\s*(BEGIN|START|SET|SHOW)\b[^;]*(;\s*)?", re.IGNORECASE)
"""A single statement that neither writes nor takes a snapshot."""

_connections_of_django: WeakSet[Any] = WeakSet()
"""For these only `atomic` counts, since a `TestCase` keeps a transaction open around its jobs."""
_holders: WeakKeyDictionary[Any, set[ref[Any]]] = WeakKeyDictionary()
"""For a connection of psycopg, the `held_connections` that it is in."""
_query_counts: WeakKeyDictionary[Any, int] = WeakKeyDictionary()
"""For a connection of psycopg, how many calls in its transaction may have run a query. Missing if that is unknown."""


class _Open(NamedTuple):
    """A connection of a driver that may be in a transaction of the job."""

    connection: Any
    last_user: asyncio.Task[Any] | None = None


# -- what a job has used -----------------------------------------------------------------------------------------------


def note_connection(connection: Any) -> None:
    """Remember a connection of SQLAlchemy that the calling job has opened or uses."""
    if (caller := current_caller()) is not None:
        _add_connection(caller.used, connection)


def _add_connection(used: Used, connection: Any) -> None:
    connections = used.connections
    connections[ref(connection, lambda dead: connections.pop(dead, None))] = running_task()
    driver_connection = connection.connection.driver_connection
    if _is_a(driver_connection, "psycopg", "BaseConnection"):
        release_psycopg(driver_connection)  # it belongs to the engine's pool, even if this job has opened it


def note_new_session(session: Any) -> None:
    """Remember a session that the calling job has made, and each connection that the session takes on any thread."""
    if (caller := current_caller()) is not None:
        note_session(session)
        sys.modules["sqlalchemy.event"].listen(session, "after_begin", partial(_note_begin, caller.used))


def _note_begin(used: Used, _session: Any, _transaction: Any, connection: Any) -> None:
    if current_caller() is None:  # otherwise the calling job has noted the connection as its own
        _add_connection(used, connection)


def note_session(session: Any, *_: object, **__: object) -> None:
    """Remember a session of the calling job. No statement reveals the changes that a session has not flushed."""
    if (caller := current_caller()) is not None:
        caller.used.sessions.add(ref(session, caller.used.sessions.discard))


def note_django_connection(connection: Any) -> None:
    """Remember that a connection of psycopg belongs to Django."""
    _connections_of_django.add(connection)


def hold_psycopg(connection: Any) -> None:
    """Count a connection of psycopg as the calling job's, until its `with` block ends or another job uses it."""
    release_psycopg(connection)
    if (caller := current_caller()) is not None:
        held = _holders[connection] = caller.used.held_connections
        held.add(ref(connection, held.discard))


def release_psycopg(connection: Any) -> None:
    """Stop counting a connection of psycopg for the job that has opened or entered it."""
    if (held := _holders.pop(connection, None)) is not None:
        held.discard(ref(connection))


def count_psycopg_call(connection: Any) -> None:
    """Count a call that is about to wait for the server as a query."""
    if connection.pgconn.transaction_status == _PQTRANS_IDLE:
        _query_counts[connection] = 1
    elif connection in _query_counts:
        _query_counts[connection] += 1


def discount_psycopg_call(connection: Any) -> None:
    """Take back the count for a call that has run no query."""
    if connection in _query_counts:
        _query_counts[connection] -= 1


def note_psycopg_statement(cursor: Any, statement: object = None) -> None:
    """Take back the count for a statement such as `BEGIN` or `SET`, which a cursor has run."""
    if isinstance(statement, str) and _NO_QUERY.fullmatch(statement):
        discount_psycopg_call(cursor.connection)


def note_psycopg_state(caller: Caller, connection: Any, *_: object) -> None:
    """Remember a connection of psycopg that the job has left in a transaction, or else forget the connection.

    After its transaction, a pool may lend the connection to another job.
    """
    if ref(connection) not in caller.used.held_connections:
        release_psycopg(connection)

    connections = caller.used.psycopg_connections
    status = _PQTRANS_IDLE if connection.closed else connection.pgconn.transaction_status
    if status == _PQTRANS_IDLE:
        connections.discard(ref(connection))
    elif not _is_streaming_with_autocommit(connection):
        connections.add(ref(connection, connections.discard))


def _is_streaming_with_autocommit(connection: Any) -> bool:
    """Whether a single statement is under way that has not begun a transaction."""
    if connection is None:  # it has been collected
        return False
    pgconn = connection.pgconn
    return bool(connection.autocommit and pgconn.transaction_status == _PQTRANS_ACTIVE and not pgconn.pipeline_status)


# -- whether it has written --------------------------------------------------------------------------------------------


def has_uncommitted_work() -> bool:
    """Whether the calling job is within `atomic`, has unflushed changes, or has a transaction that may have written.

    This may wait for a query. It cannot query the connection of an async driver.
    """
    transactions = _transactions_to_query()
    return transactions is None or any(_has_written(one.connection) for one in transactions)


async def has_uncommitted_work_async() -> bool:
    """Whether the calling job may have uncommitted work, found without blocking the event loop."""
    transactions = _transactions_to_query()
    if transactions is None:
        return True
    for one in transactions:
        if await _has_written_async(one):
            return True
    return False


def _transactions_to_query() -> list[_Open] | None:
    """The job's transactions of which only a query can tell whether they have written; None if it has other work."""
    if django.is_in_atomic():
        return None
    if (caller := current_caller()) is None:
        return []
    used = caller.used
    if any(_has_unflushed_changes(session) for one in used.sessions.copy() if (session := one()) is not None):
        return None

    held = {one for one in used.held_connections.copy() if not _is_streaming_with_autocommit(one())}
    found = {
        id(connection): _Open(connection)
        for one in used.psycopg_connections.copy() | held
        if (connection := one()) is not None and not connection.closed and connection not in _connections_of_django
    }
    for one, last_user in used.connections.copy().items():
        if (owner := one()) is not None and owner.in_transaction() and not _has_autocommit(owner):
            if owner.invalidated:
                return None
            connection = owner.connection.driver_connection
            found[id(connection)] = _Open(connection, last_user)
    return [one for one in found.values() if not (_is_idle(one.connection) or _has_only_begun(one.connection))]


def _has_autocommit(connection: Any) -> bool:
    """Whether the transaction of a connection of SQLAlchemy does not reach the database."""
    level_of_engine = getattr(connection.dialect, "_on_connect_isolation_level", None)
    if connection.get_execution_options().get("isolation_level", level_of_engine) == "AUTOCOMMIT":
        return True
    return not connection.invalidated and getattr(connection.connection.dbapi_connection, "autocommit", None) is True


def _has_only_begun(connection: Any) -> bool:
    """Whether a transaction of psycopg has run no query yet."""
    return (
        _is_a(connection, "psycopg", "BaseConnection") and _query_counts.get(connection) == 0 and _is_free(connection)
    )


def _has_unflushed_changes(session: Any) -> bool:
    """This runs no query. An object whose attribute was set to its old value is in `dirty` too."""
    try:
        return bool(session.new or session.deleted) or any(map(session.is_modified, session.dirty))
    except RuntimeError:  # another thread of the job is changing the session
        return True


def _is_idle(connection: Any) -> bool:
    """Whether the driver knows that the database has no transaction. SQLAlchemy begins its own before that."""
    with suppress(Exception):  # the connection is closed
        if _is_a(connection, "sqlite3", "Connection") or _is_a(connection, "aiosqlite", "Connection"):
            return not connection.in_transaction
        if _is_a(connection, "asyncpg", "Connection"):
            return not connection.is_in_transaction()
        if _is_a(connection, "psycopg", "BaseConnection") or _is_a(connection, "psycopg2.extensions", "connection"):
            return bool(connection.info.transaction_status == _PQTRANS_IDLE)
    return False


def _has_written(connection: Any) -> bool:
    """Query a blocking connection if that is possible. Otherwise its transaction may have written."""
    with suppress(Exception):  # the transaction is lost
        if _is_a(connection, "psycopg", "Connection") and _is_free(connection):
            return bool(connection.execute(_IF_WRITTEN, prepare=False).rowcount)
        if _is_a(connection, "psycopg2.extensions", "connection") and _is_between_statements(connection):
            with connection.cursor() as cursor:
                cursor.execute(_IF_WRITTEN)
                return bool(cursor.rowcount)
    return True


async def _has_written_async(transaction: _Open) -> bool:
    """Query a connection of any driver if that is possible. Otherwise its transaction may have written."""
    connection, last_user = transaction
    with suppress(Exception):  # the transaction is lost
        if _is_a(connection, "psycopg", "AsyncConnection"):
            return not _is_free(connection) or bool((await connection.execute(_IF_WRITTEN, prepare=False)).rowcount)
        if _is_a(connection, "asyncpg", "Connection"):
            # asyncpg has no lock, so the query of another task would fail if it came during this one.
            is_free = last_user is not None and (last_user is running_task() or last_user.done())
            return not is_free or await connection.execute(_IF_WRITTEN) != "SELECT 0"
        return await asyncio.to_thread(_has_written, connection)
    return True


def _is_free(connection: Any) -> bool:
    """Whether a connection of psycopg can run a query at once."""
    return _is_between_statements(connection) and not connection.lock.locked() and not connection.pgconn.pipeline_status


def _is_between_statements(connection: Any) -> bool:
    return bool(connection.info.transaction_status == _PQTRANS_INTRANS)


def _is_a(connection: object, module: str, class_name: str) -> bool:
    kind = getattr(sys.modules.get(module), class_name, None)
    return kind is not None and isinstance(connection, kind)
