"""Generates types and values from seeds, and receives such values in a process of its own.

    python -m tests.unit.api.sent_values < messages

Each line of input has a seed and a stored call. Each line of output describes the argument that a task would get.
"""

import dataclasses
import enum
import json
import os
import random
import sys
import warnings
from collections import deque
from collections.abc import Iterable
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from fractions import Fraction
from ipaddress import IPv4Address
from pathlib import Path
from typing import Annotated, Any, Generic, Literal, NamedTuple, NewType, TypeVar, Union
from uuid import UUID
from zoneinfo import ZoneInfo

import msgspec
import pydantic
from pydantic_extra_types.color import Color
from tests.unit.api.task_values import described, signature
from typing_extensions import TypeAliasType, TypedDict  # noqa: UP035 - it is another class

from logmq.api.task_queue import messages

T = TypeVar("T")
PASSWORD = "hunter2"


class Size(enum.StrEnum):
    SMALL = "s"


class Level(enum.IntEnum):
    LOW = 1


class Page(pydantic.BaseModel, Generic[T]):
    items: list[T]


ZONES = [
    None, UTC, timezone(timedelta(hours=2)), timezone(timedelta(hours=1), "CET"), timezone(timedelta(seconds=90)),
    ZoneInfo("Europe/Berlin"), ZoneInfo("UTC"),
]  # fmt: skip
TIMES = [datetime(2020, 6, 1, 12, 0, 0, 5, zone) for zone in ZONES]
OPEN_VALUES = [None, 1, 1.0, True, "a", '{"a": 1}', [1.5], {"a": [None]}, (1,), {1: 2}, Size.SMALL, Level.LOW, TIMES[1]]
HASHABLE_LEAVES = [
    (int, [0, -7, 2**70]),
    (float, [9.5, -0.0, 1e22, 5e-324, float("inf"), float("nan")]),
    (bool, [True, False]),
    (str, ["", "ab", "1", " é😀\x7f ", '"\t: ', '":%b']),
    (bytes, [b"", b"abcd", b"\xff"]),
    (Decimal, [Decimal("9.50"), Decimal("-0"), Decimal("1E+3")]),
    (UUID, [UUID(int=1)]),
    (datetime, [*TIMES, datetime.min, datetime.max.replace(tzinfo=UTC)]),
    (time, [one.timetz() for one in TIMES]),
    (date, [date(2020, 6, 1)]),
    (timedelta, [timedelta(0), timedelta(days=-400, microseconds=1), timedelta(days=999_999, seconds=1.5)]),
    (Size, [Size.SMALL]),
    (Level, [Level.LOW]),
    (Literal["a", "b"], ["a", "b"]),
    (Path, [Path("a/b")]),
    (IPv4Address, [IPv4Address("192.0.2.1")]),
    (Fraction, [Fraction(1, 3)]),
]
LEAVES = [
    *HASHABLE_LEAVES,
    (Color, [Color("red")]),
    (pydantic.SecretStr, [pydantic.SecretStr(PASSWORD)]),
    (Annotated[int, pydantic.Field(gt=0)], [1]),
    (Any, OPEN_VALUES),
    (dict[str, object], [{"a": one} for one in OPEN_VALUES]),
]


class Kind(NamedTuple):
    annotation: Any
    make: Any
    """Takes a random generator, and returns a value with exactly the classes of the annotation."""


def own_id():
    """It differs in the receiver, whose default must not replace the stored one."""
    return UUID(int=os.getpid())


class ForDefault(random.Random):
    """Makes defaults, which are the same in both processes, apart from `own_id`."""


def leaf_of(rng, leaves):
    annotation, values = rng.choice(leaves)
    return Kind(annotation, lambda rng: rng.choice(values))


def kind_of(rng, depth=0):
    if rng.random() < [0.05, 0.4, 0.7, 1][depth]:
        return leaf_of(rng, LEAVES)
    return rng.choice([collection, collection, union, record, model, model, renamed])(rng, depth + 1)


def several(kind, rng):
    return [kind.make(rng) for _ in range(rng.randrange(3))]


def collection(rng, depth):
    item, key = kind_of(rng, depth), leaf_of(rng, HASHABLE_LEAVES)
    return rng.choice([
        Kind(list[item.annotation], lambda rng: several(item, rng)),
        Kind(Iterable[item.annotation], lambda rng: rng.choice([list, iter])(several(item, rng))),
        Kind(str | Iterable[item.annotation], lambda rng: rng.choice(["ab", several(item, rng)])),
        Kind(tuple[item.annotation, ...], lambda rng: tuple(several(item, rng))),
        Kind(tuple[key.annotation, item.annotation], lambda rng: (key.make(rng), item.make(rng))),
        Kind(deque[item.annotation], lambda rng: deque(several(item, rng), rng.choice([None, None, 5]))),
        Kind(dict[str, item.annotation], lambda rng: {"b": item.make(rng), "a": item.make(rng)}),
        Kind(dict[key.annotation, item.annotation], lambda rng: {key.make(rng): item.make(rng)}),
        Kind(frozenset[key.annotation], lambda rng: frozenset(several(key, rng))),
    ])  # fmt: skip


def union(rng, depth):
    members = [kind_of(rng, depth), rng.choice([kind_of(rng, depth), Kind(None, lambda _: None)])]
    annotation = Union[members[0].annotation, members[1].annotation]  # noqa: UP007 - not all members have `|`
    return Kind(annotation, lambda rng: rng.choice(members).make(rng))


def renamed(rng, depth):
    kind = kind_of(rng, depth)
    return Kind(rng.choice([TypeAliasType, NewType])("Renamed", kind.annotation), kind.make)


def fields_of(rng, depth):
    return {name: kind_of(rng, depth) for name in "abc"[: rng.randint(1, 3)]}


def record(rng, depth):
    fields = fields_of(rng, depth)
    define = rng.choice([
        dataclasses.make_dataclass,
        msgspec.defstruct,
        NamedTuple,
        lambda name, pairs: TypedDict(name, dict(pairs)),
    ])  # fmt: skip
    made = define(f"Record{rng.randrange(10**6)}", [(name, kind.annotation) for name, kind in fields.items()])
    return Kind(made, lambda rng: made(**{name: kind.make(rng) for name, kind in reversed(fields.items())}))


def model(rng, depth):
    fields = fields_of(rng, depth)
    if rng.random() < 0.1:
        page = Page[fields["a"].annotation]
        return Kind(page, lambda rng: page(items=several(fields["a"], rng)))

    definitions = {name: (kind.annotation, field(rng, name, kind)) for name, kind in fields.items()}
    definitions["id"] = (UUID, pydantic.Field(default_factory=own_id))
    settings = {"extra": rng.choice(["ignore", "ignore", "allow", "forbid"]), "populate_by_name": rng.random() < 0.2}
    made = pydantic.create_model(f"Model{rng.randrange(10**6)}", __config__=settings, **definitions)

    def make(rng):
        names = [name for name in fields if made.model_fields[name].is_required() or rng.random() < 0.5]
        given = {name: fields[name].make(rng) for name in names}
        if isinstance(rng, ForDefault):
            given["id"] = UUID(int=0)
        if settings["extra"] == "allow":
            given["more"] = rng.choice(OPEN_VALUES)
        return made.model_validate(given, by_name=True)

    return Kind(made, make)


def field(rng, name, kind):
    alias = rng.choice([{}, {}, {}, {"alias": name.upper()}, {"serialization_alias": name.upper()}])
    seed = rng.random()
    constant = kind.make(ForDefault(seed))
    has_iterator = "iterator" in repr(constant).lower()  # pydantic would share it among all instances
    defaults = [{}, {"default_factory": lambda: kind.make(ForDefault(seed))}, {"default": constant}]
    return pydantic.Field(**alias, **rng.choice(defaults[: 2 if has_iterator else 3]))


def receive(seed, message):
    kind = kind_of(random.Random(seed))
    [argument], _ = signature(kind.annotation, keep_result=False).arguments_of(messages.decode(message.encode()))
    return described(argument)


if __name__ == "__main__":
    warnings.simplefilter("ignore")
    for line in sys.stdin:
        try:
            print(json.dumps(receive(*json.loads(line))))
        except Exception as error:
            print(json.dumps(f"raised {error!r}"))
