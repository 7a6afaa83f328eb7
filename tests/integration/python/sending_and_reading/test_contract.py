"""What `Client`, `AsyncClient` and `Broker` all do. tests/integration/cluster runs the same on three brokers."""

import inspect
import pickle
import sqlite3
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from itertools import islice

import msgspec
import pydantic
import pytest
from aiokafka.partitioner import murmur2
from tests.support.waiting import until

import logmq
from logmq.client import Client as TextClient


@dataclass
class Order:
    id: int
    total: float


class Struct(msgspec.Struct):
    id: int


class Model(pydantic.BaseModel):
    id: int = pydantic.Field(alias="ID")


def values(messages) -> list:
    return [message.value for message in messages]


def numbers(log, name: str, count: int, partitions: int = 1):
    """A topic with the numbers below `count`, each in the partition of its remainder."""
    log.create_topic(name, partitions)
    topic = log.topic(name, type=int)
    for partition in range(partitions):
        topic.send_many(range(partition, count, partitions), partition=partition)
    return topic


def committed(log, group: str) -> list[int | None]:
    return [one.offset for one in log.describe_group(group).partitions]


def plain_topic(broker, log, name: str, *payloads: bytes) -> list[int]:
    with TextClient(broker.address) as client:
        offsets = client.produce_many(name, payloads)
    until(lambda: name in log.topics())
    return offsets


# -- sending -----------------------------------------------------------------------------------------------------------


def test_a_message_comes_back_whole(log, name) -> None:
    """With its place, time, key, typed value and headers, in a topic that the first send creates as `batch`."""
    orders, time = log.topic(name, type=Order), datetime.now(UTC).replace(microsecond=123_000)
    assert orders.send(Order(1, 1.0)) == (0, 0)
    receipt = orders.send(Order(7, 12.5), key="customer-1", headers={"source": "web", "none": None}, timestamp=time)
    first, message = orders.read()
    assert (message.topic, message.partition, message.offset) == (name, receipt.partition, receipt.offset)
    assert (message.key, message.value, message.timestamp) == ("customer-1", Order(7, 12.5), time)
    assert message.headers == {"source": "web", "none": None}
    assert (first.key, first.headers) == (None, {})
    assert abs(first.timestamp - time) < timedelta(minutes=5)
    assert pickle.loads(pickle.dumps(message)) == message
    assert log.describe_topic(name).format == "batch"


@pytest.mark.parametrize(
    ("kind", "value", "stored"),
    [
        (bytes, b"\x00\xff", b"\x00\xff"),
        (str, "Zoë", "Zoë".encode()),
        (dict, {"a": [1]}, b'{"a":[1]}'),
        (Struct, Struct(1), b'{"id":1}'),
        (Model, Model(ID=1), b'{"ID":1}'),
        (list[Model], [Model(ID=1)], b'[{"ID":1}]'),
    ],
)
def test_types_of_values(log, name, kind, value, stored) -> None:
    """Text is stored as UTF-8 and other types as JSON; None is a tombstone in all of them."""
    topic = log.topic(name, type=kind)
    topic.send_many([value, None], key="k")
    assert values(topic.read()) == [value, None]
    assert values(log.topic(name).read()) == [stored, None]


def test_binary_keys_and_repeated_headers_survive(log, name) -> None:
    """A key that was read can be sent again, and empty is not the same as absent."""
    topic, headers = log.topic(name), (("a", b"1"), ("a", b"\xff"))
    topic.send(b"", key=b"\xff\x00", headers=headers)
    (first,) = topic.read()
    topic.send(b"x" * 70_000, key=first.key)
    topic.send(b"x", key="")
    assert (first.value, first.raw_headers) == (b"", headers)
    assert [(one.raw_key, len(one.value)) for one in topic.read(start=1)] == [(b"\xff\x00", 70_000), (b"", 1)]


def test_keys_choose_partitions_as_in_java(log, name) -> None:
    """The expected partitions are those of aiokafka's port of the Java client's partitioner."""
    log.create_topic(name, 5)
    keys = [f"customer-{number}" * (1 + number % 3) for number in range(300)]
    log.topic(name, type=str).send_many(keys, key=lambda value: value)
    found = {message.key: message.partition for message in log.topic(name).read()}
    assert found == {key: (murmur2(key.encode()) & 0x7FFFFFFF) % 5 for key in keys}


def test_concurrent_sends_get_their_own_places(log, name) -> None:
    """Eight threads share one handle. One message is too large, which fails no other."""
    log.create_topic(name, 2, {"max.message.bytes": 1000})
    topic = log.topic(name, type=str)
    texts = [f"{number}" if number != 50 else "x" * 2000 for number in range(200)]
    with ThreadPoolExecutor(8) as pool:
        sent = [pool.submit(topic.send, text, key=text[:3]) for text in texts]
    assert isinstance(sent.pop(50).exception(), logmq.MessageTooLarge)
    del texts[50]
    stored = {(one.partition, one.offset): one.value for one in topic.read()}
    assert stored == {one.result(): text for one, text in zip(sent, texts, strict=True)}


def test_a_buffer_sends_without_a_flush_and_in_order(log, name) -> None:
    """Also more than fits into one batch."""
    topic = log.topic(name)
    with topic.buffered() as buffer:
        buffer.send(b"first")
        assert next(topic.subscribe()).value == b"first"
        for number in range(30):
            buffer.send(bytes([number]) * 100_000, key="k")
    assert [value[0] for value in values(topic.read(start=1))] == list(range(30))


def test_a_failure_says_which_messages_were_stored(log, name) -> None:
    """Those before the refused one are, none after it in its partition, and the topic has exactly these."""
    log.create_topic(name, 1, {"cleanup.policy": "compact"})
    topic = log.topic(name, type=int)
    with pytest.raises(logmq.SendError, match=r"message 700 failed: .*key.*700 messages were stored") as raised:
        topic.send_many(range(20_000), key=lambda number: None if number == 700 else str(number))
    assert list(raised.value.stored) == values(topic.read()) == list(range(700))
    assert not raised.value.unknown
    assert isinstance(raised.value.__cause__, logmq.RequestError)
    assert pickle.loads(pickle.dumps(raised.value)).stored == set(range(700))


def test_a_failed_buffer_accepts_no_more_messages(log, name) -> None:
    log.create_topic(name, 1)
    buffer = log.topic(name).buffered()
    buffer.send(b"stored")
    buffer.send(b"misplaced", partition=3)
    with pytest.raises(logmq.SendError, match="partition 0 only") as raised:
        buffer.flush()
    assert set(raised.value.stored) == {0}
    with pytest.raises(logmq.SendError):
        buffer.send(b"late")
    assert values(log.topic(name).read()) == [b"stored"]


def test_a_wrong_item_ends_send_many_after_the_ones_before(log, name) -> None:
    topic = log.topic(name)
    with pytest.raises(TypeError) as raised:
        topic.send_many([b"a", b"b", 5, b"c"])
    assert raised.value.__notes__ == ["send_many stored the first 2 messages before this error"]
    assert values(topic.read()) == [b"a", b"b"]


def test_wrong_arguments_raise_and_store_nothing(log, name) -> None:
    log.create_topic(name, 2)
    raw, orders = log.topic(name), log.topic(name, type=Order)
    wrong_types = [
        lambda: raw.send(5),
        lambda: raw.send({"a": 1}),
        lambda: raw.send(b"", key=7),
        lambda: raw.send(b"", headers={"a": 1}),
        lambda: raw.send(b"", headers="ab"),
        lambda: raw.send(b"", timestamp=1.5),
        lambda: raw.send(b"", partition=True),
        lambda: raw.send_many(b"ab"),
        lambda: raw.send_many("ab"),
        lambda: raw.get(7),
        lambda: raw.read(start=None),
        lambda: raw.subscribe(timeout="1"),
        lambda: orders.send({"id": 1, "total": 1.0}),
        lambda: orders.send(Order("seven", 1.0)),
        lambda: log.topic(name, type=str).send(b"bytes"),
        lambda: log.topic(name, type=ThreadPoolExecutor),
        lambda: log.create_topic("other", "2"),
    ]
    wrong_values = [
        lambda: raw.send(b"", partition=-1),
        lambda: raw.read(start="earlyest"),
        lambda: raw.read(start=timedelta(minutes=-5)),
        lambda: list(raw.read(start=0)),
        lambda: raw.subscribe("group", partition=0),
        lambda: raw.subscribe(timeout=-1),
        lambda: raw.subscribe().commit(),
    ]
    for kind, calls in [(TypeError, wrong_types), (ValueError, wrong_values)]:
        for call in calls:
            with pytest.raises(kind):
                call()
    assert values(raw.read()) == []


def test_all_errors_derive_from_logmq_error(log, name) -> None:
    """Each is a `LogMQError` of the broker's own class."""
    log.create_topic(name, 1)
    topic = log.topic(name)
    for kind, call in [
        (logmq.UnknownTopic, lambda: list(log.topic("missing").read())),
        (logmq.UnknownTopic, lambda: log.topic("missing").get("key")),
        (logmq.UnknownTopic, lambda: log.delete_topic("missing")),
        (logmq.UnknownPartition, lambda: topic.send(b"", partition=1)),
        (logmq.UnknownPartition, lambda: list(topic.read(partition=1))),
        (logmq.UnknownPartition, lambda: list(topic.read(start={1: 0}))),
        (logmq.OffsetOutOfRange, lambda: list(topic.read(start=5))),
        (logmq.TopicExists, lambda: log.create_topic(name)),
        (logmq.InvalidSetting, lambda: log.alter_topic(name, settings={"retention.ms": "soon"})),
        (logmq.InvalidTopicName, lambda: log.topic("no/slash")),
        (logmq.InvalidGroupName, lambda: topic.subscribe("")),
        (logmq.UnknownGroup, lambda: log.lag("missing", name)),
        (logmq.MessageTooLarge, lambda: topic.send(bytes(2_000_000))),
    ]:
        with pytest.raises(kind) as raised:
            call()
        assert isinstance(raised.value, logmq.LogMQError)


# -- reading -----------------------------------------------------------------------------------------------------------


def test_read_returns_what_all_partitions_had_when_it_was_called(log, name) -> None:
    topic = numbers(log, name, 9, partitions=3)
    messages = topic.read()
    topic.send(9, partition=2)
    assert values(messages) == [0, 3, 6, 1, 4, 7, 2, 5, 8]


def test_positions(log, name) -> None:
    """Offsets, the last so many, times and ages; `until` is not included."""
    topic, now = log.topic(name, type=int), datetime.now(UTC)
    for hours in (4, 3, 2, 1):
        topic.send(hours, timestamp=now - timedelta(hours=hours))
    assert values(topic.read(start=1, until=3)) == [3, 2]
    assert values(topic.read(start={0: 3})) == [1]
    assert values(topic.read(start=-3, until=-1)) == [3, 2]
    assert values(topic.read(start=-100, until=100)) == [4, 3, 2, 1]
    assert values(topic.read(start=timedelta(minutes=150))) == [2, 1]
    assert values(topic.read(until=(now - timedelta(minutes=150)).astimezone().replace(tzinfo=None))) == [4, 3]
    assert values(topic.read(start=now)) == values(topic.read(start="latest")) == []


def test_latest_means_the_end_at_the_time_of_the_call(log, name) -> None:
    """A message that is sent before the first `next` is not missed."""
    topic = numbers(log, name, 3)
    messages = topic.subscribe(start="latest", timeout=0)
    topic.send(3)
    assert values(messages) == [3]


def test_subscribe_follows_new_topics_and_partitions(log, name) -> None:
    topic = log.topic(name, type=int)
    with topic.subscribe() as alone, topic.subscribe(name, start="latest") as grouped:
        topic.send(1)
        assert (next(alone).value, next(grouped).value) == (1, 1)
        log.alter_topic(name, partitions=2)
        topic.send(2, partition=1)
        assert (next(alone).value, next(grouped).value) == (2, 2)
        log.delete_topic(name)
        with pytest.raises(logmq.UnknownTopic, match="deleted while"):
            next(alone)


def test_a_loop_continues_past_a_message_that_does_not_decode(log, name) -> None:
    log.topic(name).send_many([b'{"id": 1, "total": 1}', b"\xffbroken", b'{"id": 3, "total": 3}'], key="k")
    seen = []
    for message in log.topic(name, type=Order).subscribe(name, timeout=0):
        try:
            seen.append(message.value.id)
        except logmq.DecodeError as error:
            seen.append((message.key, error.topic, error.partition, error.offset, error.raw))
            assert f"offset 1 of {name}/0 is not of type Order" in str(error)
    assert seen == [1, ("k", name, 0, 1, b"\xffbroken"), 3]
    assert log.lag(name, name) == 0


def test_get_has_the_newest_message_of_a_key(log, name) -> None:
    log.create_topic(name, 3, {"cleanup.policy": "compact"})
    table, keys = log.topic(name, type=int), ["a/b", "..", "", b"\xff"]
    for number, key in enumerate(keys):
        table.send_many([-1, number], key=key, headers={"h": "1"})
    table.send_many([1, None], key="deleted")
    assert [table.get(key).value for key in keys] == [0, 1, 2, 3]
    assert table.get("a/b") in list(table.read())
    assert (table.get("deleted"), table.get("never")) == (None, None)


def test_plain_topics_have_the_offsets_of_the_text_protocol(broker, log, name) -> None:
    """For concurrent sends too; a group ends without lag, and a key is refused until the topic is converted."""
    offsets, topic = plain_topic(broker, log, name, b"one", b"", b"three"), log.topic(name)
    with ThreadPoolExecutor(4) as pool:
        offsets += sorted(receipt.offset for receipt in pool.map(topic.send, [b"x" * size for size in range(200, 208)]))
    with TextClient(broker.address) as client:
        stored = list(client.messages(name))
    assert [(one.offset, one.value) for one in topic.subscribe(name, timeout=0)] == stored
    assert [one.offset for one in stored] == offsets
    assert [one.offset for one in topic.read(start=offsets[1], until=offsets[3])] == offsets[1:3]
    assert log.lag(name, name) == 0
    with pytest.raises(logmq.RequestError, match="plain"):
        topic.send(b"", key="k")
    log.convert_topic(name)
    receipt = topic.send(b"keyed", key="k")
    assert [(one.offset, one.value) for one in topic.read()] == [*stored, (receipt.offset, b"keyed")]
    assert values(topic.subscribe(name, timeout=0)) == [b"keyed"]


# -- groups ------------------------------------------------------------------------------------------------------------


def test_a_message_is_committed_only_after_its_handler(log, name) -> None:
    """The one whose handler raised is delivered again, and none before it."""
    topic = numbers(log, name, 10)
    with pytest.raises(ZeroDivisionError), topic.subscribe(name) as messages:
        for message in messages:
            1 / (message.value - 4)
    assert committed(log, name) == [4]
    assert values(topic.subscribe(name, start="latest", timeout=0)) == [4, 5, 6, 7, 8, 9]
    assert values(topic.subscribe(name, timeout=0)) == []


def test_a_dropped_subscription_commits_and_leaves(log, name) -> None:
    for message in numbers(log, name, 10).subscribe(name):
        if message.value == 6:
            break
    until(lambda: not log.describe_group(name).members)
    assert committed(log, name) == [6]


def test_progress_is_committed_while_the_loop_waits(log, name) -> None:
    """And a `close` from another thread ends the loop."""
    topic = numbers(log, name, 5)
    with ThreadPoolExecutor(1) as pool, topic.subscribe(name) as messages:
        reading = pool.submit(values, messages)
        until(lambda: name in log.groups() and committed(log, name) == [5])
    assert reading.result() == [0, 1, 2, 3, 4]


def test_a_new_group_keeps_its_start(log, name) -> None:
    """Otherwise a restart before its first message would skip what was sent meanwhile."""
    topic = numbers(log, name, 3)
    assert values(topic.subscribe(name, start="latest", timeout=0)) == []
    topic.send(3)
    assert values(topic.subscribe(name, start="latest", timeout=0)) == [3]


def test_manual_commits_and_batches(log, name) -> None:
    topic = numbers(log, name, 10)
    with topic.subscribe(name, auto_commit=False, timeout=0) as messages:
        batches = messages.batches(4)
        first = next(batches)
        messages.commit(first[1])
        assert (values(first), committed(log, name)) == ([0, 1, 2, 3], [2])
        next(batches)
        messages.commit()
        assert [values(batch) for batch in batches] == [[8, 9]]
    assert committed(log, name) == [8]
    for late in (first[2], None):
        with pytest.raises(logmq.PartitionLost):
            messages.commit(late)
    with topic.subscribe(name, auto_commit=False, timeout=0) as messages:
        assert values(messages) == [8, 9]
        messages.commit()  # after the end of the loop
    assert committed(log, name) == [10]


def test_members_share_partitions_and_a_rebalance_repeats_nothing(log, name) -> None:
    """The second member joins while the first is in its handler, and gets partitions only after that."""

    def owned_counts() -> list[int]:
        """A partition that is being handed over has no member."""
        return list(Counter(one.member for one in log.describe_group(name).partitions if one.member).values())

    topic = numbers(log, name, 100, partitions=4)
    with topic.subscribe(name) as first, topic.subscribe(name) as second, ThreadPoolExecutor(2) as pool:
        seen = values(islice(first, 90))
        reading = [pool.submit(values, second)]
        until(lambda: len(log.describe_group(name).members) == 2)
        reading.append(pool.submit(values, first))
        until(lambda: owned_counts() == [2, 2])
        for partition in range(4):
            topic.send(100 + partition, partition=partition)
        until(lambda: log.lag(name, name) == 0)
        first.close()
        second.close()
    of_second, of_first = (one.result() for one in reading)
    assert sorted(seen + of_first + of_second) == list(range(104))
    assert sum(value >= 100 for value in of_second) == 2


# -- transactions ------------------------------------------------------------------------------------------------------


def test_a_transaction_is_atomic(log, name) -> None:
    """Not at all if its block raises, or if the broker refuses one message after storing another."""
    first, second = numbers(log, name, 0, partitions=2), log.topic(f"{name}-second")
    with pytest.raises(ZeroDivisionError), log.transaction() as transaction:
        transaction.send(first, 1)
        _ = 1 / 0
    with pytest.raises(logmq.MessageTooLarge), log.transaction() as transaction:
        transaction.send(first, 2, partition=1)
        transaction.send(second, bytes(2_000_000))
    with log.transaction() as transaction:
        transaction.send(first, 3, partition=1)
        transaction.send(second, b"three", key="k")
        assert values(first.read()) == []
    assert (values(first.read()), values(second.read())) == ([3], [b"three"])
    with pytest.raises(RuntimeError, match="inside its with block"):
        transaction.send(first, 4)


def test_a_transaction_that_a_plain_topic_refuses_is_aborted(broker, log, name) -> None:
    """It does not hold up the readers of its other topics, and leaves nothing in the plain log."""
    plain_topic(broker, log, name, b"one")
    plain, other = log.topic(name), log.topic(f"{name}-other")
    with pytest.raises(logmq.RequestError, match="is plain"), log.transaction() as transaction:
        transaction.send(other, b"aborted")
        transaction.send(plain, b"refused")
    other.send(b"after")
    assert (values(other.read()), values(plain.read())) == ([b"after"], [b"one"])
    assert log.describe_topic(name).partitions[0].end_offset == 7


def test_a_loop_with_transactions_processes_each_message_once(log, name) -> None:
    """The offset is committed with the output, even if the program fails right after the transaction."""
    source, target = numbers(log, name, 6), log.topic(f"{name}-doubled", type=int)

    def work(fail_inside: int, fail_after: int) -> None:
        with source.subscribe(name, timeout=0) as messages:
            for message in messages:
                with log.transaction() as transaction:
                    transaction.send(target, 2 * message.value)
                    transaction.consumed(message)
                    assert message.value != fail_inside
                assert message.value != fail_after

    for failure in [(2, -1), (-1, 3)]:
        with pytest.raises(AssertionError):
            work(*failure)
    work(-1, -1)
    assert values(target.read()) == [0, 2, 4, 6, 8, 10]


@pytest.mark.parametrize("cause", ["the broker", "the block", "a database"])
def test_a_failed_transaction_redelivers_its_message(broker, log, name, cause) -> None:
    """The loop catches the error and goes on, and gets the same message until the cause is fixed."""
    source, target, seen = numbers(log, name, 2), log.topic(f"{name}-plain"), []
    plain_topic(broker, log, target.name, b"old")
    with source.subscribe(name, timeout=0) as messages:
        for message in messages:
            seen.append(message.value)
            if len(seen) == 3:
                log.convert_topic(target.name)
            with suppress(logmq.LogMQError, sqlite3.Error), log.transaction() as transaction:
                transaction.consumed(message)
                if cause == "a database" and len(seen) < 3:
                    raise sqlite3.OperationalError
                if cause == "the block" and len(seen) < 3:
                    log.describe_topic(f"{name}-missing")
                transaction.send(target, b"%d" % message.value)
    assert (seen, values(target.read())) == ([0, 0, 0, 1], [b"old", b"0", b"1"])


@pytest.mark.parametrize("cause", ["the broker", "the block"])
def test_a_failed_batch_comes_singly_so_that_the_bad_message_can_be_skipped(log, name, cause) -> None:
    source, target = numbers(log, name, 6), log.topic(f"{name}-copy")
    with source.subscribe(name, timeout=0) as messages:
        for batch in messages.batches(3):
            try:
                with log.transaction() as transaction:
                    transaction.consumed(batch)
                    for message in batch:
                        assert cause == "the broker" or message.value != 1
                        transaction.send(target, bytes(2_000_000) if message.value == 1 else b"%d" % message.value)
            except logmq.MessageTooLarge, AssertionError:
                if len(batch) == 1:
                    messages.commit(batch[0])
    assert (values(target.read()), log.lag(name, name)) == ([b"0", b"2", b"3", b"4", b"5"], 0)


def test_a_later_transaction_or_a_plain_commit_does_not_pass_a_failed_message(log, name) -> None:
    source, target = numbers(log, name, 3), log.topic(f"{name}-copy", type=int)
    errors = []
    with source.subscribe(name, timeout=0, auto_commit=False) as messages:
        for batch in messages.batches():
            for message in batch:
                try:
                    with log.transaction() as transaction:
                        transaction.consumed(message)
                        transaction.send(target, message.value)
                        assert errors or message.value != 1
                except (AssertionError, logmq.PartitionLost) as error:
                    errors.append(type(error))
            messages.commit()
    assert (errors, values(target.read())) == ([AssertionError, logmq.PartitionLost], [0, 1, 2])


def test_another_transaction_can_set_a_failed_message_aside(log, name) -> None:
    source, rejected, seen = numbers(log, name, 3), log.topic(f"{name}-rejected", type=int), []
    for message in source.subscribe(name, timeout=0):
        seen.append(message.value)
        try:
            with log.transaction() as transaction:
                assert message.value != 1
                transaction.consumed(message)
        except AssertionError:
            with log.transaction() as transaction:
                transaction.consumed(message)
                transaction.send(rejected, message.value)
    assert (seen, values(rejected.read()), log.lag(name, name)) == ([0, 1, 2], [1], 0)


def test_a_transaction_around_a_loop(log, name) -> None:
    """Nothing that it consumes is committed before it is. If it fails, the messages are delivered again."""
    source, target = numbers(log, name, 5), log.topic(f"{name}-copy", type=int)
    messages = source.subscribe(name, timeout=0)
    with pytest.raises(ZeroDivisionError), log.transaction() as transaction:
        transaction.consumed([next(messages)])
        transaction.consumed([next(messages)])
        _ = 1 / 0
    with log.transaction() as transaction:
        for message in messages:
            transaction.send(target, message.value)
            transaction.consumed(message)
        assert log.lag(name, name) == 5
    assert (values(target.read()), log.lag(name, name)) == ([0, 1, 2, 3, 4], 0)
    until(lambda: not log.describe_group(name).members)


# -- administration ----------------------------------------------------------------------------------------------------


def test_topics_are_administered(log, name) -> None:
    log.create_topic(name, 2, {"retention.ms": "7d"})
    log.create_topic(name, 5, exist_ok=True)
    log.topic(name).send_many([b"a", b"b"], partition=1)
    log.alter_topic(name, 3, {"retention.ms": None, "max.message.bytes": 1234})
    found = log.describe_topic(name)
    assert [(one.partition, one.start_offset, one.end_offset) for one in found.partitions] == [
        (0, 0, 0),
        (1, 0, 2),
        (2, 0, 0),
    ]
    assert (found.settings["max.message.bytes"], found.settings["retention.ms"] != "7d") == ("1234", True)
    assert name in log.topics()
    log.delete_topic(name)
    assert name not in log.topics()
    assert log.topic(name).send(b"again") == (0, 0)


def test_groups_are_administered(log, name) -> None:
    topic = numbers(log, name, 10, partitions=2)
    log.seek_group(name, name, -2)
    assert (log.lag(name, name), committed(log, name)) == (4, [3, 3])
    log.seek_group(name, name, 0, partition=1)
    with topic.subscribe(name) as messages:
        next(messages)
        with pytest.raises(logmq.GroupHasMembers):
            log.seek_group(name, name, "earliest")
    assert log.lag(name, name) == 7
    log.delete_group(name)
    assert name not in log.groups()


@pytest.mark.parametrize(
    "kind", ["Log", "Client", "Topic", "Buffer", "Subscription", "Transaction", "Job", "Jobs", "Worker", "Queue"]
)
def test_blocking_and_async_classes_have_the_same_methods(kind) -> None:
    """With the same parameters and defaults."""

    def calls(of: type) -> dict[str, list]:
        public = [name for name in dir(of) if not name.startswith("_") and callable(getattr(of, name))]
        signatures = {name: inspect.signature(getattr(of, name)).parameters.values() for name in public}
        return {name: [(one.name, one.kind, one.default) for one in found] for name, found in signatures.items()}

    assert calls(getattr(logmq, kind)) == calls(getattr(logmq, f"Async{kind}"))
    assert calls(logmq.Log).items() <= calls(logmq.Broker).items()


def test_durations_may_be_timedeltas(log, name) -> None:
    log.create_topic(name, settings={"retention.ms": timedelta(days=7)})
    log.topic(name).send(b"one")
    assert values(log.topic(name).subscribe(timeout=timedelta(milliseconds=1))) == [b"one"]
