"""Tells a database server to cancel the query that another thread is waiting for."""

from __future__ import annotations

import sys
from collections.abc import Callable
from contextlib import closing
from typing import Any, NamedTuple, Protocol

_TIMEOUT_S = 10.0
_ERROR_SIZE = 256
"""As the manual of libpq recommends."""
_COMPARED_LENGTH_MAX = 200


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


class MySQL(NamedTuple):
    """A connection to MySQL or MariaDB, whose query only a second connection can cancel."""

    connection: Any
    session_id: int
    statement: str
    """With placeholders for its parameters."""
    connect: Callable[[], Any]

    def cancel(self) -> None:
        """Behind a load balancer, the id may be that of a session on another server. So the statement must match."""
        start = self.statement.partition("%")[0][:_COMPARED_LENGTH_MAX].strip("; \t\r\n")
        with closing(self.connect()) as second, closing(second.cursor()) as cursor:
            find = "SELECT 1 FROM information_schema.PROCESSLIST WHERE ID = %s AND LOCATE(%s, INFO) = 1"
            cursor.execute(find, (self.session_id, start))
            if cursor.fetchall():
                cursor.execute("KILL QUERY %s", (self.session_id,))

    def close(self) -> None:
        """Disconnect."""
        self.connection.close()
