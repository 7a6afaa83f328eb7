"""Converts random values of random types, and prints one line of JSON for each outcome. It runs on 0.10.0 and later.

    PYTHONHASHSEED=0 python generated_values.py FIRST_SEED END_SEED

A seed makes one annotation, and a later version of it with other defaults and fields. Its values are sent as arguments,
results, bookmarks and messages. Some have a part that does not fit, or that JSON would change.
"""

import dataclasses
import enum
import json
import random
import re
import sys
import warnings
from collections import OrderedDict, defaultdict, deque
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from copy import deepcopy
from datetime import UTC, date, datetime, timedelta, timezone
from decimal import Decimal
from functools import partial
from pathlib import Path
from typing import Annotated, Any, Literal, NamedTuple
from uuid import UUID
from zoneinfo import ZoneInfo

import msgspec
import pydantic

from logmq.api.jobs.handles import bookmark_json

try:
    from logmq.api.codec.annotated.values import ValueType
    from logmq.api.codec.events import event_conversions
except ModuleNotFoundError:  # releases up to 0.15
    from logmq.api.arguments.json_values import json_conversions as event_conversions
    from logmq.api.task_queue.conversion.values import ValueType

VALUES_PER_TYPE = 6


class Colour(enum.StrEnum):
    RED = "red"
    BLUE = "blue"


class Text(str):
    __slots__ = ()


NOON = datetime(2020, 6, 1, 12)
ZONES = [None, UTC, UTC, timezone(timedelta(hours=2)), ZoneInfo("Europe/Berlin")]
LEAVES = [
    (int, [0, 1, -7, 2**70]),
    (float, [0, 9.5, 0.0, -0.0, 1e22, 1e-7]),
    (bool, [True, False]),
    (str, ["", "a", " é😀\x7f ", '"\t: ', ",\0]", '":["\t:,', "{%b\\"]),
    (bytes, [b"", b"abc"]),
    (Decimal, [Decimal("9.50"), Decimal("9.5"), Decimal(0)]),
    (UUID, [UUID(int=1), UUID(int=2)]),
    (datetime, [NOON.replace(tzinfo=zone) for zone in ZONES]),
    (date, [NOON.date()]),
    (timedelta, [timedelta(0), timedelta(seconds=1.5)]),
    (Colour, list(Colour)),
    (Literal["a", "b"], ["a", "b"]),
    (Annotated[int, pydantic.Field(gt=0)], [1, 2, 3, 0]),
    (set[int], [set(), {1, 9, 17}]),
    (dict, [{}, {"a": [1, {"b": None}]}, {"a": (1,)}]),
    (Any, [None, 1, "a", [1.5], {"a": 1}, NOON]),
]
RARE_LEAVES = [
    (pydantic.SecretStr, [pydantic.SecretStr("hush"), pydantic.SecretStr("")]),
    (pydantic.HttpUrl, [pydantic.HttpUrl("https://example.org/")]),
    (Path, [Path("a/b")]),
    (Annotated[int, pydantic.AfterValidator(lambda number: number + 1)], [1, 2]),
    (Annotated[str, pydantic.PlainSerializer(lambda text: text.upper())], ["a", "B"]),
]
MISFITS = [
    None, True, 1, 1.0, 2**53 + 1, "1", "red", Text("a"), Colour.RED, float("nan"), float("inf"), b"\xff", "\ud800", (),
    [], {}, (1,), {1: 2}, OrderedDict(a=1), defaultdict(list), deque([1]), NOON, pydantic.SecretStr("hush"),
]  # fmt: skip
SETTINGS = [
    {"extra": "forbid"}, {"extra": "allow"}, {"strict": True}, {"frozen": True}, {"str_strip_whitespace": True},
    {"alias_generator": str.upper}, {"alias_generator": str.upper, "populate_by_name": True},
    {"alias_generator": str.upper, "serialize_by_alias": True}, {"use_enum_values": True}, {"validate_default": True},
]  # fmt: skip
FIELD_OPTIONS = [
    {"alias": "other"}, {"alias": "b"}, {"serialization_alias": "out"}, {"validation_alias": "in"}, {"exclude": True},
]  # fmt: skip


def note_set_fields(self, _context):
    self._seen = sorted(self.model_fields_set)


def set_first_field(self):
    self.model_fields_set.add("a")
    return self


def refuse_false(value):
    if not value:
        raise ValueError("it is empty")
    return value


def accept(value):
    return value


def check_other_fields(value, info):
    if not all((info.data or {}).values()):
        raise ValueError("an earlier field is empty")
    return value


def write_reversed(self, value, write):
    return write(value[::-1] if type(value) in (list, tuple) else value)


OBSERVERS = [
    lambda: pydantic.field_validator("*")(accept),
    lambda: pydantic.field_validator("*", mode="before")(accept),
    lambda: pydantic.model_validator(mode="before")(accept),
    lambda: pydantic.model_validator(mode="after")(lambda self: accept(self)),  # noqa: PLW0108 - it must be a method
]
HOOKS = [
    lambda: {"check": pydantic.field_validator("*")(check_other_fields)},
    lambda: {"write": pydantic.field_serializer("a", mode="wrap")(write_reversed)},
    lambda: {"write": pydantic.model_serializer(lambda self: dict(vars(self)))},
    lambda: {"_seen": pydantic.PrivateAttr(None), "model_post_init": note_set_fields},
    lambda: {"check": pydantic.model_validator(mode="after")(set_first_field)},
    lambda: {"check": pydantic.field_validator("a")(refuse_false)},
    lambda: {"size": pydantic.computed_field(property(lambda self: len(self.model_fields_set)), return_type=int)},
    lambda: {"write": pydantic.model_serializer(mode="wrap")(lambda self, write: {**write(self), "version": 1})},
]


class Kind(NamedTuple):
    annotation: Any
    make: Callable[[random.Random], Any]

    def value(self, rng, misfit_share=0.015):
        return deepcopy(rng.choice(MISFITS)) if rng.random() < misfit_share else self.make(rng)


class Types:
    """Makes the same types from the same seed, apart from the changes of a later version."""

    def __init__(self, seed, *, is_later):
        self.rng = random.Random(seed)
        self.is_later = is_later
        self.rare_share = self.rng.choice([0, 0.05, 0.25])
        self.class_count = 0

    def is_rare(self):
        return self.rng.random() < self.rare_share

    def is_changed(self):
        return self.rng.random() < 0.12 and self.is_later

    def any(self, depth=0):
        if self.rng.random() < [0.05, 0.5, 0.7, 0.9, 1][depth]:
            annotation, values = self.rng.choice(RARE_LEAVES if self.is_rare() else LEAVES)
            return Kind(annotation, lambda rng: deepcopy(rng.choice(values)))
        rare_makers = [self.record, self.record, self.union, self.tagged_union, self.wrapper]
        makers = rare_makers if self.is_rare() else [self.model, self.items]
        return self.rng.choice(makers)(depth + 1)

    def items(self, depth):
        item = self.model(depth) if self.rng.random() < 0.5 else self.any(depth)
        annotation, collect = self.rng.choice([
            (list[item.annotation], list),
            (Sequence[item.annotation], tuple),
            (tuple[item.annotation, ...], tuple),
            (dict[str, item.annotation], lambda items: dict(zip("ab", items, strict=False))),
            (Mapping[int, item.annotation], lambda items: dict(enumerate(items))),
            (item.annotation | None, lambda items: next(iter(items), None)),
        ])  # fmt: skip
        return Kind(annotation, lambda rng: collect([item.value(rng) for _ in range(rng.randrange(3))]))

    def union(self, depth):
        members = [self.model(depth), self.any(depth)]
        return Kind(members[0].annotation | members[1].annotation, lambda rng: rng.choice(members).value(rng))

    def tagged_union(self, depth):
        members = [self.model(depth, tag=tag) for tag in "xy"]
        annotation = Annotated[members[0].annotation | members[1].annotation, pydantic.Field(discriminator="TAG")]
        return Kind(annotation, lambda rng: rng.choice(members).value(rng))

    def wrapper(self, depth):
        inner, other = self.model(depth), self.model(depth)
        root = pydantic.RootModel[inner.annotation]
        return self.rng.choice([
            Kind(root, lambda rng: root.model_construct(inner.value(rng))),
            Kind(Any, inner.make),
            Kind(tuple[inner.annotation, other.annotation], lambda rng: (inner.value(rng), other.value(rng))),
        ])  # fmt: skip

    def new_name(self):
        self.class_count += 1
        return f"Class{self.class_count}"

    def fields(self, depth):
        return {name: self.any(depth) for name in "abcd"[: self.rng.randint(1, 4)]}

    def record(self, depth):
        fields = self.fields(depth)
        define = self.rng.choice([
            dataclasses.make_dataclass,
            dataclasses.make_dataclass,
            lambda *arguments: pydantic.dataclasses.dataclass(dataclasses.make_dataclass(*arguments)),
            partial(msgspec.defstruct, rename="upper"),
            partial(msgspec.defstruct, array_like=True, tag=True),
        ])  # fmt: skip
        record = define(self.new_name(), [(name, kind.annotation) for name, kind in fields.items()])
        return Kind(record, lambda rng: record(*[kind.value(rng) for kind in fields.values()]))

    def field(self, kind):
        options = self.rng.choice(FIELD_OPTIONS) if self.is_rare() else {}
        rng = random.Random(self.rng.random() + self.is_changed())
        default = kind.value(rng, misfit_share=0.08)
        factory = type(default) if type(default) in (list, dict, set) else lambda: deepcopy(default)
        choices = [{}, {"default": default}, {"default": default}, {"default_factory": factory}]
        return pydantic.Field(**options, **rng.choice([*choices, {"default_factory": lambda: deepcopy(default)}]))

    def model(self, depth, tag=None):
        fields = self.fields(depth)
        body = {name: self.field(kind) for name, kind in fields.items()}
        annotations = {name: str if self.is_changed() else kind.annotation for name, kind in fields.items()}
        if self.is_changed() and "b" in fields:
            del body["b"], annotations["b"], fields["b"]
        if self.is_changed():
            body["new"], annotations["new"] = 5, int
        if tag:
            body["TAG"], annotations["TAG"] = tag, Literal[tag]
        if self.rng.random() < 0.25:
            body["model_config"] = self.rng.choice(SETTINGS)
        if self.is_rare():
            body |= self.rng.choice(HOOKS)()
        if self.rng.random() < 0.3:
            body["observe"] = self.rng.choice(OBSERVERS)()
        body |= {"__annotations__": annotations, "__module__": __name__}
        model = type(self.new_name(), (pydantic.BaseModel,), body)
        return Kind(model, partial(instance_of, model, fields))


def instance_of(model, fields, rng):
    if rng.random() < 0.01:
        model = pydantic.create_model("Subclass", __base__=model, more=(int, 3))
    names = [name for name in fields if model.model_fields[name].is_required() or rng.random() < 0.4]
    given = {name: fields[name].value(rng) for name in names}
    if model.model_config.get("extra") == "allow" and rng.random() < 0.5:
        given["extra"] = fields["a"].value(rng)

    value = model.model_construct(**given)
    if rng.random() < 0.8:
        with suppress(Exception):
            value = model.model_validate(given, by_name=True)

    if rng.random() < 0.1:  # a change in place, after which the field may still count as unset
        part, other = getattr(value, "a", None), fields["a"].value(rng)
        if type(part) is type(other) is list:
            part += other
        elif type(part) is type(other) is dict:
            part |= other
        else:
            value.model_fields_set.discard("a")
    return value


def described(value):
    """All that a program can see of a value."""
    if isinstance(value, pydantic.BaseModel):
        parts = [vars(value), sorted(value.model_fields_set), value.model_extra, value.__pydantic_private__]
    elif isinstance(value, pydantic.SecretStr):
        parts = [value.get_secret_value()]
    elif isinstance(value, msgspec.Struct):
        parts = msgspec.structs.astuple(value)
    elif dataclasses.is_dataclass(value):
        parts = vars(value).values()
    elif isinstance(value, dict | list | tuple):
        parts = value.items() if isinstance(value, dict) else value
    elif isinstance(value, datetime):  # each library reads an offset into its own class
        return f"datetime {value.isoformat()} {getattr(value.tzinfo, 'key', '')}"
    else:
        return f"{type(value).__name__} {value!r}"
    return f"{type(value).__name__}({', '.join(map(described, parts))})"


def report(seed, step, call, *arguments):
    """Print the outcome of a call, and return its result; None if it has raised."""
    try:
        result = call(*arguments)
    except Exception as error:
        name = "TypeError" if isinstance(error, TypeError) else type(error).__name__
        result, outcome = None, f"raised {name}: {error}"
    else:
        outcome = described(result)
    print(json.dumps([seed, step, re.sub(r"0x[0-9a-f]+", "", outcome)]))
    return result


def receive(value_type, stored):
    value = value_type.decode(stored)
    return value, value_type.dropped_field(stored, value)


def convert(seed):
    rng = random.Random(seed)
    try:
        kind = Types(seed, is_later=False).any()
        later_kind = Types(seed, is_later=True).any()
        values = [kind.value(rng) for _ in range(VALUES_PER_TYPE)]
    except pydantic.PydanticUserError, pydantic.ValidationError:  # such as a struct within a model
        return

    step = partial(report, seed)
    argument = step("declare", partial(ValueType, stores_secrets=True), kind.annotation)
    result = step("declare", ValueType, kind.annotation)
    later = step("declare", ValueType, later_kind.annotation)
    for value in values:
        step("sent", lambda value: value, value)
        step("bookmark", bookmark_json, value)
        step("message", lambda value: event_conversions(kind.annotation, "it").encode(value), value)
        if argument is None:
            continue
        step("result", result.encode, value)
        if encoding := step("argument", argument.encode, value):
            stored, _ = encoding
            step("secrets", argument.secret_paths, value, stored)
            for name, reader, text in [
                ("received", argument, stored),
                ("received by a later version", later, stored),
                ("received from 0.2.0", argument, re.sub(rb"\t:[\t ]+", b"\t:", stored)),
            ]:
                step(name, receive, reader, text)


if __name__ == "__main__":
    warnings.simplefilter("ignore")  # pydantic warns of the misfits
    for number in range(*map(int, sys.argv[1:])):
        convert(number)
