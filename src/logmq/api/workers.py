"""The workers of one session, with the connections and the renewal of locks that they share."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING

from logmq.api.kafka.cluster import ClusterClient
from logmq.api.kafka.job_links import JobLinks
from logmq.api.locks import LockKeeper
from logmq.api.runner import SessionThread
from logmq.api.worker import JobWorker, WorkPlan
from logmq.client.errors import ClientClosed

if TYPE_CHECKING:
    from logmq.api.session import ClientSession


class Workers:
    """Belongs to the event loop's thread."""

    def __init__(self, cluster: ClusterClient, new_session: Callable[[], ClientSession]) -> None:
        self._cluster = cluster
        self._new_session = new_session
        self._links = JobLinks(cluster)
        self._locks = LockKeeper(cluster, self._links)
        self._open: set[JobWorker] = set()
        self._lock_thread: SessionThread | None = None

    def new(self, plan: WorkPlan, *, shares_loop: bool) -> JobWorker:
        """A new worker. If the program's own code runs on this loop and may block it, a thread renews the locks."""
        keep_locks = self._keep_on_thread if shares_loop else self._locks.keep
        return JobWorker(self._cluster, self._links, plan, self._open, keep_locks)

    def _keep_on_thread(self, worker: JobWorker, lock_s: float) -> None:
        thread = self._lock_thread = self._lock_thread or SessionThread(self._new_session)
        with suppress(ClientClosed):
            thread.call_soon(partial(_keep, thread, worker, lock_s))

    async def close(self, *, is_hurried: bool) -> None:
        """Close all workers, which gives up their jobs."""
        try:
            await asyncio.gather(*[worker.close(is_hurried=is_hurried) for worker in list(self._open)])
        finally:
            if self._lock_thread is not None:
                self._lock_thread.close(flush=False)
            await self._locks.close()
            self._links.close()


def _keep(thread: SessionThread, worker: JobWorker, lock_s: float) -> None:
    thread.session.workers._locks.keep(worker, lock_s)
