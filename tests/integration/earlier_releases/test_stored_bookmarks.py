"""What release 0.10.0 stored for three jobs: one has failed, one has snoozed, and one was interrupted.

The last two would have expired by now, had they not started. Release 0.11.0 has stored a resumable job.
"""

from datetime import UTC, datetime

import pytest
from tests.integration.archives import client_of, unpack
from tests.integration.broker import logmq as command

import logmq

SOON_AFTERWARDS = datetime(2027, 1, 2, 7, tzinfo=UTC)


@pytest.mark.needs("faketime")
@pytest.mark.parametrize("source", ["data", "backup"])
def test_jobs_resume_at_their_bookmarks(source, tmp_path):
    with client_of("bookmarks-killed.tar.xz", source, SOON_AFTERWARDS, tmp_path) as log:
        found = {}

        @log.task(name="read")
        def read(ending: str) -> None:
            found[ending] = logmq.current_job().bookmark(dict[str, int])

        statuses = [read.job(f"0-{offset}").status() for offset in range(3)]
        counts = [(one.state, one.runs, one.snoozes) for one in statuses]
        assert counts == [("failed", 1, 0), ("ready", 1, 1), ("ready", 1, 0)]

        assert log.retry_jobs("read") == 1
        log.work(timeout=0, raise_errors=True)
        assert found == {"failed": {"page": 7}, "snoozed": {"page": 12}, "interrupted": None}


def test_dump_does_not_take_bookmarks_and_records_for_damage(tmp_path):
    unpack("bookmarks-killed.tar.xz", tmp_path)
    code, printed = command("dump", str(tmp_path / "data" / "__share_group_state.log"))
    assert code == 0, printed


@pytest.mark.needs("faketime")
@pytest.mark.parametrize("source", ["data", "backup"])
def test_failures_before_the_last_progress_stay_forgiven(source, tmp_path):
    with client_of("progress-killed.tar.xz", source, datetime(2027, 1, 2, 15, tzinfo=UTC), tmp_path) as log:

        @log.task(name="read", resumable=True)
        def read() -> list[int]:
            job = logmq.current_job()
            return [job.bookmark(int), job.attempt, job.max_attempts]

        log.work(timeout=0, raise_errors=True)
        assert read.job("0-0").result(timeout=0) == [13, 13, 22]
