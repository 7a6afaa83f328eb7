"""Idempotent producers in partitions that do not know them."""

from random import Random

from tests.integration.kafka.clients import Client
from tests.integration.kafka.message import Message

import logmq.client
from logmq.testing import Broker


def test_a_refused_first_batch_is_not_overtaken(client_kind: Client) -> None:
    """The batches that were sent after it are not stored before it. A producer whose topic is deleted and created
    again goes on, although its sequence does not begin with 0."""
    sent = [Message(b"%d" % number + Random(number).randbytes(300_000).hex().encode()) for number in range(4)]
    with Broker() as broker, client_kind.start(broker.port) as driver:
        for refusals in (1, 0):
            broker.create_topic("t")
            broker.refuse_next(refusals)
            driver.produce("t", sent, idempotent=True)
            assert [message.payload[:1] for message in broker.read("t")] == [b"0", b"1", b"2", b"3"]
            with logmq.client.Client(broker.address) as client:
                client.drop("t")
