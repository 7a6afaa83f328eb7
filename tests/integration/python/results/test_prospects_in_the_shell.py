"""The commands that start or retry jobs choose the task's queue, and say what will really happen."""

import json
import sys

import pytest
from tests.support.steps import Steps
from tests.unit.cli.logmq_command import logmq as command

import logmq
from logmq.client.http_link import HttpLink

NEVER = "0 3 29 2 *"


@pytest.fixture
def broker(logmq_own_broker):
    return logmq_own_broker


@pytest.fixture
def run(broker, capsys):
    """Runs a command that succeeds, and returns its standard output and its standard error."""

    def run(*words, code=0):
        assert command(*words, "--server", broker.address) == code
        return capsys.readouterr()

    return run


def snooze() -> None:
    raise logmq.Snooze(3600)


def fail(*_arguments) -> None:
    raise ValueError("no luck")


def queue_of_new_job(run, *words):
    out, err = run("task", "enqueue", "sync", "--format=json", *words)
    return json.loads(out)["queue"], err


def test_enqueue_uses_the_only_queue_of_a_task_and_else_names_the_candidates(broker, run):
    sync = broker.task(name="sync", queue="crm")(lambda: None)
    assert queue_of_new_job(run, "--queue=crm")[0] == "crm"
    broker.work(timeout=0)
    assert queue_of_new_job(run)[0] == "crm"

    sync.using(queue="bulk").enqueue()
    refusal = run("task", "enqueue", "sync", code=2).err
    assert "the broker knows sync in the queues bulk, crm; choose one with --queue" in refusal

    queue, err = queue_of_new_job(run, "--queue=default")
    assert (queue, "the broker knows" in err) == ("default", False)


def test_enqueue_sends_an_unknown_task_to_the_default_queue(run):
    assert queue_of_new_job(run)[0] == "default"


@pytest.mark.parametrize(("option", "values"), [("--args", ["[1]", "[2]"]), ("--kwargs", ['{"n": 1}', '{"n": 2}'])])
def test_repeated_arguments_are_refused(run, option, values):
    assert "it is repeated" in run("task", "enqueue", "echo", option, values[0], option, values[1], code=2).err
    assert "repeated" not in run("task", "enqueue", "echo", option, values[0]).err


def test_a_run_that_is_merged_names_the_job_and_when_that_runs(broker, run):
    snoozing = broker.task(name="poll", cron=NEVER, unique=True)(snooze).enqueue()
    broker.work(timeout=0)
    reason = snoozing.status().wait_reason

    out, err = run("task", "run", "poll")
    assert "enqueued" not in err
    assert f"merged the call of poll into job {snoozing.uuid}" in err
    assert f"that job has not started: {reason}" in err
    assert broker.job(out.strip()).status().state == "delayed"

    err = run("schedule", "run", "tasks.queue.default", "task:poll").err
    assert f"was merged into job {snoozing.uuid}, which has not started: {reason}" in err


def test_a_job_that_waits_for_its_key_also_names_the_obstacles_of_its_queue(broker, run):
    export = broker.task(name="export", exclusive=True)(lambda: None)
    done = export.enqueue()
    broker.work(timeout=0)
    holder = export.enqueue()
    run("group", "pause", "tasks", "default")

    reason = run("task", "rerun", done.uuid).err.splitlines()[-1]
    assert f"it waits for job {holder.uuid}, which has the same key" in reason
    assert "its queue is paused" in reason and "no worker serves its queue" in reason


@pytest.mark.parametrize("words", [("task", "retry", "pay"), ("group", "retry", "tasks", "default", "--all=failed")])
def test_a_retry_of_many_jobs_says_that_their_queue_is_paused(broker, run, words):
    pay = broker.task(name="pay", max_attempts=1)(fail)
    broker.enqueue_many([pay.bind(number) for number in range(12)])
    broker.work(timeout=0)
    run("group", "pause", "tasks", "default")

    out, err = run(*words)
    headline, reason, extent = err.splitlines()
    assert (out, headline, extent) == ("", "12 jobs made ready", "10 of the 12 jobs were looked at")
    assert reason.endswith("its queue is paused, and no worker serves its queue (the same for 9 more)")


def test_a_retry_looks_at_its_jobs_on_one_connection(broker, run):
    pay = broker.task(name="pay", max_attempts=1)(fail)

    def links_of_retry(new_count):
        broker.enqueue_many([pay.bind(number) for number in range(new_count)])
        broker.work(timeout=0)
        steps = Steps({HttpLink.__init__: "links"}, who=lambda: "command")
        sys.setprofile(steps)
        try:
            run("task", "retry", "pay")
        finally:
            sys.setprofile(None)
        return steps.counts["command: links"]

    assert 0 < links_of_retry(1) == links_of_retry(9)


def test_a_retry_looks_at_each_queue(broker, run):
    pay = broker.task(name="pay", max_attempts=1, other_queues=["slow"])(fail)
    oldest = pay.using(queue="slow").enqueue()
    broker.enqueue_many([pay.bind(number) for number in range(12)])
    broker.work(timeout=0)
    run("group", "pause", "tasks", "slow")
    assert f"job {oldest.uuid} has not started: it is ready, but its queue is paused" in run("task", "retry", "pay").err


@pytest.mark.parametrize("words", [("task", "retry"), ("group", "retry", "tasks", "default")])
def test_a_retried_job_that_waits_for_its_key_is_not_called_ready(broker, run, words):
    export = broker.task(name="export", exclusive=True, max_attempts=1)(fail)
    failed = export.enqueue()
    broker.work(timeout=0)
    holder = export.enqueue()

    headline, reason = run(*words, failed.uuid).err.splitlines()
    assert headline == "1 job retried"
    assert reason.startswith(f"job {failed.uuid} has not started: it waits for job {holder.uuid}")


def test_a_retry_with_a_malformed_filter_is_refused_by_the_broker(broker, capsys):
    broker.task(name="pay", max_attempts=1)(fail).enqueue()
    broker.work(timeout=0)
    assert command("task", "retry", "--failure=nonsense", "--yes", "--server", broker.address) != 0
    assert "INVALID_INPUT" in capsys.readouterr().err
