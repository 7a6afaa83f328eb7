"""The fixtures that pytest finds when LogMQ is installed, and the faults of `logmq.testing.Broker`."""

import time

import pytest
from confluent_kafka import Consumer, KafkaException, Producer

from logmq.client import Client, ClientError
from logmq.errors import DiskFull, Throttled
from logmq.testing import Broker

pytest_plugins = ["pytester"]


def test_topics_are_new_and_the_broker_is_shared(logmq_broker: Broker, logmq_topic: str) -> None:
    """Clients reach it at its address."""
    producer = Producer({"bootstrap.servers": logmq_broker.address})
    producer.produce(logmq_topic, "one")
    assert producer.flush(10) == 0
    assert [message.payload for message in logmq_broker.read(logmq_topic)] == [b"one"]


def test_a_refused_message_can_be_sent_again(logmq_own_broker: Broker) -> None:
    """Kafka's clients do it by themselves."""
    logmq_own_broker.create_topic("orders", 1)
    logmq_own_broker.refuse_next()
    with pytest.raises(Throttled):
        logmq_own_broker.append("orders", "one")
    logmq_own_broker.append("orders", "two")
    logmq_own_broker.refuse_next(2)
    producer = Producer({"bootstrap.servers": logmq_own_broker.address})
    producer.produce("orders", "three")
    assert producer.flush(20) == 0
    assert [message.payload for message in logmq_own_broker.read("orders")] == [b"two", b"three"]


def test_a_full_disk_keeps_the_stored_messages(logmq_own_broker: Broker) -> None:
    """Until there is room again."""
    logmq_own_broker.append("orders", "one")
    logmq_own_broker.fill()
    with pytest.raises(DiskFull):
        logmq_own_broker.append("orders", "two")
    assert len(list(logmq_own_broker.read("orders"))) == 1
    logmq_own_broker.fill(False)
    assert logmq_own_broker.append("orders", "two")


def test_responses_can_be_delayed_and_connections_cut(logmq_own_broker: Broker) -> None:
    """As on a bad network."""
    with Client(logmq_own_broker.address) as client:
        client.produce("orders", "one")
        logmq_own_broker.delay(0.3)
        began = time.monotonic()
        client.produce("orders", "two")
        assert time.monotonic() - began >= 0.3
        logmq_own_broker.delay(0)
        logmq_own_broker.cut_connections()
        with pytest.raises(ClientError):
            client.produce("orders", "three")


def test_a_restart_keeps_everything(logmq_own_broker: Broker) -> None:
    """The address, too."""
    address = logmq_own_broker.address
    logmq_own_broker.append("orders", "one")
    logmq_own_broker.restart()
    assert logmq_own_broker.address == address
    assert [message.payload for message in logmq_own_broker.read("orders")] == [b"one"]


def test_move_time_does_not_wait(logmq_own_broker: Broker) -> None:
    """An abandoned transaction is aborted when its timeout has passed."""
    logmq_own_broker.create_topic("orders", 1)
    servers = {"bootstrap.servers": logmq_own_broker.address}
    producer = Producer({**servers, "transactional.id": "pay", "transaction.timeout.ms": 600_000})
    producer.init_transactions(20)
    producer.begin_transaction()
    producer.produce("orders", "lost")
    assert producer.flush(20) == 0
    logmq_own_broker.append("orders", "after", partition=0)
    assert list(logmq_own_broker.read("orders")) == []
    logmq_own_broker.move_time(601)
    (message,) = [next(logmq_own_broker.follow("orders", "earliest"))]
    assert message.payload == b"after"
    with pytest.raises(KafkaException):
        producer.commit_transaction(20)


@pytest.mark.slow
def test_another_project_needs_no_import(pytester: pytest.Pytester) -> None:
    """Its failing test shows the broker's log; `unittest` uses the context manager."""
    pytester.makepyfile(
        """
        import unittest
        from logmq.client import Client
        from logmq.testing import Broker

        def test_one(logmq_broker, logmq_topic):
            with Client(logmq_broker.address) as client:
                client.produce(logmq_topic, "one")
            logmq_broker.restart()
            assert [message.payload for message in logmq_broker.read(logmq_topic)] == []

        class Old(unittest.TestCase):
            def test_two(self):
                with Broker() as broker:
                    self.assertEqual(broker.append("orders", "one"), 0)
        """
    )
    # To rewrite assertions, pytest would compile every installed package that has a plugin.
    done = pytester.runpytest_subprocess("-p", "no:cacheprovider", "--assert=plain", "--log-level=INFO")
    done.assert_outcomes(passed=1, failed=1)
    done.stdout.fnmatch_lines(["*Captured log*", "*logmq.server*stopped*"])


def test_a_consumer_group_works_in_one_process(logmq_broker: Broker, logmq_topic: str) -> None:
    """Consumer and producer in the same program as the broker."""
    logmq_broker.append_many(logmq_topic, ["one", "two"])
    consumer = Consumer(
        {"bootstrap.servers": logmq_broker.address, "group.id": logmq_topic, "auto.offset.reset": "earliest"}
    )
    consumer.subscribe([logmq_topic])
    assert [message.value() for message in consumer.consume(2, 20)] == [b"one", b"two"]
    consumer.close()
