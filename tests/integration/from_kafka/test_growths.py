"""The copy of a topic that has got more partitions keeps each key in order, or the report says that it may not."""

from collections import defaultdict
from collections.abc import Callable, Iterable

import pytest
from tests.integration.from_kafka.cluster import Cluster
from tests.integration.from_kafka.move import Move

from logmq import Client, Record
from logmq.wire.partitioner import PARTITIONERS, crc32_partition_of

KEYS = [b"k%d" % number for number in range(50)]


def send(source: Cluster, topic: str, values: Iterable[int], count: int, place: Callable[[bytes, int], int]) -> None:
    """Send each value for every key, as a producer that knows `count` partitions."""
    records = [{"key": key, "value": b"%d" % one, "partition": place(key, count)} for one in values for key in KEYS]
    source.send(topic, records)


@pytest.mark.parametrize(
    ("steps", "key_hash"),
    [
        pytest.param("2 send run grow:3 send", "crc32", marks=pytest.mark.release),
        pytest.param("2 send run send grow:3 send", "murmur2", marks=pytest.mark.release),
        ("2 send grow:4 send run send", "crc32"),
        ("3 send grow:5 run send run send", "fnv1a"),
        ("1 send grow:2 send run grow:3 send grow:4 send", "murmur2"),
    ],
)
def test_keys_stay_in_order(source: Cluster, move: Move, name: str, steps: str, key_hash: str) -> None:
    first, *later = steps.split()
    count = int(first)
    source.create(name, count)
    values: list[int] = []
    for step in later:
        if step == "send":
            values += range(len(values), len(values) + 5)
            send(source, name, values[-5:], count, PARTITIONERS[key_hash])
        elif step == "run":
            move.run()
        else:
            count = int(step.removeprefix("grow:"))
            source.grow(name, count)
    notes = move.run(finish=True).notes

    handled, read = defaultdict(list), defaultdict(list)
    with move.copy() as copy, Client(copy.address) as mq:
        topic = mq.topic(name, int)

        @topic.handler(group="handlers", name="handle")
        def handle(record: Record[int]) -> None:
            handled[record.key].append(record.value)

        mq.work(timeout=0, raise_errors=True)
        for record in topic.read(key_order=True):
            read[record.key].append(record.value)
        by_key = {key: [record.value for record in topic.read(key=key)] for key in read}
    assert handled == read == by_key == {key.decode(): values for key in KEYS}
    assert notes == []


def test_the_report_names_a_topic_whose_keys_fit_no_hash(source: Cluster, move: Move, name: str) -> None:
    def place(key: bytes, count: int) -> int:
        return int(key[1:]) % count

    source.create(name, 2)
    send(source, name, [0], 2, place)
    move.run()
    source.grow(name, 3)
    send(source, name, [1], 3, place)
    assert "since it has got more partitions, handlers" in move.run(finish=True).notes[-1]


def test_the_report_names_a_topic_with_late_writes(source: Cluster, move: Move, name: str) -> None:
    source.create(name, 3)
    for value, count in enumerate([2, 3, 2]):
        send(source, name, [value], count, crc32_partition_of)
    (note,) = move.run(finish=True).notes
    assert "some keys do not show on which side of that growth" in note
