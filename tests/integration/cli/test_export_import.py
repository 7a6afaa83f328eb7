"""Topics as text: what the command line and HTTP export gives the same records when it is stored again."""

import json
import subprocess
import sys
from collections.abc import Callable, Iterator
from typing import Any

import httpx2
import pytest
from tests.integration.broker import BrokerProcess, environment

import logmq

Run = Callable[..., bytes]

RECORDS: list[dict[str, Any]] = [
    {"key": "k", "value": None, "headers": [{"name": "h", "value": None}, {"name": "h", "value": {"base64": "/w=="}}]},
    {"key": {"base64": "/w=="}, "value": {"base64": "AP8="}, "timestamp_ms": 1_767_225_600_000},
    {"value": "two\nlines\r", "partition": 2},
    {"value": '{"base64": "AP8="}', "key": ""},
    {"value": "", "partition": 1},
]


@pytest.fixture
def run(broker: BrokerProcess) -> Run:
    """Runs `logmq` with these arguments and this standard input; returns its standard output."""

    def run(*args: str, stdin: bytes = b"", code: int = 0) -> bytes:
        done = subprocess.run(
            [sys.executable, "-m", "logmq", *args],
            env=environment({"LOGMQ_SERVER": f"127.0.0.1:{broker.port}"}),
            input=stdin,
            capture_output=True,
            timeout=60,
            check=False,
        )
        assert done.returncode == code, done.stderr.decode()
        return done.stderr if code else done.stdout

    return run


@pytest.fixture
def http(broker: BrokerProcess) -> Iterator[httpx2.Client]:
    """The same broker over HTTP."""
    with httpx2.Client(base_url=f"http://127.0.0.1:{broker.port}", timeout=60) as client:
        yield client


def create(http: httpx2.Client, *topics: str) -> None:
    for topic in topics:
        assert http.post("/topics", json={"name": topic, "partitions": 3}).status_code == 201


def test_a_topic_can_be_copied_through_a_pipe(run: Run, http: httpx2.Client) -> None:
    """Nulls, bytes, headers, times and partitions survive, and so does what looks like something else."""
    create(http, "exported", "copy", "http-copy")
    assert http.post("/topics/exported/records", json={"records": RECORDS}).status_code == 200
    lines = run("consume", "exported", "--format", "json")
    assert len(lines.splitlines()) == len(RECORDS)
    run("produce", "copy", "--format", "json", stdin=lines)
    assert run("consume", "copy", "--format", "json") == lines
    ndjson = {"content-type": "application/x-ndjson"}
    assert http.post("/topics/http-copy/records", content=lines, headers=ndjson).status_code == 200
    for partition in range(3):
        query = f"records?partition={partition}"
        original = http.get(f"/topics/exported/{query}").json()["records"]
        assert http.get(f"/topics/copy/{query}").json()["records"] == original
        assert http.get(f"/topics/http-copy/{query}").json()["records"] == original


def test_lines_of_http_can_be_produced(run: Run, http: httpx2.Client) -> None:
    """What a GET returns as JSON lines is the same format."""
    create(http, "of-http", "of-http-copy")
    records = [{**record, "partition": 0} for record in RECORDS]
    assert http.post("/topics/of-http/records", json={"records": records}).status_code == 200
    lines = http.get("/topics/of-http/records", headers={"accept": "application/x-ndjson"}).content
    run("produce", "of-http-copy", "--format", "json", stdin=lines)
    copied = http.get("/topics/of-http-copy/records").json()["records"]
    assert copied == http.get("/topics/of-http/records").json()["records"]


def test_keys_choose_partitions_as_in_kafkas_clients(run: Run, http: httpx2.Client) -> None:
    """Each way to give a key leads to the partition that HTTP and Kafka's clients choose."""
    create(http, "keyed")
    expected = {key: http.post("/topics/keyed/records", json={"key": key, "value": 1}).json() for key in "abc"}
    places = {key: answer["offsets"][0]["partition"] for key, answer in expected.items()}
    assert len(set(places.values())) > 1
    shown = run("produce", "keyed", "--key-separator", "=", "--offsets", stdin=b"a=1\nb=x=y\nc=\n").split()
    assert [int(place.partition(b"/")[0]) for place in shown] == [places[key] for key in "abc"]
    offset = run("produce", "keyed", "one", "--key", "b", "--header", "source=web").decode().strip()
    (line,) = run("consume", f"keyed/{places['b']}", "--from", offset, "--format", "json").splitlines()
    record = json.loads(line)
    assert (record["key"], record["value"], record["headers"]) == ("b", "one", [{"name": "source", "value": "web"}])
    assert b"b=x=y" in run("consume", "keyed", "--key-separator", "=").splitlines()


def test_messages_are_spread_on_request_only(run: Run, http: httpx2.Client) -> None:
    """Without a key they go to partition 0, with --spread to all in turn."""
    create(http, "spread")
    run("produce", "spread", stdin=b"1\n2\n3\n")
    run("produce", "spread", "--spread", stdin=b"4\n5\n6\n")
    assert run("consume", "spread").split() == [b"1", b"2", b"3", b"4", b"5", b"6"]
    assert run("consume", "spread/2").split() == [b"6"]
    run("produce", "new-topic", "--spread", stdin=b"1\n2\n")
    assert run("consume", "new-topic").split() == [b"1", b"2"]


@pytest.mark.slow
def test_a_value_that_is_too_large_for_http_as_json_is_copied(run: Run, broker: BrokerProcess) -> None:
    """Its base64 exceeds the limit for a request's body. The records around it keep their order."""
    with logmq.Client(f"127.0.0.1:{broker.port}") as log:
        for name in ("large", "large-copy"):
            log.create_topic(name, 1, {"max.message.bytes": "15MB"})
        for value in (b"before", b"\xff" * 14_000_000, b"after"):
            log.topic("large").send(value, key=b"\xfe", headers={"h": None})
    lines = run("consume", "large", "--format", "json")
    run("produce", "large-copy", "--format", "json", stdin=lines)
    assert hash(run("consume", "large-copy", "--format", "json")) == hash(lines)


def test_a_refused_line_is_named(run: Run, http: httpx2.Client) -> None:
    """With what is wrong in it and what became of the others."""
    create(http, "refusing")
    lines = b'{"value": 1}\n\n{"value": 1, "headers": 5}\n'
    message = run("produce", "refusing", "--format", "json", stdin=lines, code=1).decode()
    assert message.startswith("logmq: line 3 was refused: headers: ")
    assert "no line is stored" in message
    message = run("produce", "refusing", "--format", "json", stdin=b'{"value": 1, "partition": 7}\n', code=1).decode()
    assert "choose among the existing ones with --spread" in message


def test_json_can_be_followed_and_committed(run: Run, http: httpx2.Client) -> None:
    """As raw messages can."""
    create(http, "followed")
    run("produce", "followed", "--spread", stdin=b"1\n2\n3\n")
    args = ("consume", "followed", "--format", "json", "--group", "followers")
    lines = run(*args, "--follow", "--count", "3").splitlines()
    assert sorted(json.loads(line)["value"] for line in lines) == ["1", "2", "3"]
    assert run(*args) == b""
