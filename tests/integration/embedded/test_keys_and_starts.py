"""The embedded broker puts a key where Kafka's clients put it, and starts to read where it is told to."""

from collections.abc import Callable, Iterator
from itertools import islice
from threading import Event, Thread

import httpx2
import pytest
from confluent_kafka import Producer

import logmq
import logmq.client
import logmq.testing
from logmq.model import TopicPartition
from logmq.storage.engine import Chunk
from logmq.testing.faults import FaultyStore


@pytest.fixture
def broker() -> Iterator[logmq.Broker]:
    with logmq.Broker() as broker:
        yield broker


def test_a_key_goes_to_the_partition_that_kafkas_clients_choose(broker: logmq.Broker) -> None:
    """Unless a partition is given. librdkafka's `murmur2` is the partitioner of the Java client."""
    for topic in ("direct", "by-kafka"):
        broker.create_topic(topic, 4)
    producer = Producer({"bootstrap.servers": broker.address, "partitioner": "murmur2"})
    for key in (f"customer-{number}" for number in range(20)):
        broker.append("direct", "by key", key=key)
        producer.produce("by-kafka", "by key", key=key)
    assert producer.flush(30) == 0
    expected = keys_by_partition(broker, "by-kafka")
    assert all(expected)
    assert keys_by_partition(broker, "direct") == expected
    for index in range(4):
        broker.append("direct", "by number", key="the same", partition=index)
    assert keys_by_partition(broker, "direct") == [[*keys, b"the same"] for keys in expected]


def keys_by_partition(broker: logmq.Broker, topic: str) -> list[list[bytes | None]]:
    return [[message.key for message in broker.read(topic, partition=index)] for index in range(4)]


def test_reading_from_latest_returns_nothing_that_is_stored_already(broker: logmq.Broker) -> None:
    """`earliest` is the default of `read`."""
    broker.append_many("orders", ["one", "two"])
    assert list(broker.read("orders", "latest")) == []
    assert [message.payload for message in broker.read("orders", "earliest")] == [b"one", b"two"]
    assert [message.payload for message in broker.read("orders")] == [b"one", b"two"]


def test_reading_no_messages_still_needs_the_topic(broker: logmq.Broker) -> None:
    with pytest.raises(logmq.UnknownTopic):
        list(broker.read("missing", count=0))


@pytest.mark.parametrize(("start", "first"), [((), b"new"), (("latest",), b"new"), (("earliest",), b"old")])
def test_following_starts_with_new_messages(broker: logmq.Broker, start: tuple[str, ...], first: bytes) -> None:
    """Unless it is told to start with the earliest."""
    broker.append("orders", "old")
    received = Event()

    def keep_appending() -> None:
        while not received.wait(0.005):
            broker.append("orders", "new")

    writer = Thread(target=keep_appending)
    writer.start()
    try:
        assert next(broker.follow("orders", *start)).payload == first
    finally:
        received.set()
        writer.join()


def read_directly(broker: logmq.Broker, start: int | str) -> list[bytes | None]:
    return [message.payload for message in broker.read("orders", start)]


def follow_directly(broker: logmq.Broker, start: int | str) -> list[bytes | None]:
    return [message.payload for message in islice(broker.follow("orders", start), 1)]


def read_as_text(broker: logmq.Broker, start: int | str) -> list[bytes | None]:
    with logmq.client.Client(broker.address) as client:
        return [message.payload for message in client.messages("orders", start)]


def read_one_as_text(broker: logmq.Broker, start: int | str) -> list[bytes | None]:
    with logmq.client.Client(broker.address) as client:
        return [client.consume("orders", start).payload]


def read_over_http(broker: logmq.Broker, start: int | str) -> list[bytes | None]:
    answer = httpx2.get(f"http://{broker.address}/topics/orders/records", params={"offset": start})
    return [record["value"].encode() for record in answer.raise_for_status().json()["records"]]


Reader = Callable[[logmq.Broker, int | str], list[bytes | None]]
READERS = [read_directly, follow_directly, read_as_text, read_one_as_text, read_over_http]


@pytest.fixture
def expiring(monkeypatch: pytest.MonkeyPatch) -> Iterator[logmq.Broker]:
    """A broker that deletes the first of two messages after a reader has asked for it, and before it is read."""

    async def trim_and_read(store: FaultyStore, partition: TopicPartition, offset: int, size_max: int, **_) -> Chunk:
        await store.trim(partition, 1)
        return await read(store, partition, offset, size_max)

    read = FaultyStore.read
    monkeypatch.setattr(FaultyStore, "read_nowait", lambda *_, **__: None)
    monkeypatch.setattr(FaultyStore, "read", trim_and_read)
    with logmq.testing.Broker() as broker:
        broker.create_topic("orders", 1)
        broker.append_many("orders", ["expires", "stays"])
        yield broker


def test_a_search_by_time_outlasts_the_deletion_of_earlier_messages(expiring: logmq.Broker) -> None:
    assert read_over_http(expiring, "2020-01-01T00:00:00Z") == [b"stays"]


@pytest.mark.parametrize("reader", READERS)
def test_earliest_moves_with_the_start_of_the_log(expiring: logmq.Broker, reader: Reader) -> None:
    """The reader asked for whatever is still stored, so a deletion is no error."""
    assert reader(expiring, "earliest") == [b"stays"]


@pytest.mark.parametrize("reader", READERS)
def test_an_offset_that_is_deleted_meanwhile_is_an_error(expiring: logmq.Broker, reader: Reader) -> None:
    """The reader asked for that message, so it has to learn that it is gone."""
    with pytest.raises((logmq.OffsetOutOfRange, httpx2.HTTPStatusError), match=r"no longer kept|416"):
        reader(expiring, 0)
