"""What `send` accepts is read back without loss, and the arguments may be what people have at hand."""

import math
from collections import OrderedDict
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from enum import Enum
from pathlib import Path
from typing import Annotated, Any, Literal
from uuid import UUID
from zoneinfo import ZoneInfo

import msgspec
import numpy as np
import pydantic
import pytest

import logmq
from logmq.api.jobs.handles import bookmark_json
from logmq.testing import Broker


class Login(pydantic.BaseModel):
    password: pydantic.SecretStr


class Aliased(pydantic.BaseModel):
    amount: int = pydantic.Field(0, serialization_alias="Amount")


class Reading(pydantic.BaseModel):
    level: float | None
    _cache: int = 0


class Constants(pydantic.BaseModel, ser_json_inf_nan="constants"):
    level: float


class Square(pydantic.BaseModel, extra="forbid"):
    side: pydantic.PositiveInt

    @pydantic.computed_field
    def area(self) -> int:
        return self.side**2


class Cat(pydantic.BaseModel):
    kind: Literal["cat"] = "cat"


class Dog(pydantic.BaseModel):
    kind: Literal["dog"] = "dog"


@dataclass
class Created:
    id: int


@dataclass
class Deleted:
    id: int


@dataclass
class Cancelled(Created):
    reason: str = ""


class Imported(Created):
    pass


class Color(Enum):
    RED = 1


class Renamed(msgspec.Struct, rename="camel"):
    top_level: float


class Price(msgspec.Struct, rename="camel"):
    net_amount: Decimal
    note: Any = None


class Row(msgspec.Struct, array_like=True, tag=True):
    data: bytes


class Rate(Enum):
    LOW = Decimal("0.07")


class Envelope(pydantic.BaseModel):
    body: Any


class Event(msgspec.Struct):
    at: datetime


class Identity(msgspec.Struct, eq=False):
    level: float | None


def changed(model: pydantic.BaseModel, **fields: object) -> pydantic.BaseModel:
    for name, value in fields.items():
        setattr(model, name, value)
    return model


@pytest.fixture
def topic_of(logmq_broker: Broker, logmq_topic: str):
    return lambda kind: logmq_broker.topic(logmq_topic, type=kind)


@pytest.mark.parametrize(
    ("kind", "value", "words"),
    [
        (Login, Login(password="hunter2"), "value.password is SecretStr"),
        (list[Login], [Login(password="hunter2")], "value[0].password is SecretStr"),
        (Aliased, Aliased(amount=5), "value.amount is 5, but would be read back as 0"),
        (Reading, Reading(level=math.nan), "value.level is nan, but would be read back as None"),
        (Square, changed(Square(side=1), side=-1), "not a valid Square"),
        (Reading, changed(Reading(level=1), level="high"), "not a valid Reading"),
        (dict, {"a": [1, {"b": math.inf}]}, "value['a'][1]['b'] is inf, but would be read back as None"),
        (dict, {"a": np.float64("nan")}, "read back as None"),
        (dict, {1: "a", "1": "b"}, "read back as {'1': 'b'}"),
        (dict, {1: (datetime(2030, 1, 1), {math.nan})}, "value[1][1][0] is nan"),
        (dict, {"a": Login(password="hunter2")}, "value['a'].password is SecretStr"),
        (dict, {"a": Renamed(math.inf)}, "value['a'].top_level is inf"),
        (dict, {"a": np.datetime64("2030-01-01T00:00:00.000000001")}, "value['a'] is"),
        (dict, {"price": Decimal(19)}, "value['price'] is Decimal('19'), but would be read back as '19'"),
        (dict, {"a": [b"x"]}, "value['a'][0] is b'x', but would be read back as 'eA=='"),
        (dict, {"a": bytearray(b"x")}, "read back as 'eA=='"),
        (dict, {b"x": 1}, "read back as {'eA==': 1}"),
        (dict, {"a": Price(Decimal(19))}, "value['a'].net_amount is Decimal('19')"),
        (dict, {"a": Row(b"x")}, "value['a'].data is b'x'"),
        (dict, {"a": pydantic.RootModel[Decimal](19)}, "value['a'].root is Decimal('19')"),
        (Envelope, Envelope(body=Decimal(19)), "value.body is Decimal('19')"),
        (list[float], [2**53 + 1], "value[0] is"),
        (list[Created], [{"id": 1, "reason": "late"}], "read back as Created(id=1)"),
        (Created | Imported, Imported(1), "read back as Created(id=1)"),
        (Identity, Identity(math.nan), "value.level is nan"),
        (Created, Cancelled(1, "late"), "read back as Created(id=1)"),
        (Created | Deleted, Deleted(1), "read back as Created(id=1)"),
        (Cat | Dog, Reading(level=1), "read back as Cat"),
        (Event, Event(np.datetime64("2030-01-01T00:00:00.000000001")), "value.at is"),
    ],
)
def test_a_value_that_would_lose_information_is_refused(topic_of, kind: Any, value: object, words: str) -> None:
    with pytest.raises(TypeError) as raised:
        topic_of(kind).send(value)
    assert words in str(raised.value)
    assert "hunter2" not in str(raised.value)


@pytest.mark.parametrize(
    ("kind", "values"),
    [
        (Square, [Square(side=2)]),
        (Cat | Dog | None, [Dog(), Cat(), None]),
        (Annotated[Cat | Dog, pydantic.Field(discriminator="kind")], [Dog(), Cat()]),
        (list[Cat | Dog], [[Dog(), Cat()]]),
        (Cat | Created, [Cat()]),
        (Created | Cancelled | Event, [Cancelled(1, "late"), Created(2), Event(datetime(2030, 1, 1))]),
        (Cancelled | Created, [Cancelled(1), Created(2)]),
        (dict, [OrderedDict(a=1), {"n": np.int64(7), "x": np.float32(0.1), "b": np.True_, "s": np.str_("a")}]),
        (int, [np.int8(7)]),
        (float, [np.float64(0.1), 3]),
    ],
)
def test_values_are_read_back_equal(topic_of, kind: Any, values: list[object]) -> None:
    topic = topic_of(kind)
    topic.send_many(values)
    assert [message.value for message in topic.read()] == values


@pytest.mark.parametrize(
    ("value", "stored"),
    [
        (Identity(1.5), b'{"level":1.5}'),
        (changed(Reading(level=1), _cache=5), b'{"level":1.0}'),
        (Constants(level=math.nan), b'{"level":NaN}'),
        (Event(datetime(2030, 10, 27, 2, 30, tzinfo=ZoneInfo("Europe/Berlin"))), b'{"at":"2030-10-27T02:30:00+02:00"}'),
        (Event(np.datetime64("2030-01-01", "ns")), b'{"at":"2030-01-01T00:00:00"}'),
    ],
)
def test_a_value_is_accepted_if_only_its_comparison_is_too_strict(topic_of, value: object, stored: bytes) -> None:
    topic_of(type(value)).send(value)
    assert [message.value for message in topic_of(bytes).read()] == [stored]


@pytest.mark.parametrize(
    ("kind", "value", "stored"),
    [
        (dict, {"a": datetime(2030, 1, 1, tzinfo=UTC)}, b'{"a":"2030-01-01T00:00:00Z"}'),
        (dict, {"a": UUID(int=0)}, b'{"a":"00000000-0000-0000-0000-000000000000"}'),
        (dict, {1: 1.5, Decimal("2.0"): (1, {2})}, b'{"1":1.5,"2.0":[1,[2]]}'),
        (dict[str, Decimal], {"a": Decimal("1.10")}, b'{"a":"1.10"}'),
        (list[bytes], (b"x",), b'["eA=="]'),
        (set[Decimal], [Decimal(1)], b'["1"]'),
        (Price, Price(Decimal("1.10"), (1,)), b'{"netAmount":"1.10","note":[1]}'),
        (list, [Rate.LOW], b'["0.07"]'),
        (list, [Color.RED, timedelta(days=1), msgspec.Raw(b"null")], b'[1,"P1D",null]'),
        (list, [Created(1), Renamed(1.5), Aliased(amount=5)], b'[{"id":1},{"topLevel":1.5},{"Amount":5}]'),
        (list[int], (1, 2), b"[1,2]"),
        (set[int], [2, 1], b"[2,1]"),
        (list[Cancelled], [{"id": 1}], b'[{"id":1}]'),
        (list[Renamed], [{"topLevel": 1}], b'[{"topLevel":1}]'),
        (Created, Imported(1), b'{"id":1}'),
        (Event, Event("2030-01-01T00:00:00"), b'{"at":"2030-01-01T00:00:00"}'),
        (Envelope, Envelope(body={1: (Path("/a"),)}), b'{"body":{"1":["/a"]}}'),
    ],
)
def test_a_value_that_only_changes_its_form_is_stored(topic_of, kind: Any, value: object, stored: bytes) -> None:
    topic_of(kind).send(value)
    assert [message.value for message in topic_of(bytes).read()] == [stored]


def test_a_bookmark_may_still_have_decimals_and_bytes() -> None:
    """Its reader names the type that restores them."""
    assert bookmark_json({"total": Decimal(19), "cursor": b"x"}) == b'{"total":"19","cursor":"eA=="}'


def test_arguments_may_be_timedeltas_and_numpy_scalars() -> None:
    with (
        Broker(partition_count=np.int64(2)) as broker,
        logmq.Client(broker.address, timeout=timedelta(minutes=1)) as log,
    ):
        broker.create_topic("t", np.int32(3), {"retention.ms": timedelta(days=2)})
        assert broker.describe_topic("t").settings["retention.ms"] == "2d"
        topic, at = log.topic("t"), datetime(2030, 1, 1, tzinfo=UTC)
        topic.send(b"later", partition=np.int64(2), delay=np.timedelta64(60 * 10**9, "ns"))
        assert [message.partition for message in topic.read()] == [2]
        assert list(topic.jobs("g", timeout=np.float32(0))) == []
        broker.move_time(timedelta(minutes=1))
        assert next(topic.jobs("g")).value == b"later"
        with pytest.raises(TypeError, match="key must be str or bytes"):
            topic.send(b"", key=np.float64(7), timestamp=at)
