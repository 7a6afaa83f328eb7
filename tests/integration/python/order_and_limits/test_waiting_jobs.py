"""Jobs that wait for a key or a parent have their own count and list, and a queue lists its busiest keys."""

import json
import sys

import click
import httpx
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
    with httpx.Client(base_url=f"http://{broker.address}", verify=False) as client:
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


def pages(get, **query):
    """The ids of the delayed jobs, read two at a time."""
    ids, after = [], ""
    while after is not None:
        page = get(f"{QUEUE}/jobs", state="delayed", limit=2, after=after, **query).json()
        ids += [job["id"] for job in page["jobs"]]
        after = page["next"]
    return ids


def test_the_list_of_delayed_jobs_can_be_split(get):
    assert pages(get, waiting="true") == ["0-1", "0-2", "0-3", "0-5", "0-8"]
    assert pages(get, waiting="false") == ["0-6", "0-7"]
    assert pages(get, waiting="true", search="bolt") == ["0-5"]
    assert len(pages(get)) == 7
    assert [job["id"] for job in get(f"{QUEUE}/jobs", state="delayed", waiting="false", limit=1).json()["jobs"]] == [
        "0-6"
    ]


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


def test_tables_count_waiting_jobs_apart_only_for_a_person(run):
    assert run("group", "describe", "tasks", on_terminal=True)[3][:4] == ["tasks.queue.default", "2", "2", "5"]
    assert run("group", "describe", "tasks")[3][:4] == ["tasks.queue.default", "2", "7", "0"]
    assert run("group", "list", on_terminal=True)[1] == ["tasks", "2", "2", "5", "0", "0", "0", "0"]
    assert run("group", "list")[1] == ["tasks", "2", "7", "0", "0", "0", "0"]


def test_jobs_are_listed_as_waiting_for_a_person_and_as_delayed_for_a_script(run):
    def states(*options, **where):
        return [row[1] for row in run("group", "jobs", "tasks", "default", *options, **where)[1:]]

    assert states(on_terminal=True) == ["ready"] * 2 + ["delayed"] * 2 + ["waiting"] * 5
    assert states("--state=delayed", on_terminal=True) == ["delayed"] * 2
    assert states("--state=delayed") == ["delayed"] * 7
    assert states("--state=waiting") == ["delayed"] * 5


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
    assert first[1:4] == ["pushes", "7", "7"]


def test_keys_need_the_right_to_read_the_topic(stage):  # noqa: F811
    with logmq.Client(stage.broker.address, user="root", password=PASSWORD) as mq:
        fill(mq)
    stage.allow("describe group:tasks", "describe topic:tasks.queue.default")
    assert stage.call("GET", QUEUE, "ada").json()["waiting"] == 5
    assert stage.call("GET", f"{QUEUE}/keys", "ada").status_code == 403

    stage.allow("read topic:tasks.queue.default")
    assert len(stage.call("GET", f"{QUEUE}/keys", "ada").json()["keys"]) == 2
