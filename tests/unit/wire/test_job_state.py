"""One property gives the word that users see for the state of a job."""

import pytest

from logmq.wire.job_records import JobRecord
from logmq.wire.job_state import JobState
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
        (report(JobState.FAILED), "failed"),
        (report(recorded="failed"), "failed"),
        (report(recorded="expired"), "expired"),
        (report(result=b"7"), "done"),
        (report(recorded="done"), "done"),
        (report(recorded="duplicate"), "duplicate"),
        (report(recorded="acknowledged"), "acknowledged"),
        (report(recorded="retried"), "retried"),
        (report(), "finished"),
    ],
)
def test_a_job_is_finished_only_if_no_record_says_how_it_has_ended(job: JobReport, word: str) -> None:
    assert job.word == word
