"""Follows a unique job to the job into which it was merged, for `TaskJob` and for `logmq task wait`."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any, NamedTuple

if TYPE_CHECKING:
    from logmq.api.job_reports import JobInfo
    from logmq.wire.http.queues import JobAnswer


class Original[J: JobInfo[Any] | JobAnswer](NamedTuple):
    """The job that does the work of a duplicate, and the topic of its queue."""

    topic: str
    job: J


async def merged_into[J: JobInfo[Any] | JobAnswer](
    job: J, uuid: str | None, find: Callable[[str], Awaitable[Original[J]]], *, is_unique: bool
) -> Original[J] | None:
    """The job whose status and result stand for those of `job`, which has this `uuid`. None if it has its own.

    `is_unique` is for the records of earlier releases, which do not say whether the job had a unique key.
    `find` looks up a uuid in all queues of the group, or an id in the queue of `job`. Raises: as `find`.
    """
    reference = None if job.ended is None else job.ended.duplicate_of
    if job.ended is None or reference is None or reference == uuid:  # an outbox may send one job twice
        return None
    if not (is_unique or job.ended.unique):  # it was skipped for its `dedup_id`, and has no result
        return None

    original = await find(reference)
    # Unique keys apply to one task, but a deduplication id that protocol 4 has stored matches every task.
    is_of_other_task = job.task is not None and original.job.task not in {None, job.task}
    return None if is_of_other_task else original
