"""The jobs that the running job has waited for, with their results."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from logmq.api.admin.queues import FoundParent, QueueAdmin
from logmq.api.task_queue.applications import group_of
from logmq.api.task_queue.current import TaskContext, current_context
from logmq.api.task_queue.jobs import AsyncTaskJob, TaskJob
from logmq.client.errors import ServerError
from logmq.records.job_headers import AFTER
from logmq.wire.job_records import TASK_NAME_LENGTH_MAX

if TYPE_CHECKING:
    from logmq.api.admin.topics import Admin
    from logmq.api.task_queue.definition import TaskDefinition


def parents_of(task: TaskDefinition) -> list[TaskJob[Any]]:
    """The parents of the running job that are jobs of `task`. Only the first call makes a request."""
    context = current_context()
    if _needs_request(context):
        runner = task.client.runner()
        runner.call(_fetch(context, runner.session.admin))
    return _jobs_of(TaskJob, task, context.parents or [])


async def parents_of_async(task: TaskDefinition) -> list[AsyncTaskJob[Any]]:
    """The parents of the running job that are jobs of `task`, fetched without blocking the event loop."""
    context = current_context()
    if _needs_request(context):
        await _fetch(context, task.client.session().admin)
    return _jobs_of(AsyncTaskJob, task, context.parents or [])


def _needs_request(context: TaskContext) -> bool:
    return context.parents is None and AFTER in context.job.headers


async def _fetch(context: TaskContext, admin: Admin) -> None:
    topic = context.job.topic
    context.parents = await QueueAdmin(admin, group_of(topic), topic).parents(context.job.id)


def _jobs_of[J: (TaskJob[Any], AsyncTaskJob[Any])](
    kind: type[J], task: TaskDefinition, parents: list[FoundParent]
) -> list[J]:
    """The handles of those parents that are jobs of this task.

    Raises: UnknownJob, rather than leave out a parent that may be of this task.
    """
    jobs = []
    for uuid, found in parents:
        if found is None or (found.task is None and found.ended is None):
            reasons = "it was never enqueued, its record is gone, or this user may not read its queue"
            raise ServerError("UNKNOWN_JOB", f"the parent {uuid} of this job cannot be found: {reasons}")
        if found.task == task.name[:TASK_NAME_LENGTH_MAX]:
            job = kind(task.task, uuid)
            job._note_ended(found)
            jobs.append(job)
    return jobs
