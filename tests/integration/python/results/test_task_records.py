"""The job of a task has a uuid that finds it wherever it is, and a record of how it has ended."""

import asyncio
import json
import logging
import sys
from datetime import timedelta
from uuid import UUID, uuid4

import pytest
from tests.integration.broker import run
from tests.support.ports import refusing_address
from tests.support.waiting import attempts, until
from tests.unit.cli.logmq_command import logmq as command

import logmq

TOPIC = "tasks.queue.default"


def report(customer: str) -> str:
    return f"report of {customer}"


@pytest.fixture
def broker(logmq_own_broker):
    return logmq_own_broker


@pytest.fixture
def other(broker):
    """Another process, which has another version of the code."""
    with logmq.Client(broker.address) as client:
        yield client


def test_a_uuid_finds_its_job_after_the_task_has_moved_to_another_queue(broker, other):
    before = broker.task(report)
    done = before.enqueue("Ada")
    broker.work(timeout=0)
    waiting = before.enqueue("Bob")
    moved = other.task(queue="reports")(report)
    strangers = [moved.enqueue("Eve"), moved.enqueue("Mallory")]
    assert [job.id for job in strangers] == [done.id, waiting.id]

    assert moved.job(done.uuid).result() == "report of Ada"
    assert moved.job(UUID(waiting.uuid)).cancel()
    assert [job.status().state for job in (waiting, *strangers)] == ["cancelled", "ready", "ready"]
    with pytest.raises(logmq.UnknownJob):
        moved.job(str(uuid4())).status()


def test_both_kinds_of_id_are_checked_against_the_task_after_retention(broker):
    mine = broker.task(report)
    theirs = broker.task(name="theirs")(lambda: None)
    job = mine.enqueue("Ada")
    broker.work(timeout=0)
    broker.move_time(1)
    while not broker.queue("tasks", TOPIC).history(job.uuid) or len(broker.topics()) < 2:
        broker.move_time(1)
    broker.alter_topic(TOPIC, settings={"retention.ms": "1s"})
    for _ in attempts(pause_s=0.2):  # without pauses, the result could expire too while the deletion is under way
        if broker.queue("tasks", TOPIC).job(job.id).message is None:
            break
        broker.move_time(300)

    for id in (job.id, job.uuid):
        assert mine.job(id).result() == "report of Ada"
        for call in (theirs.job(id).status, theirs.job(id).result):
            with pytest.raises(logmq.UnknownJob):
                call()


def test_async_code_finds_the_job_of_a_blocking_client(broker, other):
    task = other.task(report)
    uuid = task.enqueue("Ada").uuid
    other.work(timeout=0)
    assert asyncio.run(task.ajob(uuid).result()) == "report of Ada"


def test_the_error_for_neither_kind_of_id_mentions_the_uuid(broker):
    task = broker.task(report)
    cut_off = task.enqueue("Ada").uuid[:-1]
    with pytest.raises(logmq.RequestError, match="or the uuid of a job"):
        task.job(cut_off).status()


def test_a_handle_does_not_reach_the_job_that_has_got_its_place(broker):
    task = broker.task(report)
    lost = task.enqueue("Ada")
    broker.delete_topic(TOPIC)
    assert task.enqueue("Eve").id == lost.id
    with pytest.raises(logmq.UnknownJob):
        lost.cancel()


def test_the_status_has_the_record_and_the_history_all_attempts(broker):
    seen = []

    @broker.task(backoff=0)
    def flaky() -> int:
        seen.append(logmq.current_job().uuid)
        return 1 // (len(seen) - 1)

    job = flaky.enqueue()
    broker.work(timeout=0, name="worker-1")
    status = flaky.job(job.id).status()
    ended = status.ended
    assert seen == [job.uuid, job.uuid] == [status.uuid, status.uuid]
    assert (status.attempts, ended.outcome, ended.attempts, ended.worker) == (0, "done", 2, "worker-1")
    assert "ZeroDivisionError" in ended.error
    assert ended.enqueued <= ended.started <= ended.finished
    assert [one.outcome for one in job.history()] == ["retried", "done"]


def test_cancel_all_and_a_failure_without_dead_letters_are_told_apart_from_success(broker):
    task = broker.task(max_attempts=1, keep_result=False, name="divide")(lambda number: 1 / number)
    queue = broker.queue("tasks", TOPIC)
    queue.configure(dead_letter_topic="none")
    jobs = [task.enqueue(1), task.enqueue(0)]
    broker.work(timeout=0)
    jobs.append(task.enqueue(2))
    queue.cancel_all()

    assert [job.status().state for job in jobs] == ["done", "failed", "cancelled"]
    assert [queue.wait(job.uuid).ended.outcome for job in jobs] == ["done", "failed", "cancelled"]
    with pytest.raises(logmq.TaskFailed, match="ZeroDivisionError"):
        jobs[1].result()


def test_a_duplicate_names_the_job_that_does_the_work(broker):
    task = broker.task(report).using(dedup_id="once")
    first, second = task.enqueue("Ada"), task.enqueue("Ada")
    status = second.status()
    assert (status.state, status.ended.duplicate_of) == ("duplicate", first.uuid)
    with pytest.raises(logmq.TaskFailed, match=f"duplicate of job {first.uuid}"):
        second.result()


def test_a_queue_takes_uuids_and_a_plain_one_can_keep_records(broker):
    job = broker.task(report).using(delay=600).enqueue("Ada")
    queue = broker.queue("tasks", TOPIC)
    assert (queue.retry(job.uuid), queue.job(job.uuid.upper()).state, queue.cancel(job.uuid)) == (1, "ready", 1)

    plain = broker.queue("mailers", "mails")
    assert plain.settings().keep_records is None
    plain.configure(keep_records=True)
    receipt = broker.topic("mails").send(b"hello")
    broker.topic("mails").work(lambda _: None, "mailers", timeout=0)
    assert (plain.settings().keep_records, plain.job(receipt).ended.outcome) == (True, "done")


# -- an operator's questions -------------------------------------------------------------------------------------------


@pytest.fixture
def mails(broker):
    """The jobs of one task: done, dead and delayed."""

    @broker.task(name="shop.mail", max_attempts=1)
    def mail(to: str) -> int:
        return 1 // (to != "bob@example.com")

    jobs = [mail.enqueue("ada@example.com"), mail.enqueue("bob@example.com")]
    broker.work(timeout=0)
    jobs.append(mail.using(delay=600).enqueue("cy@example.com"))
    until(lambda: sum(one.done + one.failed for one in broker.list_tasks()) == 2)
    return jobs


def test_python_answers_by_the_names_that_the_user_wrote(broker, mails):
    (task,) = broker.list_tasks(queue="default")
    assert (task.name, task.queues, task.done, task.failed) == ("shop.mail", ["default"], 1, 1)
    (found,) = broker.search_jobs("ADA example", task="shop.mail", since=timedelta(hours=1))
    assert (found.uuid, found.queue, found.ended.outcome) == (mails[0].uuid, "default", "done")
    assert len(broker.search_jobs(limit=2)) == 2

    assert (broker.retry_jobs("shop.mail"), broker.cancel_jobs("shop.mail")) == (1, 2)
    assert asyncio.run(broker.aio.list_workers()) == broker.list_tasks(group="nobody") == []
    with pytest.raises(ValueError, match="the state must be one of"):
        broker.retry_jobs("shop.mail", "ready")


def test_the_shell_answers_the_same(broker, mails, capsys):
    def output_of(*words, code=0):
        assert command(*words, "--server", broker.address) == code
        return "".join(capsys.readouterr())

    done, dead, delayed = (job.uuid for job in mails)
    assert output_of("task", "list").splitlines()[1].split()[:5] == ["shop.mail", "default", "1", "0", "1"]
    assert output_of("task", "jobs", "ada", "--since", "1h").splitlines()[1].split()[:4] == [
        done,
        "shop.mail",
        "default",
        "done",
    ]
    assert [job["uuid"] for job in json.loads(output_of("task", "jobs", "--state=failed", "--format=json"))] == [dead]
    assert "ZeroDivisionError" in output_of("task", "job", dead).partition("OUTCOME")[2]
    assert output_of("task", "wait", done) == output_of("group", "wait", "tasks", "default", done) == "1\n"

    assert output_of("task", "retry", "shop.mail").splitlines()[0] == "1 job made ready"
    assert "no worker serves its queue" in output_of("task", "wait", dead, "--timeout=0", code=124)
    assert output_of("task", "cancel", delayed) == "1 job cancelled\n"
    assert (
        output_of("group", "cancel", "tasks", "default", "--all=ready", "--all=delayed", "--yes") == "1 job cancelled\n"
    )
    assert "was cancelled" in output_of("task", "wait", dead, code=5)


def test_the_shell_takes_the_id_and_the_queue_of_a_job_that_has_no_uuid(broker, capsys):
    """Such as one that a schedule has sent, which `task jobs` and the worker's log name by its id."""
    broker.task(name="tick")(lambda: 5)
    broker.topic(TOPIC).send(b'{"task":"tick"}')
    broker.work(timeout=0)
    broker.topic(TOPIC).send(b'{"task":"tick"}')

    def output_of(*words, code=0):
        assert command("task", *words, "--server", broker.address) == code
        return "".join(capsys.readouterr())

    for action in ("retry", "cancel", "job", "wait"):
        assert "add --queue" in output_of(action, "0-1", code=2)
    assert "result: 5" in output_of("job", "0-0", "--queue=default")
    assert output_of("wait", "0-0", "--queue=default") == "5\n"
    assert output_of("cancel", "0-1", "--queue=default") == "1 job cancelled\n"


def test_the_shell_refuses_a_single_job_in_another_state(broker, mails):
    delayed = mails[2]
    assert command("task", "cancel", delayed.uuid, "--state=ready", "--server", broker.address) == 1
    assert command("task", "retry", delayed.uuid, "--state=failed", "--server", broker.address) == 1
    assert delayed.status().state == "delayed"


def test_the_shell_counts_the_attempts_of_a_finished_job(broker, mails, capsys):
    assert command("task", "job", mails[0].uuid, "--server", broker.address) == 0
    headers, row = (line.split() for line in capsys.readouterr().out.splitlines()[:2])
    shown = dict(zip(headers, row, strict=True))
    assert (shown["STATE"], shown["ATTEMPTS"], shown["TASK"]) == ("done", "1", "shop.mail")


def test_a_wait_in_the_shell_says_why_a_job_has_no_result(broker, capsys):
    """A Celery task that has raised an exception must not read like one that has succeeded."""
    task = broker.task(report).using(dedup_id="once")
    first, second = task.enqueue("Ada"), task.enqueue("Ada")
    assert command("task", "wait", second.uuid, "--server", broker.address) == 6
    assert f"a duplicate of job {first.uuid}" in capsys.readouterr().err

    uuid = str(uuid4())
    topic = broker.topic("celery.queue.celery")
    topic.send(b"[]", headers={"celery": json.dumps({"headers": {"task": "add", "id": uuid}})})
    broker.queue("celery", topic.name).configure(keep_records=True)
    topic.work(lambda _: None, "celery", timeout=0)
    assert command("task", "wait", uuid, "--group=celery", "--timeout=0", "--server", broker.address) == 124
    assert "ask Celery's result backend" in capsys.readouterr().err


def test_a_wait_in_the_shell_succeeds_for_a_job_that_keeps_no_result(broker):
    job = broker.task(report, keep_result=False).enqueue("Ada")
    broker.work(timeout=0)
    assert command("task", "wait", job.uuid, "--server", broker.address) == 0


def test_a_schedule_is_run_now(broker):
    topic = broker.topic("reports", str)
    topic.schedule("nightly", "sales", cron="0 3 * * *")
    assert topic.run_schedule("nightly").offset == 0
    assert command("schedule", "run", "reports", "nightly", "--server", broker.address) == 0
    assert [message.value for message in topic.read()] == ["sales", "sales"]


# -- the worker's log --------------------------------------------------------------------------------------------------


def test_the_log_says_how_each_attempt_has_ended(broker, caplog):
    def divide(number):
        if number is None:
            raise logmq.Snooze(30)
        return 1 / number

    jobs = [
        broker.task(name="once", max_attempts=1)(divide).enqueue(0),
        *map(broker.task(name="often")(divide).enqueue, (1, 0, None)),
    ]
    broker.queue("tasks", TOPIC).configure(backoff=60)
    with caplog.at_level(logging.INFO, "logmq.worker"):
        broker.work(timeout=0)

    lines = [record for record in caplog.records if record.name == "logmq.worker"]
    assert [(line.job, line.outcome) for line in lines] == list(
        zip([job.uuid for job in jobs], ["failed", "done", "retried", "snoozed"], strict=True)
    )
    assert lines[0].message.startswith(f"task once (job {jobs[0].uuid}) failed after ")
    assert lines[0].message.endswith("is a failed job now: ZeroDivisionError: division by zero")
    assert "is retried within 60.0 s" in lines[2].message
    assert [error.task for error in caplog.records if error.exc_info] == ["once", "often"]


APP = """
import logging, logmq
{}
log = logmq.Broker()

@log.task
def greet(): logging.getLogger("app").info("hello")

greet.enqueue()
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("set_up", "flags", "start"),
    [
        ("", [], "2"),
        ("", ["--log-level=info"], "2"),
        ("", ["--log-format=json"], "{"),
        ("logging.basicConfig(level='INFO', format='own %(message)s')", [], "own"),
    ],
)
def test_the_command_logs_in_its_own_format_unless_the_application_has_one(tmp_path, set_up, flags, start):
    (tmp_path / "app.py").write_text(APP.format(set_up))
    code, output = run([sys.executable, "-m", "logmq", "worker", "app:log", "--timeout=0", *flags], cwd=tmp_path)
    assert code == 0
    for text in ("a temporary logmq.Broker()", "is connected to 127.0.0.1:", "is done after"):
        (line,) = [line for line in output.splitlines() if text in line]
        assert line.startswith(start)
    assert [line.startswith(start) for line in output.splitlines() if "hello" in line] == [True] * bool(set_up or flags)


@pytest.mark.slow
def test_the_errors_of_the_command_name_its_own_flags(tmp_path):
    (tmp_path / "app.py").write_text("import logmq\nlog = logmq.Client(connect_timeout=0)\nlog.task(lambda: 0)")
    worker = [sys.executable, "-m", "logmq", "worker", "app:log"]
    assert "need --processes" in run([*worker, "--max-jobs-per-process=2"], cwd=tmp_path)[1]
    code, output = run(worker, cwd=tmp_path, variables={"LOGMQ_SERVER": refusing_address()})
    assert (code, "--server" in output, "cannot reach a broker" in output) == (3, False, True)
