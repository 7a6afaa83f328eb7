"""A Celery worker and a caller keep running while the broker loses its newest data, or all of it."""

from pathlib import Path

import pytest
from tests.integration.celery.project import WAIT_S, Project
from tests.integration.restored import restorable
from tests.support.waiting import until

import logmq


@pytest.mark.parametrize("has_copy", [pytest.param(True, marks=pytest.mark.long), False], ids=["older copy", "empty"])
@pytest.mark.slow
def test_workers_and_results_carry_on(tmp_path: Path, has_copy: bool) -> None:
    """Tasks run, results arrive, control commands are answered, and what was lost is set up as it was."""
    with (
        restorable(tmp_path) as broker,
        Project(f"logmq://{broker.address}") as project,
        logmq.Client(broker.address) as log,
    ):
        worker, add = project.worker().ready(), project.task("add")
        assert add.delay(1, 2).get(WAIT_S) == 3
        if has_copy:
            broker.save()
        assert [add.delay(number, 1).get(WAIT_S) for number in range(5)] == [1, 2, 3, 4, 5]
        assert project.app.control.ping(timeout=WAIT_S, limit=1)

        def set_up() -> object:
            topics = {name: log.describe_topic(name).settings for name in ("celery.results", "celery.queue.celery")}
            return topics, log.queue("celery", "celery.queue.celery").settings()

        before = set_up()
        broker.restore()
        assert [add.delay(number, 2).get(WAIT_S) for number in range(3)] == [2, 3, 4]
        until(lambda: project.app.control.ping(timeout=1, limit=1))
        until(lambda: add.delay(1, 1).get(WAIT_S) == 2 and set_up() == before)
        assert "Traceback" not in worker.stop()
