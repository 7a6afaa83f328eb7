"""Cancels the queries of a worker process's interrupted job. A server goes on with those of a dead client."""

import sys
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from logmq.api.worker.databases import libraries, queries
from logmq.runtime.threads import unpatched

_BEFORE_KILL_S = 0.3
"""So long before the process is killed, all its queries are cancelled."""


class ChildQueries:
    """The database queries of one child. It is for the main thread."""

    def __init__(self, running_attempt: Callable[[], object], reasons: Any, kill_min_s: float) -> None:
        """The pipe `reasons` becomes readable at an interruption, at least `kill_min_s` before the child is killed."""
        self._running_attempt = running_attempt
        self._reasons = reasons
        self._kill_min_s = kill_min_s
        self._may_start_watching = sys.platform != "win32"
        self._has_handled_signal = False

    def before_job(self) -> None:
        """Start the thread that waits for an interruption, once the program uses a database."""
        if self._may_start_watching and not libraries.imported.isdisjoint(libraries.PACKAGES):
            self._may_start_watching = False
            unpatched("start_new_thread")(self._watch, ())

    def interrupt(self, kill_s: float) -> None:
        """Call this in the signal handler. The child is killed after `kill_s`, unless its job ends."""
        self._has_handled_signal = True
        if libraries.imported.isdisjoint(libraries.PACKAGES):
            return
        queries.cancel_queries(self._running_attempt())
        unpatched("start_new_thread")(self._cancel_before_kill, (kill_s,))
        queries.cancel_on(libraries.unwatched_connections())

    def _watch(self) -> None:
        """Stand in for the signal handler, which cannot run while a driver such as psycopg2 waits in C."""
        with suppress(OSError):  # the process is exiting
            self._reasons.poll(None)
            if not self._has_handled_signal:
                queries.cancel_queries(self._running_attempt())
                time.sleep(self._kill_min_s - _BEFORE_KILL_S)
            if not self._has_handled_signal:
                self._cancel_all()

    def _cancel_before_kill(self, kill_s: float) -> None:
        time.sleep(kill_s - _BEFORE_KILL_S)
        self._cancel_all()

    def _cancel_all(self) -> None:
        if self._running_attempt() is not None:
            queries.cancel_all()
            queries.cancel_on(libraries.busy_connections())
