"""Keeps the program's logging handlers off the threads that do the I/O of blocking clients.

A handler may send to LogMQ, or need a lock that is held by a thread that does. Either way it waits for the I/O thread,
which therefore must not wait for the handler.
"""

from __future__ import annotations

import logging
import os
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from logmq.api.process import unpatched

_LOGGERS = ("logmq.client", "logmq.jobs", "asyncio")
_WAIT_S = 0.25
"""The I/O thread waits this long for the handlers, so that a record usually appears before the call returns."""
_PENDING_MAX = 1000
"""Records that wait for a handler that is stuck. Beyond that the oldest are dropped."""


class _Relay:
    """Passes the records of one thread to the handlers, in order, on a thread that runs while there are any."""

    def __init__(self) -> None:
        self._pending: deque[logging.LogRecord] = deque(maxlen=_PENDING_MAX)
        self._is_running = unpatched("allocate_lock")()

    def add(self, record: logging.LogRecord) -> None:
        self._pending.append(record)
        if self._is_running.acquire(False):
            ended = unpatched("allocate_lock")()
            ended.acquire()
            try:
                unpatched("start_new_thread")(self._run, (ended.release,))
            except RuntimeError:  # Python is exiting, so clients refuse calls instead of waiting
                self._is_running.release()
                self._pending.pop()
                logging.getLogger(record.name).callHandlers(record)
            else:
                ended.acquire(True, _WAIT_S)

    def _run(self, on_end: Callable[[], None]) -> None:
        while True:
            try:
                while self._pending:
                    record = self._pending.popleft()
                    logging.getLogger(record.name).handle(record)
            finally:
                self._is_running.release()
            if not (self._pending and self._is_running.acquire(False)):
                on_end()
                return


_RELAYS: dict[tuple[int, int], _Relay] = {}
"""By process and thread."""


@contextmanager
def relayed_logging() -> Iterator[None]:
    """Within this block, what the client logs on the current thread is handled on another."""
    thread = _current_thread()
    _RELAYS[thread] = _Relay()
    try:
        yield
    finally:
        del _RELAYS[thread]


def _current_thread() -> tuple[int, int]:
    return os.getpid(), unpatched("get_ident")()


def _is_handled_here(record: logging.LogRecord) -> bool:
    relay = _RELAYS.get(_current_thread())
    if relay is not None:
        relay.add(record)
    return relay is None


for _name in _LOGGERS:
    logging.getLogger(_name).addFilter(_is_handled_here)
