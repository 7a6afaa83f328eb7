"""The Python API beside Kafka's clients, on the same topics and in the same groups."""

from concurrent.futures import ThreadPoolExecutor

import pytest
from confluent_kafka import Consumer, Producer
from tests.support.waiting import until

import logmq


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
@pytest.mark.parametrize("kafka_first", [True, False])
def test_a_group_is_shared(broker: logmq.Broker, name: str, protocol: str, kafka_first: bool) -> None:
    """Whoever comes first, each member gets half of the partitions, and each message is handled once."""
    broker.create_topic(name, 4)
    topic, theirs = broker.topic(name, type=int), []
    options = {"group.id": name, "group.protocol": protocol, "auto.offset.reset": "earliest"}
    options |= {"heartbeat.interval.ms": 100} if protocol == "classic" else {}
    consumer = Consumer({"bootstrap.servers": broker.address, **options})

    def poll_until(is_so) -> None:
        def polled() -> bool:
            theirs.extend(int(one.value()) for one in consumer.consume(100, 0.05))
            return is_so()

        until(polled)

    with ThreadPoolExecutor(1) as pool, topic.subscribe(name) as messages:
        try:
            if kafka_first:
                consumer.subscribe([name])
                poll_until(consumer.assignment)
            reading = pool.submit(lambda: [message.value for message in messages])
            if not kafka_first:
                until(lambda: name in broker.groups() and broker.describe_group(name).members)
                consumer.subscribe([name])
            poll_until(lambda: len(consumer.assignment()) == 2)
            for partition in range(4):
                topic.send_many(range(partition, 40, 4), partition=partition)
            poll_until(lambda: len(theirs) == 20)
            consumer.commit(asynchronous=False)
            poll_until(lambda: broker.lag(name, name) == 0)
        finally:
            consumer.close()
    assert sorted(theirs + reading.result()) == list(range(40))


@pytest.mark.parametrize("codec", ["gzip", "snappy", "lz4", "zstd"])
def test_compressed_batches_and_aborted_transactions(broker: logmq.Broker, name: str, codec: str) -> None:
    """Only committed messages are read, also from an offset inside a batch."""
    broker.create_topic(name)
    options = {"transactional.id": name, "compression.type": codec, "linger.ms": 1000}
    producer = Producer({"bootstrap.servers": broker.address, **options})
    producer.init_transactions()
    for word, end in [("kept", producer.commit_transaction), ("aborted", producer.abort_transaction)] * 2:
        producer.begin_transaction()
        for number in range(3):
            producer.produce(name, f"{word} {number}" + " " * 200, key="k", headers={"h": "1"})
        producer.flush()
        end()
    messages = list(broker.topic(name, type=str).read(start=1))
    assert [one.value.strip() for one in messages] == ["kept 1", "kept 2", "kept 0", "kept 1", "kept 2"]
    assert (messages[0].key, messages[0].headers) == ("k", {"h": "1"})


def test_keys_follow_a_table_that_librdkafka_writes(broker: logmq.Broker, name: str) -> None:
    """It places keys by CRC32, and a key in two partitions would have no order."""
    broker.create_topic(name, 5)
    keys, producer = [f"key-{number}" for number in range(30)], Producer({"bootstrap.servers": broker.address})
    for key in keys:
        producer.produce(name, b"old", key=key)
    producer.flush()
    topic = broker.topic(name)
    theirs = {message.key: message.partition for message in topic.read()}
    assert {key: topic.send(b"new", key=key).partition for key in keys} == theirs
