"""An operator's questions about all queues of an application, through the broker's HTTP API."""

from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import suppress
from datetime import datetime, timedelta
from functools import partial
from typing import Any, TypedDict
from uuid import UUID

from msgspec.structs import replace

from logmq.api.admin.queues import check_states, job_record_of, time_or_none
from logmq.api.admin.topics import Admin
from logmq.api.arguments import positions
from logmq.api.arguments.job_uuids import ROOT_RULE, JobOrUuid, uuid_of
from logmq.api.arguments.limits import checked_places, checked_rate
from logmq.api.arguments.values import group_name
from logmq.api.codec.json_values import json_encoder
from logmq.api.failure_reports import FailureGroup
from logmq.api.job_reports import FoundJob, LimitOverride, TaskInfo, WorkerInfo
from logmq.api.record import time_of
from logmq.diagnostics.log_relay import logger
from logmq.errors import InvalidJobId, NotAuthorized, UnknownGroup
from logmq.limits import JOB_SEARCH_PAGE_MAX, TREES_LISTED_MAX
from logmq.records.job_headers import LIMIT_NAME_RULE, is_limit_name
from logmq.records.job_keys import read_key
from logmq.values.arguments import check_count, checked
from logmq.wire.http import tasks as calls
from logmq.wire.http.call import HttpRequest
from logmq.wire.http.queues import (
    CLEAR_OVERRIDE,
    LIST_OVERRIDES,
    OVERRIDE_LIMIT,
    RESUME_KEY,
    LimitNumbersBody,
    skipped_warning,
)
from logmq.wire.http.trees import LIST_TREES, TreeAnswer, TreeList, TreeListQuery
from logmq.wire.job_records import as_uuid
from logmq.wire.job_state import CountedState, RetriedState
from logmq.wire.jobs import JobId
from logmq.wire.trees import ListedTreeState

_STATES = {"retry": RetriedState, "cancel": CountedState}
_UNSTARTED_STATES = frozenset(calls.PENDING_STATES)

_log = logger("logmq.jobs")


class JobFilters(TypedDict, total=False):
    """The keyword arguments that searches and changes have in common."""

    since: datetime | timedelta | None
    until: datetime | timedelta | None
    release: str | None
    failure: str | Sequence[str] | None
    schedule: str | None
    key: str | None
    tree: JobOrUuid | None
    retrying: bool | None
    argument: tuple[str | int, object] | None


class SearchArguments(JobFilters, total=False):
    """The keyword arguments of `search_jobs`."""

    task: str | None
    state: calls.SearchedState | None
    limit: int


class ChangeArguments(JobFilters, total=False):
    """The keyword arguments of `retry_jobs` and `cancel_jobs`."""

    words: str
    dry_run: bool


class FailureArguments(TypedDict, total=False):
    """The keyword arguments of `list_failures`."""

    task: str | None
    release: str | None
    since: datetime | timedelta | None
    attempts: bool


async def found_jobs(
    call: Callable[[HttpRequest[calls.FoundJobs]], Awaitable[calls.FoundJobs]], query: calls.JobSearchQuery, limit: int
) -> calls.FoundJobs:
    """The first `limit` matches of a search, from as many pages as that takes. With `next`, there may be more."""
    jobs: list[calls.FoundJob] = []
    while True:
        page = await call(calls.SEARCH_JOBS(replace(query, limit=min(limit - len(jobs), JOB_SEARCH_PAGE_MAX))))
        jobs += page.jobs
        if page.next is None or len(jobs) >= limit:
            return calls.FoundJobs(jobs, page.next)
        query = replace(query, after=page.next)


async def listed_trees(
    call: Callable[[HttpRequest[TreeList]], Awaitable[TreeList]], group: str, state: ListedTreeState | None, limit: int
) -> TreeList:
    """The first `limit` trees of a group, from as many pages as that takes. With `next`, there are more."""
    trees: dict[str, TreeAnswer] = {}  # by root, since a tree that ends meanwhile may be on two pages
    after = ""
    while True:
        query = TreeListQuery(state, after, min(limit - len(trees), TREES_LISTED_MAX))
        page = await call(LIST_TREES(query, group=group))
        trees |= {tree.root: tree for tree in page.trees}
        if page.next is None or len(trees) >= limit:
            return TreeList(list(trees.values()), page.next)
        after = page.next


async def fully_counted[C: (calls.TaskList, calls.TaskHistory, calls.FailureList)](
    call: Callable[[HttpRequest[C]], Awaitable[C]], request: HttpRequest[C]
) -> C:
    """Repeat a request until the broker has counted the records of an earlier release. Each time it counts more."""
    while (answer := await call(request)).is_counting:
        pass
    return answer


class TaskAdmin:
    """The calls of `Client` about tasks. They retry until the client's deadline, but never make a change twice."""

    def __init__(
        self,
        admin: Admin,
        group: str,
        queue: str | None,
        catch_up_outboxes: Callable[[], Awaitable[None]] | None = None,
    ) -> None:
        """`catch_up_outboxes` gets the group's jobs from the client's outboxes to the broker, if there are any."""
        self._catch_up_outboxes = catch_up_outboxes
        self._admin = admin
        self._group = group_name(group)
        self._queue = None if queue is None else checked(queue, str, "queue")

    async def tasks(self) -> list[TaskInfo]:
        """The tasks, by name."""
        with suppress(UnknownGroup):
            request = calls.LIST_TASKS(calls.ApplicationQuery(self._group, self._queue))
            found = await fully_counted(partial(self._call, "list tasks"), request)
            return list(map(_task_info, found.tasks))
        return []

    async def workers(self) -> list[WorkerInfo]:
        """The workers, by name."""
        with suppress(UnknownGroup):
            request = calls.LIST_WORKERS(calls.ApplicationQuery(self._group, self._queue))
            found = await self._call("list workers", request)
            return list(map(_worker_info, found.workers))
        return []

    async def overrides(self) -> list[LimitOverride]:
        """The overridden limits, by name."""
        found = await self._call("list the overrides of limits", LIST_OVERRIDES(group=self._group))
        return [LimitOverride(one.limit, one.max_in_progress, one.rate) for one in found.overrides]

    async def override(
        self, limit: str, max_in_progress: int | None, rate: float | None, own_tasks: Collection[str]
    ) -> None:
        """Replace the override of a limit, or without any number clear it. `own_tasks` are those of the client."""
        if not checked(limit, str, "limit"):
            raise ValueError("limit must be the name of a limit or of a task")
        if max_in_progress is None and rate is None:
            await self._call(f"clear the override of limit {limit}", CLEAR_OVERRIDE(group=self._group, limit=limit))
            return
        numbers = LimitNumbersBody(
            None if max_in_progress is None else checked_places(max_in_progress, "max_in_progress"),
            None if rate is None else checked_rate(rate, "rate"),
        )
        if limit not in own_tasks:
            await self._check_limit_name(limit)
        await self._call(f"override the limit {limit}", OVERRIDE_LIMIT(numbers, group=self._group, limit=limit))

    async def _check_limit_name(self, name: str) -> None:
        """Refuse a name that no `Limit` can have, unless it may be that of a task. Raises: ValueError."""
        is_path_of_function = all(part.isidentifier() for part in name.split("."))
        if is_limit_name(name) or is_path_of_function:
            return
        with suppress(NotAuthorized):  # then the tasks are not known
            if all(task.name != name for task in await self.tasks()):
                problem = f"{self._group} has no task {name!r}"
                raise ValueError(f"{problem}, and the name of a limit must be {LIMIT_NAME_RULE}")

    async def resume_key(self, key: str) -> bool:
        """End the pause of the key with this hash, and return whether it was paused."""
        read_key(checked(key, str, "key"))
        resumed = await self._call(f"resume the key {key}", RESUME_KEY(group=self._group, hash=key))
        return resumed.was_paused

    async def failures(self, given: FailureArguments) -> list[FailureGroup]:
        """The groups of failed jobs or attempts, the largest first."""
        _check_names(given, FailureArguments, "list_failures")
        task = _task_name(given.get("task"))
        release = _text(given, "release")
        since_ms = self._time_ms(given.get("since"), "since") or 0
        attempts = checked(given.get("attempts", False), bool, "attempts")
        request = calls.LIST_FAILURES(calls.FailuresQuery(self._group, self._queue, task, release, since_ms, attempts))
        found = await fully_counted(partial(self._call, "list failures"), request)
        return list(map(_failure_group, found.groups))

    async def search(self, words: str, given: SearchArguments) -> list[FoundJob]:
        """The jobs that match, the newest first."""
        _check_names(given, SearchArguments, "search_jobs")
        limit = check_count(given.get("limit", 100), "limit", 1)
        if (state := given.get("state")) is not None:
            check_states([state], calls.SearchedState)
        filters = self._filters(given)
        search = checked(words, str, "words")
        query = calls.JobSearchQuery(self._group, self._queue, _task_name(given.get("task")), state, search, **filters)

        with suppress(UnknownGroup):
            return list(map(_found_job, (await found_jobs(partial(self._call, "search jobs"), query, limit)).jobs))
        return []

    async def trees(self, state: ListedTreeState | None, limit: int) -> list[TreeAnswer]:
        """The first trees in the order of their list."""
        check_count(limit, "limit", 1)
        if state is not None:
            check_states([state], ListedTreeState)
        found = await listed_trees(partial(self._call, "list trees"), self._group, state, limit)
        return found.trees

    async def change(
        self,
        action: str,
        task: str | None,
        states: Sequence[Any],
        given: ChangeArguments,
        *,
        fresh: bool = False,
        out_of_order: bool = False,
    ) -> int:
        """Retry or cancel the jobs that match and are in some states."""
        _check_names(given, ChangeArguments, f"{action}_jobs")
        check_states(states, _STATES[action])
        fields = (_task_name(task), self._group, self._queue, list(states) or None)
        options = self._filters(given) | {
            "search": checked(given.get("words", ""), str, "words"),
            "dry_run": checked(given.get("dry_run", False), bool, "dry_run"),
        }
        if checked(fresh, bool, "fresh"):
            options["fresh"] = True
        if checked(out_of_order, bool, "out_of_order"):
            options["out_of_order"] = True
        body = calls.TaskToRetry(*fields, **options) if action == "retry" else calls.TaskToCancel(*fields, **options)
        if not body.filters():
            raise TypeError(f"{action}_jobs needs a task, or a filter such as release or failure")

        unstarted = [] if body.retrying else sorted(_UNSTARTED_STATES.intersection(body.chosen_states()))
        if not unstarted or self._catch_up_outboxes is None:
            return await self._change(body)
        if body.dry_run or isinstance(body, calls.TaskToRetry):
            await self._catch_up_outboxes()
            return await self._change(body)

        count = await self._change(body)  # first, since these jobs must not start while the outboxes catch up
        await self._catch_up_outboxes()
        return count + await self._change(replace(body, states=unstarted))

    async def _change(self, body: calls.TaskToRetry | calls.TaskToCancel) -> int:
        """Change the matching jobs that the broker has, and return their number."""
        if isinstance(body, calls.TaskToRetry):
            action, request = "retry", calls.RETRY_TASK(body)
        else:
            action, request = "cancel", calls.CANCEL_TASK(body)
        what = f"{action} jobs" if body.task is None else f"{action} the jobs of task {body.task}"
        changed = await self._admin.caller(what).call_at_most_once(request, has_progress=True)
        if changed.skipped:
            _log.warning(skipped_warning(changed.skipped))
        return changed.count

    def _filters(self, given: JobFilters) -> dict[str, Any]:
        """Check the filters of a search for jobs, and return them as the fields of a request."""
        if (retrying := given.get("retrying")) is not None:
            checked(retrying, bool, "retrying")
        times = {f"{name}_ms": self._time_ms(given.get(name), name) for name in ("since", "until")}
        names = {name: _text(given, name) for name in ("release", "schedule", "key")}
        others = {
            "failure": _failure_ids(given.get("failure")),
            "retrying": retrying,
            "tree": None if given.get("tree") is None else uuid_of(given["tree"], ROOT_RULE),
            "argument": _argument_text(given.get("argument")),
        }
        return times | names | others

    def _time_ms(self, time: object, name: str) -> int | None:
        if time is None:
            return None
        if not isinstance(time, datetime | timedelta):
            raise TypeError(f"{name} must be a datetime, or a timedelta for an age; not {type(time).__name__}")
        parsed = positions.parse(time, name, self._admin._now_ms())
        assert isinstance(parsed, positions.Time)
        return parsed.ms

    async def _call[A](self, action: str, request: HttpRequest[A]) -> A:
        return await self._admin.call(action, request)


def _check_names(given: Mapping[str, object], accepted: type, method: str) -> None:
    for name in given.keys() - accepted.__annotations__.keys():
        raise TypeError(f"{method} has no argument {name!r}")


def _text(given: Mapping[str, object], name: str) -> str | None:
    return None if given.get(name) is None else checked(given[name], str, name)


def _task_name(task: object) -> str | None:
    """Check the filter `task`. A job in its place would match nothing. Raises: TypeError, ValueError."""
    if task is None:
        return None
    name = str(task) if isinstance(task, UUID) else checked(task, str, "task")
    if as_uuid(name) is None:
        try:
            JobId.parse(name)
        except InvalidJobId:
            return name
    advice = "for a single job, use retry(), cancel() or status() of mq.job(uuid)"
    raise ValueError(f"{name} is a job, not the name of a task; {advice}")


def _failure_ids(failure: object) -> str | None:
    if failure is None or isinstance(failure, str):
        return failure
    if not isinstance(failure, Sequence):
        raise TypeError(f"failure must be the id of a group, or a list of them; not {type(failure).__name__}")
    if not failure:
        raise ValueError("failure must name at least one group")
    return ",".join([checked(one, str, "a failure") for one in failure])


def _argument_text(argument: object) -> str | None:
    match argument:
        case None:
            return None
        case (str() | int() as name, value) if not isinstance(name, bool) and "=" not in str(name):
            return f"{name}={json_encoder()(value).decode()}"
    raise TypeError("argument must be a name or a position with a value, such as ('user_id', 37)")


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


def _failure_group(group: calls.FailureGroup) -> FailureGroup:
    return FailureGroup(
        id=group.id,
        task=group.task,
        exception=group.exception,
        place=group.place,
        count=group.count,
        retryable=group.retryable,
        first=time_of(group.first_ms),
        last=time_of(group.last_ms),
        releases={one.release: one.count for one in group.releases},
        queues=group.queues,
        example=None if group.example is None else _found_job(group.example),
        new_in=group.new_in,
        retrying=group.retrying,
        attempts=group.attempts,
        causes=tuple(group.causes),
        prefetched=group.prefetched,
        batches=group.batches,
    )


def _worker_info(worker: calls.WorkerLine) -> WorkerInfo:
    return WorkerInfo(
        name=worker.name,
        running=worker.running,
        since=time_or_none(worker.since_ms),
        queues=tuple(worker.queues),
        slots=worker.slots,
        tasks=None if worker.tasks is None else tuple(worker.tasks),
        release=worker.release,
        problem=worker.problem,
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
