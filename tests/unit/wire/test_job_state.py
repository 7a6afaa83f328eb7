"""One function gives the word that tasks use for the state of a job."""

from __future__ import annotations

import pytest

from logmq.wire.http.queues import JobAnswer
from logmq.wire.http.tasks import DEFAULT_GROUP, found_state
from logmq.wire.job_records import JobRecord
from logmq.wire.job_state import JobState, task_state
from logmq.wire.jobs import JobId, JobReport


def report(state: JobState | None = None, recorded: str | None = None, **fields: object) -> JobReport:
    return JobReport(JobId(0, 0), state, 0, None, ended=recorded and JobRecord("0-0", recorded, 0), **fields)


@pytest.mark.parametrize(
    ("job", "word"),
    [
        (report(JobState.READY), "ready"),
        (report(JobState.DELAYED), "delayed"),
        (report(JobState.DELAYED, waits_for="its parent"), "waiting"),
        (report(JobState.RUNNING), "running"),
        (report(JobState.RUNNING, is_cancelled=True), "cancelled"),
        (report(JobState.DEAD), "failed"),
        (report(recorded="failed"), "failed"),
        (report(recorded="expired"), "expired"),
        (report(result=b"7"), "done"),
        (report(recorded="done"), "finished"),
        (report(recorded="duplicate"), "finished"),
        (report(), "finished"),
    ],
)
def test_a_report_and_its_http_answer_have_the_same_word(job: JobReport, word: str) -> None:
    fields = {"outcome": job.outcome, "ended": job.ended, "waits_for": job.waits_for or None}
    answer = JobAnswer("0-0", job.state or "finished", 0, None, None, None, None, None, **fields)
    assert task_state(job) == task_state(answer) == found_state(DEFAULT_GROUP, job) == word


def test_other_applications_need_no_result_to_be_done() -> None:
    words = [found_state("celery", report(recorded=outcome)) for outcome in ("done", "acknowledged", "retried")]
    assert words == ["done", "acknowledged", "finished"]
