"""What `logmq task` says about jobs that wait for others, and about jobs that were merged."""

import json
from contextlib import nullcontext

import pytest
from tests.unit.cli.logmq_command import logmq as command

from logmq.storage.sole_member import SoleMember


@pytest.fixture
def broker(logmq_own_broker):
    return logmq_own_broker


@pytest.fixture
def output_of(broker, capsys):
    def run(*words, code=0):
        assert command(*words, "--server", broker.address) == code
        return "".join(capsys.readouterr())

    return run


def test_a_waiting_job_is_shown_with_the_parents_that_have_not_succeeded(broker, output_of):
    read = broker.task(name="read")(lambda: None)
    done = read.enqueue()
    late = [read.using(delay=3600).enqueue() for _ in range(12)]
    child = broker.task(name="join")(lambda: None).using(after=[done, *late]).enqueue()
    broker.work(timeout=0)

    row = output_of("task", "jobs", "--task=join").splitlines()[1]
    assert row.split()[3] == "waiting"
    assert "12 of its 13 parents" in row

    job, _, parents = output_of("task", "job", child.uuid).partition("parents: 1 of 13 succeeded\n")
    assert job.splitlines()[1].split()[1] == "waiting"
    _, *rows, rest = parents.splitlines()
    assert [row.split() for row in rows] == [[one.uuid, "read", "default", "delayed"] for one in late[:10]]
    assert rest == "... and 2 more"

    for_scripts = output_of("group", "job", "tasks", "default", child.uuid)
    assert for_scripts.splitlines()[1].split()[1] == "waiting"
    assert "PARENT" not in for_scripts


def test_every_interface_names_each_state_as_the_job_does(broker, output_of):
    divide = broker.task(name="divide", max_attempts=1)(lambda number: 1 // number)
    forget = broker.task(name="forget", keep_result=False)(lambda: 1)
    jobs = {"done": divide.enqueue(1), "failed": divide.enqueue(0), "without result": forget.enqueue()}
    jobs["first"] = divide.using(dedup_id="once").enqueue(1)
    jobs["duplicate"] = divide.using(dedup_id="once").enqueue(1)
    broker.work(timeout=0)
    jobs["expired"] = divide.using(expires=1).enqueue(1)
    jobs["cancelled"] = divide.enqueue(1)
    jobs["cancelled"].cancel()
    broker.move_time(2)
    broker.work(timeout=0)
    jobs["delayed"] = divide.using(delay=3600).enqueue(1)
    jobs["waiting"] = divide.using(after=jobs["delayed"]).enqueue(1)
    jobs["ready"] = divide.enqueue(1)

    queue = broker.queue("tasks", "tasks.queue.default")
    for name, job in jobs.items():
        state = "done" if name in {"without result", "first"} else name
        assert job.status().state == queue.job(job.uuid).state == state
        assert (job.uuid, state) in [(found.uuid, found.state) for found in broker.search_jobs(state=state)]
        assert {found.state for found in broker.search_jobs(state=state)} == {state}
        assert output_of("group", "job", "tasks", "default", job.uuid).splitlines()[1].split()[1] == state
        assert output_of("task", "jobs", f"--state={state}").splitlines()[1].split()[3] == state
        assert output_of("task", "job", job.uuid).splitlines()[1].split()[1] == state
        assert json.loads(output_of("task", "job", job.uuid, "--format=json"))["state"] == state

    assert (broker.cancel_jobs("divide", "waiting"), jobs["delayed"].status().state) == (1, "delayed")


def test_tasks_and_queues_have_one_word_for_a_failed_job(broker, output_of):
    job = broker.task(name="divide", max_attempts=1)(lambda number: 1 // number).enqueue(0)
    queue = broker.queue("tasks", "tasks.queue.default")
    broker.work(timeout=0)

    assert [found.state for found in broker.search_jobs(state="failed")] == ["failed"]
    assert output_of("task", "jobs", "--state=failed").splitlines()[1].split()[3] == "failed"
    assert '"failed"' in output_of("task", "wait", job.uuid, "--format=json", code=4).partition('"state"')[2][:11]
    assert [found.state for found in queue.list_jobs("failed")] == ["failed"]
    assert output_of("group", "jobs", "tasks", "default", "--state=failed").splitlines()[1].split()[1] == "failed"

    with pytest.raises(ValueError, match="failed, delayed, waiting"):
        queue.retry_all("dead")
    assert broker.retry_jobs("divide", "failed") == 1
    broker.work(timeout=0)
    assert queue.retry_all("failed") == 1
    broker.work(timeout=0)
    assert output_of("group", "cancel", "tasks", "default", "--all=failed", "--yes") == "1 job cancelled\n"


def test_a_wait_follows_a_merged_job_to_the_one_that_does_the_work(broker, output_of):
    index = broker.task(name="index", unique=True)(lambda: "indexed")
    first = index.using(delay=60).enqueue()
    merged = index.using(delay=120).enqueue()
    broker.work(timeout=0)
    assert f"job {first.id} has not ended" in output_of("task", "wait", merged.uuid, "--timeout=0", code=124)

    broker.move_time(61)
    broker.work(timeout=0)
    assert output_of("task", "wait", merged.uuid) == "indexed\n"
    assert f"a duplicate of job {first.uuid}" in output_of("group", "wait", "tasks", "default", merged.uuid)


def test_a_merged_job_stands_for_its_original_days_later(broker, output_of):
    index = broker.task(name="index", unique=True)(lambda: "indexed").using(delay=3 * 86_400)
    first, merged = index.enqueue(), index.enqueue()
    broker.work(timeout=0)
    broker.move_time(2 * 86_400)
    assert "delayed" in output_of("task", "job", merged.uuid).partition("merged into this job:")[2]
    assert f"merged into job {first.uuid}" in output_of("task", "cancel", merged.uuid, code=1)

    printed = output_of("task", "retry", merged.uuid)
    assert printed.startswith(f"1 job made ready\njob {merged.uuid} was merged into job {first.uuid}, which")
    broker.work(timeout=0)
    assert output_of("task", "wait", merged.uuid) == "indexed\n"


def test_a_wait_does_not_follow_a_deduplication_id_to_the_job_of_another_task(broker, output_of, monkeypatch):
    monkeypatch.setattr(SoleMember, "has_previous_protocol", True)  # whose ids match every task
    first = broker.task(name="pay")(lambda: "paid").using(dedup_id="event").enqueue()
    skipped = broker.task(name="index", unique=True)(lambda: "indexed").using(dedup_id="event").enqueue()
    broker.work(timeout=0)
    assert f"has no result: it was a duplicate of job {first.uuid}" in output_of("task", "wait", skipped.uuid, code=6)


@pytest.mark.parametrize(
    ("group", "topic", "warns"),
    [("tasks", "maps", True), ("tasks", "tasks.queue.maps", False), ("tasks", "plain", False), ("g", "maps", False)],
)
def test_a_limit_for_the_short_name_of_a_queue_is_completed_or_refused(broker, capsys, group, topic, warns):
    """It would silently limit nothing."""
    broker.create_topic("plain")
    remedy = "set it for tasks.queue.maps"
    code = command("group", "settings", group, f"--set=queue.rate.limit:{topic}=1", "--server", broker.address)
    stored = "tasks.queue.maps" if warns else topic
    assert (code, f"queue.rate.limit:{stored} " in capsys.readouterr().out) == (0, True)

    with pytest.raises(ValueError, match=remedy) if warns else nullcontext():
        broker.queue(group, topic).set_limits(max_in_progress=1)
