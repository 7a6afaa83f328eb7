"""JSON as Python, pandas and people write it, sent over HTTP."""

import json
from collections.abc import Callable

import httpx2
import pytest
from websockets.sync.client import connect

from logmq.testing import Broker

Post = Callable[[str], dict]


@pytest.fixture(params=["json", "lines", "transaction", "websocket"])
def post(request: pytest.FixtureRequest, logmq_broker: Broker, logmq_topic: str) -> Post:
    """Sends the fields of a record in each of the ways that there are; returns the answer."""
    root, path = f"http://{logmq_broker.address}", f"/topics/{logmq_topic}"
    httpx2.post(f"{root}{path}/records", json={"value": "first"}, verify=False).raise_for_status()

    def post(fields: str) -> dict:
        if request.param == "websocket":
            with connect(f"ws://{logmq_broker.address}{path}/stream") as socket:
                socket.send(f'{{"type": "produce", "records": [{{{fields}}}]}}')
                return next(each for each in map(json.loads, socket) if "id" in each)
        target, kind, body = {
            "json": (f"{path}/records", "json", f"{{{fields}}}"),
            "lines": (f"{path}/records", "x-ndjson", f"{{{fields}}}\n"),
            "transaction": ("/transactions", "json", f'{{"records": [{{"topic": "{logmq_topic}", {fields}}}]}}'),
        }[request.param]
        headers = {"content-type": f"application/{kind}"}
        return httpx2.post(root + target, content=body, headers=headers, verify=False).json()

    return post


@pytest.mark.parametrize("word", ["NaN", "Infinity", "-Infinity"])
def test_a_number_that_json_lacks_is_named(post: Post, word: str) -> None:
    """Python's json.dumps writes these by default."""
    assert f"{word.lstrip('-')} (byte " in json.dumps(post(f'"value": {{"t": {word}}}'))


def test_whole_numbers_may_have_a_decimal_point(post: Post, logmq_broker: Broker, logmq_topic: str) -> None:
    """pandas writes them so. A fraction is still refused."""
    assert "detail" not in post('"value": 1, "timestamp_ms": 1767225600000.0, "partition": 0.0, "offset": 7.0')
    assert "multiple of 1" in json.dumps(post('"value": 2, "timestamp_ms": 1767225600000.5'))
    stored = httpx2.get(f"http://{logmq_broker.address}/topics/{logmq_topic}/records", verify=False).json()["records"]
    assert [(each["value"], each["timestamp_ms"]) for each in stored[1:]] == [("1", 1_767_225_600_000)]


def test_a_timestamp_in_seconds_is_refused_unless_it_was_exported(post: Post) -> None:
    """Retention would delete the record at once."""
    assert "is 1970-01-21; if the number is in seconds" in json.dumps(post('"value": 1, "timestamp_ms": 1767225600'))
    assert "1970" not in json.dumps(post('"value": 1, "timestamp_ms": 1767225600, "offset": 7'))


def test_a_timestamp_in_seconds_as_a_parameter_is_refused(logmq_broker: Broker, logmq_topic: str) -> None:
    """Here the body is the value."""
    url = f"http://{logmq_broker.address}/topics/{logmq_topic}/records?timestamp_ms=1767225600"
    assert "1970-01-21" in httpx2.post(url, content="one").json()["detail"]
