"""`logmq topic list` and `group list` on a real broker: sizes and lag of everything, in a few requests."""

import json
from collections.abc import Iterator
from typing import Any

import httpx2
import pytest
from tests.unit.cli.logmq_command import logmq

from logmq.client import listings
from logmq.testing import Broker

Output = pytest.CaptureFixture[str]


@pytest.fixture
def http(logmq_broker: Broker, monkeypatch: pytest.MonkeyPatch) -> Iterator[httpx2.Client]:
    monkeypatch.setenv("LOGMQ_SERVER", logmq_broker.address)
    with httpx2.Client(base_url=f"http://{logmq_broker.address}", timeout=60) as client:
        yield client


def listed(output: Output, *args: str) -> dict[str, dict[str, Any]]:
    assert logmq(*args, "--format", "json") == 0
    return {each["name"]: each for each in json.loads(output.readouterr().out)}


def test_topics_with_messages_and_sizes(http: httpx2.Client, logmq_broker: Broker, capsys: Output) -> None:
    """Of all partitions together; messages of plain topics are not counted."""
    http.post("/topics", json={"name": "sized", "partitions": 3}).raise_for_status()
    for partition in range(3):
        records = [{"key": "k", "value": "v", "partition": partition}] * 5
        http.post("/topics/sized/records", json={"records": records}).raise_for_status()
    logmq_broker.append("sized-plain", "12345")
    topics = listed(capsys, "topic", "list")
    size = http.get("/topics/sized").json()["size_bytes"]
    assert topics["sized"] == {
        "name": "sized", "partitions": 3, "format": "batch", "messages": 15, "size_bytes": size,
        "messages_exact": True, "compacted": False,
    }  # fmt: skip
    assert (topics["sized-plain"]["messages"], topics["sized-plain"]["size_bytes"]) == (None, 9)
    assert logmq("topic", "list") == 0
    rows = [line.split() for line in capsys.readouterr().out.splitlines()]
    assert rows[0] == ["TOPIC", "PARTITIONS", "FORMAT", "MESSAGES", "SIZE", "COMPACTED"]
    assert ["sized-plain", "1", "plain", "-", "9", "no"] in rows


def test_groups_with_their_lag(http: httpx2.Client, capsys: Output, monkeypatch: pytest.MonkeyPatch) -> None:
    """Also if there are more than fit into one answer."""
    monkeypatch.setattr(listings, "_PAGE_SIZE", 2)
    http.post("/topics/lagging/records", json={"records": [{"value": "v"}] * 7}).raise_for_status()
    for number in range(5):
        offsets = [{"topic": "lagging", "partition": 0, "offset": number}]
        http.put(f"/groups/lag-{number}/offsets", json={"offsets": offsets}).raise_for_status()
    groups = listed(capsys, "group", "list")
    for number in range(5):
        name = f"lag-{number}"
        assert groups[name] == {
            "name": name, "state": "Empty", "members": 0,
            "lag_messages": 7 - number, "lag_messages_exact": True, "lag_bytes": None,
        }  # fmt: skip
