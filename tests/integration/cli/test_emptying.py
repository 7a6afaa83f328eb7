"""`logmq topic empty`, and the call behind it."""

import pytest
from confluent_kafka import Producer
from tests.unit.cli.logmq_command import logmq

from logmq.testing import Broker


@pytest.mark.parametrize("stored_as", ["plain", "batch"])
def test_the_messages_go_and_the_topic_stays(
    stored_as: str, logmq_broker: Broker, capfdbinary: pytest.CaptureFixture[bytes]
) -> None:
    """Its offsets go on, and so do its readers."""
    topic, server = f"emptied-{stored_as}", ["--server", logmq_broker.address]
    assert logmq("topic", "create", topic, "--partitions", "2", "--stored-as", stored_as, *server) == 0
    producer = Producer({"bootstrap.servers": logmq_broker.address})
    for number in range(10):
        producer.produce(topic, f"old {number}", partition=number % 2)
    assert producer.flush(10) == 0
    assert logmq("consume", topic, "--group", "g", *server) == 0
    assert logmq("topic", "empty", topic, "--yes", *server) == 0
    capfdbinary.readouterr()
    producer.produce(topic, "new", partition=1)
    assert producer.flush(10) == 0
    for group in ([], ["--group", "g"], ["--group", "another"]):
        assert logmq("consume", topic, *group, *server) == 0
        assert capfdbinary.readouterr().out == b"new\n"


def test_it_asks_first(logmq_broker: Broker) -> None:
    """Nobody is at the terminal, so nothing is deleted."""
    logmq_broker.append("kept", "message")
    assert logmq("topic", "empty", "kept", "--server", logmq_broker.address) == 2
    assert len(list(logmq_broker.read("kept"))) == 1
    assert logmq("topic", "empty", "unknown", "--yes", "--server", logmq_broker.address) == 1
