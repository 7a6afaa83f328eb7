"""The low-level calls raise for a wrong argument instead of storing or reading something else."""

from collections.abc import Iterator

import pytest
from confluent_kafka import Producer

import logmq
from logmq.client import Client


@pytest.fixture
def broker() -> Iterator[logmq.Broker]:
    with logmq.Broker() as broker:
        yield broker


def test_numbers_are_not_stored_as_zero_bytes(broker: logmq.Broker) -> None:
    """Nor is one payload stored as a message for each of its bytes; in the broker, the client and its transactions."""
    with Client(broker.address) as client, client.transaction() as transaction:
        for call in [
            lambda: broker.append("t", 5),
            lambda: broker.append("t", [1, 2]),
            lambda: broker.append("t", "a", key=7),
            lambda: broker.append("t", "a", headers={"name": 7}),
            lambda: broker.append("t", "a", partition="0"),
            lambda: broker.append_many("t", b"ab"),
            lambda: broker.append_many("t", "ab"),
            lambda: broker.append_many("t", [b"a", 5]),
            lambda: client.produce("t", 5),
            lambda: client.produce_many("t", b"ab"),
            lambda: client.produce_many("t", "ab"),
            lambda: transaction.produce("t", 5),
            lambda: transaction.produce("t", "a", key=7),
        ]:
            with pytest.raises(TypeError):
                call()
    assert broker.topics() == []
    broker.append_many("t", [bytearray(b"a"), memoryview(b"b")])
    assert [message.payload for message in broker.read("t")] == [b"a", b"b"]


def test_a_wrong_offset_does_not_mean_latest(broker: logmq.Broker) -> None:
    """It raises at the call. None is what `committed` returns on a first run, so the error says what to write."""
    broker.append("t", "one")
    for call in (broker.read, broker.follow):
        with pytest.raises(ValueError, match="earlyest"):
            call("t", "earlyest")
        with pytest.raises(TypeError, match='or "earliest"`'):
            call("t", broker.committed("group", "t"))
    with Client(broker.address) as client, pytest.raises(TypeError, match='or "earliest"`'):
        list(client.messages("t", None))


def test_follow_begins_at_the_call(broker: logmq.Broker) -> None:
    """Also if the topic is created only afterwards, and in the low-level client."""
    early = broker.follow("t")
    broker.append("t", "old")
    with Client(broker.address) as client:
        followers = [broker.follow("t"), client.follow("t")]
        broker.append("t", "new")
        assert [next(one).payload for one in [early, *followers]] == [b"old", b"new", b"new"]


def test_committing_next_offset_leaves_no_lag_in_a_plain_topic(broker: logmq.Broker) -> None:
    broker.append_many("t", ["one", "the last one"])
    with Client(broker.address) as client:
        broker.commit("broker", "t", list(broker.read("t"))[-1].next_offset)
        last = list(client.messages("t"))[-1]
        client.commit("client", "t", last.next_offset)
        with client.transaction() as transaction:
            transaction.commit("transaction", "t", last.next_offset)
    assert [broker.lag(group, "t") for group in ("broker", "client", "transaction")] == [0, 0, 0]


def test_a_tombstone_is_not_an_empty_message(broker: logmq.Broker) -> None:
    broker.topic("t").send_many([b"", None], key="k")
    assert [message.payload for message in broker.read("t")] == [b"", None]


def test_append_places_keys_where_librdkafka_has_them(broker: logmq.Broker) -> None:
    broker.create_topic("t", 5)
    keys, producer = [f"key-{number}" for number in range(30)], Producer({"bootstrap.servers": broker.address})
    for key in keys:
        producer.produce("t", b"old", key=key)
    producer.flush()
    for key in keys:
        broker.append("t", "new", key=key)
    assert len({(message.key, message.partition) for message in broker.topic("t").read()}) == len(keys)
