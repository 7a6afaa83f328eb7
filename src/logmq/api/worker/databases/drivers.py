"""Keeps forked processes off the connections that the program has opened with a database driver.

Two processes on one connection would get each other's rows. Django and SQLAlchemy connect anew in a child, but a plain
connection cannot be replaced. So the template puts a dead socket in the place of each connection's socket. A use of the
connection then fails, and nothing reaches the parent's session, not even when a child closes the connection.
"""

import gc
import mmap
import os
import socket
import sys
from collections.abc import Callable
from contextlib import suppress
from functools import cache
from typing import Any, NamedTuple

from logmq.diagnostics.log_relay import logger

_log = logger("logmq.jobs")


class _Driver(NamedTuple):
    module: str
    class_name: str
    descriptor_of: Callable[[Any], int]
    is_broken: Callable[[Any], bool]
    """Whether a use of the connection has failed. A connection that the program has closed is not broken."""


_DRIVERS = (
    _Driver("psycopg", "BaseConnection", lambda one: one.fileno(), lambda one: one.broken),
    _Driver("psycopg2.extensions", "connection", lambda one: one.fileno(), lambda one: one.closed > 1),
    _Driver(
        "pymysql.connections", "Connection", lambda one: one._sock.fileno(), lambda one: not (one.open or one._closed)
    ),
    _Driver(
        "asyncpg",
        "Connection",
        lambda one: one._transport.get_extra_info("socket").fileno(),
        lambda one: one._transport.is_closing() and not one._aborted,
    ),
)

_inherited: list[tuple[_Driver, Any]] = []
"""The connections that were cut off, each with its driver."""


def cut_off_inherited() -> None:
    """In the template: replace the socket of each open connection. The parent's sessions go on."""
    _inherited.clear()  # a job may run a worker of its own
    for driver, connection in _connections():
        with suppress(Exception):  # the connection is closed, or another thread was still opening it
            _replace_socket(driver.descriptor_of(connection))
            if not driver.is_broken(connection):
                _inherited.append((driver, connection))
    _reported_flag()  # made now, so that all children share it


def _connections() -> list[tuple[_Driver, Any]]:
    """Find the connections of the imported drivers. No driver has a list of them.

    `gc.get_referrers` would miss those of psycopg2. `gc.get_objects` writes to every object, and so copies the parent's
    pages, which is why this runs once in the template, and not in each child.
    """
    drivers: dict[type, _Driver] = {}
    for driver in _DRIVERS:
        if (kind := getattr(sys.modules.get(driver.module), driver.class_name, None)) is not None:
            drivers[kind] = driver
    if not drivers:
        return []

    was_enabled = gc.isenabled()
    gc.disable()  # a collection would run the parent's finalizers
    gc.unfreeze()
    kinds = tuple(drivers)
    found = [one for one in gc.get_objects() if issubclass(type(one), kinds)]
    gc.freeze()
    if was_enabled:
        gc.enable()
    return [(driver, one) for one in found for kind, driver in drivers.items() if isinstance(one, kind)]


def _replace_socket(descriptor: int) -> None:
    """Make a descriptor refer to a socket whose other end is closed. Raises: OSError."""
    is_blocking = os.get_blocking(descriptor)
    dead, other_end = socket.socketpair()
    with dead, other_end:
        dead.setblocking(is_blocking)
        os.dup2(dead.fileno(), descriptor, inheritable=False)


@cache
def _reported_flag() -> mmap.mmap:
    """A byte that is set once any child of the worker has logged the advice."""
    return mmap.mmap(-1, 1)


def explain_failure() -> None:
    """In a child whose job or set-up has failed: say what to do if it has used an inherited connection."""
    for driver, connection in _inherited:
        if not _reported_flag()[0] and driver.is_broken(connection):
            _reported_flag()[0] = 1
            _log.error(
                "a worker process has used a %s connection that was opened before the worker started, and that only"
                " the parent process can use; open the connection or its pool in `lifespan`, or set the start method"
                " 'spawn'",
                driver.module.partition(".")[0],
            )
