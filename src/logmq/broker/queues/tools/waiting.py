"""Waits until jobs are finished or dead."""

from __future__ import annotations

import asyncio

from logmq.broker.queues.lookup.by_id import find_job
from logmq.broker.queues.lookup.states import has_ended
from logmq.broker.queues.serving.served import ServedQueue
from logmq.broker.queues.tools.admin import bring_up_to_date
from logmq.wire.jobs import JobId, JobReport


async def wait_for_job(served: ServedQueue, id: JobId, wait_ms: int, *, with_history: bool) -> JobReport:
    """One job with its result, once it is finished or dead, or `wait_ms` have passed. Raises: as `find_job`."""
    with served.queue.job_waiters.waiting([id]) as ended:
        await bring_up_to_date(served)
        job = await find_job(served, id, with_history=with_history)
        if job.has_ended or not wait_ms:
            return job
        await asyncio.wait([ended], timeout=wait_ms / 1000)
    await bring_up_to_date(served)
    return await find_job(served, id, with_history=with_history)


async def ended_jobs(served: ServedQueue, ids: list[JobId], wait_ms: int) -> list[JobId]:
    """Those of these distinct jobs that are finished or dead, once there are any or `wait_ms` have passed.

    It reads no messages, and so does not check that the jobs exist. Raises: UnknownTopic, Unavailable.
    """
    queue = served.queue
    if (ended := _ended(served, ids)) or not wait_ms:
        return ended
    with queue.job_waiters.waiting(ids) as woken:
        await asyncio.wait([woken], timeout=wait_ms / 1000)
    if not woken.done():
        queue.topic()
        await bring_up_to_date(served)  # without a worker, nothing else may find out that a job is a duplicate
    return _ended(served, ids)


def _ended(served: ServedQueue, ids: list[JobId]) -> list[JobId]:
    served.queue.topic()  # a queue that was closed has forgotten its jobs
    return [id for id in ids if has_ended(served, id)]
