"""Secret arguments reach their task, and no view of its job."""

import json
import subprocess
import sys
from dataclasses import dataclass
from datetime import date, datetime
from decimal import Decimal
from typing import Any
from uuid import uuid4

import celery
import httpx2
import msgspec
import pytest
from celery.contrib.migrate import republish
from celery.signals import before_task_publish
from celery.utils.saferepr import saferepr
from pydantic import BaseModel, Field, RootModel, SecretBytes, SecretStr, field_serializer, field_validator
from tests.integration import broker as processes
from tests.integration.broker import environment
from tests.unit.cli.logmq_command import logmq as command

import logmq
from logmq.celery.descriptions import HID_ARGUMENTS
from logmq.celery.messages import incoming
from logmq.records.records import BatchRecord
from logmq.results.namespace import _NAMESPACES
from logmq.wire.masking import MASK, masked

PASSWORD = "hunter2"
SECRET = SecretStr(PASSWORD)


class Login(BaseModel):
    user: str
    password: SecretStr = Field(alias="passWord", min_length=3)
    request: str = Field(default_factory=lambda: uuid4().hex)


class Account(BaseModel):
    logins: dict[str, list[Login]]


class Revealing(BaseModel):
    """How a secret had to be passed in earlier releases."""

    password: SecretStr

    @field_serializer("password", when_used="json")
    def reveal(self, password: SecretStr) -> str:
        return password.get_secret_value()


class Token(RootModel[SecretStr]):
    pass


@dataclass
class Plain:
    password: SecretStr


class Packed(msgspec.Struct, rename="upper"):
    password: SecretStr | None


class Picky(BaseModel):
    password: SecretStr

    @field_validator("password")
    @classmethod
    def refuse(cls, password: SecretStr) -> SecretStr:
        raise ValueError(f"{password.get_secret_value()} is too weak")


LOGIN = Login(user="ada", passWord=SECRET)


@pytest.fixture
def broker(logmq_own_broker):
    return logmq_own_broker


def task_of(broker, kind, name="log_in", **options):
    """A task with one parameter, and the list of what it has received."""
    received = []

    def log_in(value):
        received.append(value)

    log_in.__annotations__["value"] = kind
    return broker.task(name=name, **options)(log_in), received


def get(broker, path, **parameters):
    return httpx2.get(f"http://{broker.address}{path}", params=parameters, verify=False).raise_for_status()


def views_of(broker, capsys, group, topic, state):
    """All that the command line and HTTP show of the first job of a queue."""
    queue = f"/groups/{group}/queues/{topic}"
    views = [
        get(broker, f"{queue}/jobs", state=state, values="json", decode="true").text,
        get(broker, f"{queue}/jobs/0-0").text,
        get(broker, "/jobs", group=group).text,
    ]
    for words in (
        ["task", "jobs", "--group", group],
        ["group", "jobs", group, topic],
        ["group", "job", group, topic, "0-0"],
    ):
        for output in ([], ["--format=json"]):
            assert command(*words, *output, "--server", broker.address) == 0
            views.append("".join(capsys.readouterr()))
    return views


def found_by(broker, text, group, topic, state):
    """How many jobs the application's search and the queue's search find."""
    in_queue = get(broker, f"/groups/{group}/queues/{topic}/jobs", state=state, search=text)
    return [len(answer.json()["jobs"]) for answer in (get(broker, "/jobs", group=group, search=text), in_queue)]


def test_secrets_of_every_shape_arrive_and_are_masked(broker):
    cases = [
        (SecretStr, SECRET),
        (SecretBytes, SecretBytes(PASSWORD.encode())),
        (SecretStr | None, SECRET),
        (set[SecretStr], {SECRET, SecretStr(PASSWORD * 2)}),
        (tuple[int, SecretStr], (7, SECRET)),
        (Login, LOGIN),
        (Account, Account(logins={"a": [LOGIN, LOGIN]})),
        (Revealing, Revealing(password=SECRET)),
        (Token, Token(SECRET)),
        (Plain, Plain(SECRET)),
        (list[Packed], [Packed(None), Packed(SECRET)]),
    ]
    for number, (kind, value) in enumerate(cases):
        task, received = task_of(broker, kind, f"task{number}", strict=True)
        jobs = [task.enqueue(value), task.enqueue(value=value)]
        broker.work(timeout=0)

        assert received == [value, value]
        for job in jobs:
            shown = get(broker, f"/groups/tasks/jobs/{job.uuid}").text
            assert MASK in shown
            assert PASSWORD not in shown


def test_no_view_shows_the_secret_of_a_failed_job_and_no_search_finds_it(broker, capsys, caplog):
    @broker.task(name="log_in", max_attempts=1)
    def log_in(login: Login):
        raise ValueError(f"{login!r} of {logmq.current_job()!r} was refused")

    log_in.enqueue(LOGIN)
    broker.work(timeout=0)
    place = ("tasks", "tasks.queue.default", "failed")

    for view in [*views_of(broker, capsys, *place), caplog.text]:
        assert "log_in" in view
        assert PASSWORD not in view
    assert found_by(broker, PASSWORD, *place) == [0, 0]
    assert found_by(broker, "ada", *place) == [1, 1]


def test_a_program_reads_the_message_as_it_was_sent(broker):
    task, _ = task_of(broker, SecretStr)
    job = task.enqueue(SECRET)
    broker.work(timeout=0)
    waiting = task.using(delay=3600).enqueue(SECRET)
    queue = broker.queue("tasks", "tasks.queue.default")

    for info in [queue.job(waiting.id), *queue.list_jobs("delayed"), queue.wait(job.id)]:
        assert json.loads(info.message.value)["args"] == [PASSWORD]
        assert PASSWORD not in repr(info)
    assert broker.enqueued(task) == [{"value": SECRET}]


def test_a_plain_string_is_masked_if_its_parameter_is_a_secret(broker):
    task, received = task_of(broker, SecretStr, strict=False)
    job = task.enqueue(PASSWORD)
    broker.work(timeout=0)

    assert received == [SECRET]
    assert PASSWORD not in get(broker, f"/groups/tasks/jobs/{job.uuid}").text


TOPIC = "tasks.queue.default"


@pytest.mark.parametrize(
    "arguments", [["--args", f'["ada", "{PASSWORD}"]'], ["--kwargs", f'{{"token": "{PASSWORD}"}}']]
)
def test_the_tools_mask_the_parameters_that_a_worker_has_announced(broker, capsys, arguments):
    """The worker has gone by the time of the call."""

    @broker.task(name="connect")
    def connect(user: str = "ada", token: SecretStr | None = None) -> None:
        assert token == SECRET

    broker.work(timeout=0)
    assert command("task", "enqueue", "connect", *arguments, "--server", broker.address) == 0
    for view in views_of(broker, capsys, "tasks", TOPIC, "ready"):
        assert PASSWORD[:3] not in view
    assert found_by(broker, PASSWORD, "tasks", TOPIC, "ready") == [0, 0]
    assert broker.search_jobs(argument=("token", PASSWORD)) == broker.search_jobs(argument=("1", PASSWORD)) == []

    broker.work(timeout=0, raise_errors=True)
    [job] = broker.search_jobs()
    assert (job.state, job.arguments) in {("done", f'"ada", "{MASK}"'), ("done", f'token="{MASK}"')}


def test_an_announced_parameter_is_masked_whole_unless_the_caller_has_known_it(broker):
    task, _ = task_of(broker, Login)
    remote = broker.remote_task("log_in")
    task.enqueue(value=LOGIN)
    call = remote.bind({"user": "ada", "passWord": PASSWORD})
    broker.enqueue_many([call])
    broker.schedule("nightly", call, every=3600)
    broker.work(timeout=0)

    shown = sorted(job.arguments for job in broker.search_jobs())
    assert shown[0] == f'"{MASK}"' and "ada" in shown[1] and PASSWORD not in shown[1]
    schedules = get(broker, "/schedules", messages="true").text
    assert MASK in schedules and PASSWORD not in schedules


def test_variable_parameters_are_announced_too(broker):
    @broker.task(name="rotate")
    def rotate(*old: SecretStr, **new: SecretStr) -> None: ...

    broker.remote_task("rotate").enqueue(PASSWORD, api=PASSWORD)
    broker.work(timeout=0)
    assert [job.arguments for job in broker.search_jobs()] == [f'"{MASK}", api="{MASK}"']


def test_the_notes_in_a_call_match_no_search(broker):
    task, _ = task_of(broker, list[int])
    task.enqueue([7])
    broker.remote_task("log_in").enqueue([7])
    for text in ("strict", "names", "remote"):
        assert found_by(broker, text, "tasks", "tasks.queue.default", "ready") == [0, 0]


def test_a_remote_task_can_be_given_a_secret(broker):
    _, received = task_of(broker, Login)
    job = broker.remote_task("log_in").enqueue({"user": "ada", "passWord": SECRET})
    broker.work(timeout=0)

    assert [login.password for login in received] == [SECRET]
    assert PASSWORD not in get(broker, f"/groups/tasks/jobs/{job.uuid}").text


def test_a_default_secret_is_not_stored_and_a_returned_one_is_refused(broker):
    class Settings(BaseModel):
        token: SecretStr = Field(default_factory=lambda: SECRET)

    @broker.task(name="echo")
    def echo(settings: Settings) -> SecretStr:
        return settings.token

    job = echo.enqueue(Settings())
    broker.work(timeout=0)

    assert PASSWORD.encode() not in broker.queue("tasks", "tasks.queue.default").job(job.id).message.value
    assert "cannot store the return value" in job.status().error


@pytest.mark.parametrize("rule", [True, lambda call: call.arguments])
def test_jobs_are_unique_by_their_secrets_and_their_keys_are_masked(broker, rule):
    task, received = task_of(broker, Plain, unique=rule)
    values = [Plain(SecretStr(text)) for text in ("one", "two", "one")]
    first, *_ = [task.using(delay=60).enqueue(value) for value in values]
    shown = get(broker, f"/groups/tasks/queues/tasks.queue.default/jobs/{first.id}").json()
    broker.move_time(61)
    broker.work(timeout=0)

    assert sorted(one.password.get_secret_value() for one in received) == ["one", "two"]
    assert {"name": "logmq-job-unique", "value": MASK} in shown["record"]["headers"]


@pytest.mark.parametrize("sent", [SECRET, PASSWORD])
@pytest.mark.parametrize("kind", [Picky, list[Picky], Picky | None])
def test_errors_about_wrong_arguments_quote_no_secret(broker, kind, sent, caplog):
    task, _ = task_of(broker, kind)
    as_list = (lambda value: [value]) if kind == list[Picky] else (lambda value: value)
    with pytest.raises(TypeError, match="password: value_error") as refusal:
        task.enqueue(as_list(Picky.model_construct(password=SECRET)))
    assert refusal.value.__cause__ is None

    job = broker.remote_task("log_in").enqueue(as_list({"password": sent}))
    broker.work(timeout=0)
    shown = get(broker, f"/groups/tasks/jobs/{job.uuid}").text
    assert "password: value_error" in shown
    assert PASSWORD not in f"{refusal.value} {shown} {caplog.text}"


def test_secret_bytes_that_json_cannot_hold_are_refused(broker):
    task, _ = task_of(broker, SecretBytes)
    with pytest.raises(TypeError, match="encode them as base64"):
        task.enqueue(SecretBytes(b"\xff"))


@pytest.mark.parametrize(
    "value",
    [
        b'{"task": "t", "secrets": ["a", "b"]}',
        b'{"task": "t", "secrets": [["a", "b"], []]}',
        b'{"secrets": [["args", 0]], "args": [1]}',
        b'"secrets"',
    ],
)
def test_other_json_with_a_field_of_that_name_is_left_alone(value):
    message = BatchRecord(0, 0, None, value)
    assert masked(message, {}) is message


def test_paths_that_lead_nowhere_are_skipped():
    call = {"task": "t", "args": ["a", "b"], "secrets": [["args", 5], ["args", 0, 0], ["kwargs", "x"], ["args", 1]]}
    assert json.loads(masked(BatchRecord(0, 0, None, json.dumps(call).encode()), {}).value)["args"] == ["a", MASK]


SENTRY_PROGRAM = """
import sys; sys.modules["eventlet"] = None  # sentry-sdk 2 would import it, which warns
import json, os, logmq, pydantic, sentry_sdk

class Printer(sentry_sdk.transport.Transport):
    def capture_envelope(self, envelope):
        print(json.dumps(envelope.get_event(), default=str))

sentry_sdk.init("http://key@127.0.0.1/1", transport=Printer, auto_enabling_integrations=False)
mq = logmq.Client()

@mq.task(name="log_in", max_attempts=1)
def log_in(word: pydantic.SecretStr):
    job = logmq.current_job()
    raise KeyError

log_in.enqueue(pydantic.SecretStr(os.environ["WORD"]))
mq.work(timeout=0)
"""


@pytest.mark.slow
def test_the_local_variables_that_sentry_gets_have_no_secret(broker):
    variables = environment({"LOGMQ_SERVER": broker.address, "WORD": PASSWORD})
    run = subprocess.run(
        [sys.executable, "-c", SENTRY_PROGRAM], env=variables, capture_output=True, text=True, timeout=60, check=True
    )
    assert "SecretStr(" in run.stdout
    assert PASSWORD not in run.stdout + run.stderr


def test_the_line_of_a_job_with_secrets_is_masked_like_its_key(broker):
    task, _ = task_of(broker, Login, "log_in", exclusive=True)
    job = task.enqueue(LOGIN)
    headers = get(broker, f"/groups/tasks/jobs/{job.uuid}").json()["record"]["headers"]
    assert {"name": "logmq-job-line", "value": MASK} in headers


# -- Celery ------------------------------------------------------------------------------------------------------------

CELERY_QUEUE = ("shop", "shop.queue.celery", "ready")


@pytest.fixture
def app(broker):
    with celery.Celery(broker=f"logmq://{broker.address}/shop", set_as_current=False) as app:
        yield app
    while _NAMESPACES:
        for client in _NAMESPACES.popitem()[1]._clients.values():
            client.close()


def test_what_celerys_description_hides_is_in_no_view(broker, app, capsys):
    app.send_task("log_in", ["ada", PASSWORD], argsrepr="('ada', '***')")

    for view in views_of(broker, capsys, *CELERY_QUEUE):
        assert PASSWORD not in view
    assert found_by(broker, PASSWORD, *CELERY_QUEUE) == [0, 0]
    assert found_by(broker, "ada", *CELERY_QUEUE) == [1, 1]
    assert PASSWORD.encode() in broker.queue(*CELERY_QUEUE[:2]).job("0-0").message.value


@pytest.mark.parametrize("encoding", [{"serializer": "pickle"}, {"compression": "zlib"}], ids=["pickle", "zlib"])
def test_a_body_that_is_not_json_is_masked_unless_a_program_asks_for_it(broker, app, encoding):
    app.send_task("log_in", ["ada", PASSWORD], argsrepr="('ada', '***')", **encoding)
    (job,) = celery_jobs(broker)
    assert job["masked"]
    assert job["record"]["value"] == json.dumps(MASK)
    assert found_by(broker, PASSWORD, *CELERY_QUEUE) == [0, 0]

    command = ["task", "job", job["uuid"], "--group", "shop", "--server", broker.address]
    shown = processes.logmq(*command)[1]
    assert "'ada', '***'" in shown
    assert PASSWORD not in shown
    assert MASK in processes.logmq(*command, "--format", "json")[1]

    (stored,) = broker.topic(CELERY_QUEUE[1]).read()
    assert broker.queue(*CELERY_QUEUE[:2]).job(job["id"]).message.value == stored.value


def celery_jobs(broker):
    broker.queue(*CELERY_QUEUE[:2]).create()
    return get(broker, "/groups/shop/queues/shop.queue.celery/jobs", state="ready").json()["jobs"]


def which_are_masked(broker):
    return [job.get("masked", False) for job in celery_jobs(broker)]


@pytest.mark.parametrize("is_producer_older", [False, True])
def test_only_celery_calls_that_hide_something_are_masked(broker, app, monkeypatch, is_producer_older):
    if is_producer_older:
        monkeypatch.setattr("logmq.celery.channel.with_secrets_hidden", dict)
    long = "x" * 2000
    ordinary: list[dict[str, Any]] = [
        {},
        {"args": [7], "argsrepr": "order 7"},
        {"args": [1, -2.5, 1e30, None, True, "", 'it\'s "é"\n\\', b"bytes"], "kwargs": {"a": {"b": [1, (2, 3)], 7: 8}}},
        {"args": [uuid4(), datetime.now().astimezone(), Decimal("1.5")]},
        {"args": [[[[[["deep"]]]]]], "kwargs": {"a": {"b": {"c": {"d": {"e": "deep"}}}}}},
        {"args": [long, "more"], "kwargs": {"a": "it's, " * 500, "b": 1}},
        {"args": [list(range(1000))], "kwargs": {f"key{number}": [number] for number in range(500)}},
    ]
    hiding: list[dict[str, Any]] = [
        {"args": [PASSWORD], "argsrepr": "<hidden>"},
        {"args": [PASSWORD], "argsrepr": "(...)"},
        {"args": [PASSWORD], "argsrepr": "('hun...',)"},
        {"args": [1234], "argsrepr": ""},
        {"kwargs": {"password": PASSWORD}, "kwargsrepr": "{'password': '***'}"},
        {"args": [[[[[PASSWORD]]]]], "argsrepr": "([[[['***']]]],)"},
        {"args": [PASSWORD, long], "argsrepr": f"('***', '{long[:1020]}...')"},
        {"args": [PASSWORD], "argsrepr": "<hidden>", "serializer": "pickle"},
        {"link": app.signature("next", [PASSWORD], argsrepr="<hidden>")},
    ]
    for options in ordinary + hiding:
        app.send_task("log_in", **options)

    assert which_are_masked(broker) == [False] * len(ordinary) + [True] * len(hiding)


UUIDS = [uuid4() for _ in range(30)]
ROWS = [{"day": date(2030, 1, 2), "name": f"row{number}"} for number in range(50)]


def test_long_arguments_without_a_secret_are_shown_and_found(broker, app, capsys):
    app.send_task("report", [UUIDS, "last"], {"rows": ROWS})
    assert not any(MASK in view for view in views_of(broker, capsys, *CELERY_QUEUE))
    assert found_by(broker, "row49", *CELERY_QUEUE) == [1, 1]
    assert len(broker.search_jobs(str(UUIDS[-1]), group="shop")) == 1

    for options in ({"serializer": "pickle"}, {"compression": "zlib"}, {"link": app.signature("next", [ROWS])}):
        app.send_task("report", [UUIDS, "last"], **options)
    for length in range(60):  # Celery cuts the description off in each part of a row
        app.send_task("report", ["x" * length, ROWS])
    assert not any(which_are_masked(broker))


def test_every_way_of_hiding_an_argument_is_noticed(broker, app):
    def add_token(body, **_):
        body[1]["token"] = PASSWORD

    def hide(headers, **_):
        headers["argsrepr"] = saferepr([UUIDS, "***"], 1024)

    def scrub(headers, **_):
        headers["argsrepr"] = headers["argsrepr"].replace(PASSWORD, "***")

    def add_beyond_the_cut(body, **_):
        body[0][0].append(PASSWORD)

    later = app.signature("next", [PASSWORD], argsrepr="***")
    app.send_task("log_in", [uuid4()], argsrepr="***")
    app.send_task("log_in", [PASSWORD], headers={"argsrepr": "***", "hides_arguments": False})
    app.send_task("log_in", [UUIDS, PASSWORD], argsrepr=saferepr([UUIDS, "***"], 1024))
    app.send_task("log_in", [SECRET], serializer="pickle")
    app.send_task("report", [UUIDS], link=later, serializer="pickle")
    app.send_task("report", [UUIDS], link_error=later, compression="zlib")
    app.send_task("report", [UUIDS], chord=later)
    (app.signature("report", [UUIDS]) | later).delay()
    app.send_task("celery.chord_unlock", ["group", later])
    receivers = {add_token: [], hide: [UUIDS, PASSWORD], scrub: [UUIDS, PASSWORD], add_beyond_the_cut: [[*UUIDS]]}
    for receiver, args in receivers.items():
        before_task_publish.connect(receiver)
        try:
            app.send_task("log_in", args)
        finally:
            before_task_publish.disconnect(receiver)
    app.amqp.argsrepr_maxsize = 5
    app.send_task("log_in", ["ada lovelace", PASSWORD])

    assert which_are_masked(broker) == [True] * 14
    assert PASSWORD not in json.dumps(celery_jobs(broker))
    assert found_by(broker, PASSWORD, *CELERY_QUEUE) == [0, 0]


def test_a_copy_of_a_message_does_not_inherit_that_it_has_no_secret(broker, app):
    def last_message():
        *_, record = broker.topic(CELERY_QUEUE[1]).read()
        return incoming(record.value, record.headers, redelivered=False)

    app.send_task("log_in", ["ada"])
    message = last_message()
    message.body = message.body.replace(b"ada", PASSWORD.encode())
    with app.producer_or_acquire() as producer:
        republish(producer, message)
    assert which_are_masked(broker) == [False, True]
    assert HID_ARGUMENTS not in last_message().properties


@pytest.mark.parametrize("place", ["chain", "chord", "link"])
def test_a_lazy_group_is_sent_whole_although_there_is_a_receiver(broker, app, place):
    def receiver(**_):
        pass

    first = app.signature("first")
    lazy = celery.group((app.signature("step", [f"part-{number}"]) for number in range(2)), app=app)
    before_task_publish.connect(receiver)
    try:
        if place == "chain":
            (first | lazy).delay()
        else:
            app.send_task("first", **{place: lazy})
    finally:
        before_task_publish.disconnect(receiver)

    [record] = broker.topic(CELERY_QUEUE[1]).read()
    assert b"part-0" in record.value and b"part-1" in record.value
