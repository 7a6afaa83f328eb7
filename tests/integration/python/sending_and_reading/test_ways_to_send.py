"""Lists, tuples, iterators and single sends store the same bytes in the same places, and stop at the same errors."""

from dataclasses import dataclass
from decimal import Decimal
from random import Random
from typing import Any
from unittest.mock import ANY

import msgspec
import pydantic
import pytest

from logmq.wire.partitioner import partition_of

PARTITION_COUNT = 3
VALUE_COUNT = 1100
"""More than one chunk of a list."""
KEYS = [None, "", "ann", "zoë", "\udcff", b"\xff\x00", "k" * 64, *map(str, range(40))]
TEXTS = ["", "a", "zoë\n", "x" * 30, "x" * 60]


class Struct(msgspec.Struct):
    number: int
    text: str


@dataclass
class Plain:
    number: int
    text: str


class Model(pydantic.BaseModel):
    number: int
    text: str = pydantic.Field(serialization_alias="Text", validation_alias=pydantic.AliasChoices("text", "Text"))


class WiderModel(Model):
    more: int = 1


KINDS = {
    "struct": (Struct, Struct, [Struct("1", ""), Plain(1, "")]),
    "dataclass": (Plain, Plain, [Plain(1, None), {}]),
    "dict": (dict, dict, [{"number": float("nan")}, {"number": Decimal(1)}, {"number": object()}, []]),
    "model": (Model, Model, [Model.model_construct(number="one", text=""), WiderModel(number=1, text=""), {}]),
    "text": (str, lambda number, text: f"{number}{text}", [b"", "\udcff"]),
}
"""A topic's type, what makes its values, and values that it refuses."""


def one_by_one(topic: Any, values: list[Any], key: Any) -> None:
    for value in values:
        topic.send(value, key=key(value))


WAYS = {
    "list": lambda topic, values, key: topic.send_many(values, key=key),
    "tuple": lambda topic, values, key: topic.send_many(tuple(values), key=key),
    "iterator": lambda topic, values, key: topic.send_many(iter(values), key=key),
    "single": one_by_one,
}


def outcome_of(broker: Any, name: str, kind: Any, way: str, values: list[Any], keys: list[Any]) -> tuple[Any, ...]:
    """The error, the number of keys that were asked for, and the stored messages with keys and without."""
    broker.create_topic(name, PARTITION_COUNT)
    remaining = keys[::-1]
    error = None
    try:
        WAYS[way](broker.topic(name, kind), values, lambda _: remaining.pop())
    except (TypeError, ValueError) as raised:
        error = type(raised), str(raised)

    stored = list(broker.topic(name).read())
    keyed = [(one.partition, one.raw_key, one.value) for one in stored if one.raw_key is not None]
    keyless = sorted([one.value or b"" for one in stored if one.raw_key is None])  # they may go to any partition
    return error, len(keys) - len(remaining), keyed, keyless


@pytest.mark.parametrize("kind_name", KINDS)
def test_all_ways_store_the_same_messages(broker, name, kind_name):
    kind, new, _ = KINDS[kind_name]
    random = Random(kind_name)
    values = [new(number=number, text=random.choice(TEXTS)) for number in range(VALUE_COUNT)]
    values[random.randrange(VALUE_COUNT)] = None
    values[random.randrange(VALUE_COUNT)] = new(number=0, text="x" * 9000)
    keys = random.choices(KEYS, k=VALUE_COUNT)

    first, *others = [outcome_of(broker, f"{name}-{way}", kind, way, values, keys) for way in WAYS]
    assert all(other == first for other in others)

    error, _, keyed, _ = first
    assert error is None
    assert all(partition == partition_of(key, PARTITION_COUNT) for partition, key, _ in keyed)
    read = [one.value for one in broker.topic(f"{name}-list", kind).read()]
    assert sorted(read, key=repr) == sorted(values, key=repr)


@pytest.mark.parametrize("kind_name", KINDS)
def test_all_ways_stop_at_the_first_wrong_value_or_key(broker, name, kind_name):
    kind, new, refused = KINDS[kind_name]
    random = Random(kind_name)
    faults = [(value, "ann") for value in refused] + [(None, 7), (None, "\ud800")]
    for number, fault in enumerate(faults):
        pairs = [(new(number=index, text=random.choice(TEXTS)), random.choice(KEYS)) for index in range(20)]
        good_count = random.randrange(len(pairs))
        pairs.insert(good_count, fault)
        pairs.append(random.choice(faults))
        values, keys = map(list, zip(*pairs, strict=True))

        outcomes = {way: outcome_of(broker, f"{name}-{number}-{way}", kind, way, values, keys) for way in WAYS}
        error, asked_count, keyed, keyless = outcomes["single"]
        assert error is not None
        assert (asked_count, len(keyed) + len(keyless)) == (good_count + 1, good_count)

        assert outcomes["iterator"] == outcomes["single"]
        for way in ("list", "tuple"):  # they may ask for the later keys of a chunk
            assert outcomes[way] == (error, ANY, keyed, keyless)
