"""Ends a relay's statement whose database connection has died silently (runtime/liveness.py).

The relay's thread waits inside the driver. Shutting the socket down makes that raise its error for a lost connection.
"""

import _socket
import asyncio
import os
from collections.abc import Callable
from contextlib import closing, suppress
from math import inf
from typing import Any, NamedTuple

from logmq.diagnostics.log_relay import logger
from logmq.runtime.clock import monotonic
from logmq.runtime.liveness import LOOK_S, Wait, Watchdog
from logmq.runtime.tcp import send_keepalives
from logmq.runtime.threads import ThreadPool

_log = logger("logmq.outbox")

_PROBES_MAX = 2
"""A probe cannot be interrupted, and waits for as long as the table is locked."""

_DESCRIPTORS: tuple[Callable[[Any], int], ...] = (
    lambda connection: connection.fileno(),  # psycopg, psycopg2, mysqlclient
    lambda connection: connection._sock.fileno(),  # PyMySQL
    lambda connection: connection._usock.fileno(),  # pg8000
    lambda connection: connection._transport.get_extra_info("socket").fileno(),  # asyncpg, asyncmy
    lambda connection: connection._writer.get_extra_info("socket").fileno(),  # aiomysql
)


class Statement(NamedTuple):
    """One that a relay is waiting for."""

    began_s: float
    hold_s: float
    """For how long it may wait for locks that do not hold up a probe."""


class StatementWatch:
    """Watches the slow statements of one relay, on an event loop."""

    def __init__(self, driver_connection: Callable[[], object], probe: Callable[[], object]) -> None:
        """`driver_connection` returns the relay's connection, and `probe` reads the table on a new connection."""
        self._driver_connection = driver_connection
        self._threads = ThreadPool(_PROBES_MAX, "logmq-outbox-probe")
        self._watchdog = Watchdog(lambda _: asyncio.wrap_future(self._threads.submit(probe)))

    async def follow(self, statement: Statement, is_running: Callable[[], bool]) -> None:
        """Watch a statement until it ends. It may have to connect first, or again."""
        while is_running():
            await self._follow_connection(statement, is_running)
            statement = statement._replace(began_s=monotonic())
            await asyncio.sleep(LOOK_S)

    async def _follow_connection(self, statement: Statement, is_running: Callable[[], bool]) -> None:
        connection = self._driver_connection()
        copy = _copy_socket(connection)
        if copy is None:
            return

        def is_waiting() -> bool:
            return is_running() and self._driver_connection() is connection

        def give_up(reason: str) -> None:
            if is_waiting():
                _log.warning("replacing the outbox's database connection: %s", reason)
                with suppress(OSError):
                    copy.shutdown(_socket.SHUT_RDWR)

        with closing(copy):
            send_keepalives(copy)
            wait = Wait(None, statement.began_s, inf, give_up, copy, hold_s=statement.hold_s)
            self._watchdog.watch(wait)
            try:
                while is_waiting():  # noqa: ASYNC110 - a thread ends it
                    await asyncio.sleep(LOOK_S)
            finally:
                self._watchdog.forget(wait)

    def close(self) -> None:
        """End the threads, each once its probe has returned."""
        self._threads.shutdown(wait=False, cancel_futures=True)


def _descriptor_of(connection: object) -> int | None:
    for find in _DESCRIPTORS:
        with suppress(Exception):  # it is another driver's, or has been closed
            return find(connection)
    return None


def _copy_socket(connection: object) -> _socket.socket | None:
    """None for SQLite, an unknown driver, or a closed connection."""
    descriptor = _descriptor_of(connection)
    if descriptor is None:
        return None
    try:
        copied = os.dup(descriptor)
    except OSError:
        return None
    if _descriptor_of(connection) != descriptor:  # the number may stand for another file by now
        os.close(copied)
        return None

    # The copy shares its blocking mode with the driver. gevent's class would change that, as does a default timeout.
    is_blocking = os.get_blocking(copied)
    copy = _socket.socket(fileno=copied)
    os.set_blocking(copied, is_blocking)
    return copy
