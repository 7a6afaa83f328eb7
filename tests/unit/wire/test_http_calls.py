"""Building HTTP requests from their definitions, and decoding the responses of older and newer brokers."""

import json
from importlib import import_module
from pkgutil import iter_modules

import msgspec
import pytest

from logmq.errors import InvalidTopicName
from logmq.protocols.http.description.examples import EXAMPLES
from logmq.protocols.http.routes import API_ROUTES
from logmq.wire import http
from logmq.wire.http.call import Call
from logmq.wire.http.decoding import decode_answer
from logmq.wire.http.groups import GroupAnswer
from logmq.wire.http.queues import LIST_JOBS, JobPage, JobsQuery
from logmq.wire.http.records import READ_KEY, KeyQuery
from logmq.wire.http.topics import COPY_TOPIC, CREATE_TOPIC, DESCRIBE_TOPIC, NewCopy, NewTopic, TopicAnswer

MODULES = [import_module(f"{http.__name__}.{module.name}") for module in iter_modules(http.__path__)]
CALLS = {name: value for module in MODULES for name, value in vars(module).items() if isinstance(value, Call)}
ANSWERED = [name for name, call in CALLS.items() if call.answer and (call.method, call.path) in EXAMPLES]


def decoded(document, kind):
    return decode_answer(json.dumps(document).encode(), kind)


def test_every_call_has_a_route() -> None:
    assert len(CALLS) > 50
    assert [name for name, call in CALLS.items() if call not in [route.call for route in API_ROUTES]] == []


def test_paths_and_parameters_are_percent_encoded() -> None:
    request = LIST_JOBS(JobsQuery("failed", after="0-1&"), group="a/b ü", topic="orders")
    assert request.target == "/groups/a%2Fb%20%C3%BC/queues/orders/jobs?state=failed&after=0-1%26"
    assert READ_KEY(KeyQuery(base64=True), topic="t", key="?").target == "/topics/t/keys/%3F?base64=true"


def test_requests_omit_default_values() -> None:
    assert READ_KEY(KeyQuery(), topic="t", key="k").target == "/topics/t/keys/k"
    assert json.loads(CREATE_TOPIC(NewTopic("t", settings={})).body) == {"name": "t"}
    assert json.loads(COPY_TOPIC(NewCopy("u", start=5), topic="t").body) == {"to": "u", "from": 5}


def test_wrong_inputs_are_rejected_before_sending() -> None:
    with pytest.raises(InvalidTopicName):
        DESCRIBE_TOPIC(topic="../users")
    with pytest.raises(TypeError, match="does not take a NewTopic"):
        DESCRIBE_TOPIC(NewTopic("t"), topic="t")


@pytest.mark.parametrize("name", ANSWERED)
def test_a_response_may_have_new_fields(name: str) -> None:
    call = CALLS[name]
    example = EXAMPLES[call.method, call.path].answer
    found = decoded({**example, "added_later": {"a": 1}}, call.answer)
    assert found == decoded(example, call.answer)
    assert type(found) is call.answer


def test_enumeration_values_of_a_newer_broker_are_kept() -> None:
    group = EXAMPLES["GET", "/groups/{group}"].answer
    assert decoded({**group, "type": "streams"}, GroupAnswer).type == "streams"

    page = EXAMPLES["GET", "/groups/{group}/queues/{topic}/jobs"].answer
    assert decoded({**page, "jobs": [{**page["jobs"][0], "state": "paused"}]}, JobPage).jobs[0].state == "paused"


@pytest.mark.parametrize(
    "data", [b"{}", b'{"ok": true}', b"[]", b'{"name": 5}', b'{"name": "t"}', b'{"partitions": 3}', b"<html>"]
)
def test_other_documents_are_not_mistaken_for_responses(data: bytes) -> None:
    with pytest.raises(msgspec.DecodeError):
        decode_answer(data, TopicAnswer)
