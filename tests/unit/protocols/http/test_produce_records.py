"""POST /topics/{topic}/records: each form of body, where records go, and what is refused."""

import asyncio
import json
from typing import Any

import pytest
from tests.support.moved_time import skipping
from tests.support.waiting import eventually, turns
from tests.unit.protocols.http.http_session import Client, HttpStage, http_stage, running

from logmq.model import Format, TopicPartition
from logmq.protocols import ingest
from logmq.protocols.http.app import make_app
from logmq.protocols.http.handlers import records
from logmq.protocols.http.records import producing
from logmq.protocols.http.requests import bodies

LINES = {"content-type": "application/x-ndjson"}


def values(answer: dict[str, Any]) -> list[Any]:
    return [record["value"] for record in answer["records"]]


def end(http: HttpStage, topic: str, partition: int = 0) -> int:
    return http.context.broker.records.bounds(TopicPartition(topic, partition)).high_watermark


# -- JSON ------------------------------------------------------------------------------------------------------------


async def test_stores_a_list_or_a_single_record(http: HttpStage) -> None:
    """Offsets are returned in the order of the list. The first record creates the topic."""
    answer = await http.post("t", {"records": [{"value": "a"}, {"value": {"x": 1}}]})
    assert answer.json() == {"offsets": [{"partition": 0, "offset": 0}, {"partition": 0, "offset": 1}]}
    answer = await http.post("t", {"value": None, "key": "k", "timestamp_ms": 9})
    assert answer.json() == {"offsets": [{"partition": 0, "offset": 2}]}
    assert values(await http.read("t")) == ["a", '{"x":1}', None]
    assert http.broker.topics.get("t").format is Format.BATCH


async def test_json_is_kept_as_it_was_written(http: HttpStage) -> None:
    """Huge numbers, whitespace and the order of keys are kept. `values=json` returns JSON on one line."""
    text = '{"b" : 1e400,\n "a":123456789012345678901234567890, "a": 1}'
    await http.post("t", b'{"value": %s}' % text.encode(), headers={"content-type": "application/json"})
    assert values(await http.read("t")) == [text]
    answer = await http.client.get("/topics/t/records?values=json", headers={"accept": "application/x-ndjson"})
    assert answer.text.count("\n") == 1
    assert '"value":{"b":1e400,"a":123456789012345678901234567890,"a":1}' in answer.text


async def test_strings_of_every_kind(http: HttpStage) -> None:
    """Escapes, characters beyond the first plane, NUL and line ends come back as they were given."""
    given = ["", 'a"b\\c', "\u0000", "\r\n", "😀", "é", "\\ud83d", "\u2028"]
    await http.post("t", {"records": [{"value": text, "key": text} for text in given]})
    found = (await http.read("t"))["records"]
    assert [record["value"] for record in found] == given
    assert [record["key"] for record in found] == given
    body = b'{"value": "\\ud83d\\ude00"}'
    await http.post("t", body, headers={"content-type": "application/json"})
    assert values(await http.read("t", offset=-1)) == ["😀"]


WRONG_BODIES: list[tuple[bytes, str | None]] = [
    (b"", None),
    (b"{", None),
    (b'{"value": 1} x', None),
    (b"[]", None),
    (b"7", None),
    (b"{}", None),
    (b'{"key": "k"}', None),
    (b'{"records": []}', "records"),
    (b'{"records": {}}', "records"),
    (b'{"records": [1]}', "records[0]"),
    (b'{"records": [{"value": 1}, {"valu": 1}]}', "records[1].valu"),
    (b'{"records": [{"value": 1}], "key": "k"}', None),
    (b'{"records": [{"value": 1}], "value": 2}', None),
    (b'{"value": {"base64": "?"}}', "value.base64"),
    (b'{"value": {"base64": 5}}', "value.base64"),
    (b'{"value": {"base64": "YQ"}}', "value.base64"),
    (b'{"records": [{"value": 1}, {"key": {"base64": "YQ=!"}}]}', "records[1].key.base64"),
    (b'{"value": 1, "headers": {"h": 5}}', "headers[...]"),
    (b'{"value": 1, "headers": {"h": {"base64": "?"}}}', "headers[...].base64"),
    (b'{"value": 1, "headers": [{"name": 1, "value": ""}]}', "headers[0].name"),
    (b'{"value": 1, "headers": [{"name": "n"}]}', "headers[0].value"),
    (b'{"value": 1, "partition": -1}', "partition"),
    (b'{"value": 1, "partition": 1.5}', "partition"),
    (b'{"value": 1, "partition": 7}', "partition"),
    (b'{"value": 1, "partition": 18446744073709551616}', "partition"),
    (b'{"records": [{"value": 1}, {"value": 1, "partition": 7}]}', "records[1].partition"),
    (b'{"value": 1, "timestamp_ms": -1}', "timestamp_ms"),
    (b'{"value": 1, "timestamp_ms": 1e400}', "timestamp_ms"),
    (b'{"value": 1, "timestamp_ms": 253402300800000}', "timestamp_ms"),
    (b'{"value": "\\ud800"}', None),
    (b'{"records": [{"value": 1, "key": "x\\ud800x"}]}', None),
    (b'{"value": "\xff"}', None),
    (b'{"value": 1, "key": "\xc3"}', None),
    (b'{"value": ' + b"[" * 400_000 + b"]" * 400_000 + b"}", None),
]
"""And the field at fault."""


async def test_a_body_that_is_wrong_stores_nothing(http: HttpStage) -> None:
    """Each is answered with the input that is at fault, and the topic stays as it was."""
    await http.post("t", {"value": "before"})
    for body, field in WRONG_BODIES:
        answer = await http.post("t", body, headers={"content-type": "application/json; charset=utf-8"})
        problem = answer.json()
        assert answer.status_code == (404 if problem["code"] == "UNKNOWN_PARTITION" else 400), (body[:100], problem)
        assert answer.headers["content-type"] == "application/problem+json"
        assert problem.get("field") == field, (body[:100], problem)
        assert end(http, "t") == 1


@pytest.mark.parametrize(
    ("body", "words"),
    [
        (b'{"total": 1}', 'write it as the value: {"value": {"total": ...}}'),
        (b'{"records": [{"total": 1}]}', 'A record has no field "total", only value, key, headers'),
        (b'[{"value": 1}]', 'several records as {"records": [{"value": ...}, ...]}'),
        (b"7", 'write other JSON as {"value": ...}'),
        (b'{"key": "k"}', 'a record without one has "value": null'),
    ],
)
async def test_error_for_other_json_shows_the_record_format(http: HttpStage, body: bytes, words: str) -> None:
    """A user can learn the format without reading the documentation."""
    answer = await http.post("t", body, headers={"content-type": "application/json"})
    assert answer.status_code == 400
    assert words in answer.json()["detail"]


async def test_invalid_line_gets_the_same_advice(http: HttpStage) -> None:
    """Files of JSON lines are rarely in the record format."""
    answer = await http.post("t", b'{"value": 1}\n{"total": 1}', headers=LINES)
    assert (answer.status_code, answer.json()["field"]) == (400, "records[1].total")
    assert 'write it as the value: {"value": {"total": ...}}' in answer.json()["detail"]


async def test_a_record_without_a_value_is_refused(http: HttpStage) -> None:
    answer = await http.post("t", b'{"key": "a", "value": null}\n{"key": "b", "base64": ""}', headers=LINES)
    assert answer.json()["count"] == 2
    for body, headers in [
        (b'{"key": "a", "value": 1}\n{"key": "b"}', LINES),
        (b'{"records": [{"key": "a", "value": 1}, {"key": "b"}]}', {"content-type": "application/json"}),
    ]:
        answer = await http.post("t", body, headers=headers)
        assert (answer.status_code, answer.json()["field"]) == (400, "records[1].value")
        assert '"value": null' in answer.json()["detail"]


async def test_records_sent_without_their_type_are_refused(http: HttpStage) -> None:
    """`curl -d` declares a form, so the body would be stored as a raw value. The response says which header to add."""
    for headers in ({"content-type": "application/x-www-form-urlencoded"}, {}):
        answer = await http.post("t", b'{"key": "k", "value": 1}', headers=headers)
        assert (answer.status_code, "Content-Type: application/json" in answer.json()["detail"]) == (400, True)
    for body in (b'{"total": 1}', b'{"value": 1, "unit": "m"}', b'{"key": "k"}', b"[1]", b"{", b""):
        assert (await http.post("t", body)).json().keys() == {"offsets"}
    assert (await http.post("t", b'{"value": 1}', headers={"content-type": "text/plain"})).json().keys() == {"offsets"}
    assert values(await http.read("t", count=1)) == ['{"total": 1}']


async def test_a_form_with_files_is_refused(http: HttpStage) -> None:
    """`curl -F` wraps the file in a form, which nobody wants to read back."""
    answer = await http.client.post("/topics/t/records", files={"file": b"a;b"})
    assert answer.status_code == 415
    assert "curl --data-binary @FILE" in answer.json()["detail"]


async def test_topic_name_is_not_capitalized_in_a_problem(http: HttpStage) -> None:
    """Other details begin with a capital letter."""
    await http.broker.topics.create("orders", format=Format.PLAIN)
    answer = await http.post("orders", {"value": 1, "key": "k"})
    assert answer.json()["detail"].startswith("Topic orders is plain")


@pytest.mark.parametrize("kind", ["application/json", "application/x-ndjson", "application/vnd.kafka.json.v2+json"])
async def test_json_saved_on_windows_is_accepted(http: HttpStage, kind: str) -> None:
    """A byte-order mark is removed."""
    text = (
        '{"value": "García"}\r\n' if kind != "application/vnd.kafka.json.v2+json" else '{"records": [{"value": "í"}]}'
    )
    path = "/topics/t" if "kafka" in kind else "/topics/t/records"
    answer = await http.client.post(path, content=text.encode("utf-8-sig"), headers={"content-type": kind})
    assert answer.status_code == 200, answer.text
    assert values(await http.read("t")) == (['"í"'] if "kafka" in kind else ["García"])


@pytest.mark.parametrize("kind", ["application/json", "application/x-ndjson"])
@pytest.mark.parametrize("encoding", ["utf-16", "utf-16-le", "cp1252"])
async def test_error_names_the_usual_other_encodings(http: HttpStage, encoding: str, kind: str) -> None:
    """The position of an invisible byte would not help the user."""
    answer = await http.post("t", '{"value": "ü"}'.encode(encoding), headers={"content-type": kind})
    assert answer.status_code == 400
    assert "UTF-16" in answer.json()["detail"]


# -- where records go ------------------------------------------------------------------------------------------------


async def test_partition_is_explicit_by_key_or_round_robin(http: HttpStage) -> None:
    """An explicit partition wins over the key. The records of a request that have neither stay together."""
    await http.broker.topics.create("t", format=Format.BATCH, partition_count=3)
    records: list[dict[str, Any]] = [{"value": 0, "partition": 2}, {"value": 1, "key": "k"}, {"value": 2}, {"value": 3}]
    places = [(await http.post("t", {"records": records})).json()["offsets"] for _ in range(3)]
    assert [place[0]["partition"] for place in places] == [2, 2, 2]
    assert len({place[1]["partition"] for place in places}) == 1
    assert [place[2]["partition"] for place in places] == [0, 1, 2]
    assert all(place[2]["partition"] == place[3]["partition"] for place in places)
    assert sum(end(http, "t", index) for index in range(3)) == 12
    for place, record in zip(places[0], records, strict=True):
        found = await http.read("t", partition=place["partition"], offset=place["offset"], count=1)
        assert values(found) == [str(record["value"])]


async def test_one_request_is_one_append(http: HttpStage) -> None:
    """However many records and partitions, the broker is called once."""
    await http.broker.topics.create("t", format=Format.BATCH, partition_count=3)
    await http.post("t", {"records": [{"value": n, "key": str(n)} for n in range(100)]})
    assert http.broker.appends == [3]


async def test_partition_parameter_is_the_default_for_records(http: HttpStage) -> None:
    """It overrides keys, and a record's own partition overrides it."""
    await http.broker.topics.create("t", format=Format.BATCH, partition_count=3)
    records = [{"value": 1, "key": "k"}, {"value": 2}, {"value": 3, "partition": 0}]
    answer = await http.post("t", {"records": records}, params={"partition": 1})
    assert [place["partition"] for place in answer.json()["offsets"]] == [1, 1, 0]
    answer = await http.post("t", {"value": 1}, params={"partition": 3})
    assert (answer.status_code, answer.json()["field"]) == (404, "partition")


async def test_topics_are_made_only_where_that_is_allowed(tmp_path: Any) -> None:
    """Without auto_create_topics an unknown topic gets 404. An invalid name gets 400, and an internal topic 403."""
    async with http_stage(tmp_path / "data", auto_create_topics=False) as http:
        answer = await http.post("t", {"value": 1})
        assert (answer.status_code, answer.json()["code"], answer.json()["field"]) == (404, "UNKNOWN_TOPIC", "topic")
        assert (await http.post("__mine", {"value": 1})).status_code == 404
        assert (await http.post("__consumer_offsets", {"value": 1})).status_code == 403
    async with http_stage(tmp_path / "more") as http:
        assert (await http.post("__transaction_state", {"value": 1})).status_code == 403
        for name in ("a%00b", "%2e%2e", "a%20b", "x" * 250, "a\\b", "..%2fx", "%2e%2e%2fx", "a%2fb"):
            answer = await http.client.post(f"/topics/{name}/records", json={"value": 1})
            assert (answer.status_code, answer.json()["code"]) == (400, "INVALID_TOPIC"), name
        for path in ("/topics/..%2fx/records", "/topics/%2e%2e%2f%2e%2e%2fetc%2fpasswd/records", "/topics//records"):
            assert (await http.client.post(path, json={"value": 1})).status_code in {400, 404}, path
        assert [topic.name for topic in http.broker.topics] == ["__consumer_offsets"]


async def test_log_append_time_overrides_timestamps(http: HttpStage) -> None:
    overrides = {"message.timestamp.type": "LogAppendTime"}
    await http.broker.topics.create("t", format=Format.BATCH, overrides=overrides)
    await http.post("t", {"records": [{"value": 1, "timestamp_ms": 5}, {"value": 2, "timestamp_ms": 9}]})
    assert {record["timestamp_ms"] for record in (await http.read("t"))["records"]} == {http.clock.ms}


# -- bytes -----------------------------------------------------------------------------------------------------------


async def test_any_other_body_is_the_value(http: HttpStage) -> None:
    """Its content type becomes a header, unless it is curl's default. Key, partition and timestamp are parameters."""
    await http.broker.topics.create("t", format=Format.BATCH, partition_count=2)
    image = bytes(range(256))
    query = {"key": "ü", "partition": 1, "timestamp_ms": 7}
    answer = await http.post("t", image, params=query, headers={"content-type": "Image/PNG; x=y"})
    assert answer.json() == {"offsets": [{"partition": 1, "offset": 0}]}
    for headers in ({"content-type": "application/x-www-form-urlencoded"}, {}):
        await http.post("t", b"a=b", params={"partition": 1}, headers=headers)
    first, *rest = (await http.read("t", partition=1))["records"]
    assert (first["key"], first["timestamp_ms"]) == ("ü", 7)
    assert first["headers"] == [{"name": "content-type", "value": "Image/PNG; x=y"}]
    assert [(record["value"], record["headers"]) for record in rest] == [("a=b", [])] * 2
    answer = await http.client.get("/topics/t/records?partition=1", headers={"accept": "application/octet-stream"})
    assert answer.content == image


async def test_raw_body_on_a_plain_topic(http: HttpStage) -> None:
    """Only the value is stored. The content type is dropped, and a key is refused."""
    await http.broker.topics.create("p", format=Format.PLAIN)
    assert (await http.post("p", b"a value", headers={"content-type": "text/plain"})).status_code == 200
    answer = await http.post("p", b"another", params={"key": "k"})
    assert (answer.status_code, answer.json()["field"]) == (400, "key")
    assert values(await http.read("p")) == ["a value"]


@pytest.mark.parametrize(
    ("query", "field"),
    [
        ("key=a&key=b", "key"), ("keys=a", "keys"), ("partition=x", "partition"), ("partition=-1", "partition"),
        ("partition=99999999999999999999", "partition"), ("timestamp_ms=1.5", "timestamp_ms"), ("key=%ff", None),
        ("key=\udcff", None),
    ],
)  # fmt: skip
async def test_wrong_parameters(http: HttpStage, query: str, field: str | None) -> None:
    """A parameter that is repeated, unknown, of the wrong type or not UTF-8 is named in the problem."""
    client = Client("POST", "/topics/t/records")
    client.scope["query_string"] = query.encode("utf-8", "surrogateescape")
    client.send(b"x", more=False)
    await client.run(make_app(http.context))
    problem = json.loads(client.body)
    assert (client.status, problem.get("field")) == (400, field), problem


async def test_key_and_timestamp_parameters_are_refused_with_json(http: HttpStage) -> None:
    """They belong in the record, and are not silently ignored."""
    answer = await http.post("t", {"value": 1}, params={"key": "k"})
    assert (answer.status_code, answer.json()["field"]) == (400, "key")
    answer = await http.post("t", b'{"value": 1}', params={"timestamp_ms": 1}, headers=LINES)
    assert (answer.status_code, answer.json()["field"]) == (400, "timestamp_ms")


# -- sizes -----------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("kind", ["application/json", "text/plain"])
async def test_a_body_over_the_limit(tmp_path: Any, kind: str) -> None:
    """It is refused by its Content-Length, or else while it arrives. The connection is closed."""
    async with http_stage(tmp_path / "data", http_body_size_max_bytes=1000) as http:
        said = Client("POST", "/topics/t/records", headers={"content-type": kind, "content-length": "1001"})
        await said.run(make_app(http.context))  # nothing of the body has come
        unsaid = Client("POST", "/topics/t/records", headers={"content-type": kind})
        for _ in range(11):
            unsaid.send(b" " * 100)
        await unsaid.run(make_app(http.context))
        assert (said.status, unsaid.status) == (413, 413)
        assert b"BODY_TOO_LARGE" in said.body
        fits = Client("POST", "/topics/t/records", headers={"content-type": "text/plain", "content-length": "1000"})
        fits.send(b" " * 1000, more=False)
        await fits.run(make_app(http.context))
        assert fits.status == 200


async def test_a_record_over_the_topics_limit(http: HttpStage) -> None:
    """It is named, and none of its request is stored; one of just that size is taken."""
    await http.broker.topics.create("t", format=Format.BATCH, overrides={"max.message.bytes": "1000"})
    answer = await http.post("t", {"records": [{"value": "a"}, {"value": "x" * 998, "key": "kkk"}]})
    assert (answer.status_code, answer.json()["field"], answer.json()["code"]) == (
        413, "records[1]", "MESSAGE_TOO_LARGE",
    )  # fmt: skip
    assert end(http, "t") == 0
    assert (await http.post("t", b"x" * 1001)).status_code == 413
    assert (await http.post("t", b"x" * 1000)).status_code == 200


async def test_a_compacted_topic_needs_keys(http: HttpStage) -> None:
    """The record without one is named, and none of its request is stored."""
    await http.broker.topics.create("t", format=Format.BATCH, overrides={"cleanup.policy": "compact,delete"})
    answer = await http.post("t", {"records": [{"key": "a", "value": "a"}, {"value": "b"}]})
    assert (answer.status_code, answer.json()["field"], answer.json()["code"]) == (400, "records[1].key", "KEY_MISSING")
    assert end(http, "t") == 0
    assert (await http.post("t", {"key": "a", "value": None})).status_code == 200


async def test_timestamps_far_from_the_brokers_clock_are_refused(http: HttpStage) -> None:
    """The same applies to Kafka clients: a future timestamp would keep its segment from expiring."""
    now_ms = http.context.clock.now_ms()
    records = [{"value": "a", "timestamp_ms": now_ms}, {"value": "b", "timestamp_ms": now_ms + 3_600_001}]
    answer = await http.post("t", {"records": records})
    assert (answer.status_code, answer.json()["code"]) == (400, "INVALID_TIMESTAMP")
    assert answer.json()["field"] == "records[1].timestamp_ms"
    assert end(http, "t") == 0
    topic = {"name": "stamped", "settings": {"message.timestamp.type": "LogAppendTime"}}
    assert (await http.client.post("/topics", json=topic)).status_code == 201
    assert (await http.post("stamped", {"records": records})).status_code == 200


async def test_request_waits_under_backpressure(http: HttpStage) -> None:
    """It waits while the commit queue is full, and is answered afterwards."""
    full = http.broker.full = asyncio.get_running_loop().create_future()
    client = Client("POST", "/topics/t/records")
    client.send(b"x", more=False)
    async with running(client, make_app(http.context)) as task:
        await turns()
        assert not task.done() and http.broker.appends == []
        full.set_result(None)
        await task
    assert client.status == 200


async def test_response_comes_after_the_commit(http: HttpStage) -> None:
    await http.post("t", {"value": 0})
    http.broker.held = True
    client = Client("POST", "/topics/t/records")
    client.send(b"x", more=False)
    async with running(client, make_app(http.context)) as task:
        await eventually(lambda: len(http.broker.appends) == 2)
        await turns()
        assert client.status is None
        await http.broker.commit()
        await task
    assert client.status == 200


async def test_slow_body_times_out(http: HttpStage) -> None:
    """A client that stalls in the middle of a body gets a problem and is disconnected."""
    for kind in ("application/json", "application/x-ndjson"):
        client = Client("POST", "/topics/t/records", headers={"content-type": kind})
        client.send(b'{"value"')
        await skipping(client.run(make_app(http.context)), 1)
        assert client.status == 408
        assert b"BODY_TOO_SLOW" in client.body


async def test_many_tiny_records_are_bounded(http: HttpStage, monkeypatch: pytest.MonkeyPatch) -> None:
    """Three bytes of JSON take hundreds of memory: too many are refused, at best before they are decoded."""
    monkeypatch.setattr(producing, "HTTP_RECORDS_MAX", 100)
    answer = await http.post("t", {"records": [{}] * 101})
    assert (answer.status_code, answer.json()["field"]) == (400, "records")
    monkeypatch.setattr(bodies, "HTTP_OBJECTS_MAX", 50)
    assert (await http.post("t", {"records": [{"value": None}] * 51})).status_code == 400
    assert (await http.post("t", {"records": [{"value": None}] * 49})).status_code == 200
    assert end(http, "t") == 49


async def test_a_large_request_is_prepared_in_a_thread(http: HttpStage, monkeypatch: pytest.MonkeyPatch) -> None:
    """The results and the error messages are the same as for a small request."""
    monkeypatch.setattr(ingest, "HTTP_RECORDS_AT_ONCE_MAX", 2)
    monkeypatch.setattr(records, "HTTP_RECORDS_AT_ONCE_MAX", 2)
    await http.broker.topics.create("t", format=Format.BATCH, partition_count=2)
    given = [{"value": n, "partition": n % 2} for n in range(9)]
    answer = await http.post("t", {"records": given})
    assert [(place["partition"], place["offset"]) for place in answer.json()["offsets"]] == [
        (n % 2, n // 2) for n in range(9)
    ]
    answer = await http.post("t", {"records": [*given, {"value": {"base64": "?"}}]})
    assert (answer.status_code, answer.json()["field"]) == (400, "records[9].value.base64")
    answer = await http.post("t", {"records": [*given, {"value": "x" * (1 << 20) + "x"}]})
    assert (answer.status_code, answer.json()["field"]) == (413, "records[9]")
