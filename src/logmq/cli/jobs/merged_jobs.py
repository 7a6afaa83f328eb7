"""Follows a unique job to the job into which it was merged."""

from contextlib import suppress

from logmq.api.task_queue.merging import Original, merged_into
from logmq.client.http_link import HttpLink
from logmq.errors import UnknownJob
from logmq.wire.http.queues import DESCRIBE_JOB, FIND_JOB, JobAnswer
from logmq.wire.job_records import as_uuid


def has_header(job: JobAnswer, name: str) -> bool:
    """Whether the job's message is known, and has this header."""
    return job.record is not None and any(header.name == name for header in job.record.headers)


async def next_original(link: HttpLink, group: str, topic: str, job: JobAnswer) -> Original[JobAnswer] | None:
    """The job into which a unique job of the queue for `topic` was merged; None if it was not merged."""
    from logmq.records.job_headers import UNIQUE  # noqa: PLC0415 - it loads the settings

    async def find(reference: str) -> Original[JobAnswer]:
        if as_uuid(reference) is None:
            return Original(topic, await link.call(DESCRIBE_JOB(group=group, topic=topic, job=reference)))
        found = await link.call(FIND_JOB(group=group, job=reference))
        return Original(found.topic or topic, found)

    return await merged_into(job, job.uuid, find, is_unique=has_header(job, UNIQUE))


async def last_original(link: HttpLink, group: str, topic: str, job: JobAnswer) -> Original[JobAnswer]:
    """The job that does the work of `job`, as far as it can be found. That is `job` itself unless it was merged."""
    original = Original(topic, job)
    with suppress(UnknownJob):  # it has expired, or this user may not read its queue
        while (following := await next_original(link, group, *original)) is not None:
            original = following
    return original
