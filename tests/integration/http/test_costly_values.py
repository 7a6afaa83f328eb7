"""A real broker with limited memory, and values that are small to store but costly to decode."""

import json
import resource
import signal
import socket
import sys
import time
from base64 import b64encode
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import httpx2
import pytest
from tests.integration.broker import BrokerProcess
from tests.support.waiting import until

from logmq.limits import HTTP_HALF_CLOSED_S, MIB
from logmq.records.records import varint

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="reads /proc, and limits another process")

_CHILD = {"type": "object", "properties": {"child": {"$ref": "#"}}}
_DYNAMIC = {"type": "object", "properties": {"child": {"$dynamicRef": "#node"}}}
_SCHEMAS = {
    "one-of": {"oneOf": [{**_CHILD, "required": ["a"]}, {**_CHILD, "required": ["b"]}]},
    "any-of": {"anyOf": [_CHILD, {**_CHILD, "minProperties": 1}], "unevaluatedProperties": False},
    "all-of": {"allOf": [{"properties": _CHILD["properties"]}] * 2, "properties": {"last": {"type": "string"}}},
    "dynamic": {"$dynamicAnchor": "node", "anyOf": [_DYNAMIC, {**_DYNAMIC, "minProperties": 1}]},
    "draft-4": {"$schema": "http://json-schema.org/draft-04/schema#", "anyOf": [_CHILD, _CHILD]},
}


@pytest.fixture
def broker(tmp_path: Path) -> Iterator[BrokerProcess]:
    for name, schema in _SCHEMAS.items():
        (tmp_path / f"{name}.json").write_text(json.dumps(schema))
    (tmp_path / "wide.json").write_text('{"anyOf": [{"items": {"type": "string"}}, {"items": {"type": "null"}}]}')
    empty = {"type": "record", "name": "Empty", "fields": []}
    (tmp_path / "empties.avsc").write_text(json.dumps({"type": "array", "items": empty}))
    with BrokerProcess(tmp_path / "data", f"--schema-dir={tmp_path}", variables={"MALLOC_ARENA_MAX": "2"}) as started:
        started.limit(resource.RLIMIT_AS, 1536 * MIB)
        yield started


def ask(broker: BrokerProcess, method: str, path: str, **given: Any) -> httpx2.Response:
    return httpx2.request(method, f"http://127.0.0.1:{broker.port}{path}", timeout=40, trust_env=False, **given)


def test_recursive_and_wide_json_schemas(broker: BrokerProcess) -> None:
    """A mismatch is reported without collecting every error of every alternative."""
    deep: Any = "leaf"
    for _ in range(40):
        deep = {"child": deep}
    ask(broker, "POST", "/topics/deep/records", json={"value": {**deep, "last": 5}}).raise_for_status()
    ask(
        broker,
        "POST",
        "/topics/wide/records",
        content=b"[" + b"1," * 200_000 + b"1]",
        headers={"content-type": "application/octet-stream"},
    ).raise_for_status()
    mark = broker.memory_mark()
    for topic, name in [*[("deep", name) for name in _SCHEMAS], ("wide", "wide")]:
        answer = ask(broker, "GET", f"/topics/{topic}/records?offset=0&value_encoding=json:{name}.json")
        assert "does not match its schema at" in answer.json()["records"][0]["decoded"]["value_problem"], name
    assert mark.growth_bytes() < 100 * MIB


def readers_of(broker: BrokerProcess, stack: ExitStack) -> None:
    """Begin searches, streams and reads that would each take many minutes."""
    value = {"base64": b64encode(varint(200_000) + b"\0!").decode()}
    for _ in range(3):
        ask(broker, "POST", "/topics/t/records", json={"records": [{"value": value}] * 10_000}).raise_for_status()
    busy_s = broker.cpu_s() + 0.7
    for call in ("search?query=nothing", "records?count=10000", "stream?rate_max=10000") * 2:
        reader = stack.enter_context(socket.create_connection(("127.0.0.1", broker.port)))
        target = f"/topics/t/{call}&offset=earliest&value_encoding=avro:empties.avsc"
        reader.sendall(f"GET {target} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode())
    until(lambda: broker.cpu_s() >= busy_s)


@pytest.mark.slow
def test_decoding_stops_when_its_clients_disconnect(broker: BrokerProcess) -> None:
    """Metrics are served meanwhile, and afterwards the broker is idle."""
    with ExitStack() as stack:
        readers_of(broker, stack)
        assert ask(broker, "GET", "/metrics").status_code == 200
    before_s = used_s = broker.cpu_s()
    while True:
        time.sleep(0.5)
        last_s, used_s = used_s, broker.cpu_s()
        assert used_s - before_s < HTTP_HALF_CLOSED_S + 3  # until then, a client that has left may still be reading
        if used_s - last_s < 0.02:
            break


@pytest.mark.slow
def test_decoding_does_not_delay_a_stop(broker: BrokerProcess) -> None:
    """The broker stops without having to abort its clients' requests."""
    with ExitStack() as stack:
        readers_of(broker, stack)
        broker.signal(signal.SIGTERM)
        assert broker.wait(25) == 0
    assert "WARNING" not in broker.output.text.upper()
