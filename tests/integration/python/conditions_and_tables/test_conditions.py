"""Conditional appends and the history of a key, through every kind of log."""

import pickle
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta

import httpx2
import pytest

import logmq
from logmq.wire.partitioner import partition_of


def values(messages) -> list:
    return [message.value for message in messages]


def test_a_message_is_stored_only_after_the_expected_one(log, name):
    topic = log.topic(name, int)
    first = topic.send(1, key="a", if_last=None)
    topic.send(9, key="b")
    second = topic.send(2, key="a", if_last=first)
    topic.send(3, key="a", if_last=topic.get("a"))

    for stale in (None, first, second, logmq.Receipt(0, 1), logmq.Receipt(0, 99)):
        with pytest.raises(logmq.Conflict, match="newest message is at offset 3") as caught:
            topic.send(4, key="a", if_last=stale)
        assert (caught.value.partition, caught.value.offset) == (0, 3)
    assert values(topic.read()) == [1, 9, 2, 3]
    assert [message.headers for message in topic.read()] == [{}] * 4
    assert pickle.loads(pickle.dumps(caught.value)).offset == 3
    assert repr(pickle.loads(pickle.dumps(second))) == "Receipt(partition=0, offset=2)"


def test_four_writers_withdraw_exactly_the_balance(broker, name):
    broker.topic(name, int).send(100, key="account")

    def withdraw_all(_: int) -> None:
        with logmq.Client(broker.address) as mq:
            account = mq.topic(name, int)
            while sum(values(history := list(account.read(key="account")))) >= 5:
                try:
                    account.send(-5, key="account", if_last=history[-1])
                except logmq.Conflict as conflict:
                    assert conflict.offset > history[-1].offset

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(withdraw_all, range(4)))
    assert values(broker.topic(name, int).read()) == [100] + [-5] * 20


def test_several_messages_are_stored_together_or_not_at_all(log, name):
    log.create_topic(name, settings={"max.message.bytes": 1000})
    topic = log.topic(name, str)
    assert topic.send_many(["a", "b"], key="k", if_last=None) == 2
    with pytest.raises(logmq.Conflict):
        topic.send_many(["c", "d"], key="k", if_last=None)
    with pytest.raises(logmq.MessageTooLarge):
        topic.send_many(["e" * 600] * 2, key="k", if_last=topic.get("k"))
    assert topic.send_many([], key="k", if_last=None) == 0
    assert values(topic.read()) == ["a", "b"]


@pytest.mark.parametrize("format", ["plain", "batch"])
def test_the_end_of_a_partition_can_be_the_condition(broker, log, name, format):
    httpx2.post(
        f"http://{broker.address}/topics", json={"name": name, "format": format}, verify=False
    ).raise_for_status()
    topic = log.topic(name, str)
    topic.send_many(["a", "b"], if_end=0)
    first, last = topic.read()

    for wrong in (0, first.next_offset, last.next_offset + 1):
        with pytest.raises(logmq.Conflict) as caught:
            topic.send("x", if_end=wrong)
        assert caught.value.offset == last.next_offset
    assert topic.send("c", if_end=last.next_offset) == (0, last.next_offset)
    assert values(topic.read()) == ["a", "b", "c"]


def test_markers_of_transactions_do_not_move_the_end(log, name):
    topic = log.topic(name, str)
    with log.transaction() as transaction:
        transaction.send(topic, "a", key="k")
    (last,) = topic.read()
    topic.send("b", if_end=last.next_offset)
    topic.send("c", key="k", if_last=last)


def test_a_deleted_key_has_no_message(log, name):
    topic = log.topic(name, str)
    old = topic.send("a", key="k", if_last=None)
    tombstone = topic.send(None, key="k", if_last=old)
    with pytest.raises(logmq.Conflict, match="a tombstone"):
        topic.send("b", key="k", if_last=old)
    topic.send(None, key="k", if_last=tombstone)
    topic.send("c", key="k", if_last=topic.get("k"))
    assert values(topic.read(key="k")) == ["a", None, None, "c"]


def test_a_message_of_an_earlier_topic_does_not_hold(log, name):
    topic = log.topic(name, str)
    receipt = topic.send("old", key="k", if_last=None, timestamp=datetime.now(UTC) - timedelta(seconds=1))
    message = topic.get("k")
    log.delete_topic(name)
    assert topic.send("new", key="k", if_last=None) == receipt

    for gone in (receipt, message):
        with pytest.raises(logmq.Conflict):
            topic.send("next", key="k", if_last=gone)


@pytest.mark.parametrize("settings", [{"message.timestamp.type": "LogAppendTime"}, {"compression.type": "zstd"}])
def test_receipts_hold_if_the_broker_rewrites_batches(log, name, settings):
    log.create_topic(name, settings=settings)
    topic = log.topic(name, str)
    last = None
    for _ in range(3):
        last = topic.send("x" * 500, key="k", if_last=last, timestamp=datetime.now(UTC) - timedelta(seconds=5))
    assert len(list(topic.read(key="k"))) == 3


def test_a_key_stays_in_its_partition_when_more_are_added(log, name):
    key = next(key for key in "abcdefgh" if partition_of(key.encode(), 2) != partition_of(key.encode(), 3))
    log.create_topic(name, partitions=2)
    topic = log.topic(name, int)
    first = topic.send(1, key=key, if_last=None)
    log.alter_topic(name, partitions=3)

    with pytest.raises(logmq.Conflict):
        topic.send(2, key=key, if_last=None)
    second = topic.send(2, key=key, if_last=first)
    assert second.partition == first.partition

    moved = topic.send(3, key=key, partition=2 - first.partition)
    for last in (second, moved, None):
        with pytest.raises(logmq.RequestError, match="has messages in both"):
            topic.send(4, key=key, if_last=last)
    topic.send(4, key=key, if_last=moved, partition=moved.partition)
    assert sorted(values(topic.read(key=key))) == [1, 2, 3, 4]


def test_a_dedup_id_makes_the_call_repeatable(log, name):
    topic = log.topic(name, int)
    first = topic.send(1, key="k", if_last=None, dedup_id="one")
    second = topic.send(2, key="k", if_last=first, dedup_id="two")
    third = topic.send(3, key="k", if_end=2, dedup_id="three")

    assert topic.send(1, key="k", if_last=None, dedup_id="one") == first
    assert topic.send(2, key="k", if_last=first, dedup_id="two") == second
    assert topic.send(3, key="k", if_end=2, dedup_id="three") == third
    with pytest.raises(logmq.Conflict):
        topic.send(2, key="k", if_last=first, dedup_id="other")
    assert values(topic.read()) == [1, 2, 3]


def test_wrong_arguments_raise(log, name):
    log.create_topic(name, partitions=2)
    topic = log.topic(name, str)
    topic.send("a", key="other")
    other = topic.get("other")
    for kind, text, arguments in [
        (TypeError, "must be a message", {"key": "k", "if_last": 0}),
        (TypeError, "if_end", {"if_end": "0"}),
        (ValueError, "if_end", {"if_end": -1}),
        (ValueError, "needs a key", {"if_last": None}),
        (ValueError, "not both", {"key": "k", "if_last": None, "if_end": 0}),
        (ValueError, "has the key 'other'", {"key": "k", "if_last": other}),
        (ValueError, "is in partition", {"key": "other", "if_last": other, "partition": 1 - other.partition}),
        (logmq.RequestError, "has its own end", {"if_end": 0}),
        (logmq.UnknownPartition, "not 5", {"if_end": 0, "partition": 5}),
    ]:
        with pytest.raises(kind, match=text):
            topic.send("x", **arguments)
    with pytest.raises(ValueError, match="the same key"):
        topic.send_many(["a", "b"], key=str, if_last=None)
    assert len(list(topic.read())) == 1


def test_a_history_has_only_its_key(log, name):
    log.create_topic(name, partitions=3)
    topic = log.topic(name, int)
    keys = [b"a", b"ab", b"", b"\xff/?"]
    topic.send_many(range(40), key=lambda number: keys[number % 4])

    for number, key in enumerate(keys):
        assert values(topic.read(key=key)) == list(range(number, 40, 4))
    assert values(topic.read(key="missing")) == []
    history = list(topic.read(key="a"))
    assert history == [message for message in topic.read() if message.key == "a"]
    part = topic.read(key="a", partition=history[0].partition, start=history[2].offset, until=history[5].offset)
    assert list(part) == history[2:5]
    with pytest.raises(logmq.UnknownTopic):
        list(log.topic(f"{name}-missing").read(key="a"))


def test_a_long_history_comes_in_pages(log, name):
    topic = log.topic(name, str)
    sent = [str(number) * 300_000 for number in range(9)]
    topic.send_many(sent, key="k")
    assert values(topic.read(key="k")) == sent
