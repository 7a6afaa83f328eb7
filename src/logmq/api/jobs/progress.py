"""Tells the broker the progress of a worker's jobs, and finds out which of them were cancelled.

It runs beside the renewal of locks (locks.py), so it works for every kind of worker, and while the program blocks its
own event loop. A job without progress costs no request, as long as the broker tells of cancellations by itself
(cancellations.py). Otherwise the worker reports all its jobs, and the broker refuses that for the cancelled ones.
"""

import asyncio
from contextlib import closing, suppress

from logmq.api.jobs.attempt import Attempt
from logmq.api.jobs.cancellations import CancellationWatch
from logmq.api.jobs.worker import JobWorker
from logmq.api.jobs.worker_state import ACKS_MAX
from logmq.api.kafka.cluster import ClusterClient
from logmq.api.kafka.job_links import JobLinks
from logmq.errors import LogMQError, WrongJobState
from logmq.runtime.background import Tasks
from logmq.wire.job_messages import JobsRequest
from logmq.wire.jobs import Ack, Outcome

INTERVAL_S = 0.4
_JOBS_PER_INTERVAL = 2_000
"""A worker that holds more jobs reports them less often."""


async def report_progress(cluster: ClusterClient, worker: JobWorker, tasks: Tasks) -> None:
    """Run until cancelled. Each report repeats the progress, since the broker keeps that only in memory."""
    with closing(JobLinks(cluster)) as links:
        watch = CancellationWatch(links, worker)
        watching = tasks.start(watch.run())
        try:
            await _report_forever(links, worker, watch)
        finally:
            watching.cancel()


async def _report_forever(links: JobLinks, worker: JobWorker, watch: CancellationWatch) -> None:
    """At intervals, send the progress of running jobs, and watch for the cancellation of jobs that last."""
    earlier: set[Attempt] = set()
    while True:
        await asyncio.sleep(INTERVAL_S * max(1, len(earlier) / _JOBS_PER_INTERVAL))
        running = set(filter(_is_running, worker.state.held.copy()))
        lasting = running & earlier  # jobs that end within one interval are not worth a request
        earlier = running
        if lasting or worker.plan.lets_jobs_wait:  # a job that waits should hear of it before it starts
            watch.keep_watching()

        polled = () if watch.is_working else lasting
        attempts = [attempt for attempt in running if attempt.progress is not None or attempt in polled]
        with suppress(LogMQError):  # the renewal of locks reports the problem
            for start in range(0, len(attempts), ACKS_MAX):
                await _report(links, worker, attempts[start : start + ACKS_MAX])


def _is_running(attempt: Attempt) -> bool:
    """Whether a job goes on."""
    return attempt.ack is None and not attempt.is_cancelled


async def _report(links: JobLinks, worker: JobWorker, attempts: list[Attempt]) -> None:
    acks = [
        Ack(
            attempt.topic,
            attempt.partition,
            [attempt.record.offset],
            Outcome.PROGRESS,
            attempt.token,
            json=attempt.progress,
        )
        for attempt in attempts
    ]
    response = await links.ask(JobsRequest(worker.plan.group, acks, None), links.attempt_s)
    for attempt, refusal in zip(attempts, response.refusals, strict=True):
        if refusal is not None and WrongJobState.__name__ in refusal.kinds:
            worker.note_cancelled(attempt)
