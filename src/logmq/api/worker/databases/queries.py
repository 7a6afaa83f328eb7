"""Knows which queries each job is waiting for, and cancels them when the worker gives the job up.

A server cancels whatever a connection is running when the request arrives. So a query does not return while such a
request is under way: its connection could go back to a pool, and on to another job.

A request that arrives between two statements has no effect, nor has one for a query that still waits in PgBouncer.
So it is repeated until the query has ended.

Nothing here takes a lock, since a signal handler may call it, or raise an exception in it.
"""

import asyncio
import atexit
import os
import threading
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Any
from weakref import WeakSet, ref

from logmq.api.worker.databases.servers import Cancellable
from logmq.diagnostics.log_relay import logger
from logmq.runtime.clock import monotonic
from logmq.runtime.pacing import Backoff
from logmq.runtime.threads import unpatched

_log = logger("logmq.jobs")

_SLOW_S = 0.25
"""A query has this long to end by itself, so that an abandoned thread with only quick queries runs on undisturbed."""
_REPEAT_MAX_S = 10.0
"""The pause between the cancel requests for one query doubles up to this."""
_CONFIRMATION_S = 0.5
"""How long a query that has ended waits for its cancel request. After that, its connection is closed."""
_EXIT_S = 2.0
"""How long the program's exit waits for all cancel requests."""
_POLL_S = 0.01
_THREAD_EXECUTORS = ("ThreadPoolExecutor", "CurrentThreadExecutor")
"""Other executors may pickle their calls. The second is asgiref's."""


@dataclass(frozen=True, slots=True)
class Used:
    """What a job has used on any of its threads, and may have work in. Each object is removed when it is collected."""

    connections: dict[ref[Any], asyncio.Task[Any] | None] = field(default_factory=dict)
    """The connections of SQLAlchemy with a transaction, each with the task that has used the connection last."""
    sessions: set[ref[Any]] = field(default_factory=set)
    """The sessions of SQLAlchemy."""
    psycopg_connections: set[ref[Any]] = field(default_factory=set)
    """The connections of psycopg whose transaction the job has not ended."""


@dataclass(slots=True)
class Caller:
    """On whose behalf a thread runs its queries."""

    attempt: object
    future: asyncio.Future[Any] | None = None
    """What a coroutine awaits, if it has passed a call to this thread."""
    used: Used = field(default_factory=Used)

    def is_waiting(self) -> bool:
        """Whether a coroutine still wants the result, as under `asyncio.shield` or in a background task."""
        return self.future is not None and not self.future.cancelled()


class _ThreadState(threading.local):
    caller: Caller | None = None
    query: Query | None = None
    """The one that blocks it."""


_caller: ContextVar[Caller | None] = ContextVar("logmq queries", default=None)
_async_job: ContextVar[Caller | None] = ContextVar("logmq async queries", default=None)
_this_thread = _ThreadState()
_watched_loops: WeakSet[asyncio.AbstractEventLoop] = WeakSet()
_running: set[Query] = set()
_given_up: set[Query] = set()
"""Each of these has a thread that is about to cancel it."""


class Query:
    """The block in which a thread or a coroutine waits for the database."""

    def __init__(self, caller: Caller, connection: Cancellable, *, is_async: bool = False) -> None:
        self.caller = caller
        self.connection = connection
        self.on_end: Callable[[], None] | None = None
        """Called at the end of the block. If it is set, the query gets no time to end by itself."""
        self._is_async = is_async
        self._is_awaited = is_async and is_in_async_job()
        """Such a query is wanted until its task is cancelled."""
        self._has_ended = False
        """Whether the server has answered, or has cancelled a query for which nobody waits."""
        self._requests: list[None] = []
        """One item for each cancel request that may still reach the server."""

    def __enter__(self) -> None:
        """Let `cancel_queries` find it."""
        _running.add(self)
        if not self._is_async:
            _this_thread.query = self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        """Make sure that no later query of the connection is cancelled instead."""
        is_interrupted = kind is not None and not issubclass(kind, Exception)
        self._has_ended = not (is_interrupted and self in _given_up)
        _running.discard(self)
        if not (self._is_settled() or self._is_awaited):  # SQLAlchemy discards the connection of a cancelled task
            self._settle()

        _this_thread.query = None
        if self.on_end is not None:
            self.on_end()

    def _settle(self) -> None:
        _wait_until(self._is_settled, _CONFIRMATION_S)
        if not self._is_settled():
            with suppress(Exception):  # the driver may have closed it
                self.connection.close()

    def _is_settled(self) -> bool:
        return self._has_ended and not self._requests

    def cancel_if_slow(self) -> None:
        """Cancel the query, unless it ends soon, or a coroutine waits for it until it ends. This blocks."""
        _wait_until(lambda: self not in _running or self.on_end is not None, _SLOW_S)
        while self in _running and (self._is_awaited or self.caller.is_waiting()):
            time.sleep(_SLOW_S)

        pauses = Backoff(_SLOW_S, _REPEAT_MAX_S)
        while self.cancel() and not self._has_ended:
            _wait_until(lambda: self not in _running, pauses.next_pause_s())
        _given_up.discard(self)

    def cancel(self) -> bool:
        """Send a cancel request, unless the query has ended. Returns False if that has failed. This blocks."""
        # Each thread writes its own field before it reads the other's, so at least one of them sees both.
        self._requests.append(None)
        if not (self._has_ended or _send_cancel_request(self.connection)):
            return False
        if self not in _running:
            self._has_ended = True
        self._requests.pop()
        return True


# -- whose queries they are --------------------------------------------------------------------------------------------


def begin_job(attempt: object) -> Callable[[], None]:
    """Count queries as a job's, also on the threads that get its context. Returns the function that ends this."""
    token = _caller.set(Caller(attempt))

    def end() -> None:
        with suppress(ValueError):  # the garbage collector closes an abandoned coroutine in another context
            _caller.reset(token)

    return end


def current_caller() -> Caller | None:
    """None outside a job."""
    return _this_thread.caller or _caller.get()


def is_in_async_job() -> bool:
    """Whether the worker cancels the calling job's task. It cannot cancel the coroutines that a blocking job runs."""
    return _async_job.get() is _caller.get()


def watch_running_loop() -> None:
    """In an async job: follow the calls that it passes to threads, as with `to_thread` and `sync_to_async`."""
    _async_job.set(_caller.get())
    loop: Any = asyncio.get_running_loop()
    if loop in _watched_loops:
        return
    _watched_loops.add(loop)
    original = loop.run_in_executor

    def run_in_executor(executor: object, func: Callable[..., object], *arguments: object) -> Any:
        job = _caller.get()
        uses_threads = executor is None or type(executor).__name__ in _THREAD_EXECUTORS
        if job is None or not (uses_threads and is_in_async_job()):
            return original(executor, func, *arguments)
        caller = Caller(job.attempt, used=job.used)
        caller.future = original(executor, _call_for, caller, func, *arguments)
        return caller.future

    with suppress(AttributeError):  # a loop that is written in C
        loop.run_in_executor = run_in_executor


def _call_for[T](caller: Caller, function: Callable[..., T], *arguments: object) -> T:
    outer = _this_thread.caller
    _this_thread.caller = caller
    try:
        return function(*arguments)
    finally:
        _this_thread.caller = outer


# -- cancelling --------------------------------------------------------------------------------------------------------


def cancel_queries(attempt: object) -> None:
    """Have the slow queries cancelled that a job is waiting for now. Later ones, such as those of its clean-up, run.

    It returns at once. Any thread may call it, and so may a signal handler.
    """
    for query in _running.copy():
        if query.caller.attempt is attempt and query not in _given_up:
            _given_up.add(query)
            atexit.unregister(_wait_at_exit)
            atexit.register(_wait_at_exit)  # not at import, since a child drops the handlers that it inherits
            try:
                unpatched("start_new_thread")(query.cancel_if_slow, ())
            except RuntimeError:  # there are too many threads, or Python is exiting
                _given_up.discard(query)


def after_own_query(callback: Callable[[], None]) -> bool:
    """In a signal handler: call this once the query that blocks the thread has ended. False if there is none."""
    if (query := _this_thread.query) is None:
        return False
    query.on_end = callback
    return True


def cancel_all() -> None:
    """Cancel the queries of all jobs. This blocks."""
    for query in _running.copy():
        query.cancel()


def cancel_on(connections: Iterable[Cancellable]) -> None:
    """Cancel whatever these are running. It is only for a process that runs no more jobs. This blocks."""
    for connection in connections:
        _send_cancel_request(connection)


def _send_cancel_request(connection: Cancellable) -> bool:
    """Returns whether the server has acted on it."""
    try:
        connection.cancel()
    except Exception as error:
        _log.warning("could not cancel the query of an interrupted job, so it may still be running: %s", error)
        return False
    return True


def _wait_at_exit() -> None:
    _wait_until(lambda: not _given_up, _EXIT_S)


def _wait_until(condition: Callable[[], bool], timeout_s: float) -> None:
    deadline_s = monotonic() + timeout_s
    while not condition() and monotonic() < deadline_s:
        time.sleep(_POLL_S)


def _forget_parents_queries() -> None:
    _running.clear()
    _given_up.clear()
    _this_thread.caller = None
    _this_thread.query = None


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_forget_parents_queries)
