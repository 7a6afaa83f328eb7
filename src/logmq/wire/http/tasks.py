"""The calls about all queues of an application: its tasks, failures and workers, and searching and changing jobs.

An application is a group. Its queue `default` has the topic `<group>.queue.default`; any other queue of the group has
the name of its topic.
"""

from collections.abc import Sequence
from typing import Annotated, Literal

from msgspec import Meta, Struct

from logmq.limits import FAILURE_GROUPS_LISTED_MAX, JOB_SEARCH_PAGE_MAX, JOB_SEARCH_TEXT_LENGTH_MAX
from logmq.wire.http.call import Call, Query
from logmq.wire.job_records import TASK_NAME_LENGTH_MAX, JobRecord
from logmq.wire.job_state import CANCELLED_BY_DEFAULT, RETRIED_BY_DEFAULT, CountedState, FoundState, RetriedState

DEFAULT_GROUP = "tasks"

SearchedState = Literal[CountedState, "pending", "done", "cancelled", "expired", "duplicate", "acknowledged", "retried"]
"""A search cannot find a `finished` job, since such a job has no record."""
PENDING_STATES = ("ready", "delayed", "waiting")
"""What a search for `pending` jobs finds, and a tree counts as pending."""

_TIME_MAX_MS = 1 << 53
_Group = Annotated[str, Meta(description="the group of the application")]
_Queue = Annotated[str, Meta(max_length=249, description="only this queue, such as `default`")]
_Task = Annotated[str, Meta(min_length=1, max_length=TASK_NAME_LENGTH_MAX, description="the full name of a task")]
_Time = Annotated[int, Meta(ge=0, le=_TIME_MAX_MS)]
_Words = Annotated[
    str,
    Meta(
        max_length=JOB_SEARCH_TEXT_LENGTH_MAX,
        description="words that must each occur in the arguments, the task's name or the error, or be an id",
    ),
]
_Release = Annotated[str, Meta(min_length=1, max_length=250, description="only the jobs that ended in this release")]
_Failure = Annotated[
    str,
    Meta(
        pattern="^[0-9a-f]{8}(,[0-9a-f]{8})*$",
        max_length=9 * FAILURE_GROUPS_LISTED_MAX,
        description="the `id` of a group of failed jobs, or several with commas between them",
    ),
]
_Retrying = Annotated[
    bool, Meta(description="only the unfinished jobs whose last attempt has failed; with false, only the others")
]
_Schedule = Annotated[str, Meta(min_length=1, max_length=249, description="only the jobs that this schedule sent")]
_Key = Annotated[
    str, Meta(pattern="^[0-9a-f]{16}$", description="only the jobs with the exclusive key or limit's key of this hash")
]
_Tree = Annotated[
    str,
    Meta(
        pattern="^[0-9a-fA-F]{8}(-?[0-9a-fA-F]{4}){3}-?[0-9a-fA-F]{12}$",
        description="only the members of the tree whose root has this uuid",
    ),
]
_Argument = Annotated[
    str,
    Meta(
        max_length=JOB_SEARCH_TEXT_LENGTH_MAX,
        description="only the jobs with exactly this argument, as in `user_id=37`, whose value is JSON or text",
    ),
]


class ApplicationQuery(Query, frozen=True):
    """Which queues to look at."""

    group: _Group = DEFAULT_GROUP
    queue: _Queue | None = None


class TaskTimes(Struct, frozen=True):
    """How long something has taken. `p95_ms` is estimated from a histogram."""

    mean_ms: float
    p95_ms: float


class TaskSchedule(Struct, frozen=True):
    """The schedule that a task declares, as the calls for schedules name it."""

    topic: str
    name: str


class TaskLine(Struct, frozen=True):
    """What has happened to the jobs of a task since its queues were loaded, and in the day before.

    `retried` counts the failed attempts that were followed by another, and `failed` the jobs that were given up.
    `per_minute` is the rate of attempts in the last five minutes, and `failures_per_minute` that of the failed ones.
    `running` is the duration of attempts, and `waiting` the time from when a job was due until it first started.
    `acknowledged` counts the jobs of Celery whose workers have not reported an outcome, such as those that still run.
    `schedule` is given for a task with `cron` or `every`. Running that schedule runs the task now.

    `queues` are those of its jobs and its schedule, or all queues of its workers if the task has had neither.
    `queued` counts the jobs that have yet to start. It is a lower bound unless `queued_exact`. `lacks_worker`
    says that the task has such jobs, or a schedule, in a queue none of whose running workers has the task.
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
    schedule: TaskSchedule | None = None
    queued: int = 0
    queued_exact: bool = False
    lacks_worker: bool = False


class TaskList(Struct, frozen=True, omit_defaults=True):
    """Tasks by name: those that a running worker has announced, and those that have jobs or a schedule.

    With `is_counting`, the broker is still reading a long backlog, or counting the records of an earlier release. Ask
    again, and it goes on. With `has_unread_jobs`, the broker has read as much of a backlog as it does for one list, so
    tasks may be missing. The next request reads on.
    """

    tasks: list[TaskLine]
    is_counting: bool = False
    has_unread_jobs: bool = False


class TaskQuery(ApplicationQuery, frozen=True):
    """One task, or all."""

    task: _Task | None = None


class TaskSeries(Struct, frozen=True):
    """Attempts by their outcomes, and their durations, in consecutive intervals from `start_ms` up to the current."""

    start_ms: int
    interval_ms: int
    done: list[int]
    retried: list[int]
    failed: list[int]
    mean_ms: list[float | None]
    max_ms: list[int | None]


class ReleaseLine(Struct, frozen=True):
    """The attempts of one release in the last 24 hours, and when the first and the last of them ended."""

    release: str
    first_ms: int
    last_ms: int
    done: int
    retried: int
    failed: int
    mean_ms: float | None


class TaskHistory(Struct, frozen=True):
    """The last hour and the last day, and their releases, the newest first. `is_counting` is as in `TaskList`."""

    hour: TaskSeries
    day: TaskSeries
    releases: list[ReleaseLine]
    is_counting: bool


class WorkerLine(Struct, frozen=True):
    """A worker that serves these queues. `since_ms` is when it took the oldest of its `running` jobs.

    `slots` is how many jobs it runs at once; `running` also counts prefetched ones. `slots`, `tasks` and `release` are
    null unless the worker has named them. One without `tasks` is sent every job. `problem` says why a worker can run no
    job at all. `schedules` has the names of those that it declares, by topic; null if a worker for tasks does not say.
    `task_queues` has the queue that each task declares, and `task_limits` the name of the limit of each task that has
    one. They are empty if the worker does not say.
    """

    name: str
    queues: list[str]
    running: int
    since_ms: int | None
    slots: int | None
    tasks: list[str] | None
    release: str | None
    problem: str | None
    schedules: dict[str, list[str]] | None
    task_queues: dict[str, str] = {}
    task_limits: dict[str, str] = {}


class WorkerList(Struct, frozen=True):
    """Workers by name."""

    workers: list[WorkerLine]


class JobSearchQuery(ApplicationQuery, frozen=True):
    """Which jobs to find. The times concern the end of a job, such as its failure, or else when it was enqueued."""

    task: Annotated[str | None, Meta(description="only the jobs of the task with this full name")] = None
    state: Annotated[
        Literal[FoundState, "pending"] | None,
        Meta(description="only the jobs in this state; `pending` is ready, delayed or waiting"),
    ] = None
    search: _Words = ""
    since_ms: Annotated[int, Meta(ge=0, le=_TIME_MAX_MS, description="only from this time on")] | None = None
    until_ms: Annotated[int, Meta(ge=0, le=_TIME_MAX_MS, description="only before this time")] | None = None
    after: Annotated[str, Meta(description="pagination cursor: the `next` of the previous page")] = ""
    limit: Annotated[int, Meta(ge=1, le=JOB_SEARCH_PAGE_MAX, description="jobs in one page")] = 50
    release: _Release | None = None
    failure: _Failure | None = None
    schedule: _Schedule | None = None
    argument: _Argument | None = None
    retrying: _Retrying | None = None
    key: _Key | None = None
    tree: _Tree | None = None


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


class FailuresQuery(TaskQuery, frozen=True):
    """Which failures to group."""

    release: _Release | None = None
    since_ms: Annotated[int, Meta(ge=0, le=_TIME_MAX_MS, description="only those that failed from this time on")] = 0
    attempts: Annotated[bool, Meta(description="group all failed attempts, by their chains of causes")] = False


class ReleaseCount(Struct, frozen=True):
    """How many jobs have failed in a release; null if their workers named none, or their records have expired."""

    release: str | None
    count: int


class FailureGroup(Struct, frozen=True):
    """The failed jobs of a task that have the same type of exception and the same place in the code.

    For an error that is no exception, `exception` is its first line without numbers, and `place` is null. `retryable`
    counts the jobs that their queues still hold, which Celery's are not. `example` is the job that failed last.
    `new_in` is the oldest release that has had this error, provided that an older one is known. No filter changes it.

    A query for `attempts` makes a group for each chain of `causes`, the exceptions that have led to this one. It counts
    the failed `attempts` of the last day, and the jobs that are `retrying`, which `releases` then includes. A group
    without jobs is listed for an hour, or as far back as `since_ms`. `prefetched` counts the jobs that a lost worker
    had taken in advance. It may have died in one of them, but they have used no attempt.
    """

    id: str
    task: str | None
    exception: str
    place: str | None
    count: int
    retryable: int
    first_ms: int
    last_ms: int
    releases: list[ReleaseCount]
    queues: list[str]
    example: FoundJob | None
    new_in: str | None
    retrying: int = 0
    attempts: int = 0
    causes: list[str] = []
    prefetched: int = 0
    batches: int = 0


class FailureList(Struct, frozen=True):
    """The largest groups first. `total` counts all groups, and `job_count` and `releases` their failed jobs.

    `unreadable_queues` were left out, since the client may describe their topics but not read them.
    `is_counting` is as in `TaskList`, and only concerns a query for `attempts`.
    """

    groups: list[FailureGroup]
    total: int
    job_count: int
    releases: list[ReleaseCount]
    unreadable_queues: list[str]
    retrying_count: int = 0
    is_counting: bool = False


class JobChange(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """The jobs that a search with these filters finds.

    `dry_run` only counts them. A change with the `preview` of a dry run leaves out the jobs that have been enqueued or
    have failed since. A change without any filter needs a `preview`.
    """

    task: _Task | None = None
    group: _Group = DEFAULT_GROUP
    queue: _Queue | None = None
    states: Sequence[str] | None = None
    search: _Words = ""
    since_ms: _Time | None = None
    until_ms: _Time | None = None
    release: _Release | None = None
    failure: _Failure | None = None
    schedule: _Schedule | None = None
    dry_run: bool = False
    preview: str | None = None
    argument: _Argument | None = None
    retrying: _Retrying | None = None
    topic: Annotated[str, Meta(max_length=249, description="only the queue of this topic")] | None = None
    also_count: Annotated[
        list[CountedState], Meta(description="further states whose matches a dry run counts, for `by_state`")
    ] = []
    key: _Key | None = None
    tree: _Tree | None = None

    def filters(self) -> dict[str, str | int]:
        """The filters that are set, by name, other than the queues and the states."""
        names = "task", "release", "failure", "schedule", "argument", "key", "tree", "since_ms", "until_ms", "retrying"
        filters = {name: getattr(self, name) for name in names} | {"search": self.search.strip()}
        return {name: value for name, value in filters.items() if value not in {None, ""}}


class TaskToRetry(JobChange, frozen=True):
    """The jobs that match and are in `states`, by default the failed ones, or with `retrying` the delayed."""

    states: Annotated[list[RetriedState], Meta(min_length=1)] | None = None
    fresh: Annotated[bool, Meta(description="drop their bookmarks, so that they start from the beginning")] = False
    out_of_order: Annotated[bool, Meta(description="also retry events that later ones of their key have overtaken")] = (
        False
    )

    def chosen_states(self) -> list[str]:
        """`states` or their default."""
        default = ("delayed",) if self.retrying else RETRIED_BY_DEFAULT
        return sorted(set(self.states or default))


class TaskToCancel(JobChange, frozen=True):
    """The jobs that match and are in `states`.

    By default those are the ready, delayed and waiting ones. With `release` or `failure` they are the failed ones,
    unless `retrying` is true.
    """

    states: Annotated[list[CountedState], Meta(min_length=1)] | None = None

    def chosen_states(self) -> list[str]:
        """`states` or their default."""
        default = ("failed",) if (self.release or self.failure) and not self.retrying else CANCELLED_BY_DEFAULT
        return sorted(set(self.states or default))


class ChangedJobs(Struct, frozen=True, omit_defaults=True):
    """The number of jobs that were changed. For a dry run, the number that would be, and the `preview`.

    A retry has `skipped` so many members of cancelled trees, which its dry run counts like other jobs.
    A dry run with `also_count` has `by_state`: the number of matches in each state that has any.

    With `Accept: text/event-stream`, events named `progress` come first. They have the jobs `found` so far, and
    `is_finding` until the first job is changed. The last event is `end` with the result, or `problem`.
    """

    count: int
    preview: str | None = None
    by_state: dict[str, int] | None = None
    found: int | None = None
    is_finding: bool = False
    skipped: int = 0


def queue_name(group: str, topic: str) -> str:
    """The name by which an application knows a queue."""
    return topic.removeprefix(f"{group}.queue.")


LIST_TASKS = Call("GET", "/tasks", query=ApplicationQuery, answer=TaskList)
TASK_HISTORY = Call("GET", "/tasks/history", query=TaskQuery, answer=TaskHistory)
LIST_FAILURES = Call("GET", "/failures", query=FailuresQuery, answer=FailureList)
LIST_WORKERS = Call("GET", "/workers", query=ApplicationQuery, answer=WorkerList)
SEARCH_JOBS = Call("GET", "/jobs", query=JobSearchQuery, answer=FoundJobs)
RETRY_TASK = Call("POST", "/jobs/retry", body=TaskToRetry, answer=ChangedJobs)
CANCEL_TASK = Call("POST", "/jobs/cancel", body=TaskToCancel, answer=ChangedJobs)
