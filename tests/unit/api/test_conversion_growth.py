"""The work of each step of the conversion grows in proportion to the size of a value. Calls are counted, not time."""

import dataclasses
import sys
from collections.abc import Iterable
from contextlib import suppress
from typing import Annotated, Any

import pytest
from pydantic import AfterValidator, BaseModel, Field, SecretStr, create_model
from tests.unit.api.task_values import signature

from logmq.api.task_queue.keys import key_of

SIZES = (17, 27, 37)
"""The steps between them are equal. At these depths, all values are read back."""
GROWTH_MAX = 1.05
"""The calls that the second step adds, divided by those that the first adds."""
QUADRATIC_GROWTH_MAX = 1.5
CALLS_MAX = 200_000


class Plain(BaseModel):
    label: str = ""
    children: list["Plain"] = []


class Validated(BaseModel):
    label: Annotated[str, AfterValidator(str.strip)] = ""
    children: list["Validated"] = []


class WithFactory(BaseModel):
    label: str = Field(default_factory=lambda: "new")
    children: list["WithFactory"] = Field(default_factory=list)


class WithLeaf(BaseModel):
    children: list["WithLeaf | str"] = ["leaf"]


class Lazy(BaseModel):
    children: Iterable["Lazy"] = ()


class WithSecret(BaseModel):
    token: SecretStr = SecretStr("")
    children: list["WithSecret"] = []


class Open(BaseModel):
    label: Any = None
    children: list["Open"] = []


@dataclasses.dataclass
class Record:
    children: list["Record"]


def changing(default, annotation):
    class Changing(BaseModel):
        label: annotation = default
        children: list["Changing"] = []

    return Changing


class Shape:
    """The type of a tree for its sender and for its worker, and the fields of its leaves and of its other nodes."""

    def __init__(self, kind, *, annotation=None, later=None, leaf=None, inner=None, has_fault=False, dropped_fields=()):
        self.dropped_fields = dropped_fields
        self.kind = annotation or kind
        self.later = later or self.kind
        self.has_fault = has_fault
        self.leaf = lambda: kind(children=[], **leaf or inner or {})
        self.node = lambda children: kind(children=children, **inner or {})

    def deep(self, size):
        return self.node([self.deep(size - 1)]) if size else self.leaf()

    def wide(self, size):
        return self.node([self.leaf() for _ in range(size)])


SHAPES = {
    "dicts": Shape(dict),
    "dataclasses": Shape(Record),
    "models": Shape(Plain),
    "validators": Shape(Validated),
    "factories": Shape(WithFactory),
    "a default with parts": Shape(WithLeaf),
    "iterables": pytest.param(Shape(Lazy)),
    "secrets": pytest.param(Shape(WithSecret, inner={"token": SecretStr("hush")})),
    "secrets that pydantic converts": pytest.param(
        Shape(WithSecret, annotation=Annotated[WithSecret, Field()], inner={"token": SecretStr("hush")}),
    ),
    "a change in the leaves": Shape(Open, leaf={"label": (1,)}, has_fault=True),
    "a refusal of the leaves": Shape(Open, leaf={"label": float("nan")}, has_fault=True),
    "a new default": Shape(changing("old", str), later=changing("new", str)),
    "an outdated None": Shape(changing(None, str | None), later=changing("new", str)),
    "a dropped field": Shape(Plain, later=WithLeaf, leaf={"label": "a"}, dropped_fields=["label"]),
}


def counted(function, *arguments):
    """How many functions of LogMQ and pydantic a call runs, and its result; None if it refuses the value."""
    frames = set()  # a generator counts once, however often it is resumed

    def note(frame, _event, _argument):
        if frame.f_globals.get("__name__", "").startswith(("logmq.api", "pydantic")):
            frames.add(frame)
        if len(frames) > CALLS_MAX:
            pytest.fail("the work may never end")

    result = None
    previous = sys.getprofile()
    sys.setprofile(note)
    try:
        with suppress(TypeError):
            result = function(*arguments)
    finally:
        sys.setprofile(previous)
    count = len(frames)
    frames.clear()  # or the garbage collector would close their generators during a later count
    return count, result


def calls_by_step(shape, value):
    sender, worker = signature(shape.kind), signature(shape.later, dropped_fields=shape.dropped_fields)
    counts = {}
    counts["argument"], call = counted(sender.call_of, [value], {})
    counts["result"], _ = counted(sender.encode_result, value)
    if call is not None:
        counts["key"], key = counted(lambda: key_of(sender.key_input([value], {}, call)))
        counts["reading"], arguments = counted(worker.arguments_of, call)
        assert key is not None
        assert arguments is not None
    return counts


@pytest.mark.parametrize("grow", [Shape.deep, Shape.wide])
@pytest.mark.parametrize("shape", SHAPES.values(), ids=SHAPES)
def test_the_number_of_calls_grows_linearly(shape, grow):
    calls_by_step(shape, grow(shape, SIZES[0]))  # which fills the caches
    small, medium, large = [calls_by_step(shape, grow(shape, size)) for size in SIZES]

    growth = {step: (large[step] - medium[step]) / max(medium[step] - small[step], 1) for step in small}
    if shape.has_fault and grow is Shape.deep:  # the search for the fault compares each level on the way to it
        assert max(growth.pop("argument"), growth.pop("result")) < QUADRATIC_GROWTH_MAX
    assert [(step, ratio) for step, ratio in growth.items() if ratio > GROWTH_MAX] == []


def chain_of_classes(length):
    """Each class has an instance of the next as its default. Only the last value differs from its default."""
    kind = create_model("Leaf", number=(int, 0))
    value = kind(number=1)
    for index in range(length):
        kind = create_model(f"Level{index}", child=(kind, kind()))
        value = kind(child=value)
    return value


def test_the_calls_for_a_key_do_not_double_with_each_class_that_has_a_model_as_its_default():
    short, long = [counted(key_of, chain_of_classes(length))[0] for length in (6, 12)]
    assert long < 8 * short
