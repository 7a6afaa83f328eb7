"""What the API returns about queues (their counts, jobs and settings) and about schedules."""

from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from typing import Any, Generic, Literal, TypedDict

from logmq.api.arguments.values import Duration
from logmq.api.codec.value_codec import ValueCodec
from logmq.api.record import Record, T_co
from logmq.wire.job_state import FoundState, run_count


@dataclass(frozen=True, slots=True)
class WorkerInfo:
    """A worker. `since` is when it took the oldest of its `running` jobs, which include prefetched ones.

    Only `list_workers` fills in the other fields. `slots` is how many jobs it runs at once. `slots`, `tasks` and
    `release` are `None` unless the worker has named them. `problem` says why it can run no job at all.
    """

    name: str
    running: int
    since: datetime | None
    queues: tuple[str, ...] = field(default=(), compare=False)
    slots: int | None = field(default=None, compare=False)
    tasks: tuple[str, ...] | None = field(default=None, compare=False)
    release: str | None = field(default=None, compare=False)
    problem: str | None = field(default=None, compare=False)


@dataclass(frozen=True, slots=True)
class QueueInfo:
    """A queue, with the number of its jobs in each state.

    `oldest_ready` is the time since which the oldest ready job has been waiting, and `next_due` the time at which the
    next delayed job becomes ready. `problems` are for an operator to look into. A `paused` queue hands out no jobs.
    """

    group: str
    topic: str
    ready: int
    delayed: int
    waiting: int
    running: int
    failed: int
    oldest_ready: datetime | None
    next_due: datetime | None
    dead_letter_topic: str | None
    workers: list[WorkerInfo]
    problems: list[str]
    paused: bool = False


@dataclass(frozen=True, slots=True)
class JobRecord:
    """How one attempt at a job has ended, or the job itself if it never started.

    `outcome` is `"done"`, `"failed"`, `"cancelled"`, `"expired"` or `"duplicate"`, or `"retried"` for an attempt that
    was followed by another. `attempts` includes this one. `error` is that of the last attempt that failed, also for a
    job that is done, or says why the job never started. `duplicate_of` is the uuid, or else the id, of the job that
    does the work of a duplicate, and `unique` says whether that duplicate had a unique key. `release` is that of the
    worker, if it was started with one. `snoozes` and `interruptions` count the earlier runs that used no attempt.
    `result_problem` says what JSON has changed about the return value of a job that is done.

    A job of Celery is `"acknowledged"`, and has no `started`, until its worker reports how the task has run. After
    `"retried"`, such a task goes on as a new job.
    """

    outcome: Literal["done", "retried", "failed", "cancelled", "expired", "duplicate", "acknowledged"]
    enqueued: datetime | None
    started: datetime | None
    finished: datetime
    attempts: int
    worker: str | None
    error: str | None
    duplicate_of: str | None
    release: str | None = None
    unique: bool = False
    snoozes: int = field(default=0, compare=False)
    interruptions: int = field(default=0, compare=False)
    result_problem: str | None = None


@dataclass(frozen=True, slots=True)
class JobInfo(Generic[T_co]):  # noqa: UP046
    """A job. `attempts` includes a running one, and `error` says why the last one failed.

    `state` is one of the states of `TaskStatus`. A job of Celery can also be `"acknowledged"` or `"retried"`, as in its
    `JobRecord`. `in_queue` says that the queue still holds the job: it is unfinished, or has failed and can be retried,
    or was cancelled and is still running.

    `time` is when the job became ready, is due, started or failed, depending on its `state`. `worker` holds it if it is
    running. `message` is `None` if it can no longer be read.

    `outcome` is `"done"` if the job has a `result`, and `"cancelled"` if it was cancelled, even while it still runs.
    It is `None` for any other job, and after the group's `result_retention`. `progress` is what a running job has last
    reported. Both `result` and `progress` are decoded JSON. `result_problem` says that `result` is not what the task
    has returned, and what JSON has changed about that value.

    `snooze_reason` says why a worker has put the job off, for example because it lacks the job's task. It is `None`
    once the job starts again. `waits_for` says for which other jobs a waiting job waits. `wait_reason` is a sentence
    that says why a job has not started; lists of jobs leave it out.

    The job of a task has its `task` and its `uuid`. `ended` is the record of a job that has ended, if its
    queue keeps records.

    `bookmark` is what the job has saved for its next run, as decoded JSON. `snoozes` and `interruptions` count the runs
    that used no attempt. Once the job has ended, they are in `ended`.

    For a member of a tree, `tree` is the uuid of the root, and `enqueued_by` that of the member which has enqueued it.
    """

    id: str
    state: FoundState
    attempts: int
    time: datetime | None
    error: str | None
    worker: str | None
    message: Record[T_co] | None
    outcome: Literal["done", "cancelled"] | None = None
    result: Any = None
    progress: Any = None
    snooze_reason: str | None = None
    uuid: str | None = None
    task: str | None = None
    ended: JobRecord | None = None
    waits_for: str | None = None
    wait_reason: str | None = field(default=None, compare=False)
    bookmark: Any = None
    snoozes: int = field(default=0, compare=False)
    interruptions: int = field(default=0, compare=False)
    in_queue: bool = False
    tree: str | None = None
    enqueued_by: str | None = None
    result_problem: str | None = None

    @property
    def has_ended(self) -> bool:
        """Whether the job has failed, or has left its queue."""
        return self.state == "failed" or not self.in_queue

    @property
    def runs(self) -> int:
        """How often the job has started: its attempts, snoozes and interruptions."""
        return run_count(self.ended or self)

    def _typed(self, codec: ValueCodec) -> JobInfo[Any]:
        if self.message is None:
            return self
        return replace(self, message=codec.typed(self.message))


@dataclass(frozen=True, slots=True)
class FoundJob:
    """A job that `search_jobs` has found. `task.job(uuid)` gives its result and its history.

    `state` is one of the states of `TaskStatus`, or for a job of Celery `"acknowledged"` or `"retried"`.
    `arguments` are written as in a call, and long ones are shortened.

    `ended` is the record of a job that has ended, and `time` is then when it ended. For any other job, and usually for
    a failed one that can still be retried, `ended` is `None` and `time` is when the job was enqueued.
    """

    id: str
    uuid: str | None
    task: str | None
    queue: str
    state: FoundState
    time: datetime | None
    arguments: str | None
    error: str | None
    ended: JobRecord | None


@dataclass(frozen=True, slots=True)
class TaskInfo:
    """What has happened to the jobs of a task since the broker started, and by their records in the day before.

    `retried` counts the failed attempts that were followed by another, and `failed` the jobs that were given up.
    `per_minute` is the rate of attempts in the last five minutes. `mean_wait` is the time from when a job was due until
    it first started. `acknowledged` counts the jobs of Celery whose outcomes are unknown, such as running ones.
    """

    name: str
    queues: list[str]
    done: int
    retried: int
    failed: int
    cancelled: int
    expired: int
    duplicates: int
    acknowledged: int
    per_minute: float
    mean_duration: timedelta | None
    mean_wait: timedelta | None


@dataclass(frozen=True, slots=True)
class QueueSettings:
    """The settings of a group, which apply to all its queues. `Queue.configure` changes them."""

    max_attempts: int
    """How many attempts a job gets before it has failed."""
    backoff: timedelta
    """The wait after the first failed attempt. It doubles with each further one."""
    max_backoff: timedelta
    """The longest wait between two attempts."""
    lock_time: timedelta
    """How soon the jobs of a worker that has died are handed out again."""
    key_order: bool
    """Whether the jobs of each key run one at a time, in order."""
    max_in_progress: int | None
    """How many jobs of one topic may run at once, across all workers."""
    dedup_window: timedelta
    """For how long a `dedup_id` keeps later messages with the same id out of the queue."""
    dead_letter_topic: str
    """The name of a topic, `"*"` for one that the broker creates for each queue, or `"none"` to discard failed jobs."""
    hold_retention: bool
    """Whether retention and compaction wait for unfinished jobs."""
    start: str
    """Where a new queue starts in its topic: `"earliest"`, `"latest"`, or a time ago such as `"by_duration:PT1H"`."""
    rate_limit: float | None = None
    """How many jobs of one topic may start per second, across all workers."""
    result_retention: timedelta = timedelta(days=1)
    """For how long the result of a job is kept, or the fact that it was cancelled."""
    keep_records: bool | None = None
    """Whether each job gets a record of how it has ended. With `None`, only the queues of tasks keep records."""


@dataclass(frozen=True, slots=True)
class ScheduleInfo:
    """A schedule of a topic, which has either `cron` and `timezone`, or `every`.

    `last_tick` is the time for which its latest message was scheduled. Ticks are written with the rights of `owner`.
    `problem` says why it cannot send them at the moment, and is `None` if all is well.
    """

    name: str
    cron: str | None
    timezone: str | None
    every: timedelta | None
    next_tick: datetime
    last_tick: datetime | None
    owner: str
    problem: str | None


class SettingChanges(TypedDict, total=False):
    """The keyword arguments of `Queue.configure`."""

    max_attempts: int | None
    backoff: Duration | None
    max_backoff: Duration | None
    lock_time: Duration | None
    key_order: bool | None
    max_in_progress: int | None
    rate_limit: float | None
    dedup_window: Duration | None
    dead_letter_topic: str | None
    hold_retention: bool | None
    start: str | None
    result_retention: Duration | None
    keep_records: bool | None


@dataclass(frozen=True, slots=True)
class LimitOverride:
    """The numbers that an operator has given each key of a limit. Where one is None, each job keeps its own."""

    name: str
    max_in_progress: int | None
    rate: float | None
