"""Values that are nested about as deeply as the interpreter can follow, or deeper, fail alone and with a reason."""

from dataclasses import dataclass
from functools import partial

import httpx2
import pydantic
import pytest
from tests.unit.cli.logmq_command import logmq as command

import logmq

DEPTHS = [101, *range(800, 1000, 5), 1490, 9990, 100_000]
"""Where parsers give up depends on the version of Python, and on the stack of their caller."""


class Model(pydantic.BaseModel):
    child: "Model | None"


@dataclass
class Node:
    child: "Node | None"


def nested(kind, depth):
    value = None
    for _ in range(depth):
        value = kind(child=value)
    return value


def deep_json(depth):
    return b"[" * depth + b"]" * depth


@pytest.fixture
def mq(logmq_broker, name):
    with logmq.Client(logmq_broker.address, application=name) as client:
        yield client


@pytest.fixture
def http(logmq_broker):
    with httpx2.Client(base_url=f"http://{logmq_broker.address}", verify=False) as client:
        yield client


@pytest.mark.parametrize("kind", [Model, Node, dict])
def test_an_argument_is_refused(mq, kind):
    @mq.task
    def walk(tree: kind) -> None: ...

    with pytest.raises(TypeError, match="cannot store the argument tree"):
        walk.enqueue(nested(kind, 12_000))


def test_an_argument_that_is_too_deep_only_for_a_key_is_refused(mq):
    @mq.task(unique=True)
    def walk(tree: dict) -> None: ...

    with pytest.raises(TypeError, match=r"cannot make a key .* nested too deeply"):
        walk.enqueue(nested(dict, 1100))


@pytest.mark.parametrize("kind", [Node, dict])
def test_a_message_is_refused(mq, name, kind):
    topic, deep = mq.topic(name, kind), nested(kind, 100_000)
    for send in (
        topic.send,
        lambda value: topic.send_many([value]),
        partial(topic.schedule, "s", every=60),
    ):
        with pytest.raises(TypeError, match="nested too deeply"):
            send(deep)


@pytest.mark.parametrize("flags", [[], ["--history", "--key", "k"]], ids=["all", "history"])
def test_consume_prints_the_messages_as_they_are_stored(mq, name, logmq_broker, capsysbinary, flags):
    values = [b"[]", *map(deep_json, DEPTHS), b"[1]"]
    mq.topic(name).send_many(values, key="k")
    assert command("consume", name, "--decode", *flags, "--server", logmq_broker.address) == 0
    assert capsysbinary.readouterr().out.splitlines() == values


def test_http_returns_the_messages_as_text(mq, name, http):
    mq.topic(name).send_many(list(map(deep_json, [100, 500, *DEPTHS[1:]])))
    records = http.get(f"/topics/{name}/records?offset=earliest&values=json&decode=true").json()["records"]
    assert [one["decoded"]["value_encoding"] for one in records] == ["json"] + ["text"] * len(DEPTHS)
    assert [type(one["value"]) for one in records] == [list, list] + [str] * (len(DEPTHS) - 1)


@pytest.mark.parametrize(("call", "field"), [("done", "result"), ("progress", "progress"), ("bookmark", "bookmark")])
def test_the_broker_takes_no_report_that_a_reader_may_fail_on(mq, name, http, call, field):
    mq.topic(name).send(b"job")
    queue = f"/groups/{name}/queues/{name}"
    (job,) = http.post(f"{queue}/take?timeout_ms=30000").json()["jobs"]

    def report(depth):
        body = b'{"receipt": "%b", "%b": %b}' % (job["receipt"].encode(), field.encode(), deep_json(depth))
        return http.post(f"{queue}/{call}", content=body, headers={"Content-Type": "application/json"})

    assert "at most 500 levels" in report(501).json()["detail"]
    assert report(500).is_success
    assert getattr(mq.queue(name, name).job(job["id"]), field)


def test_a_task_with_such_a_result_fails(mq):
    @mq.task(max_attempts=1)
    def build() -> dict:
        return nested(dict, 501)

    job = build.enqueue()
    mq.work(timeout=0)
    with pytest.raises(logmq.TaskFailed, match="nested too deeply"):
        job.result(30)
