"""Looks after the program's database connections, around jobs and forks.

django/          Django's connections, around jobs and forks
engines.py       SQLAlchemy's connections, after a fork
drivers.py       the connections of plain drivers, after a fork
queries.py       the queries that jobs are waiting for, and when one is cancelled
libraries.py     where each library waits for a query
servers.py       how each database is told to cancel one
child.py         what a worker process adds to that
transactions.py  whether a job has uncommitted work when it saves a bookmark

No library is imported here unless the program has imported it.
"""

from contextlib import AbstractAsyncContextManager, AbstractContextManager, nullcontext
from typing import Any

from logmq.api.worker.databases import django, engines, libraries, queries
from logmq.api.worker.databases.child import ChildQueries
from logmq.api.worker.databases.django import JobThreads, before_fork, end_thread
from logmq.api.worker.databases.drivers import cut_off_inherited, explain_failure
from logmq.api.worker.databases.queries import after_own_query, cancel_queries, watch_running_loop
from logmq.api.worker.databases.transactions import has_uncommitted_work, has_uncommitted_work_async

__all__ = [
    "ChildQueries",
    "JobThreads",
    "after_fork",
    "after_own_query",
    "async_job",
    "before_fork",
    "blocking_job",
    "cancel_queries",
    "cut_off_inherited",
    "end_thread",
    "explain_failure",
    "has_uncommitted_work",
    "has_uncommitted_work_async",
    "watch_running_loop",
]

_NO_BLOCK = nullcontext()


def blocking_job(attempt: object, threads: JobThreads) -> AbstractContextManager[None]:
    """The block around a blocking job. `attempt` identifies it for `cancel_queries`."""
    return _NO_BLOCK if libraries.imported.isdisjoint(libraries.PACKAGES) else _JobBlock(attempt, threads.job())


def async_job(attempt: object) -> AbstractAsyncContextManager[None]:
    """The block around an async job. `attempt` identifies it for `cancel_queries`."""
    return _NO_BLOCK if libraries.imported.isdisjoint(libraries.PACKAGES) else _JobBlock(attempt, django.async_job())


class _JobBlock:
    """Either block, around Django's. It is a class because `contextmanager` fails on a frozen exception."""

    def __init__(self, attempt: object, of_django: Any) -> None:
        libraries.watch_imported()
        self._attempt = attempt
        self._of_django = of_django

    def __enter__(self) -> None:
        self._of_django.__enter__()
        self._end = queries.begin_job(self._attempt)

    def __exit__(self, *error: object) -> None:
        self._end()
        self._of_django.__exit__(*error)

    async def __aenter__(self) -> None:
        await self._of_django.__aenter__()
        self._end = queries.begin_job(self._attempt)
        watch_running_loop()

    async def __aexit__(self, *error: object) -> None:
        self._end()
        await self._of_django.__aexit__(*error)


def after_fork() -> None:
    """Make a forked process open its own connections. Its parent's sessions go on."""
    django.after_fork()
    engines.abandon_inherited()
