"""Wraps the methods in which database libraries wait for a query, so that each call in a job is a `Query`.

psycopg 3 waits in a single method, whoever uses it. psycopg2 is written in C, and MySQL needs the settings for a second
connection, so their queries are seen in Django and SQLAlchemy. The async drivers for PostgreSQL need no help: they
cancel a query when its task is cancelled. That does not happen within `asyncio.run` in a blocking job.
"""

import gc
import sys
from collections.abc import Callable, Iterator
from contextlib import nullcontext
from functools import partial, wraps
from inspect import iscoroutinefunction
from typing import Any, NamedTuple

from logmq.api.worker.databases.queries import Query, current_caller, is_in_async_job
from logmq.api.worker.databases.servers import AsyncMySQL, Cancellable, MySQL, Psycopg, Psycopg2
from logmq.api.worker.databases.transactions import (
    note_connection,
    note_django_connection,
    note_psycopg_state,
    note_session,
)

PACKAGES = ("django", "psycopg", "psycopg2", "sqlalchemy")
"""While none of these is in `imported`, jobs need no attention."""
imported = sys.modules.keys()

_PQTRANS_ACTIVE = 1


def _of_psycopg(connection: Any, *_: object, **__: object) -> Cancellable:
    """The caller has the connection's lock, so the query is its own even if threads share the connection."""
    return Psycopg(connection)


def _of_django(cursor: Any, sql: object, *_: object, **__: object) -> Cancellable | None:
    _watch_driver()
    database = cursor.db
    connection = database.connection
    if database.Database.__name__ == "psycopg":
        note_django_connection(connection)
    if database.allow_thread_sharing:  # it may be running another thread's query
        return None
    if database.vendor == "mysql":
        return MySQL(connection, str(sql), partial(_connect_like_django, database))
    return Psycopg2(connection) if database.Database.__name__ == "psycopg2" else None


def _of_django_procedure(cursor: Any, *_: object, **__: object) -> Cancellable | None:
    return _of_django(cursor, "CALL")


def _connect_like_django(database: Any) -> Any:
    return database.get_new_connection(database.get_connection_params())


def _of_sqlalchemy(dialect: Any, cursor: Any, statement: str, *rest: Any, context: Any = None) -> Cancellable | None:
    owner = (context or rest[-1]).root_connection
    pool = owner.engine.pool
    if isinstance(pool, sys.modules["sqlalchemy.pool"].StaticPool):  # it may be running another thread's query
        return None
    if dialect.driver == "psycopg2":
        return Psycopg2(cursor.connection)
    kind = AsyncMySQL if dialect.is_async else MySQL
    return kind(owner.connection.dbapi_connection, statement, partial(_connect_beside, pool))


def _connect_beside(pool: Any) -> Any:
    """The pool itself may be exhausted."""
    connection = pool.recreate().connect()
    connection.detach()
    return connection


def _note_connection_of(_dialect: Any, _cursor: Any, _statement: str, *rest: Any, context: Any = None) -> None:
    """The transaction of a statement may have begun before the job."""
    note_connection((context or rest[-1]).root_connection)


def _note_session_of(_transaction: Any, session: Any, *_: object, **__: object) -> None:
    """A session also begins a transaction when an attribute of one of its objects is set."""
    note_session(session)


def _watch_driver(*_: object, **__: object) -> None:
    """Django and SQLAlchemy import a driver when they first need it, which may be in a job."""
    watch_imported()


class _Methods(NamedTuple):
    class_name: str
    connection_of: dict[str, Callable[..., Cancellable | None]]
    """By the name of each method, a function that gets the arguments of a call."""
    afterwards: Callable[..., None] | None = None
    """Gets the caller and the arguments when a call in a job has ended."""


_EXECUTE = ("do_execute", "do_execute_no_params", "do_executemany")
_unwatched = {
    "psycopg": _Methods("Connection", {"wait": _of_psycopg}, note_psycopg_state),
    "psycopg.connection_async": _Methods("AsyncConnection", {"wait": _of_psycopg}, note_psycopg_state),
    "django.db.backends.utils": _Methods(
        "CursorWrapper", {"execute": _of_django, "executemany": _of_django, "callproc": _of_django_procedure}
    ),
    "sqlalchemy.engine": _Methods("Engine", {"raw_connection": _watch_driver}),
    "sqlalchemy.engine.base": _Methods("Connection", {"begin": note_connection}),
    "sqlalchemy.engine.default": _Methods("DefaultDialect", dict.fromkeys(_EXECUTE, _note_connection_of)),
    "sqlalchemy.orm": _Methods("Session", dict.fromkeys(("add", "add_all", "delete", "execute"), note_session)),
    "sqlalchemy.orm.session": _Methods("SessionTransaction", {"__init__": _note_session_of}),
    "sqlalchemy.dialects.postgresql.psycopg2": _Methods("PGDialect_psycopg2", dict.fromkeys(_EXECUTE, _of_sqlalchemy)),
    "sqlalchemy.dialects.mysql.base": _Methods("MySQLDialect", dict.fromkeys(_EXECUTE, _of_sqlalchemy)),
    "sqlalchemy.dialects.mysql.mysqldb": _Methods("MySQLDialect_mysqldb", {"do_executemany": _of_sqlalchemy}),
}
"""By module."""
_MODULES = tuple(_unwatched)


def watch_imported() -> None:
    """Wrap the methods of the libraries that the program has imported since the last call. Thread-safe."""
    for module in _MODULES:
        if module not in sys.modules or (methods := _unwatched.get(module)) is None:
            continue
        owner = getattr(sys.modules[module], methods.class_name, None)  # another thread may still be importing it
        if owner is not None and _unwatched.pop(module, None) is not None:
            for name, connection_of in methods.connection_of.items():
                setattr(owner, name, _watched(getattr(owner, name), connection_of, methods.afterwards))


def _watched(
    method: Callable[..., Any], connection_of: Callable[..., Cancellable | None], afterwards: Callable[..., None] | None
) -> Callable[..., object]:
    @wraps(method)
    def call(*arguments: object, **keywords: object) -> object:
        caller = current_caller()
        try:
            connection = None if caller is None else connection_of(*arguments, **keywords)
        except Exception:  # a closed connection, or another project's backend
            connection = None
        if caller is None or connection is None:
            return method(*arguments, **keywords)
        try:
            with Query(caller, connection, is_async=isinstance(connection, AsyncMySQL)):
                return method(*arguments, **keywords)
        finally:
            if afterwards is not None:
                afterwards(caller, *arguments)

    @wraps(method)
    async def call_async(*arguments: object, **keywords: object) -> object:
        if (caller := current_caller()) is None:
            return await method(*arguments, **keywords)
        connection = None if is_in_async_job() else connection_of(*arguments, **keywords)
        try:
            with nullcontext() if connection is None else Query(caller, connection, is_async=True):
                return await method(*arguments, **keywords)
        finally:
            if afterwards is not None:
                afterwards(caller, *arguments)

    return call_async if iscoroutinefunction(method) else call


def busy_connections() -> Iterator[Cancellable]:
    """The connections to PostgreSQL that are running a query. `gc.freeze` hides those that a child has inherited."""
    yield from map(Psycopg, _busy("psycopg", "Connection"))
    yield from map(Psycopg2, _busy("psycopg2.extensions", "connection"))


def unwatched_connections() -> Iterator[Cancellable]:
    """The connections of psycopg 3, if only the running job has imported it."""
    if "psycopg" in _unwatched:
        yield from map(Psycopg, _busy("psycopg", "Connection"))


def _busy(module: str, class_name: str) -> list[Any]:
    if (kind := getattr(sys.modules.get(module), class_name, None)) is None:
        return []
    connections = [one for one in gc.get_objects() if issubclass(type(one), kind)]
    return [one for one in connections if one.info.transaction_status == _PQTRANS_ACTIVE]
