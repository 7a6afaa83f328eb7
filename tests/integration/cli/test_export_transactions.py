"""An export waits for an open transaction. tests/simulation/product/test_hidden_records.py has the other cases."""

from threading import Timer

import pytest
from confluent_kafka import Producer
from tests.unit.cli.logmq_command import logmq

from logmq.testing import Broker


def test_an_export_has_the_messages_behind_a_transaction(
    logmq_broker: Broker, capfdbinary: pytest.CaptureFixture[bytes]
) -> None:
    """With --count or --group, the command prints only what readers see now."""
    topic, server = "exported-transaction", ["--server", logmq_broker.address]
    export = ["consume", topic, "--format", "json", *server]
    assert logmq("topic", "create", topic, "--stored-as", "batch", *server) == 0
    logmq_broker.append(topic, "before")
    producer = Producer({"bootstrap.servers": logmq_broker.address, "transactional.id": topic})
    producer.init_transactions(30)
    producer.begin_transaction()
    producer.produce(topic, "within")
    assert producer.flush(30) == 0
    logmq_broker.append(topic, "behind")

    for options in (["--count", "3"], ["--group", topic]):
        assert logmq(*export, *options) == 0
        assert len(capfdbinary.readouterr().out.splitlines()) == 1

    committing = Timer(0.3, producer.commit_transaction, [30])  # the result is the same if it commits earlier
    committing.start()
    assert logmq(*export) == 0
    committing.join()
    producer.close()
    assert len(capfdbinary.readouterr().out.splitlines()) == 3
