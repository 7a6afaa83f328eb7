"""A value that arrives equal, with its annotated type or as the user's serializer makes it, is no change."""

import dataclasses
import enum
from collections import Counter, OrderedDict, defaultdict
from datetime import UTC, datetime, timedelta, timezone
from decimal import Decimal
from http import HTTPStatus
from typing import Annotated, Any, Generic, TypeVar

import pytest
from django.db.models import TextChoices
from django.utils.datastructures import MultiValueDict
from django.utils.safestring import SafeString
from pydantic import AfterValidator, Field, PlainSerializer, create_model
from tests.unit.api.task_values import received, returned, signature

T = TypeVar("T")
NOON = datetime(2020, 6, 1, 12, tzinfo=timezone(timedelta(hours=2)))


class Size(enum.StrEnum):
    SMALL = "s"


class Level(enum.IntEnum):
    LOW = 1


@dataclasses.dataclass
class Box(Generic[T]):
    part: T


def in_model(kind, part, **settings):
    model = create_model("Holder", __config__=settings, part=(kind, ...))
    return model, model(part=part)


def in_dataclass(kind, part):
    holder = dataclasses.make_dataclass("Holder", [("part", kind)])
    return holder, holder(part)


def in_utc(moment):
    return moment.astimezone(UTC)


@pytest.mark.filterwarnings("ignore:`json_encoders` is deprecated")
@pytest.mark.parametrize(
    ("make", "expected"),
    [
        (lambda: in_model(Annotated[Decimal, PlainSerializer(float)], "19.90"), Decimal("19.9")),
        (lambda: in_model(Annotated[Decimal, PlainSerializer(lambda x: f"{x:.2f}")], "19.9"), Decimal("19.90")),
        (lambda: in_model(Decimal, "5.50", json_encoders={Decimal: float}), Decimal("5.5")),
        (lambda: in_model(Annotated[datetime, PlainSerializer(in_utc)], NOON), in_utc(NOON)),
        (lambda: in_dataclass(Decimal, 0), Decimal(0)),
        (lambda: in_dataclass(Decimal | None, 0), Decimal(0)),
        (lambda: in_dataclass(list[Decimal], [0]), [Decimal(0)]),
        (lambda: in_dataclass(set[Size], {"s"}), {Size.SMALL}),
        (lambda: in_dataclass(dict[Size, Level], {"s": 1}), {Size.SMALL: Level.LOW}),
        (lambda: in_dataclass(Size, "s"), Size.SMALL),
        (lambda: in_dataclass(bytearray, b"a"), bytearray(b"a")),
        (lambda: (Box[Decimal], Box(0)), Decimal(0)),
    ],
)
def test_an_equal_field_is_accepted_by_a_strict_task(make, expected):
    kind, value = make()
    task = signature(kind, strict=True)
    for arrived in (received(task, value), returned(task, value)):
        assert (type(arrived.part), str(arrived.part)) == (type(expected), str(expected))


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (Annotated[Decimal, PlainSerializer(float)], Decimal("1.10")),
        (Annotated[datetime, AfterValidator(in_utc)], NOON),
        (Annotated[dict[str, int], AfterValidator(OrderedDict)], {"a": 1}),
    ],
)
def test_an_equal_argument_is_accepted_by_a_strict_task(kind, value):
    assert received(signature(kind, strict=True), value) == value


@pytest.mark.parametrize(
    ("kind", "value", "expected"),
    [
        (str | Size, Size.SMALL, "s"),
        (list[str] | tuple[str, ...], ("a",), ["a"]),
        (Annotated[list[str] | tuple[str, ...], Field()], ("a",), ["a"]),
    ],
)
def test_a_strict_task_accepts_a_member_of_a_union_that_arrives_as_an_equivalent_one(kind, value, expected):
    task = signature(kind, strict=True)
    assert received(task, value) == returned(task, value) == expected


def test_the_validators_in_a_union_see_a_value_that_fails_only_once():
    seen = []

    def refuse(number):
        seen.append(number)
        raise ValueError("it is sold out")

    refusing = create_model("Order", count=(Annotated[int, AfterValidator(refuse)], ...))
    accepting = create_model("Order", count=(int, ...))
    with pytest.raises(TypeError, match="it is sold out"):
        received(signature(accepting | str), accepting(count=1), signature(refusing | str))
    assert seen == [1]

    seen.clear()
    with pytest.raises(TypeError, match="it is sold out"):
        signature(refusing | str).call_of([refusing.model_construct(count=1)], {})
    assert seen == [1]


class Stage(TextChoices):
    PAID = "paid"


class Cents(int):
    pass


class Rows(list):
    pass


@pytest.mark.parametrize("kind", [None, dict, dict[str, Any]])
@pytest.mark.parametrize(
    ("part", "expected"),
    [
        (SafeString("<p>Hi</p>"), "<p>Hi</p>"),
        (Stage.PAID, "paid"),
        (HTTPStatus.OK, 200),
        (Cents(5), 5),
        (Rows([Level.LOW]), [1]),
        (OrderedDict(b=Size.SMALL, a=(1,)), {"b": "s", "a": [1]}),
        (Counter("aa"), {"a": 2}),
        (defaultdict(list, a=[1]), {"a": [1]}),
        ({Stage.PAID: 1, SafeString("a"): 2}, {"paid": 1, "a": 2}),
    ],
)
def test_a_subclass_that_arrives_equal_needs_no_annotation(kind, part, expected):
    task = signature(kind)
    for arrived in (received(task, {"part": part}), returned(task, {"part": part})):
        assert repr(arrived) == repr({"part": expected})


@pytest.mark.parametrize(
    ("value", "problem"),
    [
        (OrderedDict(price=Decimal(19)), "from Decimal to str"),
        (Rows([b"a"]), "from bytes to str"),
        ({HTTPStatus.OK: 1}, "from HTTPStatus to str"),
        (MultiValueDict({"name": ["Ada"]}), "from MultiValueDict to dict"),
    ],
)
def test_a_subclass_is_refused_if_the_task_would_get_other_values(value, problem):
    with pytest.raises(TypeError, match=problem):
        received(signature(), value)


def test_an_ordered_dict_is_refused_if_it_would_arrive_in_another_order():
    steps = OrderedDict(first=1, second=2)
    steps.move_to_end("first")
    with pytest.raises(TypeError, match="from OrderedDict to dict"):
        received(signature(), steps)
