"""`logmq topic copy` on a real broker: what it makes, says and leaves behind."""

import json

import httpx2
import pytest
from tests.unit.cli.logmq_command import logmq

from logmq.testing import Broker

Output = pytest.CaptureFixture[str]


@pytest.fixture
def topic(logmq_broker: Broker, logmq_topic: str, monkeypatch: pytest.MonkeyPatch) -> str:
    """A topic with five records in each of three partitions; returns its name."""
    monkeypatch.setenv("LOGMQ_SERVER", logmq_broker.address)
    with httpx2.Client(base_url=f"http://{logmq_broker.address}", timeout=60) as http:
        http.delete(f"/topics/{logmq_topic}")
        http.post("/topics", json={"name": logmq_topic, "partitions": 3}).raise_for_status()
        for partition in range(3):
            records = [{"key": f"k{n}", "value": str(n), "partition": partition} for n in range(5)]
            http.post(f"/topics/{logmq_topic}/records", json={"records": records}).raise_for_status()
    return logmq_topic


def consumed(topic: str, output: Output) -> list[str]:
    assert logmq("consume", topic, "--format", "json") == 0
    return output.readouterr().out.splitlines()


def test_a_copy_has_the_same_records(topic: str, capsys: Output) -> None:
    """In the same places, and with the settings that were chosen."""
    assert logmq("topic", "copy", topic, f"{topic}-copy", "--set", "retention.ms=30d") == 0
    captured = capsys.readouterr()
    assert (captured.out, captured.err) == ("", f"copied 15 messages from {topic} to {topic}-copy\n")
    assert consumed(f"{topic}-copy", capsys) == consumed(topic, capsys)
    assert logmq("topic", "describe", f"{topic}-copy", "--format", "json") == 0
    assert json.loads(capsys.readouterr().out)["settings"]["retention.ms"] == {"value": 2_592_000_000, "from": "topic"}


def test_parts_are_added_if_asked_for(topic: str, capsys: Output) -> None:
    """An existing topic is refused with the way to add to it."""
    assert logmq("topic", "copy", topic, f"{topic}-one", "--partitions", "1", "--from", "-2") == 0
    assert logmq("topic", "copy", topic, f"{topic}-one") == 1
    assert "use --append to add the messages to it" in capsys.readouterr().err
    assert logmq("topic", "copy", topic, f"{topic}-one", "--append", "--until", "-4") == 0
    values = [json.loads(line)["value"] for line in consumed(f"{topic}-one", capsys)]
    assert values == ["3", "4"] * 3 + ["0"] * 3


def test_a_refused_copy_leaves_nothing(topic: str, capsys: Output) -> None:
    """Neither one that cannot begin, nor one that fails on its way."""
    assert logmq("topic", "copy", topic, f"{topic}-plain", "--stored-as", "plain") == 1
    assert "keys" in capsys.readouterr().err
    assert logmq("topic", "copy", topic, f"{topic}-part", "--from", "3") == 1
    assert "each of the 3 partitions has its own offsets" in capsys.readouterr().err
    assert logmq("topic", "copy", topic, f"{topic}-part", "--set", "x") == 2
    assert logmq("topic", "copy", "missing", "other") == 1
    assert logmq("topic", "list") == 0
    assert f"{topic}-p" not in capsys.readouterr().out
