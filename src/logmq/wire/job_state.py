"""The states of jobs, and their counts. They are apart from jobs.py so that the command line need not load records."""

from __future__ import annotations

from enum import StrEnum
from typing import Literal, Protocol, TypeAlias, cast

from msgspec import Struct


class JobState(StrEnum):
    """The states of an unfinished job."""

    READY = "ready"
    """It waits for a worker, or for an earlier job with the same key."""
    DELAYED = "delayed"
    """It waits for its due time, its next attempt, or other jobs."""
    RUNNING = "running"
    DEAD = "dead"


ENDED_STATES = frozenset({None, JobState.DEAD})
"""A job has ended if it is dead, or finished and so without a state."""

TaskState: TypeAlias = Literal[
    "ready", "delayed", "waiting", "running", "done", "failed", "cancelled", "expired", "finished"
]
"""The states of a task's job, as in `job.status().state`."""

QUEUE_STATES = {
    "ready": JobState.READY,
    "delayed": JobState.DELAYED,
    "waiting": JobState.DELAYED,
    "running": JobState.RUNNING,
    "cancelled": JobState.RUNNING,
    "failed": JobState.DEAD,
}
"""What a queue counts a task's job as, for as long as it holds the job."""


class _Record(Protocol):
    @property
    def outcome(self) -> str: ...


class DescribedJob(Protocol):
    """A job as a broker reports it, as HTTP describes it, or as the Python API returns it."""

    @property
    def state(self) -> str | None:
        """The queue's word for it; None or `finished` once it has left the queue."""

    @property
    def outcome(self) -> Literal["done", "cancelled"] | None:
        """`done` if it has a result, and `cancelled` even while it still runs."""

    @property
    def ended(self) -> _Record | None:
        """Its record, if it has ended and one is kept."""

    @property
    def waits_for(self) -> str | None:
        """For which other jobs it waits, if any."""


def task_state(job: DescribedJob) -> TaskState:
    """The state of a job in the words of tasks. It is `done` only with a result."""
    if job.outcome is not None:
        return job.outcome
    if job.state is not None and job.state != "finished":
        return "waiting" if job.waits_for else cast(TaskState, as_task_word(str(job.state)))
    if job.ended is not None and job.ended.outcome in {"failed", "cancelled", "expired"}:
        return cast(TaskState, job.ended.outcome)
    return "finished"


class RunCounts(Protocol):
    """A job, or its record once it has ended."""

    @property
    def attempts(self) -> int:
        """Including a running one."""

    @property
    def snoozes(self) -> int:
        """The runs at whose end it has asked to run again."""

    @property
    def interruptions(self) -> int:
        """The runs that a stopping worker has ended."""


def run_count(job: RunCounts) -> int:
    """How often a job has started."""
    return job.attempts + job.snoozes + job.interruptions


def missing_task(task: str) -> str:
    """Why a worker cannot run a job."""
    return f"this worker has no task {task!r}"


def waiting_for_code(problem: str) -> str:
    """The `snooze_reason` of a job that a worker cannot run."""
    return f"the job waits for a worker with other code: {problem}"


def as_task_word(state: str) -> str:
    """Tasks say `failed`, and also accept the queues' word for it."""
    return "failed" if state == "dead" else state


def as_queue_word(state: str) -> str:
    """Queues say `dead`, and also accept the tasks' word for it."""
    return "dead" if state == "failed" else state


class FailingTask(Struct, frozen=True):
    """A task or a handler that mostly fails: the number of its latest `attempts`, and how many of them `failed`."""

    task: str
    attempts: int
    failed: int


class BrokenTask(Struct, frozen=True):
    """A task or a handler most of whose latest `jobs` have `failed` so far. Retries do not count again."""

    task: str
    jobs: int
    failed: int


class StalledTask(Struct, frozen=True):
    """A task, a handler or a topic whose `jobs` keep coming back without a new bookmark.

    `example` is the id of the job that has done so most often, which is `returns` times in a row.
    """

    task: str
    jobs: int
    example: str
    returns: int


class QueueCounts(Struct, frozen=True):
    """The fields with which every report of a queue begins, between brokers and over HTTP.

    Brokers send a `QueueReport` as an array, so add new fields at the end of that class, not here.
    """

    group: str
    topic: str
    ready: int
    """Includes the messages that the queue has not read yet. For those it is an estimate, as some may be delayed."""
    delayed: int
    running: int
    dead: int
    oldest_ready_ms: int | None
    """Since when the oldest ready job has been waiting."""
    next_due_ms: int | None
    dead_letter_topic: str | None
