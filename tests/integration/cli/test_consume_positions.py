"""`logmq consume` from and until a position that only the broker can find."""

import time
from datetime import datetime

import pytest
from confluent_kafka import Producer
from tests.unit.cli.logmq_command import logmq

from logmq.testing import Broker

MINUTE_MS = 60_000


@pytest.fixture
def hours(logmq_broker: Broker, logmq_topic: str) -> str:
    """A topic with a message for each of the last hours; returns its name."""
    producer = Producer({"bootstrap.servers": logmq_broker.address})
    now_ms = int(time.time() * 1000)
    for age in range(5, 0, -1):
        producer.produce(logmq_topic, f"{age}h ago", partition=0, timestamp=now_ms - age * 60 * MINUTE_MS)
    assert producer.flush(10) == 0
    return logmq_topic


@pytest.mark.parametrize(
    ("args", "ages"),
    [
        (["--from", "-2"], [2, 1]),
        (["--from", "-99"], [5, 4, 3, 2, 1]),
        (["--from", "150m"], [2, 1]),
        (["--from", "150m", "--until", "90m"], [2]),
        (["--from", "{earlier:%Y-%m-%dT%H:%M}"], [3, 2, 1]),
        (["--until", "{earlier:%Y-%m-%d %H:%M}"], [5, 4]),
        (["--until", "-1"], [5, 4, 3, 2]),
        (["--until", "1"], [5]),
        (["--until", "latest", "--count", "2"], [5, 4]),
        (["--from", "10m"], []),
        (["--from", "90m", "--until", "150m"], []),
    ],
)
@pytest.mark.parametrize("form", ["raw", "keys"])
def test_positions(
    args: list[str],
    ages: list[int],
    form: str,
    hours: str,
    logmq_broker: Broker,
    capfdbinary: pytest.CaptureFixture[bytes],
) -> None:
    """The last ones, an age, a local time and an offset, for both."""
    earlier = datetime.fromtimestamp(time.time() - 210 * 60)
    args = [arg.format(earlier=earlier) for arg in args]
    keys = ["--key-separator", ""] if form == "keys" else []
    assert logmq("consume", hours, "--server", logmq_broker.address, *args, *keys) == 0
    assert capfdbinary.readouterr().out == b"".join(b"%dh ago\n" % age for age in ages)


def test_messages_of_plain_topics(logmq_broker: Broker, capfdbinary: pytest.CaptureFixture[bytes]) -> None:
    """The last ones are counted, though their offsets are bytes."""
    for number in range(5):
        logmq_broker.append("lines", f"line {number}")
    assert logmq("consume", "lines", "--server", logmq_broker.address, "--from", "-2") == 0
    assert capfdbinary.readouterr().out == b"line 3\nline 4\n"


@pytest.mark.parametrize("text", ["-5m", "yesterday", "5 apples", "2026-13-01", ""])
def test_no_position(text: str, capfdbinary: pytest.CaptureFixture[bytes]) -> None:
    """The message shows what is allowed."""
    assert logmq("consume", "t", "--from", text) == 2
    assert b"is not a position" in capfdbinary.readouterr().err.replace(b"\n", b" ")
