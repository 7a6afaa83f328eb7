"""Where records go: Kafka's hash, and turns."""

import random

import pytest
from aiokafka.partitioner import murmur2 as aiokafka_murmur2

from logmq.broker.producing import partitioner
from logmq.broker.producing.partitioner import Choice, Partitioner
from logmq.wire.partitioner import fnv1a_partition_of, murmur2, partition_of


@pytest.mark.parametrize(
    ("key", "signed"),
    [
        (b"21", -973932308),
        (b"foobar", -790332482),
        (b"a-little-bit-long-string", -985981536),
        (b"a-little-bit-longer-string", -1486304829),
        (b"lkjh234lh9fiuh90y23oiuhsafujhadof229phr9h19h89h8", -58897971),
        (b"abc", 479470107),
    ],
)
def test_the_hash_matches_kafka(key: bytes, signed: int) -> None:
    """The values that Kafka's own tests expect of it."""
    assert murmur2(key) == signed & 0xFFFFFFFF


def test_keys_of_all_lengths_hash_as_in_aiokafka() -> None:
    """Lengths that fill the last word and those that do not, bytes of all values."""
    source = random.Random(4)
    for size in range(70):
        key = source.randbytes(size)
        assert murmur2(key) == aiokafka_murmur2(key) & 0xFFFFFFFF, key


def test_a_key_always_gets_the_same_partition() -> None:
    """The partition is the hash without its sign, modulo their number."""
    assert [partition_of(b"foobar", count) for count in (1, 2, 7, 100)] == [
        (-790332482 & 0x7FFFFFFF) % count for count in (1, 2, 7, 100)
    ]


def test_each_topic_has_its_own_round_robin() -> None:
    """Requests to another topic do not disturb the order; one request's records stay together."""
    chooser = Partitioner()
    seen = []
    for _ in range(4):
        choice = Choice(chooser, "a", 3)
        seen.append((choice.of(None, len), choice.of(None, len)))
        Choice(chooser, "b", 2).of(None, len)
    assert seen == [(0, 0), (1, 1), (2, 2), (0, 0)]


def test_the_round_robin_state_is_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    """The topic that was used longest ago begins anew."""
    monkeypatch.setattr(partitioner, "PARTITIONER_TOPICS_MAX", 2)
    chooser = Partitioner()
    assert [chooser.next_turn(topic, 5) for topic in "abacab"] == [0, 0, 1, 0, 2, 0]


@pytest.mark.parametrize(
    ("key", "partitions"),
    [
        (b"", [0, 3, 2, 3, 35]),
        (b"a", [0, 0, 6, 0, 76]),
        (b"ada", [1, 3, 3, 7, 63]),
        (b"customer-17", [2, 0, 2, 8, 76]),
        (b"order/2026/0001", [2, 0, 3, 8, 84]),
        ("größe".encode(), [2, 2, 6, 2, 82]),
        (b"\xff\x00\x80", [1, 2, 2, 10, 2]),
    ],
)
def test_fnv1a_matches_sarama(key: bytes, partitions: list[int]) -> None:
    """What the default partitioner of Sarama 1.62 returns for 3, 4, 7, 12 and 100 partitions."""
    assert [fnv1a_partition_of(key, count) for count in (3, 4, 7, 12, 100)] == partitions
