"""Building HTTP requests from their definitions, and decoding the responses of older and newer brokers."""

from __future__ import annotations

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
from logmq.wire.http.groups import GroupAnswer, GroupLine
from logmq.wire.http.queues import LIST_JOBS, JobPage, JobsQuery
from logmq.wire.http.records import READ_KEY, KeyQuery, RecordsAnswer, bytes_of
from logmq.wire.http.topics import COPY_TOPIC, CREATE_TOPIC, DESCRIBE_TOPIC, NewCopy, NewTopic, TopicAnswer
from logmq.wire.jobs import JobState

MODULES = [import_module(f"{http.__name__}.{module.name}") for module in iter_modules(http.__path__)]
CALLS = {name: value for module in MODULES for name, value in vars(module).items() if isinstance(value, Call)}
ANSWERED = [name for name, call in CALLS.items() if call.answer and (call.method, call.path) in EXAMPLES]


def decoded(document, kind):
    return decode_answer(json.dumps(document).encode(), kind)


def test_every_call_has_a_route() -> None:
    assert len(CALLS) > 50
    assert [name for name, call in CALLS.items() if call not in [route.call for route in API_ROUTES]] == []


def test_paths_and_parameters_are_percent_encoded() -> None:
    request = LIST_JOBS(JobsQuery(JobState.DEAD, after="0-1&"), group="a/b ü", topic="orders")
    assert request.target == "/groups/a%2Fb%20%C3%BC/queues/orders/jobs?state=dead&after=0-1%26"
    assert READ_KEY(KeyQuery(base64=True), topic="t", key="?").target == "/topics/t/keys/%3F?base64=true"


def test_requests_omit_default_values() -> None:
    """An older broker rejects parameters and fields that it does not know."""
    assert READ_KEY(KeyQuery(), topic="t", key="k").target == "/topics/t/keys/k"
    assert json.loads(CREATE_TOPIC(NewTopic("t", settings={})).body) == {"name": "t"}
    assert json.loads(COPY_TOPIC(NewCopy("u", start=5), topic="t").body) == {"to": "u", "from": 5}


def test_wrong_inputs_are_rejected_before_sending() -> None:
    with pytest.raises(InvalidTopicName):
        DESCRIBE_TOPIC(topic="../users")
    with pytest.raises(TypeError, match="does not take a NewTopic"):
        DESCRIBE_TOPIC(NewTopic("t"), topic="t")


def test_fields_that_an_older_broker_lacks_are_filled_in() -> None:
    partition = {"partition": 0, "log_start_offset": 2, "high_watermark": 7, "size_bytes": 90}
    topic = decoded({"name": "t", "format": "batch", "partitions": [partition]}, TopicAnswer)
    assert (topic.compacted, topic.loss_epoch, topic.open_transactions) == (None, 0, [])
    (found,) = topic.partitions
    assert (found.last_stable_offset, found.log_end_offset, found.size_bytes) == (7, 7, 90)
    assert (found.record_count, found.record_count_exact) == (None, True)
    line = decoded({"group": "g", "state": "Empty", "member_count": 0, "lag": 5}, GroupLine)
    assert (line.type, line.lag, line.lag_records, line.jobs) == ("", 5, None, msgspec.UNSET)


@pytest.mark.parametrize("name", ANSWERED)
def test_any_field_of_a_response_may_be_missing_or_new(name: str) -> None:
    """The other fields keep their values."""
    call = CALLS[name]
    whole = {**EXAMPLES[call.method, call.path].answer, "added_later": {"a": 1}}
    expected = decoded(whole, call.answer)
    fields = msgspec.structs.fields(call.answer)
    for missing in fields if len(whole) > 2 else ():
        found = decoded({key: value for key, value in whole.items() if key != missing.encode_name}, call.answer)
        others = [field.name for field in fields if field is not missing]
        assert [getattr(found, one) for one in others] == [getattr(expected, one) for one in others]
    assert type(expected) is call.answer


def test_enumeration_values_of_a_newer_broker_are_kept() -> None:
    assert decoded({"group": "g", "type": "streams"}, GroupAnswer).type == "streams"
    assert decoded({"jobs": [{"id": "0-1", "state": "paused"}], "next": None}, JobPage).jobs[0].state == "paused"


def test_records_of_an_older_broker_keep_their_bytes() -> None:
    """Decoded values are not parsed and encoded again, which would change numbers."""
    record = b'{"offset":0,"key":{"base64":"/w=="},"value":{"base64":"/g=="},"decoded":{"key":null,"value":1.10}}'
    (found,) = decode_answer(b'{"records":[%b],"high_watermark":1,"next_offset":1}' % record, RecordsAnswer).records
    assert (bytes_of(found.key), bytes_of(found.value), bytes(found.decoded.value)) == (b"\xff", b"\xfe", b"1.10")


@pytest.mark.parametrize("data", [b"{}", b'{"ok": true}', b"[]", b'{"name": 5}', b'{"partitions": 3}', b"<html>"])
def test_other_documents_are_not_mistaken_for_responses(data: bytes) -> None:
    with pytest.raises(msgspec.DecodeError):
        decode_answer(data, TopicAnswer)
