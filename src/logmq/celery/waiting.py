"""Waits for results without polling: one thread per process reads new results and hands on the awaited ones."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager
from queue import Queue
from typing import TypeAlias

import logmq
from logmq.celery.following import Follower
from logmq.results.namespace import Namespace

Arrivals: TypeAlias = "Queue[logmq.Record[bytes] | Exception]"

_LINGER_S = 5.0
"""For how long the thread goes on reading the results of others after the last wait, in case another follows."""


class ResultWatcher:
    """Reads the results topic while anything in this process waits for a result."""

    def __init__(self, namespace: Namespace) -> None:
        self._topic = namespace.topic("results")
        self._waiters: dict[bytes, list[Arrivals]] = {}
        self._follower: Follower | None = None
        self._needed_until_s = 0.0
        self._lock = threading.RLock()  # the garbage collector may end an abandoned wait while its thread holds this

    @contextmanager
    def watch(self, keys: Collection[bytes], end_offsets: Callable[[], dict[int, int]]) -> Iterator[Arrivals]:
        """Collect the records with these keys that are stored from now on, or the error that prevents it."""
        arrivals: Arrivals = Queue()
        with self._lock:
            if self._follower is None or self._follower.is_stopped:
                self._follower = Follower(self._topic, end_offsets(), self)
            for key in keys:
                self._waiters.setdefault(key, []).append(arrivals)
        try:
            yield arrivals
        finally:
            with self._lock:
                self._needed_until_s = time.monotonic() + _LINGER_S
                for key in keys:
                    self._waiters[key].remove(arrivals)
                    if not self._waiters[key]:
                        del self._waiters[key]

    def on_records(self, records: list[logmq.Record[bytes]]) -> None:
        """Hand each record to those who wait for its key."""
        with self._lock:
            for record in records:
                for arrivals in self._waiters.get(record.raw_key or b"", ()):
                    arrivals.put(record)
            if self._follower is not None and not self._waiters and time.monotonic() > self._needed_until_s:
                self._follower.stop()

    def on_failure(self, error: Exception) -> None:
        """End all waits with this error."""
        with self._lock:
            for arrivals in {one for waiting in self._waiters.values() for one in waiting}:
                arrivals.put(error)
