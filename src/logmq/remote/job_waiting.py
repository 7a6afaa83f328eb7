"""Waits for the end of a job over HTTP, through restarts of the broker and moves of its queue."""

import asyncio
from functools import cache, partial
from math import ceil

from msgspec import Raw

from logmq.api.arguments.settings import TIMEOUT_S
from logmq.client.connecting import CONNECT_TIMEOUT_S
from logmq.client.http_link import HttpLink
from logmq.errors import UnknownGroup, UnknownQueue
from logmq.remote.retries import report, retried
from logmq.runtime.clock import monotonic
from logmq.runtime.liveness import POLL_S
from logmq.wire.http.decoding import decode_answer
from logmq.wire.http.queues import DESCRIBE_JOB, FIND_JOB, JobAnswer, JobQuery
from logmq.wire.job_records import as_uuid
from logmq.wire.jobs import JobId

_CHECK_S = 0.2
"""The pause between two requests, while the broker cannot hold a request until the awaited event."""


async def wait_for_job(link: HttpLink, group: str, topic: str, id: str, timeout_s: float) -> Raw | None:
    """The job as JSON, once it has ended or the time is over; None if its queue still does not exist then.

    A task of Celery has ended once its worker has reported the last run. A retry of that task is another job.

    Raises: InvalidJobId, ClientError.
    """
    job_id = as_uuid(id) or str(JobId.parse(id))
    deadline_s = monotonic() + timeout_s
    report_once = cache(report)
    while True:
        patience_s = min(TIMEOUT_S, max(0, deadline_s - monotonic()))
        patiently = partial(retried, f"wait for job {job_id}", patience_s)
        try:
            answer = await patiently(partial(_poll, link, group, topic, job_id, deadline_s))
        except UnknownGroup, UnknownQueue:
            report_once(f"group {group} has no queue for {topic} yet; waiting for its first worker")
            if monotonic() >= deadline_s:
                return None
            await asyncio.sleep(_CHECK_S)
            continue

        job = decode_answer(answer, JobAnswer)
        if job.state == "retried" and job.uuid is not None:
            newest = await patiently(partial(link.call, FIND_JOB(group=group, job=job.uuid)))
            if newest.state != "retried":
                topic, job_id = newest.topic or topic, newest.id
                continue
        if _has_last_outcome(job) or monotonic() >= deadline_s:
            return answer

        if job.state == "acknowledged":
            report_once(f"job {job.id} was acknowledged; waiting for Celery's worker to report how the task has ended")
        if job.has_ended:
            await asyncio.sleep(_CHECK_S)


def _has_last_outcome(job: JobAnswer) -> bool:
    """Whether there is nothing more to wait for. Celery's retry of a task can be found only by its uuid."""
    if job.state == "retried":
        return job.uuid is None
    return job.has_ended and job.state != "acknowledged"


async def _poll(link: HttpLink, group: str, topic: str, id: str, deadline_s: float) -> Raw:
    poll_s = max(0, min(deadline_s - monotonic(), POLL_S))
    request = DESCRIBE_JOB(JobQuery(timeout_ms=ceil(poll_s * 1000)), group=group, topic=topic, job=id)
    link.answer_timeout_s = poll_s + CONNECT_TIMEOUT_S
    return await link.call(request.with_answer(Raw), hold_s=poll_s)
