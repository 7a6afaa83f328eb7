"""Keeps the program's logging handlers off the threads of blocking clients and of embedded brokers.

A handler may send to LogMQ, or need a lock that is held by a thread that does. Either way it waits for these threads,
which therefore must not wait for the handler. All modules get their logger from here.

It also keeps the program's record factory, filters and handlers from failing the code that logs.
"""

import logging
import os
import traceback
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from contextvars import Context, copy_context
from typing import Any

from logmq.diagnostics.log_format import escape_record
from logmq.runtime.threads import unpatched

_WAIT_S = 0.25
"""A thread waits this long for the handlers, so that a record usually appears before the call returns."""
_PENDING_MAX = 1000
"""Records that wait for a handler that is stuck. Beyond that the oldest are dropped."""


class _Relay:
    """Passes records to the handlers, in order, on a thread that runs while there are any."""

    def __init__(self) -> None:
        self._pending: deque[tuple[logging.LogRecord, Context]] = deque(maxlen=_PENDING_MAX)
        """Each with the context in which it was logged, where error trackers keep their state."""
        self._is_running = unpatched("allocate_lock")()

    def add(self, record: logging.LogRecord) -> None:
        self._pending.append((record, copy_context()))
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
                    record, context = self._pending.popleft()
                    with _printing_errors():
                        context.run(logging.getLogger(record.name).callHandlers, record)
            finally:
                self._is_running.release()
            if not (self._pending and self._is_running.acquire(False)):
                on_end()
                return


_RELAYS: dict[tuple[int, int], _Relay] = {}
"""By process and thread."""
_BROKER_RELAYS: dict[int, _Relay] = {}
"""For the processes that have started an embedded broker."""


class Logger(logging.LoggerAdapter[logging.Logger]):
    """A logger that raises no exceptions, and whose `extra` may have names that the program's record factory uses."""

    def log(self, level: int, msg: object, *args: object, extra: Any = None, **options: Any) -> None:
        """All other methods for logging call this one."""
        if not self.logger.isEnabledFor(level):
            return

        options["stacklevel"] = options.get("stacklevel", 1) + 1
        with _printing_errors():
            try:
                self.logger.log(level, msg, *args, extra=extra, **options)
            except KeyError:  # `logging` refuses to overwrite an attribute of the record
                taken = vars(logging.getLogRecordFactory()(self.name, level, "", 0, msg, args, None, None, None))
                if taken.keys().isdisjoint(extra or ()):
                    raise
            else:
                return

            # Within the `except` block, `exc_info=True` would mean the `KeyError`.
            renamed = {f"logmq_{name}" if name in taken else name: value for name, value in extra.items()}
            self.logger.log(level, msg, *args, extra=renamed, **options)


def logger(name: str) -> Logger:
    """The logger of this name, whose records are escaped, and relayed where that is necessary."""
    found = logging.getLogger(name)
    found.addFilter(escape_record)
    found.addFilter(_is_handled_here)
    return Logger(found)


@contextmanager
def _printing_errors() -> Iterator[None]:
    """Print an exception in place of raising it, as `logging` does for those that it catches itself."""
    try:
        yield
    except Exception:
        with suppress(OSError, ValueError):  # standard error is closed
            traceback.print_exc(chain=False)


def relay_broker_logging() -> None:
    """From now on, run the logging handlers for this process's brokers on a separate thread."""
    _BROKER_RELAYS.setdefault(os.getpid(), _Relay())


@contextmanager
def relayed_logging() -> Iterator[None]:
    """Within this block, run the handlers for the client's log records from this thread on a separate thread."""
    thread = _current_thread()
    logging.getLogger("asyncio").addFilter(_is_handled_here)
    _RELAYS[thread] = _Relay()
    try:
        yield
    finally:
        del _RELAYS[thread]


def _current_thread() -> tuple[int, int]:
    return os.getpid(), unpatched("get_ident")()


def _is_handled_here(record: logging.LogRecord) -> bool:
    relay = _RELAYS.get(_current_thread())
    if relay is None and (record.threadName or "").startswith("logmq"):
        relay = _BROKER_RELAYS.get(os.getpid())
    if relay is not None:
        relay.add(record)
    return relay is None
