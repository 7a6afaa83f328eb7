"""The records and counts of tasks that real workers have run."""

from collections import Counter
from pathlib import Path
from uuid import uuid4

import celery
import pytest
from tests.integration.celery.project import WAIT_S, Project, lines
from tests.support.waiting import until
from tests.unit.cli.logmq_command import logmq as command

import logmq

long = pytest.mark.long


def outcomes(log: logmq.Client, namespace: str) -> Counter[tuple[str, str]]:
    """The counts by task and outcome, without those that are zero."""
    names = ["done", "retried", "failed", "acknowledged"]
    return +Counter({(one.name, name): getattr(one, name) for one in log.list_tasks(group=namespace) for name in names})


def record_of(log: logmq.Client, namespace: str, task_id: str) -> logmq.JobRecord:
    return log.queue(namespace, f"{namespace}.queue.celery").job(task_id).ended


@pytest.mark.slow
@pytest.mark.parametrize(
    "pool", ["prefork", *[pytest.param(pool, marks=long) for pool in ("threads", "gevent", "solo")]]
)
@pytest.mark.parametrize("acks_late", [False, True])
def test_outcomes_are_reported(url: str, namespace: str, log: logmq.Client, pool: str, acks_late: bool) -> None:
    """Each task is counted once, also without a result backend. Only a rejected one becomes a dead letter."""
    with Project(url, task_acks_late=acks_late, result_backend=None) as project:
        done = project.task("nap").delay(0.2)
        failed = project.task("fail").delay()
        flaky = project.task("flaky").delay()
        project.task("fail_for_good").delay()
        project.worker(pool=pool)

        expected = {
            ("nap", "done"): 1,
            ("fail", "failed"): 1,
            ("flaky", "retried"): 2,
            ("flaky", "done"): 1,
            ("fail_for_good", "failed"): 1,
        }
        until(lambda: outcomes(log, namespace) == expected, WAIT_S)
        record = record_of(log, namespace, done.id)
        assert record.outcome == "done"
        assert (record.finished - record.started).total_seconds() > 0.1
        assert record_of(log, namespace, failed.id).error.startswith("KeyError: 'on purpose'\nTraceback")
        assert record_of(log, namespace, flaky.id).outcome == "done"
        assert log.queue(namespace, f"{namespace}.queue.celery").info().failed == 1
        groups = {one.task: one for one in log.list_failures(group=namespace)}
        assert {task: (one.count, one.retryable) for task, one in groups.items()} == {
            "fail": (1, 0),
            "fail_for_good": (1, 1),
        }
        assert (groups["fail"].exception, groups["fail"].place.split()[-1]) == ("KeyError", "fail")

        server = "--server", url.removeprefix("logmq://").partition("/")[0]
        for offset, code in enumerate([0, 4, 0]):  # the third job was retried
            assert command("group", "wait", namespace, f"{namespace}.queue.celery", f"0-{offset}", *server) == code
        for task, arguments, code in ("nap", [0.2], 0), ("fail", [], 4), ("flaky", [], 0):  # before their reports
            uuid = project.task(task).delay(*arguments).id
            assert command("task", "wait", uuid, "--group", namespace, f"--timeout={WAIT_S}", *server) == code


@pytest.mark.slow
def test_wait_follows_an_id_that_is_sent_again(url: str, namespace: str, log: logmq.Client) -> None:
    server = url.removeprefix("logmq://").partition("/")[0]
    with Project(url, result_backend=None) as project:
        uuid = project.task("nap").delay(0).id
        wait = "task", "wait", uuid, "--group", namespace, "--server", server
        project.worker()
        assert command(*wait, f"--timeout={WAIT_S}") == 0

        project.task("fail").apply_async(task_id=uuid)
        assert command(*wait, f"--timeout={WAIT_S}") == 4
        project.task("nap").apply_async([0], task_id=uuid, countdown=3600)
        assert command(*wait, "--timeout=0") == 124


@pytest.mark.slow
@pytest.mark.parametrize("pool", ["prefork", pytest.param("gevent", marks=long)])
def test_a_hard_time_limit_is_one_failure(
    url: str, namespace: str, log: logmq.Client, tmp_path: Path, pool: str
) -> None:
    with Project(url, result_backend=None) as project:
        stuck = project.task("hold").apply_async([str(tmp_path / "held")], {"report": False}, time_limit=1)
        project.worker(pool=pool)

        until(lambda: outcomes(log, namespace) == {("hold", "failed"): 1}, WAIT_S)
        assert "TimeLimitExceeded" in record_of(log, namespace, stuck.id).error


@pytest.mark.slow
@pytest.mark.skipif(not hasattr(celery.Task, "retry_on_worker_lost"), reason="Celery has this option since 5.7")
def test_a_lost_process_whose_task_is_retried_is_no_failure(
    url: str, namespace: str, log: logmq.Client, tmp_path: Path
) -> None:
    with Project(url, result_backend=None, task_retry_on_worker_lost=True) as project:
        project.task("crash").delay(str(tmp_path / "crashed"))
        project.worker(pool="prefork")

        until(lambda: outcomes(log, namespace)["crash", "retried"] == 1, WAIT_S)
        assert outcomes(log, namespace)["crash", "failed"] == 0


@pytest.mark.slow
def test_an_error_outside_the_task_is_a_failure_with_threads_too(url: str, namespace: str, log: logmq.Client) -> None:
    with Project(url, result_backend=None) as project:
        broken = project.task("fail_in_hook").delay()
        project.worker(pool="threads")

        until(lambda: outcomes(log, namespace) == {("fail_in_hook", "failed"): 1}, WAIT_S)
        assert record_of(log, namespace, broken.id).error.startswith("LookupError: in the hook")


@pytest.mark.slow
def test_a_stopping_worker_reports_its_last_tasks(url: str, namespace: str, log: logmq.Client, tmp_path: Path) -> None:
    """While a task runs, it counts as acknowledged."""
    with Project(url) as project:
        project.task("hold").delay(str(tmp_path / "held"))
        worker = project.worker(pool="prefork")
        until(lambda: lines(tmp_path / "held") and outcomes(log, namespace) == {("hold", "acknowledged"): 1}, WAIT_S)

        worker.process.terminate()
        worker.output.wait_for("Warm shutdown")
        (tmp_path / "held.go").touch()
        worker.finish()
        until(lambda: outcomes(log, namespace) == {("hold", "done"): 1}, WAIT_S)


@pytest.mark.slow
def test_a_retry_keeps_hidden_what_the_first_call_has_hidden(url: str, namespace: str, log: logmq.Client) -> None:
    with Project(url, result_backend=None) as project:
        project.task("flaky").apply_async(kwargs={"password": "hunter2"}, kwargsrepr="{'password': '***'}")
        project.worker(pool="solo")
        until(lambda: outcomes(log, namespace)["flaky", "done"], WAIT_S)
        assert [job.arguments for job in log.search_jobs(group=namespace)] == ["password='***'"] * 3
        assert log.search_jobs("hunter2", group=namespace) == []


@pytest.mark.slow
def test_the_error_after_the_last_retry_hides_secrets(url: str, namespace: str, log: logmq.Client) -> None:
    with Project(url, result_backend=None, task_annotations={"flaky": {"max_retries": 1}}) as project:
        task = project.task("flaky").apply_async(["hunter2"], argsrepr="***")
        project.worker(pool="solo")
        until(lambda: outcomes(log, namespace)["flaky", "failed"], WAIT_S)
        error = record_of(log, namespace, task.id).error
        assert "MaxRetriesExceededError" in error
        assert "hunter2" not in error


@pytest.mark.slow
def test_retries_hide_a_secret_uuid_and_show_long_arguments(url: str, namespace: str, log: logmq.Client) -> None:
    token = uuid4()
    with Project(url, result_backend=None) as project:
        project.task("flaky").apply_async([token], argsrepr="***")
        project.task("flaky").delay([*(uuid4() for _ in range(30)), "last"])
        project.worker(pool="solo")
        until(lambda: outcomes(log, namespace)["flaky", "done"] == 2, WAIT_S)
        assert [len(log.search_jobs(text, group=namespace)) for text in (str(token), "***", "last")] == [0, 3, 3]
