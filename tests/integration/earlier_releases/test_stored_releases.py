"""What release 0.5.0 (04e1ccc7) stored: the releases of workers, a task's secrets, and events in an outbox.

Release v1 has run `connect` for ada, and failed for bob. Its job for eve is ready. `hang` was running at release v2.
"""

import json
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path

import pytest
import sqlalchemy as sa
from pydantic import SecretStr
from tests.integration.archives import client_of
from tests.support.waiting import until

import logmq
from logmq.sqlalchemy import Outbox

SOON_AFTERWARDS = datetime(2026, 12, 31, 12, tzinfo=UTC)


@pytest.fixture(params=["data", "backup"])
def log(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[logmq.Client]:
    with client_of("releases-killed.tar.xz", request.param, SOON_AFTERWARDS, tmp_path) as log:
        yield log


@pytest.mark.needs("faketime")
def test_the_releases_secrets_and_events_of_04e1ccc7_are_kept(log: logmq.Client, tmp_path: Path) -> None:
    @log.task(name="connect")
    def connect(user: str, password: SecretStr) -> int:
        return len(password.get_secret_value())

    def attempts(name: str) -> list[tuple[str, str | None]]:
        return [(record.outcome, record.release) for record in jobs[name].history()]

    jobs = {name: log.job(uuid) for name, uuid in json.loads((tmp_path / "uuids.json").read_text()).items()}
    assert [attempts("done"), attempts("failed")] == [[("done", "v1")], [("failed", "v1")]]
    assert until(lambda: attempts("running")) == [("retried", "v2")]
    assert [job.arguments for job in log.search_jobs("eve")] == ['"eve", "**********"']

    Outbox(log, sa.create_engine(f"sqlite:///{tmp_path}/app.db", poolclass=sa.NullPool), sa.MetaData())
    log.work(timeout=0, raise_errors=True)
    assert jobs["ready"].result(0) == len("correct horse")
    assert [(event.key, event.value) for event in log.topic("logins", str).read()] == [
        ("first", "ada"),
        ("first", "eve"),
    ]
