"""What 91bad194 stored for an application with tasks: job records, jobs with conditions, and outbox rows.

Each job calls `say` with its own name, except that the merged ones repeat "once". The jobs "parent" and "holder" are in
the queue `later`. The job "stale" expires after ten minutes, and "fresh" after a day. The rows are still in the outbox,
so the ten minutes of "stale row" have not begun.
"""

import json
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path

import pytest
import sqlalchemy as sa
from tests.integration.archives import client_of
from tests.support.waiting import until

import logmq
from logmq.sqlalchemy import Outbox

SOON_AFTERWARDS = datetime(2026, 12, 30, 12, tzinfo=UTC)
"""The date of the broker and the client, four hours after the kill. Finished jobs are kept for a day."""


@pytest.fixture(params=["data", "backup"])
def log(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[logmq.Client]:
    with client_of("records-killed.tar.xz", request.param, SOON_AFTERWARDS, tmp_path) as log:
        yield log


@pytest.mark.needs("faketime")
def test_the_jobs_and_the_outbox_of_91bad194_go_on(log: logmq.Client, tmp_path: Path) -> None:
    """Every job is found by its uuid. Those that had ended keep their records, and the others obey their conditions."""
    said = []

    @log.task(name="say", other_queues=["later"])
    def say(word: str) -> str:
        said.append([word, *[job.result() for job in say.parents()]])
        return word.upper()

    def states(*names: str) -> list[str]:
        return [jobs[name].status().state for name in names]

    jobs = {name: say.job(uuid) for name, uuid in json.loads((tmp_path / "uuids.json").read_text()).items()}

    assert [jobs[name].result(0) for name in ("done", "retried")] == ["DONE", "RETRIED"]
    assert states("dead", "orphan", "cancelled", "expired") == ["failed", "failed", "cancelled", "expired"]
    assert [(record.outcome, record.worker, record.error) for record in jobs["dead"].history()] == [
        ("retried", "worker-1", "no answer"),
        ("failed", "worker-1", "no answer"),
    ]
    assert jobs["done"].status().ended.finished == datetime(2026, 12, 30, 7, 57, 5, 952_000, tzinfo=UTC)
    dead_letters = log.queue("tasks", "tasks.queue.default").list_jobs("failed")
    assert [letter.uuid for letter in dead_letters] == [jobs["dead"].uuid, jobs["orphan"].uuid]

    # This worker relays the outbox, while "once" is still waiting in the paused queue.
    engine = sa.create_engine(f"sqlite:///{tmp_path}/app.db", poolclass=sa.NullPool)
    Outbox(log, engine, sa.MetaData())
    queue = log.queue("tasks", "tasks.queue.default")
    queue.pause()
    log.work(queues=["default"], timeout=0, raise_errors=True)
    with engine.connect() as connection:
        assert connection.scalar(sa.text("SELECT count(*) FROM logmq_outbox")) == 0
    until(lambda: jobs["merged row"].status().uuid == jobs["once"].uuid)

    queue.resume()
    log.work(queues=["default"], timeout=0, raise_errors=True)
    assert sorted(said) == [["child row", "ROW"], ["fresh"], ["once"], ["row"], ["stale row"]]
    assert [jobs[name].result(0) for name in ("merged", "merged row")] == ["ONCE", "ONCE"]
    assert states("stale", "child", "in line", "delayed") == ["expired", "waiting", "waiting", "delayed"]

    said.clear()
    log.work(timeout=0, raise_errors=True)
    assert sorted(said) == [["child", "DONE", "PARENT"], ["holder"], ["in line"], ["parent"]]
