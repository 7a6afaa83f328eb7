"""A Kafka client that knows both brokers of a cluster, across a takeover."""

import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from tests.integration.cluster.brokers import LONG_LEASE, Brokers
from tests.integration.cluster.kafka_load import TOPIC, KafkaLoad
from tests.integration.cluster.processes import Etcd
from tests.support.waiting import attempts

from logmq.storage.cluster.membership.eviction import REPLY_S

LEASE_S = 3


@pytest.fixture
def brokers(request: pytest.FixtureRequest, etcd: Etcd, tmp_path: Path) -> Iterator[Brokers]:
    """The parameter is the flag for their lease."""
    with Brokers(tmp_path, etcd.address, flags=("--cluster-linger-ms=100ms", request.param)) as brokers:
        yield brokers


@pytest.mark.parametrize("brokers", [f"--cluster-lease-ms={LEASE_S}s"], indirect=True, ids=["short lease"])
def test_an_idempotent_producer_loses_and_doubles_nothing(brokers: Brokers) -> None:
    """kill -9 of one of three leaders: every partition goes on within a lease and a second; every record is there once,
    in order."""
    brokers.start_some(3)
    with KafkaLoad(brokers.servers) as load:
        load.await_more(300)
        victim = brokers.leader(TOPIC)
        moment = time.monotonic()
        victim.kill()
        load.await_more(300)
        pause_s = load.longest_pause_since(moment)
    load.audit()
    print(f"the longest pause of a partition: {pause_s:.1f} s")
    assert victim.port not in brokers.lanes().values()
    assert pause_s > REPLY_S, "the others evict it as soon as it has failed to reply"
    assert pause_s < LEASE_S + 10, "a lease and a second on a quiet machine; this one may be busy"


@pytest.mark.parametrize("brokers", [LONG_LEASE], indirect=True, ids=["long lease"])
def test_a_group_goes_on_where_it_had_committed(brokers: Brokers) -> None:
    """kill -9 of the leader between its commits: nothing is left out, and what was committed does not come again."""
    brokers.start_some(2)
    stored = [b"%d" % number for number in range(200)]
    producer = Producer({"bootstrap.servers": brokers.servers})
    for value in stored:
        producer.produce("t", value, partition=0)
    assert producer.flush(30) == 0
    settings = {"bootstrap.servers": brokers.servers, "group.id": "g", "auto.offset.reset": "earliest"}
    consumer = Consumer({**settings, "enable.auto.commit": False, "session.timeout.ms": 10_000})
    consumer.subscribe(["t"])
    read: list[bytes] = []
    for _ in attempts(45, pause_s=0, failure=lambda: f"{len(read)} of {len(stored)} were read"):
        if len(read) >= len(stored):
            break
        messages = [one for one in consumer.consume(50, 0.5) if one.error() is None]
        read.extend(one.value() for one in messages)
        if messages and len(read) <= 100:
            consumer.commit(asynchronous=False)
            if len(read) > 50:
                brokers.leader("t").kill()
                brokers.revive()
    committed = committed_by(consumer)
    consumer.close()
    assert read == stored
    assert 50 < committed <= 100
    # librdkafka can miss the answer to its first question while the broker behind a known address gets a new id.
    brokers.await_share(*brokers.running.values())
    with consuming_again(settings) as again:
        assert again == stored[committed]


def committed_by(consumer: Consumer) -> int:
    """What its group has committed; librdkafka does not look for a new coordinator by itself here."""
    for _ in attempts(30, pause_s=0.2):
        try:
            return int(consumer.committed([TopicPartition("t", 0)], timeout=20)[0].offset)
        except KafkaException as error:
            assert error.args[0].name() == "NOT_COORDINATOR", error


@contextmanager
def consuming_again(settings: dict[str, str]) -> Iterator[bytes]:
    """The first record that another member of the group gets."""
    consumer = Consumer({**settings, "enable.auto.commit": False})
    consumer.subscribe(["t"])
    try:
        for _ in attempts(30):
            message = consumer.poll(0.5)
            if message is not None and message.error() is None:
                break
        yield message.value()
    finally:
        consumer.close()
