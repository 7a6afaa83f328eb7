"""An operator's questions about all queues of an application, through the broker's HTTP API."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from datetime import datetime, timedelta
from functools import partial
from typing import Any, TypedDict, TypeVar

from msgspec.structs import replace

from logmq.api.admin.queues import job_record_of, time_or_none
from logmq.api.admin.topics import Admin
from logmq.api.arguments import positions
from logmq.api.arguments.values import group_name
from logmq.api.job_reports import FoundJob, TaskInfo, WorkerInfo
from logmq.arguments import check_count, checked
from logmq.client.older_brokers import needing_records
from logmq.errors import UnknownGroup
from logmq.limits import JOB_SEARCH_PAGE_MAX
from logmq.wire.http import tasks as calls
from logmq.wire.http.call import HttpRequest
from logmq.wire.job_state import as_task_word

A = TypeVar("A")

_STATES = {"retry": calls.RetriedState, "cancel": calls.CancelledState}


class SearchArguments(TypedDict, total=False):
    """The keyword arguments of `search_jobs`."""

    task: str | None
    state: calls.SearchedState | None
    since: datetime | timedelta | None
    until: datetime | timedelta | None
    limit: int


async def found_jobs(
    call: Callable[[HttpRequest[calls.FoundJobs]], Awaitable[calls.FoundJobs]], query: calls.JobSearchQuery, limit: int
) -> list[calls.FoundJob]:
    """The first `limit` matches of a search, from as many pages as that takes."""
    jobs: list[calls.FoundJob] = []
    while len(jobs) < limit:
        page = await call(calls.SEARCH_JOBS(replace(query, limit=min(limit - len(jobs), JOB_SEARCH_PAGE_MAX))))
        jobs += page.jobs
        if page.next is None:
            break
        query = replace(query, after=page.next)
    return jobs


class TaskAdmin:
    """The calls of `Client` about tasks. They retry until the client's deadline, but never make a change twice."""

    def __init__(self, admin: Admin, group: str, queue: str | None) -> None:
        self._admin = admin
        self._group = group_name(group)
        self._queue = None if queue is None else checked(queue, str, "queue")

    async def tasks(self) -> list[TaskInfo]:
        """The tasks, by name."""
        with suppress(UnknownGroup):
            found = await self._call("list tasks", calls.LIST_TASKS(calls.ApplicationQuery(self._group, self._queue)))
            return list(map(_task_info, found.tasks))
        return []

    async def workers(self) -> list[WorkerInfo]:
        """The workers, by name."""
        with suppress(UnknownGroup):
            request = calls.LIST_WORKERS(calls.ApplicationQuery(self._group, self._queue))
            found = await self._call("list workers", request)
            return [WorkerInfo(one.name, one.running, time_or_none(one.since_ms)) for one in found.workers]
        return []

    async def search(self, words: str, given: SearchArguments) -> list[FoundJob]:
        """The jobs that match, the newest first."""
        for name in given.keys() - SearchArguments.__annotations__.keys():
            raise TypeError(f"search_jobs has no argument {name!r}")
        limit = check_count(given.get("limit", 100), "limit", 1)
        task, state = given.get("task"), given.get("state")
        if state is not None:
            _check_states([state], calls.SearchedState)
        query = calls.JobSearchQuery(
            self._group,
            self._queue,
            task=None if task is None else checked(task, str, "task"),
            state=state,
            search=checked(words, str, "words"),
            since_ms=self._time_ms(given.get("since"), "since"),
            until_ms=self._time_ms(given.get("until"), "until"),
        )

        with suppress(UnknownGroup):
            return list(map(_found_job, await found_jobs(partial(self._call, "search jobs"), query, limit)))
        return []

    async def change(self, action: str, task: str, states: Sequence[Any]) -> int:
        """Retry or cancel the jobs of a task in some states."""
        _check_states(states, _STATES[action])
        fields = (checked(task, str, "task"), self._group, self._queue, list(states) or None)
        if action == "retry":
            request = calls.RETRY_TASK(calls.TaskToRetry(*fields))
        else:
            request = calls.CANCEL_TASK(calls.TaskToCancel(*fields))
        with needing_records():
            changed = await self._admin.caller(f"{action} the jobs of task {task}").call_at_most_once(request)
        return changed.count

    def _time_ms(self, time: object, name: str) -> int | None:
        if time is None:
            return None
        if not isinstance(time, datetime | timedelta):
            raise TypeError(f"{name} must be a datetime, or a timedelta for an age; not {type(time).__name__}")
        parsed = positions.parse(time, name, self._admin._now_ms())
        assert isinstance(parsed, positions.Time)
        return parsed.ms

    async def _call(self, action: str, request: HttpRequest[A]) -> A:
        with needing_records():
            return await self._admin.call(action, request)


def _check_states(states: Sequence[object], accepted: object) -> None:
    allowed = calls.offered_states(accepted)
    for state in states:
        if as_task_word(checked(state, str, "a state")) not in allowed:
            raise ValueError(f"the state must be one of {', '.join(allowed)}, not {state!r}")


def _task_info(task: calls.TaskLine) -> TaskInfo:
    return TaskInfo(
        name=task.task,
        queues=task.queues,
        done=task.done,
        retried=task.retried,
        failed=task.failed,
        cancelled=task.cancelled,
        expired=task.expired,
        duplicates=task.duplicates,
        acknowledged=task.acknowledged,
        per_minute=task.per_minute,
        mean_duration=None if task.running is None else timedelta(milliseconds=task.running.mean_ms),
        mean_wait=None if task.waiting is None else timedelta(milliseconds=task.waiting.mean_ms),
    )


def _found_job(job: calls.FoundJob) -> FoundJob:
    return FoundJob(
        id=job.id,
        uuid=job.uuid,
        task=job.task,
        queue=job.queue,
        state=job.state,
        time=time_or_none(job.time_ms),
        arguments=job.arguments,
        error=job.error,
        ended=None if job.ended is None else job_record_of(job.ended),
    )
