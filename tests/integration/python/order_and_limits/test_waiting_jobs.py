"""Jobs that wait for a key or a parent have their own count and list, and a queue lists its busiest keys."""

import json
import sys

import click
import httpx2
import pytest
from pydantic import SecretStr
from tests.integration.users_stage import PASSWORD, directory_with_root, stage  # noqa: F401 - fixtures
from tests.support.exposition import Exposition
from tests.unit.cli.logmq_command import logmq as command

import logmq

QUEUE = "/groups/tasks/queues/tasks.queue.default"
SECRET = "hunter2-hunter2"


def export(tenant: str, number: int, token: SecretStr) -> None:
    pass


def fill(mq) -> None:
    """0-0 and 0-4 hold their keys, 0-1 to 0-3 and 0-5 wait for them, 0-6 and 0-7 are delayed, and 0-8 is a child."""
    task = mq.task(name="export", exclusive=lambda call: call.arguments["tenant"])(export)
    jobs = [
        task.enqueue(tenant, number, SecretStr(SECRET)) for number, tenant in enumerate(["acme"] * 4 + ["bolt"] * 2)
    ]
    task.using(delay=3600).enqueue("acme", 6, SecretStr(SECRET))
    plain = mq.task(name="plain")(lambda: None)
    plain.using(delay=3600).enqueue()
    plain.using(after=jobs[0]).enqueue()


@pytest.fixture
def broker(logmq_own_broker):
    fill(logmq_own_broker)
    return logmq_own_broker


@pytest.fixture
def get(broker):
    with httpx2.Client(base_url=f"http://{broker.address}", verify=False) as client:
        yield lambda path, **query: client.get(path, params=query).raise_for_status()


@pytest.fixture
def run(broker, capsys, monkeypatch):
    """Runs a command, and returns the words of each line of its standard output."""

    def run(*words, on_terminal=False):
        monkeypatch.setenv("COLUMNS", "200")
        monkeypatch.setattr(sys.stdout, "isatty", lambda: on_terminal)
        assert command(*words, "--server", broker.address) == 0
        return [line.split() for line in click.unstyle(capsys.readouterr().out).splitlines()]

    return run


def pages(get, state, **query):
    """The ids of the jobs in a state, read two at a time."""
    ids, after = [], ""
    while after is not None:
        page = get(f"{QUEUE}/jobs", state=state, limit=2, after=after, **query).json()
        ids += [job["id"] for job in page["jobs"]]
        after = page["next"]
    return ids


def test_waiting_and_delayed_jobs_are_listed_apart(get):
    assert pages(get, "waiting") == ["0-1", "0-2", "0-3", "0-5", "0-8"]
    assert pages(get, "delayed") == ["0-6", "0-7"]
    assert pages(get, "waiting", search="bolt") == ["0-5"]


def test_waiting_and_delayed_jobs_are_counted_apart(broker, get):
    expected = {"ready": 2, "delayed": 2, "waiting": 5, "running": 0, "failed": 0}
    info = broker.queue("tasks", "tasks.queue.default").info()
    assert {state: getattr(info, state) for state in expected} == expected
    assert get(QUEUE).json().items() >= expected.items()
    assert get("/groups").json()["groups"][0]["jobs"].items() >= expected.items()
    assert broker.lag("tasks", "tasks.queue.default") == 9

    (family,) = [one for one in Exposition(get("/metrics").text).families if one.name == "logmq_queue_jobs"]
    assert {sample.labels["state"]: sample.value for sample in family.samples} == expected


@pytest.mark.parametrize(
    ("states", "count", "left"),
    [
        ((), 9, (0, 0, 0)),
        (("delayed",), 2, (2, 0, 5)),
        (("waiting",), 5, (2, 2, 0)),
        (("ready", "waiting"), 7, (0, 2, 0)),
        (("delayed", "waiting"), 7, (2, 0, 0)),
    ],
)
def test_cancel_all_drops_only_the_jobs_in_the_named_states(broker, states, count, left):
    queue = broker.queue("tasks", "tasks.queue.default")
    assert queue.cancel_all(*states) == count
    info = queue.info()
    assert (info.ready, info.delayed, info.waiting) == left


def test_cancelling_the_ready_and_delayed_jobs_lets_the_waiting_ones_have_their_keys(broker):
    queue = broker.queue("tasks", "tasks.queue.default")
    assert queue.cancel_all("ready", "delayed") == 4
    assert [job.id for job in queue.list_jobs("ready")] == ["0-1", "0-5"]


def test_retry_all_changes_only_the_jobs_in_the_named_states(broker):
    queue = broker.queue("tasks", "tasks.queue.default")
    assert (queue.retry_all("waiting"), queue.info().delayed) == (5, 2)
    assert (queue.retry_all("delayed"), queue.info().delayed) == (2, 0)


def test_keys_are_listed_by_their_backlogs_as_hashes_and_without_secrets(get):
    answer = get(f"{QUEUE}/keys")
    keys = answer.json()["keys"]
    assert [(key["backlog"], key["holder_count"], key["first_job"], key["task"]) for key in keys] == [
        (3, 1, "0-1", "export"),
        (1, 1, "0-5", "export"),
    ]
    assert "acme" in keys[0]["arguments"] and SECRET not in answer.text
    assert len({int(key["hash"], 16) for key in keys}) == 2
    assert keys[0]["oldest_due_ms"] == get(QUEUE).json()["oldest_key_wait_ms"]
    assert get(f"{QUEUE}/keys", limit=1).json()["keys"] == keys[:1]


def test_the_metric_has_the_age_of_the_oldest_job_that_waits_for_its_key(broker, get):
    def age_s():
        (family,) = [one for one in Exposition(get("/metrics").text).families if "oldest_key_wait" in one.name]
        return family.samples[0].value

    get(QUEUE)
    broker.move_time(600)
    assert 600 <= age_s() < 900
    broker.work(timeout=0)
    assert age_s() == 0


@pytest.mark.parametrize("on_terminal", [True, False])
def test_a_person_and_a_script_read_the_same_states(run, on_terminal):
    def states(*options):
        return [row[1] for row in run("group", "jobs", "tasks", "default", *options, on_terminal=on_terminal)[1:]]

    assert run("group", "describe", "tasks", on_terminal=on_terminal)[3][:4] == ["tasks.queue.default", "2", "2", "5"]
    assert run("group", "list", on_terminal=on_terminal) == [
        ["GROUP", "READY", "DELAYED", "WAITING", "RUNNING", "FAILED", "WORKERS", "PROBLEMS"],
        ["tasks", "2", "2", "5", "0", "0", "0", "0"],
    ]
    assert states() == ["ready"] * 2 + ["delayed"] * 2 + ["waiting"] * 5
    assert states("--state=delayed") == ["delayed"] * 2
    assert states("--state=waiting") == ["waiting"] * 5


@pytest.mark.parametrize("words", [("task", "keys"), ("group", "keys", "tasks", "default")])
def test_the_shell_lists_the_busiest_keys(run, words):
    _, first, second = run(*words)
    assert (first[1:4], second[1:4]) == (["default", "3", "1"], ["default", "1", "1"])
    assert "acme" in "".join(first) and SECRET not in "".join(first)

    (key,) = json.loads("".join(map(" ".join, run(*words, "--limit=1", "--format=json"))))
    assert (key["queue"], key["backlog"], key["hash"]) == ("default", 3, first[0])


def test_the_shell_lists_a_key_whose_jobs_wait_only_for_its_rate(broker, run):
    task = broker.task(name="push", queue="pushes", exclusive="acme", max_per_key=10, rate_per_key=0.001)(lambda: None)
    for _ in range(8):
        task.enqueue()
    broker.work(queues=["pushes"], timeout=0)
    _, first, *_ = run("task", "keys")
    assert first[1:4] == ["pushes", "7", "0"]
    assert "the rate (0.001/s)" in " ".join(first)


def test_keys_need_the_right_to_read_the_topic(stage):  # noqa: F811
    with logmq.Client(stage.broker.address, user="root", password=PASSWORD) as mq:
        fill(mq)
    stage.allow("describe group:tasks", "describe topic:tasks.queue.default")
    assert stage.call("GET", QUEUE, "ada").json()["waiting"] == 5
    assert stage.call("GET", f"{QUEUE}/keys", "ada").status_code == 403

    stage.allow("read topic:tasks.queue.default")
    assert len(stage.call("GET", f"{QUEUE}/keys", "ada").json()["keys"]) == 2
