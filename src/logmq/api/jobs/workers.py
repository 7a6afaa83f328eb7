"""The workers of one session, with their connections and the renewal of their locks."""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from functools import partial

from logmq.api.jobs.locks import LockKeeper
from logmq.api.jobs.worker import JobWorker
from logmq.api.jobs.worker_state import WorkPlan
from logmq.api.kafka.cluster import ClusterClient
from logmq.api.kafka.job_links import JobLinks
from logmq.api.session.runner import SessionThread
from logmq.api.session.session import ClientSession
from logmq.client.errors import ClientClosed

_SPARE_MAX = 16


class Workers:
    """Creates the workers of a session, and reuses the connections of those that have ended. Not thread-safe."""

    def __init__(
        self, cluster: ClusterClient, new_session: Callable[[], ClientSession], is_ctrl_c: Callable[[], bool]
    ) -> None:
        self._cluster = cluster
        self._new_session = new_session
        self._is_ctrl_c = is_ctrl_c
        self._locks = LockKeeper(cluster)
        self._open: dict[JobWorker, JobLinks] = {}
        self._spare: list[JobLinks] = []
        """The connections of workers that have ended, for the next ones."""
        self._lock_thread: SessionThread | None = None

    @property
    def are_any_open(self) -> bool:
        """Whether there is a worker that has not ended."""
        return bool(self._open)

    def new(self, plan: WorkPlan, *, shares_loop: bool) -> JobWorker:
        """A new worker. If the program's own code runs on this loop and may block it, a thread renews the locks."""
        keep_locks = self._keep_on_thread if shares_loop else self._locks.keep
        links = self._spare.pop() if self._spare else JobLinks(self._cluster)
        worker = JobWorker(self._cluster, links, plan, self._ended, keep_locks, self._is_ctrl_c)
        self._open[worker] = links
        return worker

    def _ended(self, worker: JobWorker) -> None:
        self._spare.append(self._open.pop(worker))
        if len(self._spare) > _SPARE_MAX:
            self._spare.pop(0).close()

    def _keep_on_thread(self, worker: JobWorker, lock_s: float) -> None:
        thread = self._lock_thread = self._lock_thread or SessionThread(self._new_session)
        with suppress(ClientClosed):
            thread.call_soon(partial(_keep, thread, worker, lock_s))

    def end_lock_thread(self) -> None:
        """End the thread that renews locks, if there is one. This needs no event loop."""
        if self._lock_thread is not None:
            self._lock_thread.close(flush=False)

    async def close(self, *, is_hurried: bool) -> None:
        """Close all workers, which gives up their jobs."""
        try:
            await asyncio.gather(*[worker.close(is_hurried=is_hurried) for worker in list(self._open)])
        finally:
            self.end_lock_thread()
            await self._locks.close()
            for links in [*self._open.values(), *self._spare]:
                links.close()


def workers_of(session: ClientSession) -> Workers:
    """The workers of a session, which the first call creates."""
    if not isinstance(session.workers, Workers):
        session.workers = Workers(session.cluster, session._new_session, session.is_ctrl_c)
    return session.workers


def _keep(thread: SessionThread, worker: JobWorker, lock_s: float) -> None:
    workers_of(thread.session)._locks.keep(worker, lock_s)
