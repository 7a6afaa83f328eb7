"""Waits for the end of a job over HTTP, through restarts of the broker and moves of its queue."""

import asyncio
from functools import partial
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
from logmq.wire.http.queues import DESCRIBE_JOB, JobAnswer, JobQuery
from logmq.wire.job_records import as_uuid
from logmq.wire.jobs import JobId

_QUEUE_CHECK_S = 0.2


async def wait_for_job(link: HttpLink, group: str, topic: str, id: str, timeout_s: float) -> Raw | None:
    """The job as JSON, once it has ended or the time is over; None if its queue still does not exist then.

    Raises: InvalidJobId, ClientError.
    """
    job_id = as_uuid(id) or str(JobId.parse(id))
    deadline_s = monotonic() + timeout_s
    has_reported_missing_queue = False
    while True:
        poll = partial(_poll, link, group, topic, job_id, deadline_s)
        try:
            job = await retried(f"wait for job {job_id}", min(TIMEOUT_S, max(0, deadline_s - monotonic())), poll)
        except UnknownGroup, UnknownQueue:
            job = None
            if not has_reported_missing_queue:
                report(f"group {group} has no queue for {topic} yet; waiting for its first worker")
            has_reported_missing_queue = True
            await asyncio.sleep(_QUEUE_CHECK_S)

        has_ended = job is not None and decode_answer(job, JobAnswer).has_ended
        if has_ended or monotonic() >= deadline_s:
            return job


async def _poll(link: HttpLink, group: str, topic: str, id: str, deadline_s: float) -> Raw:
    poll_s = max(0, min(deadline_s - monotonic(), POLL_S))
    request = DESCRIBE_JOB(JobQuery(timeout_ms=ceil(poll_s * 1000)), group=group, topic=topic, job=id)
    link.answer_timeout_s = poll_s + CONNECT_TIMEOUT_S
    return await link.call(request.with_answer(Raw), hold_s=poll_s)
