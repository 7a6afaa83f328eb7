"""Looks after the program's database connections, around jobs and forks.

django/       Django's connections, around jobs and forks
engines.py    SQLAlchemy's connections, after a fork
queries.py    the queries that jobs are waiting for, and when one is cancelled
libraries.py  where each library waits for a query
servers.py    how each database is told to cancel one
child.py      what a worker process adds to that

No library is imported here unless the program has imported it.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from contextlib import (
    AbstractAsyncContextManager,
    AbstractContextManager,
    asynccontextmanager,
    contextmanager,
    nullcontext,
)

from logmq.api.worker.databases import django, engines, libraries, queries
from logmq.api.worker.databases.child import ChildQueries
from logmq.api.worker.databases.django import JobThreads, before_fork, end_thread
from logmq.api.worker.databases.queries import cancel_queries, watch_running_loop

__all__ = [
    "ChildQueries",
    "JobThreads",
    "after_fork",
    "async_job",
    "before_fork",
    "blocking_job",
    "cancel_queries",
    "end_thread",
    "watch_running_loop",
]

_NO_BLOCK = nullcontext()


def blocking_job(attempt: object, threads: JobThreads) -> AbstractContextManager[None]:
    """The block around a blocking job. `attempt` identifies it for `cancel_queries`."""
    return _NO_BLOCK if libraries.imported.isdisjoint(libraries.PACKAGES) else _blocking_job(attempt, threads)


@contextmanager
def _blocking_job(attempt: object, threads: JobThreads) -> Iterator[None]:
    libraries.watch_imported()
    with threads.job(), queries.belonging_to(attempt):
        yield


def async_job(attempt: object) -> AbstractAsyncContextManager[None]:
    """The block around an async job. `attempt` identifies it for `cancel_queries`."""
    return _NO_BLOCK if libraries.imported.isdisjoint(libraries.PACKAGES) else _async_job(attempt)


@asynccontextmanager
async def _async_job(attempt: object) -> AsyncIterator[None]:
    libraries.watch_imported()
    async with django.async_job():
        with queries.belonging_to(attempt):
            watch_running_loop()
            yield


def after_fork() -> None:
    """Make a forked process open its own connections. Its parent's sessions go on."""
    django.after_fork()
    engines.abandon_inherited()
