"""The calls about all queues of an application: its tasks and workers, and searching, retrying and cancelling jobs.

An application is a group. Its queue `default` has the topic `<group>.queue.default`; any other queue of the group has
the name of its topic.
"""

from __future__ import annotations

from typing import Annotated, Literal, TypeAlias, get_args

from msgspec import Meta, Struct

from logmq.limits import JOB_SEARCH_PAGE_MAX, JOB_SEARCH_TEXT_LENGTH_MAX
from logmq.model import TASK_TOPIC_PREFIX
from logmq.wire.http.call import Call, Query
from logmq.wire.http.queues import JobCount
from logmq.wire.job_records import TASK_NAME_LENGTH_MAX, JobRecord
from logmq.wire.job_state import DescribedJob, TaskState, as_task_word, task_state

DEFAULT_GROUP = "tasks"

FoundState: TypeAlias = Literal[TaskState, "acknowledged"]
"""A job of Celery is `acknowledged` until its worker reports how the task has run."""
SearchedState: TypeAlias = Literal[FoundState, "dead"]
RetriedState: TypeAlias = Literal["failed", "delayed", "waiting", "dead"]
CancelledState: TypeAlias = Literal["ready", "delayed", "waiting", "running", "failed", "dead"]
"""In these three, `dead` is accepted as another word for `failed`."""

RETRIED_BY_DEFAULT = ("failed",)
CANCELLED_BY_DEFAULT = ("ready", "delayed", "waiting")

_TIME_MAX_MS = 1 << 53
_Group = Annotated[str, Meta(description="the group of the application")]
_Queue = Annotated[str, Meta(max_length=249, description="only this queue, such as `default`")]
_Task = Annotated[str, Meta(min_length=1, max_length=TASK_NAME_LENGTH_MAX, description="the full name of a task")]


class ApplicationQuery(Query, frozen=True):
    """Which queues to look at."""

    group: _Group = DEFAULT_GROUP
    queue: _Queue | None = None


class TaskTimes(Struct, frozen=True):
    """How long something has taken. `p95_ms` is estimated from a histogram."""

    mean_ms: float
    p95_ms: float


class TaskLine(Struct, frozen=True):
    """What has happened to the jobs of a task since a broker last loaded their queues.

    `retried` counts the failed attempts that were followed by another, and `failed` the jobs that were given up.
    `per_minute` is the rate of attempts in the last five minutes, and `failures_per_minute` that of the failed ones.
    `running` is the duration of attempts, and `waiting` the time from when a job was due until it first started.
    `acknowledged` counts the jobs of Celery whose workers have not reported an outcome, such as those that still run.
    """

    task: str
    queues: list[str]
    done: int
    retried: int
    failed: int
    cancelled: int
    expired: int
    duplicates: int
    acknowledged: int
    per_minute: float
    failures_per_minute: float
    running: TaskTimes | None
    waiting: TaskTimes | None


class TaskList(Struct, frozen=True):
    """Tasks by name. A task is listed once one of its attempts or jobs has ended."""

    tasks: list[TaskLine]


class WorkerLine(Struct, frozen=True):
    """A worker that holds jobs of these queues or waits at them. `since_ms` is when its oldest running job started."""

    name: str
    queues: list[str]
    running: int
    since_ms: int | None


class WorkerList(Struct, frozen=True):
    """Workers by name."""

    workers: list[WorkerLine]


class JobSearchQuery(ApplicationQuery, frozen=True):
    """Which jobs to find. The times apply to `time_ms`."""

    task: Annotated[str | None, Meta(description="only the jobs of the task with this full name")] = None
    state: Annotated[SearchedState | None, Meta(description="only the jobs in this state")] = None
    search: Annotated[
        str,
        Meta(
            max_length=JOB_SEARCH_TEXT_LENGTH_MAX,
            description="words that must each occur in the arguments or the task's name, in any case, or be an id",
        ),
    ] = ""
    since_ms: Annotated[int, Meta(ge=0, le=_TIME_MAX_MS, description="only from this time on")] | None = None
    until_ms: Annotated[int, Meta(ge=0, le=_TIME_MAX_MS, description="only before this time")] | None = None
    after: Annotated[str, Meta(description="pagination cursor: the `next` of the previous page")] = ""
    limit: Annotated[int, Meta(ge=1, le=JOB_SEARCH_PAGE_MAX, description="jobs in one page")] = 50


class FoundJob(Struct, frozen=True):
    """A job in the results of a search.

    `time_ms` is when it ended, for a job that was found by its record `ended`, and otherwise when it was enqueued.
    `arguments` are written as in a call, and long ones are shortened; they are null once the message has been deleted.
    `due_ms` is given for a delayed or waiting job, and `waits_for` says for which other jobs it waits.
    """

    id: str
    uuid: str | None
    task: str | None
    queue: str
    topic: str
    state: FoundState
    time_ms: int | None
    arguments: str | None
    attempts: int = 0
    worker: str | None = None
    error: str | None = None
    due_ms: int | None = None
    ended: JobRecord | None = None
    waits_for: str | None = None


class FoundJobs(Struct, frozen=True):
    """Jobs, the newest first. Only a null `next` means the end: a page is short or empty if its time has run out.

    `searched_to_ms` is how far back the search has come, unless it is complete.
    """

    jobs: list[FoundJob]
    next: str | None
    searched_to_ms: int | None = None


class TaskToRetry(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """The jobs of a task that are in `states`, by default the failed ones."""

    task: _Task
    group: _Group = DEFAULT_GROUP
    queue: _Queue | None = None
    states: Annotated[list[RetriedState], Meta(min_length=1)] | None = None


class TaskToCancel(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """The jobs of a task that are in `states`, by default the ready, delayed and waiting ones."""

    task: _Task
    group: _Group = DEFAULT_GROUP
    queue: _Queue | None = None
    states: Annotated[list[CancelledState], Meta(min_length=1)] | None = None


def queue_name(group: str, topic: str) -> str:
    """The name by which an application knows a queue."""
    return topic.removeprefix(f"{group}.queue.")


def short_name_warning(group: str, topic: str) -> str | None:
    """What to say if a limit is set for a topic that does not exist, and the name may be that of a queue of tasks."""
    if group != DEFAULT_GROUP or topic.startswith(TASK_TOPIC_PREFIX):
        return None
    problem = f"the limit has no effect, since there is no topic {topic}"
    return f"{problem}; for the queue {topic} of your tasks, set it for {TASK_TOPIC_PREFIX}{topic}"


def offered_states(accepted: object) -> list[str]:
    """The states of one of the types above, without the other word for `failed`."""
    return [state for state in get_args(accepted) if state == as_task_word(state)]


def found_state(group: str, job: DescribedJob) -> FoundState:
    """As `task_state`, for any application. Those in other groups keep their results elsewhere."""
    state = task_state(job)
    recorded = None if state != "finished" or job.ended is None else job.ended.outcome
    if recorded == "acknowledged":
        return "acknowledged"
    return "done" if recorded == "done" and group != DEFAULT_GROUP else state


LIST_TASKS = Call("GET", "/tasks", query=ApplicationQuery, answer=TaskList)
LIST_WORKERS = Call("GET", "/workers", query=ApplicationQuery, answer=WorkerList)
SEARCH_JOBS = Call("GET", "/jobs", query=JobSearchQuery, answer=FoundJobs)
RETRY_TASK = Call("POST", "/jobs/retry", body=TaskToRetry, answer=JobCount)
CANCEL_TASK = Call("POST", "/jobs/cancel", body=TaskToCancel, answer=JobCount)
