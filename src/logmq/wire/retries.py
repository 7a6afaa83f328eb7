"""The rule that says whether and when a job runs again after a failed attempt.

A broker applies it with the policy of the job's group. A worker first applies it with that of the job's task, which
brokers do not know.
"""

from typing import NamedTuple

from logmq.limits import JOB_ATTEMPTS_MAX, JOB_FORGIVEN_FAILURES_MAX

RESUMABLE_HINT = (
    "The job had saved a bookmark. With the option `resumable`, its attempts and its time limit would count from its"
    " last progress."
)

_JITTER = 0.25
"""A back-off is shortened by up to this share, so that jobs that failed together do not return together."""
_DOUBLINGS_MAX = 40
"""So many take even one millisecond beyond the longest back-off that can be set."""


class RetryPolicy(NamedTuple):
    """How often a job is attempted, and how long it waits in between."""

    attempts_max: int = JOB_ATTEMPTS_MAX
    backoff_ms: int | None = None
    """The wait after the first attempt, which doubles with each further one. None leaves it to the job's group."""
    backoff_max_ms: int = 0
    retries_time_limit: bool = True
    """Whether a job that has exceeded its time limit gets another attempt. Only workers know time limits."""


class Retry(NamedTuple):
    """The decision to run a job again."""

    delay_ms: int | None
    """None if the policy leaves that to the job's group."""


def retry_after(attempt: int, policy: RetryPolicy, delay_ms: int | None = None, jitter: float = 0) -> Retry | None:
    """The retry that follows a failed attempt; None if the job has failed for good.

    The first attempt is number 1. `delay_ms` replaces the back-off, and `jitter` is a random number in `[0, 1)`.
    """
    if attempt >= policy.attempts_max:
        return None
    if delay_ms is not None or policy.backoff_ms is None:
        return Retry(delay_ms)

    doubled_ms = policy.backoff_ms << min(attempt - 1, _DOUBLINGS_MAX)
    longest_ms = min(doubled_ms, policy.backoff_max_ms)
    return Retry(round(longest_ms * (1 - _JITTER * jitter)))


def forgiven_by_progress(attempt: int) -> int:
    """How many attempts of a resumable job no longer count, once the one with this number has changed its bookmark."""
    return min(attempt - 1, JOB_FORGIVEN_FAILURES_MAX)
