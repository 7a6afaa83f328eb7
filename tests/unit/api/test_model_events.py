"""Events skip pydantic's methods for speed, with the results that those methods have."""

from dataclasses import dataclass
from datetime import UTC, datetime

import pydantic
import pytest

from logmq.api.codec.value_codec import ValueCodec


class Order(pydantic.BaseModel):
    order_id: int = pydantic.Field(alias="orderId")
    note: str = "zoë"
    at: datetime = datetime(2026, 1, 1, tzinfo=UTC)

    @pydantic.computed_field
    def double(self) -> int:
        return 2 * self.order_id


class Short(Order):
    def model_dump_json(self, **options):
        return super().model_dump_json(exclude_unset=True, **options)


class ShortByInheritance(Short):
    pass


class Upper(Order):
    @classmethod
    def model_validate_json(cls, json_data):
        return super().model_validate_json(json_data.replace(b"low", b"LOW"))


def codec_for(kind):
    return ValueCodec("orders", kind, int)


@pytest.mark.parametrize("kind", [Order, Short, ShortByInheritance])
def test_a_model_is_stored_as_its_method_writes_it(kind):
    order = kind(orderId=1)
    expected = order.model_dump_json(by_alias=True).encode()
    assert codec_for(kind).encode(order) == expected
    assert codec_for(Order).encode(order) == expected
    assert codec_for(list[kind]).encode([order]) == b"[%b]" % expected


def test_a_model_is_read_by_its_own_method():
    assert codec_for(Upper).decode(b'{"orderId": 1, "note": "low"}').note == "LOW"


def test_a_model_that_is_rebuilt_later_is_read_by_its_new_schema():
    class Note(pydantic.BaseModel):
        text: str

    codec = codec_for(Note)
    Note.model_config["str_to_upper"] = True
    Note.model_rebuild(force=True)
    assert codec.decode(b'{"text": "a"}').text == "A"


def test_a_model_that_inherits_from_a_dataclass_is_stored_as_a_dataclass():
    @dataclass
    class Base:
        number: int

    class Derived(pydantic.BaseModel, Base):
        note: str = ""

    assert codec_for(Derived).encode(Derived(number=1)) == b'{"number":1}'
