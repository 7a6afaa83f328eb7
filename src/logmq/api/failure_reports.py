"""What `Client.list_failures` returns."""

from dataclasses import dataclass
from datetime import datetime

from logmq.api.job_reports import FoundJob


@dataclass(frozen=True, slots=True)
class FailureGroup:
    """The failed jobs of a task that have the same type of exception and the same place in the code.

    Pass `id` as `failure` to `search_jobs`, `retry_jobs` or `cancel_jobs`. It stays the same across releases.
    The last four fields are filled in only by `list_failures(attempts=True)`.
    """

    id: str
    task: str | None
    exception: str
    """Such as `KeyError`. For an error that is no exception, its first line without numbers."""
    place: str | None
    """The innermost frame of your own code, such as `billing.py:42 in charge`; `None` without a traceback."""
    count: int
    retryable: int
    """How many of the jobs can be retried. Those of Celery cannot."""
    first: datetime
    last: datetime
    """When the first and the last of them failed."""
    releases: dict[str | None, int]
    """The number of jobs by the release of their worker; `None` if that is unknown."""
    queues: list[str]
    example: FoundJob | None
    """The job that failed last, with its traceback. The others may have different messages."""
    new_in: str | None
    """The oldest release that has had this error; `None` unless an older one is known, which has not."""
    retrying: int = 0
    """The jobs whose last attempt has failed in this way, and that run again. They are in `releases`, not `count`."""
    attempts: int = 0
    """The attempts that have failed in this way in the last 24 hours."""
    causes: tuple[str, ...] = ()
    """The exceptions that have led to this one, such as `KeyError at rows.py:7 in parse`; the original one is last."""
    prefetched: int = 0
    """The jobs that a lost worker held prefetched or in a batch. It may have died in one; they have used no attempt."""
    batches: int = 0
    """The batches of several events that have failed in this way in the last 24 hours. They have used no attempt."""
