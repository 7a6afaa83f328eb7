"""Who may store and read the results of jobs, and cancel running ones, on a broker with access rules."""

from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.integration import users_stage
from tests.integration.users_stage import PASSWORD, QUEUE, Stage
from tests.support.waiting import until

import logmq
from logmq.broker.queue_topics import results_topic
from logmq.wire.acl import parse_rule

directory_with_root = users_stage.directory_with_root
stage = users_stage.stage

JOB = f"{QUEUE}/jobs/0-0"
RESULTS = results_topic("g", "t")


def taken_by_ada(stage: Stage) -> str:
    """The receipt of a new job."""
    stage.log.topic("t").send(b"a")
    return stage.call("POST", f"{QUEUE}/take", "ada").json()["jobs"][0]["receipt"]


def add_bob(stage: Stage, *rights: str) -> None:
    stage.admin.add_user("bob", PASSWORD)
    for right in rights:
        stage.admin.add_acl(parse_rule(f"allow User:bob {right}"))


def test_a_worker_that_may_only_read_stores_a_result_but_cannot_use_the_results_topic(stage: Stage) -> None:
    stage.log.topic("t").send(b"a")
    with logmq.Client(stage.broker.address, user="ada", password=PASSWORD) as log:
        log.topic("t").work(lambda job: job.set_result("secret"), "g", timeout=0)
        until(lambda: RESULTS in stage.log.topics() and stage.values(RESULTS) == [b'"secret"'])
        assert log.queue("g", "t").wait("0-0").result == "secret"
        assert RESULTS not in log.topics()
        with pytest.raises(logmq.NotAuthorized):
            list(log.topic(RESULTS).read())
    records = f"/topics/{RESULTS}/records"
    assert stage.call("GET", records, "ada").status_code == 403
    assert stage.call("POST", records, "ada", json={"records": [{"value": "1"}]}).status_code == 403


@pytest.mark.parametrize(
    ("rights", "status"),
    [
        (["describe group:g", "read topic:t"], 200),
        (["read group:g", "write topic:t"], 403),
        (["read group:other", "read topic:t"], 403),
    ],
    ids=["reader", "producer", "another group"],
)
def test_reading_a_result_needs_the_topic_and_the_group(stage: Stage, rights: list[str], status: int) -> None:
    add_bob(stage, *rights)
    stage.call("POST", f"{QUEUE}/done", "ada", json={"receipt": taken_by_ada(stage), "result": "secret"})
    answer = stage.call("GET", JOB, "bob")
    assert (answer.status_code, "secret" in answer.text) == (status, status == 200)


def test_a_user_who_may_read_results_cannot_change_a_running_job(stage: Stage) -> None:
    add_bob(stage, "describe group:g", "read topic:t")
    receipt = taken_by_ada(stage)
    bodies = {
        "done": {"receipt": receipt, "result": 1},
        "progress": {"receipt": receipt, "progress": 1},
        "bookmark": {"receipt": receipt, "bookmark": 1},
        "release": {"receipt": receipt, "delay_ms": 1000},
        "jobs/cancel": {"ids": ["0-0"], "running": True},
    }
    for verb, body in bodies.items():
        assert stage.call("POST", f"{QUEUE}/{verb}", "bob", json=body).status_code == 403
    assert stage.call("POST", f"{QUEUE}/progress", "ada", json=bodies["progress"]).status_code == 204


@pytest.mark.parametrize("lost", ["describe group:g", "read topic:t"])
def test_a_wait_returns_no_result_after_its_right_was_revoked(stage: Stage, lost: str) -> None:
    add_bob(stage, "describe group:g", "read topic:t")
    receipt = taken_by_ada(stage)
    stage.call("GET", JOB, "bob").raise_for_status()  # so that its password is known, and the wait begins at once
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(stage.call, "GET", f"{JOB}?timeout_ms=30000", "bob")
        for _ in range(5):  # time for the wait to begin; it is refused too if it begins later
            stage.call("GET", JOB)
        stage.admin.remove_acl(parse_rule(f"allow User:bob {lost}"))
        stage.call("POST", f"{QUEUE}/done", "ada", json={"receipt": receipt, "result": "secret"})
        assert waiting.result().status_code == 403


@pytest.mark.parametrize("lost", ["describe group:g", "read topic:t"])
def test_a_wait_in_python_returns_no_result_after_its_right_was_revoked(stage: Stage, lost: str) -> None:
    add_bob(stage, "describe group:g", "read topic:t")
    receipt = taken_by_ada(stage)
    with ThreadPoolExecutor() as pool, logmq.Client(stage.broker.address, user="bob", password=PASSWORD) as log:
        waiting = pool.submit(log.queue("g", "t").wait, "0-0", 30)
        until(lambda: stage.broker._thread().started.broker.queues.awaited_count == 1)
        stage.admin.remove_acl(parse_rule(f"allow User:bob {lost}"))
        stage.call("POST", f"{QUEUE}/done", "ada", json={"receipt": receipt, "result": "secret"})
        with pytest.raises(logmq.NotAuthorized):
            waiting.result()


@pytest.mark.parametrize(
    ("rights", "status", "sees_result"),
    [
        (["describe group:tasks", "read topic:tasks.queue.default", "read topic:tasks.queue.vault"], 200, True),
        (["describe group:tasks", "read topic:tasks.queue.default"], 200, False),
        (["describe group:tasks", "read topic:tasks.queue.vault"], 403, False),
        (["read topic:tasks.queue.default", "read topic:tasks.queue.vault"], 403, False),
    ],
    ids=["both queues", "the child's queue", "the parent's queue", "no group"],
)
def test_reading_the_result_of_a_parent_needs_its_topic_too(
    stage: Stage, rights: list[str], status: int, sees_result: bool
) -> None:
    add_bob(stage, *rights)
    parent = stage.log.task(name="unlock", queue="vault")(lambda: "secret").enqueue()
    stage.log.work(timeout=0)
    child = stage.log.remote_task("child").using(after=parent).enqueue()

    path = f"/groups/tasks/queues/tasks.queue.default/jobs/{child.id}/parents?results=true"
    answer = stage.call("GET", path, "bob")
    assert (answer.status_code, "secret" in answer.text, "unlock" in answer.text) == (status, sees_result, sees_result)
