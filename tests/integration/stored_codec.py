"""The topic `events` of the stored directories, which has a `compression.type`."""

from tests.integration.broker import BrokerProcess

from logmq import Client

VALUE = b"word-" * 2000


def compresses(broker: BrokerProcess) -> bool:
    """Whether a new message for the topic `events` takes less space than it has bytes."""
    with Client(f"127.0.0.1:{broker.port}") as log:
        before = log.describe_topic("events").partitions[0].size_bytes
        log.topic("events").send(VALUE)
        return log.describe_topic("events").partitions[0].size_bytes - before < len(VALUE)
