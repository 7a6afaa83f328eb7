"""Keys keep their order beside a default confluent-kafka producer, and when Kafka's admin client adds partitions."""

from contextlib import closing
from datetime import UTC, datetime, timedelta

import httpx2
import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewPartitions

import logmq
from logmq.wire.partitioner import crc32_partition_of

KEYS = [f"order-{number}" for number in range(100)]


def produce(broker: logmq.Broker, name: str, keys: list[str], value: int, **settings: str) -> None:
    producer = Producer({"bootstrap.servers": broker.address, **settings})
    for key in keys:
        producer.produce(name, str(value), key=key)
    assert producer.flush(60) == 0


def check_order(topic) -> None:
    """Each key has the events 0 and 1, and takes a third on that condition."""
    histories = {key: list(topic.read(key=key)) for key in KEYS}
    assert [key for key in KEYS if [one.value for one in histories[key]] != [0, 1]] == []
    for key, (first, last) in histories.items():
        with pytest.raises(logmq.Conflict):
            topic.send(2, key=key, if_last=first)
        topic.send(2, key=key, if_last=last)


def test_our_keys_stay_when_librdkafka_writes_others(logmq_own_broker, name):
    broker = logmq_own_broker
    broker.create_topic(name, 4)
    for key in KEYS:
        broker.topic(name, int).send(0, key=key)
    produce(broker, name, [f"other-{number}" for number in range(400)], 0)
    broker.move_time(10)  # its sample of the keys expires

    with logmq.Client(broker.address) as mq:
        for key in KEYS:
            mq.topic(name, int).send(1, key=key)
        check_order(mq.topic(name, int))


@pytest.mark.parametrize("is_foreign", [False, pytest.param(True, marks=pytest.mark.slow)])
def test_events_from_before_a_growth_come_first(broker, name, is_foreign):
    broker.create_topic(name, 4)
    topic = broker.topic(name, int)
    for key in KEYS:
        topic.send(0, key=key)
    admin = AdminClient({"bootstrap.servers": broker.address})
    admin.create_partitions([NewPartitions(name, 5)])[name].result(60)

    if is_foreign:
        produce(broker, name, KEYS, 1)
    else:
        assert 4 in {topic.send(1, key=key).partition for key in KEYS}
    check_order(topic)


@pytest.mark.parametrize("key_hash", ["auto", "murmur2"])
def test_a_rebuild_reads_each_key_in_order(broker, name, key_hash):
    broker.create_topic(name, 2, {"key.hash": key_hash})
    topic = broker.topic(name, int)
    admin = AdminClient({"bootstrap.servers": broker.address})
    keys = KEYS[:20]
    for number in range(6):
        if number in {2, 4}:
            admin.create_partitions([NewPartitions(name, number + 1)])[name].result(60)
        for key in keys:
            condition = {"if_last": list(topic.read(key=key))[-1]} if number == 2 else {}
            topic.send(number, key=key, **condition)

    def histories(**options) -> set[tuple[int, ...]]:
        messages = [one for batch in topic.read(**options).batches(7) for one in batch]
        return {tuple(one.value for one in messages if one.key == key) for key in keys}

    assert histories(key_order=True) == {(0, 1, 2, 3, 4, 5)} != histories()
    assert set(topic.read(start=-15, key_order=True)) == set(topic.read(start=-15))


def test_librdkafka_restarts_with_the_new_hash(broker, name):
    broker.create_topic(name, 4)
    produce(broker, name, KEYS, 0)
    broker.alter_topic(name, settings={"key.hash": "murmur2"})
    produce(broker, name, KEYS, 1, partitioner="murmur2_random")
    check_order(broker.topic(name, int))


def test_a_producer_that_keeps_its_former_partitions_causes_conflicts(broker, name):
    broker.create_topic(name, 2, {"key.hash": "crc32"})
    producer = Producer({"bootstrap.servers": broker.address})
    for partition in range(2):
        producer.produce(name, "0", partition=partition, key="first")
    assert producer.flush(60) == 0
    broker.alter_topic(name, 4)

    topic = broker.topic(name, int)
    for key in KEYS:
        topic.send(0, key=key, timestamp=datetime.now(UTC) - timedelta(seconds=1))
    for key in KEYS:
        producer.produce(name, "1", key=key)
    assert producer.flush(60) == 0
    assert {one.partition for one in topic.read() if one.value == 1} == {0, 1}
    check_order(topic)


def test_a_kafka_group_has_offsets_in_added_partitions(broker, name):
    broker.create_topic(name, 1)
    with closing(Consumer({"bootstrap.servers": broker.address, "group.id": name})) as consumer:
        consumer.commit(offsets=[TopicPartition(name, 0, 0)], asynchronous=False)
        broker.alter_topic(name, 2)
        assert consumer.committed([TopicPartition(name, 1)], 60)[0].offset == 0


@pytest.mark.parametrize("path", ["", "/records"])
def test_an_etag_does_not_overlook_a_write_that_has_lingered_through_a_growth(broker, name, path):
    key = next(key for key in KEYS if crc32_partition_of(key.encode(), 2))
    broker.create_topic(name, 1, {"key.hash": "crc32"})
    producer = Producer({"bootstrap.servers": broker.address, "linger.ms": 100_000})
    producer.produce(name, "0", key=key)
    assert producer.flush(60) == 0
    producer.produce(name, "1", key=key)
    broker.alter_topic(name, 2)
    broker.topic(name, int).send(2, key=key, timestamp=datetime.now(UTC) + timedelta(milliseconds=1))

    with httpx2.Client(base_url=f"http://{broker.address}/topics/{name}", verify=False, timeout=60) as http:

        def send_if(read):
            return http.post("/records", json={"key": key, "value": "3"}, headers={"If-Match": read.headers["ETag"]})

        outdated = http.get(f"/keys/{key}{path}")
        assert producer.flush(60) == 0
        assert send_if(outdated).status_code == 412
        assert send_if(send_if(http.get(f"/keys/{key}{path}"))).status_code == 200

        following = {"position": "earliest", "after": outdated.headers["ETag"].strip('"')}
        assert http.get(f"/keys/{key}/records", params=following).status_code == 412
        unread = http.post("/records", json={"key": key, "value": "4"}, headers={"If-Match": "*"})
        assert send_if(unread).status_code == 200
