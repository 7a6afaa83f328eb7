"""What the machine tells its driver to do."""

from typing import NamedTuple

from msgspec import Struct

from logmq.api.jobs.attempt import Attempt
from logmq.api.worker.rules import JobRules


class Interruption(NamedTuple):
    """Why a job has to end."""

    error: Exception | None
    """The failure of the job. None if it is released instead."""
    why_released: str = "the worker is stopping"


WORKER_STOPS = Interruption(None)
JOB_CANCELLED = Interruption(None, "the job was cancelled")


class Start(Struct, frozen=True):
    """Run a job in a free slot."""

    attempt: Attempt
    rules: JobRules


class SendTimeLimits(Struct, frozen=True):
    """Tell the broker that the time limits of these jobs, which have waited for a slot, count from now."""

    group: str
    attempts: list[Attempt]


class Finish(Struct, frozen=True):
    """Send the outcome of a job whose handler has ended."""

    attempt: Attempt
    duration_s: float


class Release(Struct, frozen=True):
    """Give back a job that has not started. The attempt does not count, and a cancelled job is finished."""

    attempt: Attempt


class Interrupt(Struct, frozen=True):
    """Ask a running job to end. It keeps its slot until it has."""

    attempt: Attempt
    interruption: Interruption


class Abandon(Struct, frozen=True):
    """Give a running job an outcome without waiting for its handler, unless it has just chosen one.

    If the job `keeps_key`, that outcome is sent only by a later `Finish`.
    """

    attempt: Attempt
    duration_s: float
    failure: str | None
    """What it has done wrong, for which it is retried. With None it is released, and the attempt does not count."""


class TakeOnce(Struct, frozen=True):
    """End the supply of jobs, ask the broker once more, and report the answer with `on_taken_once`."""


class StopTaking(Struct, frozen=True):
    """Ask for no more jobs, and give back those that are on their way."""


class ReportWaiting(Struct, frozen=True):
    """Tell the user why the first signal does not end the worker at once."""

    running_count: int


class ReportReleasing(Struct, frozen=True):
    """Tell the user that the grace period has ended."""

    running_count: int


class ReportStuck(Struct, frozen=True):
    """Tell the user why the worker takes no jobs."""

    abandoned_count: int


class Fail(Struct, frozen=True):
    """Stop gracefully, and then raise this error."""

    error: Exception


type Report = ReportWaiting | ReportReleasing | ReportStuck
type Command = Start | SendTimeLimits | Finish | Release | Interrupt | Abandon | TakeOnce | StopTaking | Report | Fail
