"""Ordinary values are converted in one pass. tests/compatibility/test_generated_values.py checks the results."""

from dataclasses import dataclass
from datetime import UTC, datetime
from decimal import Decimal
from typing import Annotated, Any
from uuid import UUID, uuid4
from zoneinfo import ZoneInfo

import pydantic
import pytest
from pydantic import AfterValidator, BaseModel, Field, field_validator

from logmq.api.codec.annotated.values import ValueType


def test_a_nested_model_with_defaults_is_validated_once_by_a_worker():
    seen = []

    class Line(BaseModel):
        sku: Annotated[str, AfterValidator(lambda sku: seen.append(sku) or sku)] = Field(pattern="^t")
        count: int = Field(1, gt=0)
        tags: list[str] = []

    class Order(BaseModel):
        id: UUID = Field(default_factory=uuid4)
        lines: dict[str, list[Line]]

    order = Order(lines={"today": [Line(sku="tea")]})

    stored, change = ValueType(Order).encode(order)
    assert change is None
    seen.clear()
    received = ValueType(Order).decode(stored)
    assert seen == ["tea"]
    assert received == order
    assert received.model_dump(exclude_unset=True) == {"lines": {"today": [{"sku": "tea"}]}}


def test_a_dataclass_is_read_back_once():
    made = []

    @dataclass
    class Row:
        sku: str

        def __post_init__(self):
            made.append(self)

    ValueType(list[Row]).encode([Row("tea")])
    assert len(made) == 2


class Note(BaseModel):
    content: Any = None
    replies: list["Note"] = []


@pytest.mark.skipif(pydantic.VERSION == "2.13.0", reason="for JSON, this version gives validators None as `info.data`")
def test_a_default_is_tried_for_each_value_if_a_validator_decides_on_it():
    class Range(BaseModel):
        start: int
        end: int = 5

        @field_validator("end")
        @classmethod
        def check(cls, end, info):
            assert end >= info.data["start"]
            return end

    stored, _ = ValueType(list[Range]).encode([Range(start=1), Range(start=9)])
    assert stored == b'[{"start":1,"end"\t:5},{"start":9,"end"\t:\t 5}]'


def test_the_first_pass_does_not_use_up_a_generator():
    stored, change = ValueType(Note).encode(Note(content=(number for number in (1, 2))))
    assert b"[1,2]" in stored
    assert change is not None


def test_the_reader_validates_only_what_was_set_and_only_once():
    seen = []

    def note(value):
        seen.append(value)
        return value

    class Decorated(BaseModel):
        coupon: str = "none"
        check = field_validator("coupon")(note)

    class WithMetadata(BaseModel):
        coupon: Annotated[str, AfterValidator(note)] = "none"

    class WithItems(BaseModel):
        coupon: list[Annotated[str, AfterValidator(note)]] = ["none"]

    for model, coupon in [(Decorated, "tea"), (WithMetadata, "tea"), (WithItems, ["tea"])]:
        sent = [model(), model(coupon=coupon)]
        stored, _ = ValueType(list[model]).encode(sent)
        seen.clear()
        assert ValueType(list[model]).decode(stored) == sent
        assert seen == ["tea"]


@pytest.mark.parametrize("sentinel", ["not given", -1000, 0.5, UUID(int=0), Decimal("1.50")])
def test_a_default_arrives_as_the_same_object(sentinel):
    class Patch(BaseModel):
        value: type(sentinel) = sentinel

    stored, _ = ValueType(Patch).encode(Patch())
    assert ValueType(Patch).decode(stored).value is sentinel


def test_a_stored_default_keeps_its_digits():
    class Price(BaseModel):
        amount: Decimal = Decimal("1.50")

    assert str(ValueType(Price).decode(b'{"amount"\t:"1.5"}').amount) == "1.5"


class Parcel(BaseModel):
    label: "Annotated[Label, Field(alias='Label')]"


class Label(BaseModel):
    id: UUID = Field(default_factory=uuid4)


def test_unset_fields_survive_in_a_model_that_pydantic_completes_at_its_first_use():
    received = ValueType(Parcel).decode(b'{"Label":{"id"\t: "00000000-0000-0000-0000-000000000001"}}')
    assert received.label.id == UUID(int=1)
    assert received.model_dump(exclude_unset=True) == {"label": {}}


class Line(BaseModel):
    sku: str = Field(min_length=1)
    count: int = 1
    price: float = 0
    tags: list[str] = []


@dataclass
class Delivery:
    line: Line
    at: datetime | None
    details: dict[str, Any]


class Cart(BaseModel):
    id: UUID = Field(default_factory=lambda: UUID(int=7))
    lines: list[Line]
    usual: Line = Line(sku="tea")


@pytest.mark.parametrize(
    ("kind", "value", "is_read_back"),
    [
        (Cart, Cart(lines=[Line(sku="100%", price=9.5), Line(sku="b", count=1, tags=["a"])]), False),
        (list[Delivery], [Delivery(Line(sku="a"), datetime(2030, 1, 1, tzinfo=UTC), {"a": [1.5, None]})], False),
        (Note, Note(content={"a": 1}, replies=[Note()]), False),
        (Line, Line(sku='{"a":1}'), True),
        (Note, Note(content=(1, 2)), True),
        (Delivery, Delivery(Line(sku="a"), datetime(2030, 1, 1, tzinfo=ZoneInfo("Europe/Paris")), {}), True),
    ],
)
def test_a_value_with_exactly_its_classes_is_not_read_back_and_has_the_same_bytes(kind, value, is_read_back):
    value_type = ValueType(kind)
    encoding = value_type.encode(value)
    assert ("_writer" in vars(value_type)) == is_read_back
    assert encoding == value_type._writer.encode(value)


def nested_notes(depth):
    return Note(replies=[nested_notes(depth - 1)] if depth else [])


@pytest.mark.parametrize(
    "value",
    [
        Line.model_construct(sku=""),
        Line.model_construct(sku="a", count="many"),
        Line(sku="a", price=float("inf")),
        Line(sku="a", count=10**5000),
        nested_notes(101),
    ],
    ids=["constraint", "class", "infinity", "digits", "depth"],
)
def test_a_value_that_no_worker_could_read_is_still_refused(value):
    with pytest.raises((TypeError, ValueError)):
        ValueType(type(value)).encode(value)
