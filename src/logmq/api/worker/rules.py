"""What can differ between the jobs of one worker, if it runs several kinds."""

from functools import cache
from typing import NamedTuple

from logmq.limits import JOB_ATTEMPTS_MAX
from logmq.wire.retries import RetryPolicy

_BACKOFF_MAX_MS = 3_600_000


class JobRules(NamedTuple):
    """How one kind of job is run and retried. None stands for the worker's or the group's setting."""

    is_async: bool = False
    time_limit_s: float | None = None
    attempts_max: int = JOB_ATTEMPTS_MAX
    backoff_ms: int | None = None
    handler: str = ""
    """The name of the declared handler that runs the job, if the job is an event."""
    is_resumable: bool = False
    retries_time_limit: bool = True

    @property
    def retry_policy(self) -> RetryPolicy:
        """How this job is retried. The back-off doubles up to an hour, unless it is longer from the start."""
        return _policy(self.attempts_max, self.backoff_ms, self.retries_time_limit)


@cache
def _policy(attempts_max: int, backoff_ms: int | None, retries_time_limit: bool) -> RetryPolicy:
    return RetryPolicy(attempts_max, backoff_ms, max(backoff_ms or 0, _BACKOFF_MAX_MS), retries_time_limit)
