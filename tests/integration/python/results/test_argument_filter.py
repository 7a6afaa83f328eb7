"""Jobs are listed, retried and cancelled by the exact value of an argument."""

import json
import sys
from urllib.request import urlopen
from uuid import UUID

import pytest
from celery import Celery
from pydantic import SecretStr
from tests.integration.broker import run

import logmq


@pytest.fixture
def mq(logmq_own_broker):
    with logmq.Client(logmq_own_broker.address) as client:
        yield client


def found(mq, name, value, **options) -> list[str]:
    return sorted(job.arguments for job in mq.search_jobs(argument=(name, value), **options))


def test_only_equal_values_match_however_they_were_passed(mq):
    export = mq.task(name="export")(lambda user, pages=0: None)
    for args in [(37,), (370,), ("37",), (1, 37), (True,), ({"id": 37},)]:
        export.enqueue(*args)
    export.enqueue(user=37)

    for _ in ("ready", "done"):
        assert found(mq, "user", 37) == ["37", "user=37"]
        assert found(mq, "user", "37") == ['"37"']
        assert found(mq, "user", 1) == found(mq, 1, 37) == ["1, 37"]
        assert found(mq, "user.id", 37) == ['{"id":37}']
        mq.work(timeout=0, raise_errors=True)
    with pytest.raises(TypeError, match="argument must be a name"):
        mq.cancel_jobs("export", argument={"user": 37})


def test_changes_touch_only_the_matches(mq, logmq_own_broker):
    export = mq.task(name="export", max_attempts=1)(lambda user: 1 / 0)
    jobs = [export.enqueue(user) for user in (37, 137, 3)]
    assert mq.cancel_jobs(argument=("user", 3)) == 1
    mq.work(timeout=0)
    assert mq.retry_jobs(argument=("user", 37)) == 1
    assert [job.status().state for job in jobs] == ["ready", "failed", "cancelled"]

    command = [sys.executable, "-m", "logmq", "task", "jobs", "--server", logmq_own_broker.address, "--format=json"]
    assert [job["uuid"] for job in json.loads(run([*command, "--argument=user=37"])[1])] == [jobs[0].uuid]
    assert "such as user_id=37" in run([*command, "--argument=37"])[1]


def test_a_secret_never_matches(mq):
    @mq.task
    def connect(user: str, token: SecretStr) -> None: ...

    connect.enqueue("ada", SecretStr("hunter2"))
    assert found(mq, "user", "ada") == ['"ada", "**********"']
    for value in ("hunter2", "**********", SecretStr("hunter2")):
        assert found(mq, "token", value) == found(mq, 1, value) == []


def test_celery_and_events(mq, logmq_own_broker):
    with Celery(broker=f"logmq://{logmq_own_broker.address}", set_as_current=False) as app:
        app.send_task("export", [37], {"file": UUID(int=5)})
        app.send_task("export", [37], argsrepr="<hidden>")
    assert len(found(mq, 0, 37, group="celery")) == len(found(mq, "file", UUID(int=5), group="celery")) == 1

    mq.topic("orders", dict).send_many([{"user": 37}, {"user": 137}])
    mq.queue("billing", "orders").create()
    assert found(mq, "user", 37, group="billing") == ['{"user":37}']


def test_a_search_for_text_ignores_the_names_of_parameters(mq, logmq_own_broker):
    notify = mq.task(name="notify")(lambda channel, email: None)
    wanted = notify.enqueue("email", "ada")
    notify.enqueue("sms", "bob")
    mq.schedule("daily", notify.bind("sms", "eve"), every=86_400)
    topic = mq.topic("tasks.queue.default", dict)
    topic.run_schedule("daily")
    topic.send({"task": "of the application", "args": [1], "names": ["email"]})

    queue = mq.queue("tasks", topic)
    assert [job.id for job in queue.list_jobs("ready", search="email")] == [wanted.id, "0-3"]
    for text in (wanted.uuid, '"task":"notify","args":["email"'):
        assert [job.id for job in queue.list_jobs("ready", search=text)] == [wanted.id]
    with urlopen(f"http://{logmq_own_broker.address}/topics/{topic.name}/search?query=email") as events:
        assert events.read().count(b"event: match") == 2


def test_a_search_for_text_ignores_the_notes_in_headers(mq, logmq_own_broker):
    with Celery(broker=f"logmq://{logmq_own_broker.address}", set_as_current=False) as app:
        app.send_task("tan", ["hides"])
        app.send_task("tan", ["skins"])
    assert len(mq.queue("celery", "celery.queue.celery").list_jobs("ready", search="hides")) == 1

    mq.topic("t").send(b"", headers={"logmq-job-exclusive": "a", "logmq-job-line": "b"})
    queue = mq.queue("g", "t")
    queue.create()
    assert [len(queue.list_jobs("ready", search=text)) for text in ("exclusive", "line")] == [1, 0]
