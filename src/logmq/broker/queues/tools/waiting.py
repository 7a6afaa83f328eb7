"""Waits until jobs have finished or failed.

The broker limits the memory for answers that are on their way. A *share* is one request's part of that memory. While
the memory is used up, shares wait in a *line*.
"""

import asyncio

from logmq.broker.queues.lookup.by_id import find_done_job, find_job
from logmq.broker.queues.lookup.ends import message_of
from logmq.broker.queues.lookup.states import has_ended, has_unmoved_result, is_finished, is_running
from logmq.broker.queues.serving.served import ServedQueue
from logmq.broker.queues.tools.admin import awaits_sync, bring_up_to_date
from logmq.limits import JOB_RESULT_SIZE_MAX, TRANSIT_SMALL_SIZE
from logmq.records.records import BatchRecord
from logmq.runtime.transit import Share
from logmq.wire.jobs import JobId, JobReport

_REPORT_BYTES = 2 * JOB_RESULT_SIZE_MAX
"""The estimate for a message and its result."""


async def wait_for_job(served: ServedQueue, id: JobId, wait_ms: int, share: Share, *, with_history: bool) -> JobReport:
    """One job with its result, once it has finished or failed, or `wait_ms` have passed. Raises: as `find_job`.

    `share` takes the memory for the report, and the caller has to release it.
    """
    # The wait is registered before the job is looked at, so that an end in between is not missed.
    with served.queue.job_waiters.waiting([id]) as ended:
        if wait_ms and is_running(served, id):
            # Unless memory is scarce, the message is read while the job runs, so that the result is not delayed.
            message = None if share.line.transit.is_scarce else await message_of(served, id)
        else:
            job = await _current_report(served, id, None, share, with_history=with_history)
            if job.has_ended or not wait_ms:
                return job
            message = job.record
            # Free the report's memory during the wait.
            del job
            share.release()
        if message is not None and len(message.value or b"") > TRANSIT_SMALL_SIZE:
            message = None  # a large message is read again later, since any number of clients may be waiting
        await asyncio.wait([ended], timeout=wait_ms / 1000)
    return await _current_report(served, id, message, share, with_history=with_history)


async def _current_report(
    served: ServedQueue, id: JobId, message: BatchRecord | None, share: Share, *, with_history: bool
) -> JobReport:
    """The report on a job as it is now, with its memory counted in `share`.

    The queue is first brought up to date, unless the job is known to have finished.
    """
    is_done = not with_history and has_unmoved_result(served, id)  # no background work changes such a job
    # A job that is done needs no update of the queue, and no wait for memory either if its message is at hand.
    if not is_done:
        is_surely_finished = served.queue.context.logs.alone and is_finished(served, id)  # a cluster's bounds may lag
        if not is_surely_finished:
            # This comes before the share is taken, since it may take so long that the share would be overdue.
            await bring_up_to_date(served, syncs=awaits_sync(served, [id]))
    elif message is not None and not share.line.is_full:  # nothing has to be read
        job = await find_done_job(served, id, message)
        share.hold(_size_of(job))
        return job

    async def find(_size_max: int) -> JobReport:
        """Look the job up, by the quick way if the queue still has its result."""
        if not with_history and has_unmoved_result(served, id):
            return await find_done_job(served, id, message)
        return await find_job(served, id, with_history=with_history)

    # This calls `find`, and waits for memory only if the report turns out to be large.
    job = await share.load(find, _size_of, _REPORT_BYTES, topic=served.queue.state.topic)
    share.hold(_size_of(job))
    return job


def _size_of(job: JobReport) -> int:
    """The bytes of a job's value and result, which make up most of its report."""
    value = None if job.record is None else job.record.value
    return len(value or b"") + len(job.result or b"")


async def ended_jobs(served: ServedQueue, ids: list[JobId], wait_ms: int) -> list[JobId]:
    """The given distinct jobs that have finished or failed, once there are any or `wait_ms` have passed.

    It reads no messages, and so does not check that the jobs exist. Raises: UnknownTopic, Unavailable.
    """
    queue = served.queue
    ended = _ended(served, ids)
    if ended or not wait_ms:
        return ended
    with queue.job_waiters.waiting(ids) as woken:
        await asyncio.wait([woken], timeout=wait_ms / 1000)
    if not woken.done():  # the time is up
        queue.topic()
        # Without a worker, nothing else may find out that a job is a duplicate.
        await bring_up_to_date(served, syncs=awaits_sync(served, ids))
    return _ended(served, ids)


def _ended(served: ServedQueue, ids: list[JobId]) -> list[JobId]:
    """The given jobs that have finished or failed."""
    served.queue.topic()  # a queue that was closed has forgotten its jobs
    return [id for id in ids if has_ended(served, id)]
