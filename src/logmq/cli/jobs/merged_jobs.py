"""Follows a unique job to the job into which it was merged."""

from contextlib import suppress
from functools import partial

from logmq.api.task_queue.merging import Original, merged_into
from logmq.client.address import Address
from logmq.client.http_link import HttpLink
from logmq.errors import UnknownJob
from logmq.remote.calls import over_http
from logmq.wire.http.queues import DESCRIBE_JOB, FIND_JOB, JobAnswer
from logmq.wire.job_records import as_uuid


def has_header(job: JobAnswer, name: str) -> bool:
    """Whether the job's message is known, and has this header."""
    return job.record is not None and any(header.name == name for header in job.record.headers)


def next_original(server: Address, group: str, topic: str, job: JobAnswer) -> Original[JobAnswer] | None:
    """The job into which a unique job of the queue for `topic` was merged; None if it was not merged."""
    from logmq.records.job_headers import UNIQUE  # noqa: PLC0415 - it loads the settings

    async def find(link: HttpLink, reference: str) -> Original[JobAnswer]:
        if as_uuid(reference) is None:
            return Original(topic, await link.call(DESCRIBE_JOB(group=group, topic=topic, job=reference)))
        found = await link.call(FIND_JOB(group=group, job=reference))
        return Original(found.topic or topic, found)

    is_unique = has_header(job, UNIQUE)
    return over_http(server, lambda link: merged_into(job, job.uuid, partial(find, link), is_unique=is_unique))


def last_original(server: Address, group: str, topic: str, job: JobAnswer) -> Original[JobAnswer]:
    """The job that does the work of `job`, as far as it can be found. That is `job` itself unless it was merged."""
    original = Original(topic, job)
    with suppress(UnknownJob):  # it has expired, or this user may not read its queue
        while (following := next_original(server, group, *original)) is not None:
            original = following
    return original
