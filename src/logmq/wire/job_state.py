"""The states of jobs, and their counts. They are apart from jobs.py so that the command line need not load records."""

from collections.abc import Collection
from enum import StrEnum
from typing import Literal, Protocol, cast, get_args

from msgspec import Struct

TaskState = Literal[
    "ready", "delayed", "waiting", "running", "done", "failed", "cancelled", "expired", "duplicate", "finished"
]
"""The state of a job, as in `job.status().state`. A job is `finished` if it has ended, and no record says how."""

FoundState = Literal[TaskState, "acknowledged", "retried"]
"""The state of any job. A job of Celery is `acknowledged` until its worker reports how the task has run, and `retried`
if the task goes on as a new job."""

CountedState = Literal["ready", "delayed", "waiting", "running", "failed"]
"""The states by which a queue counts and lists its jobs."""
COUNTED_STATES: tuple[CountedState, ...] = get_args(CountedState)

RetriedState = Literal["failed", "delayed", "waiting"]
DroppedState = Literal["ready", "delayed", "waiting", "failed"]
"""The states in which all jobs of a queue can be retried, and cancelled."""
RETRIED_BY_DEFAULT = ("failed",)
CANCELLED_BY_DEFAULT = ("ready", "delayed", "waiting")
RETRIED_STATES: tuple[CountedState, ...] = get_args(RetriedState)
DROPPED_STATES: tuple[CountedState, ...] = get_args(DroppedState)


class JobState(StrEnum):
    """How a queue holds a job. Brokers and the Python client exchange these values, but users never see them."""

    READY = "ready"
    """It waits for a worker, or for an earlier job with the same key."""
    DELAYED = "delayed"
    """It waits for its due time, its next attempt, or other jobs."""
    RUNNING = "running"
    FAILED = "dead"
    """It has failed, and can still be retried."""

    @property
    def word(self) -> CountedState:
        """What users call a job that is held like this, unless the job waits for others or was cancelled."""
        return "failed" if self is JobState.FAILED else cast(CountedState, self.value)


ENDED_STATES = frozenset({None, JobState.FAILED})
"""A job has ended if it has failed, or has left its queue and so has no state."""

HELD_AS = {
    "ready": JobState.READY,
    "delayed": JobState.DELAYED,
    "waiting": JobState.DELAYED,
    "running": JobState.RUNNING,
    "cancelled": JobState.RUNNING,
    "failed": JobState.FAILED,
}
"""How a queue holds a job in each state, for as long as it does."""


def held_as(states: Collection[CountedState]) -> set[JobState]:
    """How a queue holds the jobs in these states."""
    return {HELD_AS[state] for state in states}


def tells_waiting_apart(states: Collection[CountedState]) -> bool:
    """Whether these states have only one of `delayed` and `waiting`, which a queue holds in the same way."""
    return ("waiting" in states) != ("delayed" in states)


def states_to_wire(states: Collection[CountedState]) -> tuple[list[JobState], bool | None]:
    """Some states as brokers send them to each other: how the jobs are held, and whether those `DELAYED` are waiting.

    The second value is None if it does not matter.
    """
    are_waiting = "waiting" in states if tells_waiting_apart(states) else None
    return sorted(held_as(states)), are_waiting


def states_from_wire(held: Collection[JobState], are_waiting: bool | None = None) -> set[CountedState]:
    """The states that `states_to_wire` was given."""
    states = {state for state in COUNTED_STATES if HELD_AS[state] in held}
    if are_waiting is not None:
        states.discard("delayed" if are_waiting else "waiting")
    return states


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
