"""Treats each job as Django treats a request, and keeps a forked process off its parent's connections."""

import asyncio
import threading
from collections.abc import AsyncIterator, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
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

from logmq.api.worker.databases.django import lending

# -- blocking jobs -----------------------------------------------------------------------------------------------------


class _ThreadState(threading.local):
    """Each thread makes its own before its first job."""

    def __init__(self) -> None:
        self.set_up = [one.connection for one in db.connections.all(initialized_only=True)]
        """The driver's connections that a lifespan has opened. Jobs may rely on their settings, tables or locks."""
        self.caches = {}
        """Django keeps them in context variables, so each job would connect anew, or share them with other threads."""
        for alias in caches:
            with suppress(Exception):  # a job that uses this cache gets the error
                self.caches[alias] = caches.create_connection(alias)


class ThreadConnections:
    """The database connections of the threads of one worker. Thread-safe."""

    def __init__(self, loan: lending.Loan | None) -> None:
        self._loan = loan
        self._idle: dict[threading.Thread, list[Any]] = {}
        """The database connections of the threads that are between two jobs."""
        self._own = _ThreadState()
        self._shared_check: Future[None] | None = None

    @contextmanager
    def job(self) -> Iterator[None]:
        """Close the connections that are broken or older than CONN_MAX_AGE, before and after the block."""
        thread = threading.current_thread()
        self._idle.pop(thread, None)
        own = self._own
        db.reset_queries()
        _close_old(own.set_up)
        self._request_shared_check()
        for alias, cache in own.caches.items():
            caches[alias] = cache
        try:
            with nullcontext() if self._loan is None else self._loan.job(), ending_its_transactions():
                yield
        finally:
            _close_old(own.set_up)
            self._idle[thread] = db.connections.all(initialized_only=True)
            close_caches()

    def _request_shared_check(self) -> None:
        """Within `asyncio.run`, a blocking job's queries run on the same thread as those of async jobs."""
        executor = SyncToAsync.single_thread_executor
        if not getattr(executor, "_threads", True):  # the program has never used it
            return
        check = self._shared_check
        if check is None or check.running() or check.done():
            with suppress(RuntimeError):  # the main thread has ended, and that thread with it
                self._shared_check = executor.submit(_check_shared_thread)

    def close(self) -> None:
        """With CONN_MAX_AGE they would outlive their threads, and a test's database could not be dropped."""
        for thread in list(self._idle):
            for connection in self._idle.pop(thread, []):
                connection.inc_thread_sharing()
                with suppress(db.Error):
                    connection.close()
                connection.dec_thread_sharing()


@contextmanager
def ending_its_transactions() -> Iterator[None]:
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


def is_in_atomic() -> bool:
    """Whether the caller is within `atomic`, other than that of a `TestCase`."""
    blocks = [block for one in db.connections.all(initialized_only=True) for block in one.atomic_blocks]
    return not all(getattr(block, "_from_testcase", False) for block in blocks)


def _outside_transactions() -> list[Any]:
    """A transaction that lasts longer than a job belongs to a lifespan or to a test."""
    return [one for one in db.connections.all(initialized_only=True) if not one.in_atomic_block]


def _close_old(spared: list[object]) -> None:
    for connection in _outside_transactions():
        if connection.connection in spared:
            _close_if_lost(connection)
            continue
        with suppress(db.Error):  # some drivers refuse to close a connection that is lost
            connection.close_if_unusable_or_obsolete()


def _close_if_lost(connection: Any) -> None:
    with suppress(db.Error):
        if connection.connection is not None and not connection.is_usable():
            connection.close()


def close_all() -> None:
    """Close the connections of this thread."""
    with suppress(db.Error):
        db.connections.close_all()


# -- async jobs --------------------------------------------------------------------------------------------------------

_is_check_due = threading.Event()
"""Set while a call of `_check_shared_thread` has yet to begin."""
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
    """Have the one thread on which `sync_to_async` runs all queries replace its lost connections.

    Those that work stay open, since other jobs and the rest of the program may have cursors on them. No job waits for
    that thread here, since another one may keep it busy. It takes its calls in order.
    """
    if not _is_check_due.is_set():
        _is_check_due.set()
        check = asyncio.ensure_future(sync_to_async(_check_shared_thread)())
        _checks.add(check)
        check.add_done_callback(_checks.discard)
        check.add_done_callback(lambda _: _is_check_due.clear())  # it may have been cancelled
    await asyncio.sleep(0)  # so that the check comes before the job's first query
    yield


def _check_shared_thread() -> None:
    _is_check_due.clear()
    for connection in _outside_transactions():
        _close_if_lost(connection)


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
    _is_check_due.clear()
