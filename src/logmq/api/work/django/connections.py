"""Treats each job as Django treats a request, and keeps a forked process off its parent's connections."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import AsyncIterator, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import (
    AbstractAsyncContextManager,
    ExitStack,
    asynccontextmanager,
    contextmanager,
    nullcontext,
    suppress,
)
from typing import Any

from asgiref.sync import AsyncToSync, SyncToAsync, ThreadSensitiveContext, sync_to_async
from django import db
from django.core.cache import caches, close_caches
from django.db.transaction import TransactionManagementError

from logmq.api.work.django import lending

# -- blocking jobs -----------------------------------------------------------------------------------------------------


class ThreadConnections:
    """Those of the threads of one worker. Thread-safe."""

    def __init__(self, loan: lending.Loan | None) -> None:
        self._loan = loan
        self._idle: dict[threading.Thread, list[Any]] = {}
        """The database connections of the threads that are between two jobs."""
        self._own = threading.local()

    @contextmanager
    def job(self) -> Iterator[None]:
        """Close the connections that are broken or older than CONN_MAX_AGE, before and after the block."""
        thread = threading.current_thread()
        self._idle.pop(thread, None)
        db.reset_queries()
        _close_old()
        self._use_own_caches()
        try:
            with nullcontext() if self._loan is None else self._loan.job(), _ending_its_transactions():
                yield
        finally:
            _close_old()
            self._idle[thread] = db.connections.all(initialized_only=True)
            close_caches()

    def _use_own_caches(self) -> None:
        """Django keeps them in context variables, so each job would connect anew, or share them with other threads."""
        if not hasattr(self._own, "caches"):
            self._own.caches = {}
            for alias in caches:
                with suppress(Exception):  # a job that uses this cache gets the error
                    self._own.caches[alias] = caches.create_connection(alias)
        for alias, cache in self._own.caches.items():
            caches[alias] = cache

    def close(self) -> None:
        """With CONN_MAX_AGE they would outlive their threads, and a test's database could not be dropped."""
        for thread in list(self._idle):
            for connection in self._idle.pop(thread, []):
                connection.inc_thread_sharing()
                with suppress(db.Error):
                    connection.close()
                connection.dec_thread_sharing()


@contextmanager
def _ending_its_transactions() -> Iterator[None]:
    """If a job left a transaction open, all later jobs of its thread would write into that, and never commit."""
    depths = {one.alias: len(one.atomic_blocks) for one in db.connections.all(initialized_only=True)}
    try:
        yield
    finally:
        left_open = [
            block
            for one in db.connections.all(initialized_only=True)
            for block in one.atomic_blocks[depths.get(one.alias, 0) :]
        ]
        for block in reversed(left_open):
            with suppress(db.Error):
                block.__exit__(TransactionManagementError, None, None)
    if left_open:
        raise TransactionManagementError("the job has left an atomic block open, so that was rolled back")


def _outside_transactions() -> list[Any]:
    """A transaction that lasts longer than a job belongs to a lifespan or to a test."""
    return [one for one in db.connections.all(initialized_only=True) if not one.in_atomic_block]


def _close_old() -> None:
    for connection in _outside_transactions():
        with suppress(db.Error):  # some drivers refuse to close a connection that is lost
            connection.close_if_unusable_or_obsolete()


def close_all() -> None:
    """Close the connections of this thread."""
    with suppress(db.Error):
        db.connections.close_all()


# -- async jobs --------------------------------------------------------------------------------------------------------

_async_jobs: set[object] = set()
_due_checks: set[bool] = set()
"""The arguments of the calls of `_check_shared_thread` that have not begun."""
_checks: set[asyncio.Task[None]] = set()


def async_job() -> AbstractAsyncContextManager[None]:
    """The block around an async job."""
    loan = lending.loan_to_jobs()
    return _on_shared_thread() if loan is None else _on_own_thread(loan)


@asynccontextmanager
async def _on_own_thread(loan: lending.Loan) -> AsyncIterator[None]:
    """In an async test, `sync_to_async` would use the thread that is running this worker."""
    with suppress(AttributeError):
        del AsyncToSync.executors.current  # only in the job's context
    async with ThreadSensitiveContext():
        stack = ExitStack()
        stack.callback(close_all)
        try:
            await sync_to_async(stack.enter_context)(loan.job())
            yield
        finally:
            await sync_to_async(stack.close)()


@asynccontextmanager
async def _on_shared_thread() -> AsyncIterator[None]:
    """Look after the one thread on which `sync_to_async` runs the queries of all async jobs.

    No job waits for that thread here, since another one may keep it busy. It takes its calls in order.
    """
    job = object()
    if not _async_jobs:
        _check_soon()
    _async_jobs.add(job)
    try:
        await asyncio.sleep(0)  # so that a check comes before the job's first query
        yield
    finally:
        _async_jobs.discard(job)
        _check_soon()


def _check_soon() -> None:
    is_idle = not _async_jobs
    if is_idle not in _due_checks:
        _due_checks.add(is_idle)
        check = asyncio.ensure_future(sync_to_async(_check_shared_thread)(is_idle))
        _checks.add(check)
        check.add_done_callback(_checks.discard)
        check.add_done_callback(lambda _: _due_checks.discard(is_idle))  # it may have been cancelled


def _check_shared_thread(is_idle: bool) -> None:
    """While other jobs run, a connection that works stays open, since they may have cursors on it."""
    _due_checks.discard(is_idle)
    if is_idle:
        db.reset_queries()
        _close_old()
        return
    for connection in _outside_transactions():
        if connection.errors_occurred and connection.connection is not None and not connection.is_usable():
            with suppress(db.Error):
                connection.close()


# -- forks -------------------------------------------------------------------------------------------------------------

_inherited: list[object] = []
"""Closing these, or letting the garbage collector do it, would end the parent's sessions."""


def close_sqlite_files() -> None:
    """A forked process must not even inherit such a connection: SQLite would think that it had the parent's locks."""
    for connection in _outside_transactions():
        if connection.vendor == "sqlite":
            connection.close()  # which spares a database in memory


def abandon_inherited() -> None:
    """Forget the parent's connections and pools. Two processes on one connection would get each other's rows."""
    for connection in db.connections.all(initialized_only=True):
        if connection.vendor != "sqlite" or not connection.is_in_memory_db():
            _inherited.append(connection.connection)
            connection.connection = None
            connection.in_atomic_block = False
            connection.atomic_blocks = []

    for alias, settings in db.connections.settings.items():
        if settings.get("OPTIONS", {}).get("pool"):  # which another thread may have opened
            _inherited.append(getattr(db.connections[alias], "_connection_pools", {}).pop(alias, None))

    close_caches()
    SyncToAsync.single_thread_executor = ThreadPoolExecutor(1)  # the old one would wait for a thread that is gone
    _async_jobs.clear()
    _due_checks.clear()
