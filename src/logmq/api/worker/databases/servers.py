"""Tells a database server to cancel the query that another thread is waiting for."""

import asyncio
import re
import sys
from collections.abc import Callable
from contextlib import closing
from typing import Any, NamedTuple, Protocol

_TIMEOUT_S = 10.0
_ERROR_SIZE = 256
"""As the manual of libpq recommends."""
_COMPARED_LENGTH_MAX = 200
_PLACEHOLDER = re.compile(r"[%?]")
_CALL = re.compile(r"\s*CALL\b", re.IGNORECASE)
_SESSION = "HEX(CONCAT_WS(':', @@hostname, @@port, {id}))"


class Cancellable(Protocol):
    """A connection that is running a query."""

    def cancel(self) -> None:
        """Return once the server has acted. It waits without the GIL. Raises: the driver's errors, OSError."""

    def close(self) -> None:
        """Disconnect. This is for the thread that has run the query."""


class Psycopg(NamedTuple):
    """A connection of psycopg 3."""

    connection: Any

    def cancel(self) -> None:
        """Send a cancel request, which also passes through PgBouncer."""
        psycopg = sys.modules["psycopg"]
        is_blocking = isinstance(self.connection, psycopg.Connection)
        if is_blocking and hasattr(psycopg, "capabilities") and psycopg.capabilities.has_cancel_safe():
            self.connection.cancel_safe(timeout=_TIMEOUT_S)
        elif psycopg.pq.__impl__ == "python":
            self.connection.cancel()
        else:
            _cancel_with_libpq(psycopg.pq.PGconn.__module__, self.connection.pgconn)

    def close(self) -> None:
        """The connection's own `close` may return it to its pool."""
        self.connection.pgconn.finish()


class Psycopg2(NamedTuple):
    """A connection of psycopg2."""

    connection: Any

    def cancel(self) -> None:
        """Send a cancel request, which also passes through PgBouncer."""
        _cancel_with_libpq("psycopg2._psycopg", self.connection)

    def close(self) -> None:
        """Disconnect."""
        self.connection.close()


def _cancel_with_libpq(extension: str, connection: Any) -> None:
    """The drivers hold the GIL during `PQcancel`, so a server that does not answer would freeze the whole worker."""
    import ctypes  # noqa: PLC0415 - Python can be built without it

    path = sys.modules[extension].__file__  # this leads to the copy of libpq that has made the connection
    libpq = ctypes.CDLL(path)
    new_request = ctypes.PyDLL(path).PQgetCancel  # with the GIL, since it reads the connection
    new_request.restype = ctypes.c_void_p

    request = ctypes.c_void_p(new_request(ctypes.c_void_p(connection.pgconn_ptr)))
    error = ctypes.create_string_buffer(_ERROR_SIZE)
    is_sent = libpq.PQcancel(request, error, _ERROR_SIZE)
    libpq.PQfreeCancel(request)
    if not is_sent:
        raise ConnectionError(error.value.decode(errors="replace").strip())


class MySQL:
    """A connection to MySQL or MariaDB, whose query only a second connection can cancel.

    Behind a load balancer, that may reach another server, where the id is that of another session. So the statement
    must match too. A procedure shows its inner statements instead, so its session is asked beforehand where it is.
    """

    def __init__(self, connection: Any, statement: str, connect: Callable[[], Any]) -> None:
        """`statement` has placeholders for its parameters."""
        self.connection = connection
        self._statement = statement
        self._connect = connect
        driver = getattr(connection, "driver_connection", connection)  # SQLAlchemy wraps the async drivers
        self._id = int(driver.connection_id if hasattr(driver, "connection_id") else driver.thread_id())
        self._session = _session_of(connection) if _CALL.match(statement) else None

    def cancel(self) -> None:
        """Kill the query. The drivers have different placeholders, so these statements use none."""
        if self._session is None:
            start = _PLACEHOLDER.split(self._statement[:_COMPARED_LENGTH_MAX])[0].strip("; \t\r\n")
            is_ours = f"LOCATE(X'{start.encode().hex()}', CAST(INFO AS BINARY)) = 1"
        else:
            is_ours = f"{_SESSION.format(id='ID')} = '{self._session}'"

        with closing(self._connect()) as second, closing(second.cursor()) as cursor:
            cursor.execute(f"SELECT 1 FROM information_schema.PROCESSLIST WHERE ID = {self._id} AND {is_ours}")
            if cursor.fetchall():
                cursor.execute(f"KILL QUERY {self._id}")

    def close(self) -> None:
        """Disconnect."""
        self.connection.close()


class AsyncMySQL(MySQL):
    """Cancels a MySQL query of an async driver under SQLAlchemy.

    When its task is cancelled, such a driver only disconnects.
    """

    def cancel(self) -> None:
        """The second connection has an event loop of its own."""
        asyncio.run(sys.modules["sqlalchemy.util"].greenlet_spawn(super().cancel))


def _session_of(connection: Any) -> str:
    with closing(connection.cursor()) as cursor:
        cursor.execute(f"SELECT {_SESSION.format(id='CONNECTION_ID()')} AS session")
        (row,) = cursor.fetchall()
    return str(row["session"] if isinstance(row, dict) else row[0])
