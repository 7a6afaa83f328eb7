"""Keeps a forked process off its parent's SQLAlchemy connections. Two processes on one would get each other's rows.

SQLAlchemy has no list of its pools, and a program may connect before it imports LogMQ. So the garbage collector finds
them. Nothing is sent on an inherited connection, and the parent's sessions and transactions go on.
"""

import gc
import os
import sys
from collections.abc import Iterator
from contextlib import suppress
from typing import Any
from weakref import WeakSet

_engines_of_outboxes: WeakSet[Any] = WeakSet()
_replaced_pools: set[Any] = set()
_inherited: list[object] = []
"""Some drivers end the parent's session when its connection is garbage collected in the child."""


def abandon_inherited() -> None:
    """In a worker's child: make every engine, pool, connection and session connect anew when it is next used."""
    if "sqlalchemy" not in sys.modules:
        return
    import sqlalchemy as sa  # noqa: PLC0415 - only if the program uses it

    if sa.__version__.startswith("1."):  # it lacks most of the names below
        _replace_old_pools(sa.engine.Engine)
        return

    session_class = getattr(sys.modules.get("sqlalchemy.orm"), "Session", None)
    engines, entries, proxies, connections, sessions = _instances(
        sa.Engine, sa.pool.ConnectionPoolEntry, sa.PoolProxiedConnection, sa.Connection, session_class
    )
    # Another thread may have been in the middle of creating or changing any of these objects.
    half_done = suppress(AttributeError, sa.exc.InvalidRequestError)

    pools_by_entry = {}
    for entry in entries:
        with half_done:
            pools_by_entry[entry] = entry._ConnectionRecord__pool

    pools_in_memory = {pool for entry, pool in pools_by_entry.items() if _has_attached_memory(entry.dbapi_connection)}
    for engine in engines:
        with half_done:
            if _is_in_memory(engine) or engine.pool in pools_in_memory:
                pools_in_memory.add(engine.pool)
            elif engine.pool in pools_by_entry.values():
                _replace_pool(engine)

    emptied = {}
    for entry, pool in pools_by_entry.items():
        is_unknown_sqlite = _is_sqlite(entry.dbapi_connection) and pool not in _replaced_pools  # it has no URL
        if entry.dbapi_connection is not None and pool not in pools_in_memory and not is_unknown_sqlite:
            emptied[id(entry.dbapi_connection)] = entry
            _empty(entry, pool)

    checked_out = {one: entry for one in proxies if (entry := emptied.get(id(_driver_connection(one))))}
    _inherited.append(checked_out)
    for proxy in checked_out:
        proxy.dbapi_connection = None  # so that ending its transaction sends nothing
    _end_transactions(connections, sessions, half_done)
    for proxy, entry in checked_out.items():
        proxy.dbapi_connection = _LazyConnection(proxy, entry)
        if entry.in_use:  # for `driver_connection`
            entry.dbapi_connection = proxy.dbapi_connection


def _instances(*classes: type | None) -> list[list[Any]]:
    """Each class's instances. Unlike `gc.get_objects`, this writes to no other object, so pages stay shared."""
    families = [set(_family(one)) if one else set() for one in classes]
    was_enabled = gc.isenabled()
    gc.disable()  # a collection would roll back the parent's transactions
    gc.unfreeze()
    found = gc.get_referrers(*set().union(*families))
    gc.freeze()
    if was_enabled:
        gc.enable()
    return [[one for one in found if type(one) in family] for family in families]


def _family(base: type[object]) -> Iterator[type]:
    yield base
    for subclass in base.__subclasses__():
        yield from _family(subclass)


# -- pools -------------------------------------------------------------------------------------------------------------


def _is_in_memory(engine: Any) -> bool:
    """Whether the child has a copy of the database, which a new connection might not find."""
    name = (engine.url.database or "").removeprefix("file:")
    options = engine.url.query
    if name.startswith(":memory:"):
        return True
    has_no_file = not name or options.get("mode") == "memory" or options.get("vfs") == "memdb"
    return bool(engine.dialect.name == "sqlite" and has_no_file)


def _replace_pool(engine: Any) -> None:
    _replaced_pools.add(engine.pool)
    engine.dispose(close=False)


def _replace_old_pools(engine_class: type) -> None:
    """For SQLAlchemy 1.x. Connections that are checked out stay as they are."""
    (engines,) = _instances(engine_class)
    for engine in engines:
        with suppress(AttributeError):
            if not _is_in_memory(engine):
                _replaced_pools.add(engine.pool)
                engine.pool = engine.pool.recreate()


def _has_attached_memory(connection: Any) -> bool:
    if _is_sqlite(connection):
        with suppress(connection.Error):
            cursor = connection.cursor()
            cursor.row_factory = None
            return any(name != "temp" and not file for _, name, file in cursor.execute("PRAGMA database_list"))
    return False


def _is_sqlite(connection: object) -> bool:
    return isinstance(connection, getattr(sys.modules.get("sqlite3"), "Connection", ()))


def _empty(entry: Any, pool: Any) -> None:
    connection = entry.dbapi_connection
    _inherited.append(connection)
    entry.dbapi_connection = None

    # While a file is open, SQLite thinks that this process has the parent's locks, and does not take its own.
    # But a `creator` of the program may return the same connection again.
    has_own_creator = not str(getattr(pool._creator, "__module__", "")).startswith("sqlalchemy.")
    if _is_sqlite(connection) and not entry.in_use and not has_own_creator:
        with suppress(connection.Error):
            if not connection.in_transaction:
                connection.close()


# -- connections that are checked out ----------------------------------------------------------------------------------


def _driver_connection(proxy: Any) -> object:
    """A proxy forwards unknown attributes, so `getattr` would recurse if it is incomplete."""
    with suppress(AttributeError):
        return object.__getattribute__(proxy, "dbapi_connection")
    return None


def _end_transactions(connections: list[Any], sessions: list[Any], half_done: suppress) -> None:
    """Make those that have lost their driver's connection usable again."""
    lost = set()
    for connection in connections:
        with half_done:
            if not (connection.closed or connection.invalidated or connection.connection.is_valid):
                connection.invalidate()
                lost.add(connection)

    for session in sessions:
        with half_done:
            if session.in_transaction() and not lost.isdisjoint(session.get_transaction()._connections):
                while transaction := session.get_nested_transaction() or session.get_transaction():
                    transaction.close()  # a rollback would expire the objects that the program has loaded

    for connection in lost:
        with half_done:
            connection.rollback()
            sys.modules["sqlalchemy.event"].listen(connection, "begin", _restore_options, once=True)


def _restore_options(connection: Any) -> None:
    """SQLAlchemy does not set options such as AUTOCOMMIT again when it reconnects."""
    connection.execution_options(**connection.get_execution_options())


class _LazyConnection:
    """Stands in for the driver's connection in a result of `raw_connection`, until that is first used."""

    def __init__(self, proxy: Any, entry: Any) -> None:
        self._proxy = proxy
        self._entry = entry

    def __getattr__(self, name: str) -> Any:
        if self._entry.dbapi_connection is self:
            self._entry.dbapi_connection = None
        self._proxy.dbapi_connection = self._entry.get_connection()
        return getattr(self._proxy.dbapi_connection, name)


# -- the program's own forks -------------------------------------------------------------------------------------------


def replace_pool_after_fork(engine: Any) -> None:
    """Give an outbox's engine a new pool in every forked process, such as a web server's."""
    if not _is_in_memory(engine):
        _engines_of_outboxes.add(engine)


def _replace_pools_of_outboxes() -> None:
    for engine in _engines_of_outboxes:
        _replace_pool(engine)


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_replace_pools_of_outboxes)
