"""Renews the locks of the jobs that workers hold, three times within each lock time, and reports their progress.

It must not run on a thread that runs the program's code, which may block for longer than a lock lasts. So it can serve
the workers of other event loops, of which it only uses `plan` and `state`. While a job holds the GIL, no thread runs at
all; then the broker renews the locks (`protocols/kafka/kept_locks.py`). Both stop at a job's time limit, in case
the event loop that should enforce it is blocked.

A connection may have been dropped silently. So a renewal that has no answer after two seconds, or half its interval
if that is shorter, is sent again on a new one, while at least half of the lock time is left. New connections may
fail too while old ones work, as when a router leads to a standby. The renewal then goes to the worker's stream of jobs.

For a job that waits for a slot, each renewal starts the broker's count of the time limit again. The job thus starts at
most a third of the lock time after that count, and the broker's last renewal lasts half the lock time beyond it.
"""

import asyncio
from bisect import bisect_right
from collections.abc import Sequence, Sized
from contextlib import closing
from functools import partial
from itertools import accumulate
from math import inf

from logmq.api.jobs.attempt import WAITING, Attempt, note_locked
from logmq.api.jobs.progress import report_progress
from logmq.api.jobs.worker import JobWorker
from logmq.api.jobs.worker_state import WorkerState, keep_ms
from logmq.api.kafka.cluster import ClusterClient
from logmq.api.kafka.job_links import JobLinks
from logmq.api.kafka.retry import is_transient
from logmq.client.errors import refusal_of
from logmq.diagnostics.log_relay import logger
from logmq.errors import InvalidJobRequest, LogMQError, NotAuthenticated, NotAuthorized
from logmq.limits import JOBS_ACKNOWLEDGED_MAX, JOBS_TAKEN_MAX
from logmq.runtime.background import Tasks
from logmq.runtime.clock import monotonic
from logmq.runtime.liveness import SILENCE_S
from logmq.wire.job_messages import JobsRequest, JobsResponse
from logmq.wire.jobs import Ack, Outcome

_log = logger("logmq.jobs")

RENEWALS_PER_LOCK = 3
_RETRY_S = 0.25
_HEDGE_MIN_S = 0.5
_START_S = 60.0
"""How long a job may take to start, besides waiting for the running ones to reach their time limit."""


class LockKeeper:
    """Renews the locks of several workers, with a task for each. Not thread-safe."""

    def __init__(self, cluster: ClusterClient) -> None:
        self._cluster = cluster
        self._tasks = Tasks()
        self._renewing: dict[JobWorker, asyncio.Task[None]] = {}

    def keep(self, worker: JobWorker, lock_s: float) -> None:
        """From now on renew a worker's locks, the shortest of which lasts `lock_s`. With 0, stop doing so."""
        if (task := self._renewing.pop(worker, None)) is not None:
            task.cancel()
        if lock_s:
            first_s = lock_s / RENEWALS_PER_LOCK if task is None else 0  # restarting must not postpone older locks
            self._renewing[worker] = self._tasks.start(self._keep(worker, first_s, lock_s))

    async def close(self) -> None:
        """Stop renewing the locks of all workers."""
        await self._tasks.cancel()

    async def _keep(self, worker: JobWorker, pause_s: float, lock_s: float) -> None:
        """Renew a worker's locks and report the progress of its jobs, until this task is cancelled."""
        reporting = self._tasks.start(report_progress(self._cluster, worker, self._tasks))
        try:
            await self._renew_forever(worker, pause_s, lock_s)
        finally:
            reporting.cancel()

    async def _renew_forever(self, worker: JobWorker, pause_s: float, lock_s: float) -> None:
        """After `pause_s`, renew a worker's locks `RENEWALS_PER_LOCK` times in each `lock_s`.

        After a transient error, the next renewal comes sooner. Other errors are logged.
        """
        interval_s = lock_s / RENEWALS_PER_LOCK
        problem = ""
        with closing(JobLinks(self._cluster)) as links:
            links.held_tokens = worker.state.held_tokens
            while True:
                await asyncio.sleep(pause_s)
                pause_s = interval_s
                try:
                    await self._renew(links, worker, interval_s)
                    await self._cluster.find_brokers()
                except LogMQError as error:
                    if is_transient(error):
                        pause_s = min(interval_s, _RETRY_S)
                    elif str(error) != problem:  # each problem is logged once
                        problem = str(error)
                        _log.warning("cannot renew the locks of worker %s: %s", worker.plan.name, error)

    async def _renew(self, links: JobLinks, worker: JobWorker, interval_s: float) -> None:
        """Renew the lock of every job that a worker holds, except those that are lost or past their time limit."""
        by_lock: dict[tuple[float, bool, str, int, int, int], list[Attempt]] = {}
        now_s = monotonic()
        for attempt in list(worker.state.held):
            limit_s = worker.plan.time_limit_of(attempt)
            if (deadline_s := attempt.renewed_until_s) is None:
                deadline_s = now_s + _START_S + limit_s
                attempt.renew_until(deadline_s)
            if attempt.error is None and now_s < deadline_s:
                # A job with an outcome may be finished by now, and the renewal of its whole part would be refused.
                apart = -1 if attempt.ack is None else attempt.record.offset
                key = (limit_s, attempt.state is WAITING, attempt.topic, attempt.partition, attempt.token, apart)
                by_lock.setdefault(key, []).append(attempt)
        parts = list(by_lock.values())
        while parts:
            count = count_for_one_request(list(map(_offsets_of, parts)))
            refused = await self._extend(links, worker, parts[:count], interval_s)
            parts = refused + parts[count:]

    async def _extend(
        self, links: JobLinks, worker: JobWorker, parts: list[list[Attempt]], interval_s: float
    ) -> list[list[Attempt]]:
        """Send one request that renews the lock of each part, which is a list of jobs with the same lock.

        The broker refuses a part as a whole, so the jobs of a refused part are returned, to be tried singly. A single
        job that is refused has lost its lock.
        """
        acks = [_extension(part, worker.state) for part in parts]
        request = JobsRequest(worker.plan.group, acks, None, keeps_locks=True)
        timeout_s = min(max(2 * interval_s, 2.0), self._cluster.timeout_s)
        hedge_s = min(max(interval_s / 2, _HEDGE_MIN_S), SILENCE_S)
        sent_s = monotonic()
        try:
            response = await links.ask_hedged(request, timeout_s, hedge_s, partial(_renew_on_stream, worker, acks))
        except (NotAuthorized, NotAuthenticated) as denial:  # the locks will expire
            for attempt in [attempt for part in parts for attempt in part if attempt.ack is None]:
                attempt.lose_lock(denial)
            raise
        again = []
        for part, refusal in zip(parts, response.refusals, strict=True):
            if refusal is None:
                note_locked(part, sent_s)
                continue
            error = refusal_of(refusal.kinds, refusal.sentence)
            if isinstance(error, InvalidJobRequest) or is_transient(error):  # the locks are still held
                raise error
            if len(part) > 1:
                again += [[attempt] for attempt in part if attempt in worker.state.held]
            elif part[0].ack is None:
                part[0].lose_lock(error)
                _log.warning("cannot renew a lock: %s", error)
        return again


async def _renew_on_stream(worker: JobWorker, acks: list[Ack]) -> JobsResponse | None:
    """Send renewals on the worker's stream of jobs, and return the response; None if it has no stream that works.

    The worker may belong to another event loop.
    """
    if (renew := worker.renew_on_stream) is None or worker.loop.is_closed():
        return None
    return await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(renew(acks), worker.loop))


def count_for_one_request(locks: Sequence[Sized]) -> int:
    """How many of the first of these locks fit into one request for renewals. Each lock is given as its jobs."""
    job_counts = list(accumulate(map(len, locks[:JOBS_TAKEN_MAX])))
    return max(1, bisect_right(job_counts, JOBS_ACKNOWLEDGED_MAX))


def _offsets_of(part: list[Attempt]) -> list[int]:
    """The offsets of all jobs in these attempts, including every job of a batch."""
    return [offset for one in part for offset in one.offsets]


def _extension(part: list[Attempt], state: WorkerState) -> Ack:
    """Build the acknowledgement that renews the lock of these jobs.

    It also tells the broker for how long to keep renewing if the worker falls silent, which follows from the jobs' time
    limits.
    """
    first = part[0]
    offsets = _offsets_of(part)
    deadlines_s = [one.renewed_until_s for one in part]
    # One may have started or ended since the part was put together, or may save and then freeze the worker.
    if first.state is WAITING or None in deadlines_s or any(one.is_resumable for one in part):
        left_s = state.plan.time_limit_of(first)
    else:
        left_s = max([one or 0 for one in deadlines_s]) - monotonic()
    if first.ack is None and left_s != inf:  # it may start at any moment, and freeze the worker
        left_s = min(left_s, state.plan.time_limit_of(first))
    left_ms = keep_ms(min(left_s, state.silence_max_s))
    reason = first.given_up_because if first.keeps_key else ""
    return Ack(first.topic, first.partition, offsets, Outcome.EXTEND, first.token, first.lock_ms, reason, left_ms)
