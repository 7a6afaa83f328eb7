"""A worker may hold more jobs than a broker accepts in one request."""

import pytest

from logmq.api.jobs.attempt import Attempt
from logmq.api.jobs.locks import _extension, count_for_one_request
from logmq.api.jobs.worker_state import WorkerState, WorkPlan
from logmq.records.records import BatchRecord
from logmq.runtime.clock import monotonic


@pytest.mark.parametrize(
    ("job_counts", "expected"),
    [([5, 5], 2), ([1000] * 100, 100), ([1000] * 100 + [400], 100), ([1] * 20_000, 10_000)],
)
def test_a_renewal_stays_within_the_limits_of_a_request(job_counts: list[int], expected: int) -> None:
    assert count_for_one_request([range(count) for count in job_counts]) == expected


def test_a_job_that_is_about_to_start_is_kept_only_for_its_time_limit() -> None:
    """The worker itself renews it for a minute longer."""
    state = WorkerState(WorkPlan("group", "worker", 3000, time_limit_s=1), 1)
    attempt = Attempt("topic", 0, 1, 3000, 1, 10, False, BatchRecord(0, 0, None, b""))
    attempt.renew_until(monotonic() + 61)
    assert _extension([attempt], state).keep_ms == 1000
