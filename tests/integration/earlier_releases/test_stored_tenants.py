"""What release 0.13.0 (2392a93e) stored for jobs with `max_per_key=2`, before keys took turns.

The tenant "large" has the exports 0 to 6. Export 0 has failed once, and backs off for up to an hour while it holds one
of the key's places. Then "other" has enqueued the exports 1 to 3, and "small" the export 1.
"""

import json
from datetime import UTC, datetime

import pytest
from tests.integration.archives import client_of

import logmq

SOON_AFTERWARDS = datetime(2027, 1, 4, 16, 20, tzinfo=UTC)


@pytest.mark.needs("faketime")
@pytest.mark.parametrize("source", ["data", "backup"])
def test_stored_jobs_take_turns_and_a_stored_retry_keeps_its_place(source, tmp_path):
    with client_of("tenants-killed.tar.xz", source, SOON_AFTERWARDS, tmp_path) as log:
        ran = []

        @log.task(name="export", exclusive=lambda call: call.arguments["tenant"], max_per_key=2)
        def export(tenant: str, number: int) -> None:
            ran.append((f"{tenant} {number}", logmq.current_job().attempt))

        jobs = {name: export.job(uuid) for name, uuid in json.loads((tmp_path / "uuids.json").read_text()).items()}
        ready = [name for name, job in jobs.items() if job.status().state == "ready"]
        assert ready == ["large 1", "other 1", "other 2", "small 1"]

        log.work(timeout=0, raise_errors=True)
        later = ["large 2", "other 3", "large 3", "large 4", "large 5", "large 6"]
        assert ran == [(name, 1) for name in ready + later]

        assert jobs["large 0"].status().state == "delayed"
        log.queue("tasks", "tasks.queue.default").retry(jobs["large 0"].id)
        log.work(timeout=0, raise_errors=True)
        assert ran[-1] == ("large 0", 2)
