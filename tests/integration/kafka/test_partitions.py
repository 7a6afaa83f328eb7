"""Topics of twelve partitions, as a broker makes them whose default says so."""

from collections.abc import Iterator

import pytest
from tests.integration.broker import BrokerProcess
from tests.integration.kafka.driver import EARLIEST, Driver
from tests.integration.kafka.message import Message
from tests.integration.kafka.secured import Way, opened


@pytest.fixture(scope="module")
def broker(way: Way | None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[BrokerProcess]:
    """A broker whose new topics have twelve partitions."""
    with opened(way, tmp_path_factory.mktemp("broker"), "--partition-count=12") as broker:
        yield broker


def test_twelve_partitions(kafka: Driver, topic_name: str) -> None:
    """Each of twelve partitions has its own messages in their order, and one consumer reads them all."""
    sent = [Message(b"%d" % number, partition=number % 12) for number in range(120)]
    kafka.produce(topic_name, sent, idempotent=True)  # otherwise the order is lost if a cluster refuses the first
    found = kafka.consume(topic_name, 120, dict.fromkeys(range(12), EARLIEST))
    for partition in range(12):
        here = [message for message in found if message.partition == partition]
        assert [message.value for message in here] == [b"%d" % number for number in range(partition, 120, 12)]
        assert [message.offset for message in here] == list(range(10))
