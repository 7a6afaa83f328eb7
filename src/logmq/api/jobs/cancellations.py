"""Learns which jobs of a worker were cancelled, with one long poll for all of them."""

import asyncio

from logmq.api.jobs.worker import JobWorker
from logmq.api.kafka.job_links import JobLinks
from logmq.errors import LogMQError
from logmq.runtime.liveness import POLL_S
from logmq.wire.job_messages import CancellationQuery, JobsRequest
from logmq.wire.jobs import CancelledJob

_WAIT_MS = round(1000 * POLL_S)
_RETRY_S = 5.0


class CancellationWatch:
    """Tells a worker of its cancelled jobs. Not thread-safe."""

    def __init__(self, links: JobLinks, worker: JobWorker) -> None:
        self.is_working = True
        """False if the last request has failed. The caller then has to ask about each job."""
        self._links = links
        self._worker = worker
        self._is_needed = asyncio.Event()
        self._cancelled: set[CancelledJob] = set()
        self._version = 0

    def keep_watching(self) -> None:
        """To be called from time to time while jobs are running. Otherwise no further request is sent."""
        self._is_needed.set()
        self._notify()  # a job may have arrived after the news of its cancellation

    async def run(self) -> None:
        """Run until cancelled."""
        while True:
            await self._is_needed.wait()
            self._is_needed.clear()
            self.is_working = await self._ask(_WAIT_MS if self.is_working else 0)
            if not self.is_working:
                await asyncio.sleep(_RETRY_S)

    async def _ask(self, wait_ms: int) -> bool:
        """Wait for a change. Returns whether the broker has answered with the cancelled jobs."""
        plan = self._worker.plan
        request = JobsRequest(plan.group, [], None, cancellations=CancellationQuery(plan.name, self._version, wait_ms))
        try:
            response = await self._links.ask(request, self._links.attempt_s + wait_ms / 1000)
        except LogMQError:  # the renewal of locks reports the problem
            return False
        if response.cancellations is None:
            return False

        self._cancelled = set(response.cancellations.jobs)
        self._version = response.cancellations.version
        self._notify()
        return True

    def _notify(self) -> None:
        if not self._cancelled:
            return
        locks = {(one.topic, one.token) for one in self._cancelled}
        for attempt in list(self._worker.state.held):
            if attempt.others:  # a batch has a lock of its own
                is_cancelled = (attempt.topic, attempt.token) in locks
            else:
                is_cancelled = CancelledJob(attempt.topic, attempt.token, attempt.record.offset) in self._cancelled
            if is_cancelled and attempt.ack is None and not attempt.is_cancelled:
                self._worker.note_cancelled(attempt)
