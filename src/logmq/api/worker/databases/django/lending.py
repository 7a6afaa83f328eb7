"""Lets the threads of a worker that is started in a `TestCase` use the test's database connections.

No other connection sees the rows in the test's transaction, and with SQLite no other could add one.
"""

import threading
from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from contextvars import ContextVar
from typing import Any

from django import db

from logmq.api.worker.databases.django.callbacks import job_variables

_BORROW_TIMEOUT_S = 1.0
"""A job waits so long for the connections. Only a job that has exceeded its time limit keeps them for longer."""


class Loan:
    """The connections of a test that is waiting for a worker. One thread at a time uses them."""

    def __init__(self, connections: Iterable[Any]) -> None:
        """Only those that are in a transaction need to be lent."""
        self.connections = {one.alias: one for one in connections if one.in_atomic_block}
        self._lock = threading.RLock()

    @contextmanager
    def borrowed(self, timeout_s: float = -1) -> Iterator[None]:
        """Within this block, they are this thread's connections."""
        with ExitStack() as stack:
            if self._lock.acquire(timeout=timeout_s):
                stack.callback(self._lock.release)
            for connection in list(self.connections.values()):
                stack.enter_context(using(connection))
            yield

    @contextmanager
    def job(self) -> Iterator[None]:
        """A block for a job, whose errors spare the test's transaction.

        Its `on_commit` callbacks run at the end. They have the task's current job, as they would outside a test.
        """
        variables: dict[ContextVar[Any], object] = {}
        job_variables.set(variables)  # each job has its own context, so this need not be undone
        with self.borrowed(_BORROW_TIMEOUT_S), ExitStack() as as_task, ExitStack() as stack:
            for connection in list(self.connections.values()):
                stack.enter_context(_committing(connection))
                stack.enter_context(_recovering(connection))
            try:
                yield
            finally:
                while variables:
                    variable, value = variables.popitem()
                    as_task.callback(variable.reset, variable.set(value))


writers: dict[str, Any] = {}
"""While tests run, the connection that has last added to the outbox of each database."""
_loans: list[Loan] = []
_loan_to_jobs: ContextVar[Loan | None] = ContextVar("logmq loan", default=None)


def lent_by_test(to_jobs: bool) -> AbstractContextManager[None]:
    """A block in which relays borrow the connections of this thread, and so may jobs."""
    return _lent(Loan(db.connections.all(initialized_only=True)), to_jobs)


def lent_by_writers() -> AbstractContextManager[None]:
    """A block in which relays borrow the `writers`. It is for any thread for which the test is waiting."""
    return _lent(Loan(writers.values()), to_jobs=False)


@contextmanager
def _lent(loan: Loan, to_jobs: bool) -> Iterator[None]:
    _loans.append(loan)
    token = _loan_to_jobs.set(loan if to_jobs else None)
    try:
        yield
    finally:
        _loan_to_jobs.reset(token)
        _loans.remove(loan)
        loan.connections = {}


def loan_of(database: str) -> Loan | None:
    """The newest loan that includes the connection to this database."""
    return next((loan for loan in reversed(_loans.copy()) if database in loan.connections), None)


def loan_to_jobs() -> Loan | None:
    """The loan for the jobs of the worker to which the current context belongs."""
    return _loan_to_jobs.get()


class _GuardedClose:
    """Replaces the method `close` of a connection, and does nothing on the threads that have borrowed it.

    Closing would end the test's transaction, and `close_old_connections` closes any connection that is in one.
    """

    def __init__(self, close: Callable[[], None]) -> None:
        self._close = close
        self.borrowers: list[int] = []

    def __call__(self) -> None:
        if threading.get_ident() not in self.borrowers:
            self._close()


@contextmanager
def using(connection: Any) -> Iterator[None]:
    """Within this block, this thread uses another thread's connection, and cannot close it."""
    if not isinstance(connection.close, _GuardedClose):
        connection.close = _GuardedClose(connection.close)
    borrowers = connection.close.borrowers
    thread = threading.get_ident()

    own = db.connections[connection.alias]
    connection.inc_thread_sharing()
    db.connections[connection.alias] = connection
    borrowers.append(thread)
    try:
        yield
    finally:
        borrowers.remove(thread)
        db.connections[connection.alias] = own
        connection.dec_thread_sharing()


@contextmanager
def _committing(connection: Any) -> Iterator[None]:
    from django.test import TestCase  # noqa: PLC0415 - only tests get here

    earlier_count = len(connection.run_on_commit)
    try:
        with TestCase.captureOnCommitCallbacks(using=connection.alias, execute=True):
            yield
    finally:
        del connection.run_on_commit[earlier_count:]  # or the test could run them again


@contextmanager
def _recovering(connection: Any) -> Iterator[None]:
    """Unlike `atomic`, this keeps what a failed job has written, unless the database cannot go on."""
    savepoint = connection.savepoint()
    try:
        yield
    finally:
        try:
            connection.savepoint_commit(savepoint)
        except db.DatabaseError:
            connection.set_rollback(False)
            connection.savepoint_rollback(savepoint)
