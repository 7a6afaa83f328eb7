"""Does for an `AsyncConnection` what `add` does for a session: the row is inserted when the program awaits the commit.

So there is no `await` to forget, which would lose the job.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING
from weakref import WeakKeyDictionary

import sqlalchemy as sa

if TYPE_CHECKING:
    from sqlalchemy.ext.asyncio import AsyncConnection

_pending: WeakKeyDictionary[sa.Connection, list[tuple[sa.Insert, list[dict[str, object]]]]] = WeakKeyDictionary()
"""They all belong to the innermost savepoint or transaction, since they are executed before another one begins."""


def insert_before_commit(async_connection: AsyncConnection, insert: sa.Insert, rows: list[dict[str, object]]) -> None:
    """Make a statement part of the connection's transaction, without I/O. Raises: ValueError."""
    connection = async_connection.sync_connection
    assert connection is not None
    if _is_autocommit(connection):
        raise ValueError("an AsyncConnection in autocommit mode has no transaction to enqueue in; use task.enqueue")
    if not connection.in_transaction():
        connection.begin()  # otherwise `commit` would do nothing

    if connection not in _pending:
        _pending[connection] = []
        sa.event.listen(connection, "savepoint", _execute)
        sa.event.listen(connection, "commit", _execute_or_roll_back)
        sa.event.listen(connection, "prepare_twophase", _execute)
        sa.event.listen(connection, "commit_twophase", _execute_or_roll_back)
        sa.event.listen(connection, "rollback", _discard)
        sa.event.listen(connection, "rollback_twophase", _discard)
        sa.event.listen(connection, "rollback_savepoint", _discard)
    _pending[connection].append((insert, rows))


def _is_autocommit(connection: sa.Connection) -> bool:
    if connection.get_execution_options().get("isolation_level") == "AUTOCOMMIT":
        return True
    driver_connection = connection.connection.dbapi_connection
    assert driver_connection is not None
    with suppress(AttributeError, NotImplementedError):  # SQLAlchemy has this since 2.0.43
        return connection.dialect.detect_autocommit_setting(driver_connection)
    return False


def _execute(connection: sa.Connection, *_: object) -> None:
    pending = _pending[connection]
    while pending:
        connection.execute(*pending[0])
        del pending[0]


def _execute_or_roll_back(connection: sa.Connection, *_: object) -> None:
    try:
        _execute(connection)
    except BaseException:
        _discard(connection)
        connection.invalidate()  # SQLAlchemy does not roll back after a failed commit, so closing has to do it
        raise


def _discard(connection: sa.Connection, *_: object) -> None:
    _pending[connection].clear()
