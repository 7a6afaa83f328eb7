"""A topic and its handlers take the annotations that a task takes."""

import enum
from collections.abc import Iterable
from dataclasses import dataclass
from ipaddress import IPv4Address
from typing import Annotated, Literal, NewType

import pydantic
import pytest
from tests.unit.api.task_values import received, signature

import logmq
from logmq.api.codec.value_codec import ValueCodec

HOST = IPv4Address("192.0.2.1")


@dataclass
class Paid:
    id: int
    type: Literal["paid"] = "paid"


@dataclass
class Refunded:
    id: int
    type: Literal["refunded"] = "refunded"


type Payment = Paid | Refunded
type Page[T] = list[T]
type Message = logmq.Record[Payment]
PaidOrder = NewType("PaidOrder", Paid)


@dataclass
class Visit:
    host: IPv4Address | None
    level: float = 1e22


@dataclass
class Login:
    host: IPv4Address
    password: pydantic.SecretStr


@dataclass
class Booking:
    payment: Payment


@dataclass
class Twin:
    host: IPv4Address | None
    level: float = 1e22


class Color(enum.Enum):
    RED = "red"


class Cat(pydantic.BaseModel):
    name: str


def codec_of(kind):
    return ValueCodec("events", kind, lambda: 0)


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (Payment, Refunded(1)),
        (Payment | None, Paid(1)),
        (Annotated[Payment, "a note"], Refunded(1)),
        (Page[Payment], [Paid(1), Refunded(1)]),
        (Booking, Booking(Refunded(1))),
        (PaidOrder, Paid(1)),
        (Visit, Visit(HOST)),
        (Visit | Paid, Visit(HOST)),
        (IPv4Address, HOST),
        (Cat | IPv4Address, HOST),
        (dict[str, IPv4Address], {"a": HOST}),
        (dict[bool, int], {True: 1}),
        (pydantic.HttpUrl, pydantic.HttpUrl("https://example.com/")),
        (Literal[Color.RED], Color.RED),
        (Iterable[int], [1]),
        (object, {"a": 1}),
    ],
)
def test_a_topic_carries_what_a_task_does(kind, value):
    codec = codec_of(kind)
    assert codec.decode(codec.encode(value)) == received(signature(kind, keep_result=False), value) == value


def test_msgspec_still_writes_the_events_that_it_can():
    """pydantic would write 1e+22."""
    assert codec_of(Visit).encode(Visit(None)) == b'{"host":null,"level":1e22}'


def test_a_field_that_the_class_lacks_is_ignored():
    assert codec_of(Visit).decode(b'{"host":"192.0.2.1","new":1}') == Visit(HOST)


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (Login, Login(HOST, pydantic.SecretStr("hunter2"))),
        (pydantic.SecretStr, pydantic.SecretStr("hunter2")),
        (Visit, Visit(HOST, float("nan"))),
        (Visit, Visit("no address")),
        (Visit | Twin, Twin(HOST)),
        (Payment, Visit(HOST)),
    ],
)
def test_secrets_losses_and_other_types_are_refused(kind, value):
    codec = codec_of(kind)
    with pytest.raises(TypeError) as raised:
        codec.encode(value)
    assert "hunter2" not in str(raised.value)


def test_handlers_understand_aliases(logmq_own_broker):
    topic = logmq_own_broker.topic("payments", type=Payment)
    seen = {}

    @topic.handler("values")
    def take_value(event: Payment):
        seen["value"] = event

    @topic.handler("messages")
    def take_message(message: Message):
        seen["message"] = message.value

    @topic.handler("batches", batch_size=1)
    def take_batch(events: Page[Message]):
        seen["batch"] = events[0].value

    with pytest.raises(TypeError, match="takes Paid, but would also get Refunded"):

        @topic.handler("orders")
        def take_order(event: PaidOrder): ...

    topic.send(Refunded(1))
    logmq_own_broker.work(timeout=0, raise_errors=True)
    assert seen == dict.fromkeys(["value", "message", "batch"], Refunded(1))
