"""One connection to PostgreSQL, on which a statement takes one round trip and leaves nothing in the session.

It uses psycopg's wrapper of libpq instead of cursors, which cancel their statement in the server when their task is
cancelled. A commit that is cancelled while it waits for a synchronous standby takes effect without that standby.
"""

import asyncio
import socket
import struct
from collections.abc import Sequence
from math import inf
from typing import Any

import psycopg
from msgspec.structs import replace
from psycopg.adapt import Transformer
from psycopg.conninfo import make_conninfo
from psycopg.pq import DiagnosticField, ExecStatus, Format, TransactionStatus
from psycopg.pq.abc import PGresult

from logmq.runtime.clock import monotonic
from logmq.runtime.liveness import Wait, Watchdog
from logmq.storage.cluster.services.postgresql.address import PostgresAddress
from logmq.storage.cluster.services.postgresql.errors import connection_error, one_line, statement_error
from logmq.storage.cluster.services.services import ServiceTimeout

type Parameter = bytes | str | int | Sequence[bytes | None] | Sequence[str | int] | None
type Row = tuple[Any, ...]

_ARRAY_HEADER = struct.Struct(">5i")
"""The number of dimensions, whether there are nulls, the type of the elements, their number, and the first index."""
_BYTEA_OID = 17
_NULL = (-1).to_bytes(4, signed=True)

_DEFAULTS = {"fallback_application_name": "logmq", "connect_timeout": "4"}
_TLS_PAUSE_S = 0.005
_TIMEOUT_S = 30.0
"""For how long a statement may make no progress. A dead connection is found much sooner, see runtime/liveness.py."""


class Connection:
    """Created by `open`."""

    def __init__(self, driver: psycopg.AsyncConnection[Any], address: PostgresAddress, watchdog: Watchdog) -> None:
        self.is_closed = False
        self._watchdog = watchdog
        self._driver = driver
        self._libpq = driver.pgconn
        self.user = self._libpq.user.decode(errors="replace")
        """The name with which it has logged in."""
        self._socket = socket.socket(fileno=socket.dup(self._libpq.socket))
        """libpq closes its own descriptor at an error, when the loop would still be watching it."""
        self._wait = Wait(address.endpoints, 0.0, _TIMEOUT_S, self.close, self._socket)
        self._loader = Transformer(driver)
        self._loop = asyncio.get_running_loop()
        self._answer: asyncio.Future[list[Row]] | None = None
        self._rows: list[Row] = []
        self._error: ServiceTimeout | None = None
        self._is_suspended = False

        driver.add_notice_handler(self._on_notice)
        self._loop.add_reader(self._socket.fileno(), self._on_readable)

    @classmethod
    async def open(cls, address: PostgresAddress, watchdog: Watchdog) -> Connection:
        """Connect and log in. Raises: ServiceTimeout."""
        options = {**_DEFAULTS, **address.options, "client_encoding": "UTF8"}
        try:
            return cls(await psycopg.AsyncConnection.connect(make_conninfo("", **options)), address, watchdog)
        except (psycopg.Error, OSError, UnicodeError) as error:
            raise connection_error(error) from None

    def query(self, statement: str, *parameters: Parameter) -> asyncio.Future[list[Row]]:
        """Send a statement with the parameters $1, $2 and so on. The future has its rows, or a ServiceTimeout."""
        assert self._answer is None, "one statement at a time"
        encoded = [_encode(parameter) for parameter in parameters]
        values = [value.encode() if isinstance(value, str) else value for value in encoded]
        formats = [Format.TEXT if isinstance(value, str) else Format.BINARY for value in encoded]
        answer = self._answer = self._loop.create_future()

        self._watch(_TIMEOUT_S, sum(map(len, filter(None, values))))
        try:
            self._libpq.send_query_params(statement.encode(), values, None, formats, Format.BINARY)
            if self._libpq.flush():
                self._loop.add_writer(self._socket.fileno(), self._send_rest)
        except psycopg.Error as error:
            self.close(one_line(error))
        return answer

    def close(self, reason: str = "it was closed") -> None:
        """Close the connection. A statement in progress fails, though the server may still carry it out."""
        self.suspend(reason)
        if not self.is_closed:
            self.is_closed = True
            self._libpq.finish()
            self._socket.close()

    def suspend(self, reason: str) -> None:
        """Stop using the connection but leave it open, so that it can be resumed on another event loop.

        A statement in progress fails, though the server may still carry it out.
        """
        if not self._is_suspended:
            self._is_suspended = True
            self._loop.remove_reader(self._socket.fileno())
            self._loop.remove_writer(self._socket.fileno())
        self._error = self._error or ServiceTimeout(f"lost the connection to PostgreSQL: {reason}")
        self._finish()

    def resume(self, watchdog: Watchdog) -> asyncio.Future[list[Row]] | None:
        """Continue on the running loop. Returns the answer to wait for, if a statement is still in progress."""
        self._is_suspended = False
        self._watchdog = watchdog
        self._loop = asyncio.get_running_loop()
        self._loop.add_reader(self._socket.fileno(), self._on_readable)
        if self._libpq.transaction_status != TransactionStatus.ACTIVE:
            return None

        answer = self._answer = self._loop.create_future()
        self._watch(inf, self._wait.size)  # it holds nobody up, so it is given up only once new connections work
        self._loop.add_writer(self._socket.fileno(), self._send_rest)
        self._receive()
        return answer

    def _watch(self, timeout_s: float, size: int) -> None:
        self._wait = replace(self._wait, since_s=monotonic(), timeout_s=timeout_s, size=size, traffic=None)
        self._watchdog.watch(self._wait)

    def _send_rest(self) -> None:
        self._wait.since_s = monotonic()
        try:
            if not self._libpq.flush():
                self._loop.remove_writer(self._socket.fileno())
        except psycopg.Error as error:
            self.close(one_line(error))

    def _on_readable(self) -> None:
        self._wait.since_s = monotonic()
        self._receive()
        if self._answer is not None and self._libpq.ssl_in_use:
            # libpq may leave the rest of a large TLS record in OpenSSL's buffer, which the socket does not show.
            self._loop.call_later(_TLS_PAUSE_S, self._receive)

    def _receive(self) -> None:
        if self._is_suspended:
            return
        try:
            self._libpq.consume_input()
            while self._answer is not None and not self._libpq.is_busy():
                result = self._libpq.get_result()
                if result is None:
                    self._finish()
                else:
                    self._take(result)
        except psycopg.Error as error:
            self.close(one_line(error))

    def _take(self, result: PGresult) -> None:
        if result.status == ExecStatus.TUPLES_OK:
            self._loader.set_pgresult(result)
            self._rows = self._loader.load_rows(0, result.ntuples, tuple)
            self._loader.set_pgresult(None)
        elif result.status != ExecStatus.COMMAND_OK:
            code = result.error_field(DiagnosticField.SQLSTATE) or b""
            message = result.error_field(DiagnosticField.MESSAGE_PRIMARY) or result.error_message
            self._error = statement_error(code.decode(), message.decode(errors="replace"))
            if result.error_field(DiagnosticField.SEVERITY_NONLOCALIZED) == b"PANIC":  # perhaps during the commit
                self._error = ServiceTimeout(str(self._error))

    def _on_notice(self, notice: psycopg.errors.Diagnostic) -> None:
        """If a timeout or an administrator ends the wait for a standby, the server warns and reports success."""
        if notice.source_function == "SyncRepWaitForLSN":
            self._error = ServiceTimeout("PostgreSQL's synchronous standby has not confirmed a commit")

    def _finish(self) -> None:
        self._watchdog.forget(self._wait)
        answer, rows, error = self._answer, self._rows, self._error
        self._answer, self._rows, self._error = None, [], None
        if answer is None or answer.cancelled():
            return
        if error is None:
            answer.set_result(rows)
        else:
            answer.set_exception(error)


def _encode(parameter: Parameter) -> bytes | str | None:
    """Bytes and arrays of bytes in PostgreSQL's binary format, and all else as text."""
    if parameter is None or isinstance(parameter, bytes | str):
        return parameter
    if isinstance(parameter, int):
        return str(parameter)
    if parameter and not isinstance(parameter[0], str | int):
        header = _ARRAY_HEADER.pack(1, None in parameter, _BYTEA_OID, len(parameter), 1)
        return header + b"".join([len(one).to_bytes(4) + one if isinstance(one, bytes) else _NULL for one in parameter])
    escaped = [str(one).replace("\\", "\\\\").replace('"', '\\"') for one in parameter]
    return "{" + ",".join([f'"{one}"' for one in escaped]) + "}"
