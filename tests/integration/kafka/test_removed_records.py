"""Clients get all that is left of a topic which is not compacted, although its first batch has lost records."""

from collections.abc import Iterator
from contextlib import closing

import httpx2
import pytest
from confluent_kafka import Consumer, KafkaError, TopicPartition
from confluent_kafka.admin import AdminClient
from tests.integration.broker import BrokerProcess
from tests.integration.kafka.driver import Driver
from tests.support.waiting import attempts

import logmq

SMALL = [b"%d" % number for number in range(100)]
LARGE = [b"x" * 600_000] * 3
"""With these, a topic has more than one chunk."""


@pytest.fixture(scope="module")
def broker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[BrokerProcess]:
    with BrokerProcess(tmp_path_factory.mktemp("data"), "--retention-check-interval-ms=100ms") as broker:
        yield broker


@pytest.fixture(scope="module")
def mq(broker: BrokerProcess) -> Iterator[logmq.Client]:
    with logmq.Client(f"127.0.0.1:{broker.port}") as mq:
        yield mq


def delete_before(broker: BrokerProcess, topic: str, offset: int) -> None:
    admin = AdminClient({"bootstrap.servers": f"127.0.0.1:{broker.port}"})
    for deletion in admin.delete_records([TopicPartition(topic, 0, offset)]).values():
        deletion.result()


@pytest.fixture(scope="module")
def emptied_topics(broker: BrokerProcess, mq: logmq.Client) -> list[str]:
    """Each begins with an emptied batch, and then has `SMALL` and `LARGE`."""
    compacted = mq.topic("once-compacted")
    mq.create_topic(compacted.name, 1, {"cleanup.policy": "compact", "max.compaction.lag.ms": "100ms"})
    compacted.send(b"outdated", key=SMALL[0])
    compacted.send_many(SMALL, key=lambda value: value)
    for _ in attempts(failure="the topic has not been compacted"):
        if len(list(compacted.read())) == len(SMALL):
            break
    mq.alter_topic(compacted.name, settings={"cleanup.policy": "delete"})

    converted = mq.topic("converted")
    assert broker.ask(b"PRODUCE converted deleted") == [b"OK 0"]
    mq.convert_topic(converted.name)
    converted.send_many(SMALL)
    delete_before(broker, converted.name, 1)

    for value in LARGE:
        compacted.send(value)
        converted.send(value)
    return [compacted.name, converted.name]


def test_the_python_client_misses_nothing(mq: logmq.Client, emptied_topics: list[str]) -> None:
    counts = [len(list(mq.topic(name).read())) for name in emptied_topics]
    assert counts == [103, 103]


@pytest.mark.slow
def test_kafka_clients_miss_nothing(kafka: Driver, emptied_topics: list[str]) -> None:
    for name in emptied_topics:
        assert [message.value for message in kafka.consume(name, 103)] == SMALL + LARGE


@pytest.mark.parametrize("timestamp_type", ["CreateTime", "LogAppendTime"])
@pytest.mark.parametrize("count", [9, 20])
def test_the_rest_of_a_batch_is_not_taken_for_frames(
    broker: BrokerProcess, mq: logmq.Client, topic_name: str, timestamp_type: str, count: int
) -> None:
    """Offset 8 is where a plain topic would show a first message of five bytes."""
    mq.create_topic(topic_name, 1, {"message.timestamp.type": timestamp_type})
    url = f"http://127.0.0.1:{broker.port}/topics/{topic_name}/records"
    httpx2.post(url, json={"records": [{"value": "hello"}] * count}, verify=False).raise_for_status()
    delete_before(broker, topic_name, 8)
    assert [message.offset for message in mq.topic(topic_name).read()] == list(range(8, count))


def test_librdkafka_reaches_the_end_of_a_deleted_frame(broker: BrokerProcess) -> None:
    assert broker.ask(b"PRODUCE plain hello") == [b"OK 0"]
    delete_before(broker, "plain", 1)
    settings = {"group.id": "g", "enable.partition.eof": True, "fetch.wait.max.ms": 10}
    with closing(Consumer({"bootstrap.servers": f"127.0.0.1:{broker.port}", **settings})) as consumer:
        consumer.assign([TopicPartition("plain", 0, 1)])
        end = consumer.poll(20)
    assert (end.error().code(), end.offset()) == (KafkaError._PARTITION_EOF, 9)
