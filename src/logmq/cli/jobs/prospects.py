"""Finds out what happens next to the jobs that a command has started or retried.

The command has succeeded by then, so nothing here fails it. What cannot be looked up is left unsaid.
"""

from collections import defaultdict
from collections.abc import Sequence
from contextlib import suppress
from typing import Any, NamedTuple

from logmq.cli.jobs.merged_jobs import last_original
from logmq.client.address import Address
from logmq.client.http_link import HttpLink
from logmq.errors import LogMQError
from logmq.remote.calls import call
from logmq.wire.http import tasks as calls
from logmq.wire.http.queues import (
    DESCRIBE_JOB,
    DESCRIBE_QUEUE,
    LIST_JOBS,
    LIST_QUEUES,
    LIST_QUEUES_OF_GROUP,
    JobAnswer,
    JobsQuery,
    QueuesQuery,
)
from logmq.wire.job_state import CountedState

SAMPLE_SIZE = 10
"""How many retried jobs are looked at, for each queue and state. Each takes a request or two."""


class JobRef(NamedTuple):
    """A job's id or uuid, and the topic of its queue."""

    topic: str
    id: str


class Prospect(NamedTuple):
    """What happens next to a job."""

    job: str
    """Its uuid, or its id if it has none."""
    merged_into: str | None
    """The job that does its work, if that is another. The other fields then describe that job."""
    news: str
    """Completes "the job ...", such as `has not started: ...`. Empty if the job has started."""
    is_ready: bool
    """Whether it is ready or has started."""


# -- choosing jobs, before a retry changes their state -----------------------------------------------------------------


def sample_of_queue(server: Address, group: str, topic: str, states: Sequence[CountedState]) -> list[JobRef]:
    """The first jobs of a queue in each of these states."""
    sample = []
    with suppress(LogMQError):
        for state in states:
            page = call(server, LIST_JOBS(JobsQuery(state, limit=SAMPLE_SIZE), group=group, topic=topic))
            sample += [JobRef(topic, job.id) for job in page.jobs]
    return sample


def sample_of_search(server: Address, change: calls.TaskToRetry) -> list[JobRef]:
    """Some of the jobs that a retry will change, from each queue that has any."""
    sample = []
    with suppress(LogMQError):
        for queue in call(server, LIST_QUEUES_OF_GROUP(group=change.group)).queues:
            name = calls.queue_name(change.group, queue.topic)
            states = [state for state in change.chosen_states() if getattr(queue, state)]
            for state in states if change.queue in {None, name, queue.topic} else ():
                fields: dict[str, Any] = {**change.filters(), "queue": name, "state": state}
                query = calls.JobSearchQuery(change.group, limit=SAMPLE_SIZE, **fields)
                sample += [JobRef(job.topic, job.id) for job in call(server, calls.SEARCH_JOBS(query)).jobs]
    return sample


def groups_working_on(server: Address, topic: str) -> list[str]:
    """The groups that have a queue for a topic."""
    with suppress(LogMQError):
        return [queue.group for queue in call(server, LIST_QUEUES(QueuesQuery(topic=topic))).queues]
    return []


# -- looking at them afterwards ----------------------------------------------------------------------------------------


def prospects_of(server: Address, group: str, jobs: Sequence[JobRef]) -> list[Prospect]:
    """Look jobs up on one connection, and find out what happens to them next. Leaves out those that are not found."""

    async def look_up(link: HttpLink) -> list[Prospect]:
        prospects = []
        for job in jobs:
            with suppress(LogMQError):
                found = await link.call(DESCRIBE_JOB(group=group, topic=job.topic, job=job.id))
                prospects.append(await prospect_after(link, group, job.topic, found))
        return prospects

    return call(server, look_up)


async def prospect_after(link: HttpLink, group: str, topic: str, found: JobAnswer) -> Prospect:
    """What happens next to a job that was just looked up in the queue for `topic`."""
    job = found
    with suppress(LogMQError):
        topic, job = await last_original(link, group, topic, found)

    name = found.uuid or found.id
    merged_into = None if job is found else job.uuid or job.id
    if job.state in {"delayed", "waiting"}:
        reason = job.wait_reason or ("it is delayed" if job.waits_for is None else f"it waits for {job.waits_for}")
        reasons = [reason, *await _obstacles_of_queue(link, group, topic)]
        return Prospect(name, merged_into, f"has not started: {'; also, '.join(reasons)}", is_ready=False)
    if job.wait_reason:
        return Prospect(name, merged_into, f"has not started: {job.wait_reason}", is_ready=True)
    if job.ended is not None and not job.ended.attempts:
        why = job.ended.error or job.ended.outcome
        if job.ended.duplicate_of is not None:
            why = f"it is a duplicate of job {job.ended.duplicate_of}"
        return Prospect(name, merged_into, f"will not run: {why}", is_ready=False)
    return Prospect(name, merged_into, "", is_ready=True)


async def _obstacles_of_queue(link: HttpLink, group: str, topic: str) -> list[str]:
    """What would hold a job back once it is ready. The broker names these reasons only for a job that is ready."""
    try:
        queue = await link.call(DESCRIBE_QUEUE(group=group, topic=topic))
    except LogMQError:
        return []
    obstacles = ["its queue is paused"] if queue.paused else []
    return obstacles if queue.workers else [*obstacles, "no worker serves its queue"]


def summed_up(prospects: Sequence[Prospect]) -> list[str]:
    """A line for each distinct prospect, except for jobs that have simply started."""
    jobs_by_news = defaultdict[str, list[str]](list)
    for one in prospects:
        if one.merged_into is None:
            jobs_by_news[one.news].append(one.job)
        else:
            jobs_by_news[f"was merged into job {one.merged_into}, which {one.news or 'has started'}"].append(one.job)

    lines = []
    for news, (first, *others) in jobs_by_news.items():
        if news:
            lines.append(f"job {first} {news}" + (f" (the same for {len(others)} more)" if others else ""))
    return lines
