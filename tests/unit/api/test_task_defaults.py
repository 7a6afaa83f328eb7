"""The unset fields of a pydantic model keep their stored values, and their default factories do not run again."""

import dataclasses
import itertools
import json
import re
from collections import defaultdict, deque
from datetime import UTC, date, datetime
from typing import Annotated, Any, Generic, Literal, NamedTuple, TypeVar
from uuid import UUID

import msgspec
import pydantic
import pytest
from pydantic import BaseModel, Field, SecretStr, create_model
from typing_extensions import TypedDict

from logmq.api.codec.annotated.values import ValueType

T = TypeVar("T")

made = []


def new_key():
    made.append(len(made))
    return made[-1]


KEY = (int, Field(default_factory=new_key))


class Charge(BaseModel, frozen=True):
    key: int = Field(default_factory=new_key)
    api: Literal["v1"] = "v1"
    note: str = None  # pydantic does not validate defaults


class Refund(BaseModel):
    api: Literal["refund"] = "refund"
    key: int = Field(default_factory=new_key, alias="Key")


@dataclasses.dataclass
class Box(Generic[T]):
    content: T
    key: int = dataclasses.field(default_factory=new_key)


@pydantic.dataclasses.dataclass
class Checked:
    charge: Charge = Field(default_factory=Charge)


class Event(msgspec.Struct, rename="camel"):
    the_charge: Charge = msgspec.field(default_factory=Charge)


class Packed(msgspec.Struct, array_like=True, tag=True):
    charge: Charge


class Pair(NamedTuple):
    charge: Charge


class Row(TypedDict):
    charge: Charge


class Node(BaseModel):
    key: int = Field(default_factory=new_key)
    children: list["Node"] = Field(default_factory=list)


Charges = pydantic.RootModel[list[Charge]]


def seen(value):
    """All that a task can see of a value, in a form that can be compared."""
    if isinstance(value, BaseModel):
        parts = seen(dict(value)), sorted(value.model_fields_set)
    elif dataclasses.is_dataclass(value):
        parts = seen(vars(value))
    elif isinstance(value, msgspec.Struct):
        parts = seen(msgspec.structs.astuple(value))
    elif isinstance(value, dict):
        parts = {key: seen(part) for key, part in value.items()}
    elif isinstance(value, deque):
        parts = repr(value)
    elif isinstance(value, frozenset):
        parts = seen(sorted(value, key=repr))
    else:
        parts = list(map(seen, value)) if isinstance(value, list | tuple) else value
    return type(value), parts


def store(value, kind=None):
    stored, change = ValueType(kind or type(value)).encode(value)
    assert change is None
    return stored


def with_marks_of_0_2_0(stored):
    return re.sub(b'"\t:[\t ]+', b'"\t:', stored)


with_both_marks = pytest.mark.parametrize("written", [bytes, with_marks_of_0_2_0])


@with_both_marks
@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (Charge, Charge()),
        (list[Charge] | None, [Charge(), Charge(key=-1), Charge(note="a")]),
        (dict[str, Charge], {"key": Charge()}),
        (frozenset[Charge], frozenset([Charge(), Charge(key=-1), Charge(), Charge(api="v1")])),
        (Annotated[Charge | Refund, Field(discriminator="api")], Refund()),
        (Box[Charge], Box(Charge())),
        (Checked, Checked()),
        (Event, Event()),
        (Packed, Packed(Charge())),
        (Pair, Pair(Charge())),
        (Row, Row(charge=Charge())),
        (Node, Node(children=[Node(children=[Node()])])),
        (Charges, Charges([Charge()])),
    ],
)
def test_no_factory_runs_for_a_value_that_is_stored(kind, value, written):
    count = len(made)
    assert seen(ValueType(kind).decode(written(store(value, kind)))) == seen(value)
    assert len(made) == count


@pytest.mark.parametrize(
    "field",
    [
        (Charge, Field(default_factory=Charge)),
        (Charge, Field(default_factory=lambda: Charge(key=new_key(), api="v1", note="all set"))),
        (list[Charge], Field(default_factory=lambda: [Charge(), Charge(note="a")])),
        (dict[str, Any], Field(default_factory=lambda: {"key": new_key()})),
        (float, Field(default_factory=new_key)),
        (int, Field(default_factory=new_key, serialization_alias="Written")),
        (int, Field(default_factory=new_key, validation_alias="Read")),
    ],
)
def test_no_factory_runs_whatever_it_makes(field):
    model = create_model("Order", part=field)
    value = model()
    count = len(made)
    arrived = ValueType(model).decode(store(value))
    assert (arrived, arrived.model_fields_set, len(made)) == (value, set(), count)


def test_a_model_that_a_factory_has_made_for_release_0_2_0_has_no_set_fields():
    model = create_model("Order", refund=(Refund, Field(default_factory=Refund)))
    count = len(made)
    arrived = ValueType(model).decode(b'{"refund"\t:{"api":"refund","Key":-7}}')
    assert (arrived.refund.key, arrived.refund.model_fields_set, len(made)) == (-7, set(), count)


@pytest.mark.parametrize("kind", [int, Any])
def test_a_factory_that_repeats_the_stored_value_by_chance_does_not_replace_it(kind):
    coin = itertools.cycle([0, 1])
    model = create_model(
        "Trial", key=(kind, Field(default_factory=new_key)), side=(kind, Field(default_factory=lambda: next(coin)))
    )
    assert dict(ValueType(model).decode(b'{"key"\t:-7,"side"\t:0}')) == {"key": -7, "side": 0}


NO_INPUT = [
    (list[str], Field(default_factory=list, min_length=1)),
    (int, Field(default_factory=lambda: 0, gt=0)),
    (SecretStr, Field(default_factory=lambda: SecretStr("from the environment"))),
    (deque[int], Field(default_factory=lambda: deque(maxlen=3))),
    (Any, Field(default_factory=lambda: (1, 2))),
    (dict[str, list[int]], Field(default_factory=lambda: defaultdict(list))),
    (Annotated[int, pydantic.AfterValidator(lambda number: number * 100)], Field(default_factory=lambda: 5)),
    (Annotated[int, pydantic.AfterValidator(lambda number: number * 100)], 5),
    (Annotated[str, pydantic.PlainSerializer(lambda _: "hidden")], Field(default_factory=lambda: "token")),
]


@with_both_marks
@pytest.mark.parametrize("field", NO_INPUT)
def test_a_default_that_cannot_be_read_from_json_arrives(field, written):
    model = create_model("Order", key=KEY, part=field)
    value = model()
    assert seen(ValueType(model).decode(written(store(value)))) == seen(value)


@pytest.mark.parametrize("field", NO_INPUT)
def test_such_a_default_runs_no_other_factory(field):
    model = create_model("Order", key=KEY, part=field)
    value = [model()]
    count = len(made)
    ValueType(list[model]).decode(store(value, list[model]))
    assert len(made) == count


@with_both_marks
def test_a_validator_may_count_the_fields_that_were_set(written):
    class Filter(BaseModel):
        name: str | None = None
        states: list[str] = Field(default_factory=lambda: ["open"])

        @pydantic.model_validator(mode="after")
        def only_one(self):
            assert len(self.model_fields_set) == 1
            return self

    assert seen(ValueType(Filter).decode(written(store(Filter(name="a"))))) == seen(Filter(name="a"))


@with_both_marks
def test_a_model_may_note_in_a_private_attribute_whether_a_field_was_set(written):
    class Filter(BaseModel):
        states: list[str] = Field(default_factory=lambda: ["open"])
        _is_custom: bool

        def model_post_init(self, _):
            self._is_custom = "states" in self.model_fields_set

    assert not ValueType(Filter).decode(written(store(Filter())))._is_custom


def test_a_model_that_was_added_to_a_default_keeps_its_own_unset_fields():
    value = Node()
    value.children.append(Node(children=[]))
    assert seen(ValueType(Node).decode(store(value))) == seen(value)


def test_a_set_of_models_may_have_another_order_and_another_field_in_the_worker():
    value = [Charge(note=str(number)) if number % 2 else Charge() for number in range(20)]
    stored = store(value, list[Charge])
    assert seen(ValueType(frozenset[Charge]).decode(stored)) == seen(frozenset(value))

    newer = create_model("Charge", __base__=Charge, amount=(int, 0))
    arrived = ValueType(frozenset[newer]).decode(stored)
    assert {(one.key, one.note) for one in arrived} == {(one.key, one.note) for one in value}


def test_a_model_that_is_a_constant_default_may_gain_and_lose_fields():
    newer = create_model("Charge", __config__={"extra": "forbid"}, key=KEY, note=(str, None), amount=(int, 0))
    value = create_model("Order", charge=(Charge, Charge()))()
    arrived = ValueType(create_model("Order", charge=(newer, newer()))).decode(store(value))
    assert dict(arrived.charge) == {"key": value.charge.key, "note": None, "amount": 0}


def without_marks(stored):
    return json.dumps(json.loads(stored)).encode()


@pytest.mark.parametrize("written", [bytes, with_marks_of_0_2_0, without_marks])
def test_a_stored_default_that_no_longer_fits_is_refused(written):
    before = create_model("Charge", key=KEY, api=(Literal["v1"], "v1"))
    after = create_model("Charge", key=KEY, api=(Literal["v2"], "v2"))
    both = create_model("Charge", key=KEY, api=(Literal["v1", "v2"], "v2"))
    value = before()
    stored = written(store(value))

    with pytest.raises(ValueError, match="api"):
        ValueType(after).decode(stored)
    assert dict(ValueType(both).decode(stored)) == dict(value)
    assert made[-1] == value.key


@with_both_marks
def test_a_stored_key_that_no_longer_fits_is_refused(written):
    after = create_model("Charge", key=(str, Field(default_factory=lambda: "new")))
    with pytest.raises(ValueError, match="key"):
        ValueType(after).decode(written(store(Charge())))


@with_both_marks
def test_a_model_that_forbids_extra_fields_may_lose_unset_ones_and_keeps_the_others(written):
    value = create_model("Charge", key=KEY, trace=KEY, api=(str, "v1"))()
    after = create_model("Charge", __config__={"extra": "forbid"}, key=KEY)
    assert dict(ValueType(after).decode(written(store(value)))) == {"key": value.key}


STARTS = [(date, datetime(2026, 1, 1, hour, tzinfo=UTC)) for hour in (1, 2)]


@pytest.mark.parametrize(
    ("before", "after", "written", "expected"),
    [
        (*STARTS, bytes, STARTS[1][1]),
        (*STARTS, with_marks_of_0_2_0, STARTS[1][1]),
        ((int, None), (int, 5), bytes, 5),
        ((int, None), (int | None, 5), bytes, None),
    ],
)
def test_a_constant_that_was_never_valid_gives_way_if_the_worker_refuses_it(before, after, written, expected):
    value = create_model("Report", key=KEY, api=(str, "v1"), part=before)()
    stored = written(store([value], list[type(value)]))

    [arrived] = ValueType(list[create_model("Report", key=KEY, api=(str, "v2"), part=after)]).decode(stored)
    assert dict(arrived) == {"key": value.key, "api": "v1", "part": expected}
    assert (arrived.model_fields_set, made[-1]) == (set(), value.key)
    with pytest.raises(msgspec.ValidationError, match="api"):
        ValueType(list[create_model("Report", key=KEY, api=(Literal["v2"], "v2"), part=after)]).decode(stored)


@with_both_marks
@pytest.mark.parametrize(("before", "after"), [((int | str, "a"), (int, 5)), ((str, "a"), (int, None))])
def test_a_constant_that_was_valid_does_not_give_way(before, after, written):
    stored = written(store(create_model("Report", part=before)()))
    with pytest.raises(ValueError, match="part"):
        ValueType(create_model("Report", part=after)).decode(stored)


@with_both_marks
@pytest.mark.filterwarnings("ignore:Pydantic serializer warnings")
def test_a_factory_may_make_text_that_validation_converts(written):
    order = create_model("Order", id=(UUID, Field(default_factory=lambda: f"{new_key():032x}")))()
    stored, _ = ValueType(type(order)).encode(order)
    assert ValueType(type(order)).decode(written(stored)).id == UUID(order.id)
