"""Tasks take and return the types of popular libraries, and classes that the user has made storable."""

import dataclasses
import json
import socket
from collections import deque
from collections.abc import Callable, Iterable
from copy import deepcopy
from datetime import datetime, timedelta, timezone
from decimal import Decimal
from fractions import Fraction
from ipaddress import IPv4Address, IPv6Network
from typing import Annotated, Any, Generic, NewType, TypeVar

import msgspec
import pydantic
import pytest
from pydantic import BaseModel, Field, Json, PlainSerializer, PlainValidator, SecretStr, create_model
from pydantic_core import core_schema
from tests.unit.api.task_values import described, needs_pydantic, received, returned, shown, signature
from typing_extensions import TypeAliasType, TypedDict  # noqa: UP035 - it is another class

from logmq.api.task_queue.keys import key_of

T = TypeVar("T")
PASSWORD = "hunter2"


# -- iterators ---------------------------------------------------------------------------------------------------------


class Mailing(BaseModel, frozen=True):
    recipients: Iterable[str]
    body: str | Iterable[str] = ""
    copies: Iterable[str] = ()


class Campaign(msgspec.Struct, frozen=True):
    mailing: Mailing


@pytest.mark.parametrize(
    ("kind", "wrap", "unwrap"),
    [
        (Mailing, lambda one: one, lambda one: one),
        (tuple[int, Mailing], lambda one: (1, one), lambda pair: pair[1]),
        pytest.param(
            Annotated[list[Mailing], Field(min_length=1)],
            lambda one: [one],
            lambda items: items[0],
            marks=needs_pydantic("2.13"),
        ),
        (Campaign, Campaign, lambda campaign: campaign.mailing),
    ],
)
def test_an_iterable_field_arrives_whole_each_time_and_the_caller_keeps_it(kind, wrap, unwrap):
    mailing = Mailing(recipients=["a", "b"], body="hello")
    task = signature(kind, strict=True)

    for arrived in [received(task, wrap(mailing)), received(task, wrap(mailing)), returned(task, wrap(mailing))]:
        assert dict(unwrap(arrived)) == {"recipients": ["a", "b"], "body": "hello", "copies": ()}
        assert unwrap(arrived).model_fields_set == {"recipients", "body"}
    assert list(mailing.recipients) == ["a", "b"]


def test_a_model_with_its_own_constructor_gets_lists_too():
    class Letter(Mailing, frozen=True):
        def __init__(self, **fields):
            super().__init__(**fields)

    arrived = received(signature(Letter, strict=True), Letter(recipients=iter("ab"), body="hello"))
    assert (arrived.recipients, arrived.body) == (["a", "b"], "hello")


def test_an_invalid_item_is_refused_at_each_attempt():
    mailing = Mailing(recipients=["a", 2, "c"])
    for _ in range(2):
        with pytest.raises(TypeError, match="1: Input should be a valid string"):
            received(signature(Mailing), mailing)


def test_an_iterator_where_none_is_declared_is_refused_unread():
    lines = iter(["a"])
    with pytest.raises(TypeError, match=r"value\['lines'\] of task shop.task: list_iterator cannot be encoded"):
        received(signature(dict), {"lines": lines})
    assert list(lines) == ["a"]


@pytest.mark.filterwarnings("error")
def test_the_unique_key_of_an_iterable_field_needs_no_warning():
    task = signature(Mailing)

    def key(*recipients):
        args = [Mailing(recipients=recipients)]
        return key_of(task.key_input(args, {}, task.call_of(args, {})))

    assert key("a") == key("a") != key("b")


# -- aliases -----------------------------------------------------------------------------------------------------------


def deployment(default, **settings):
    field = (bool, Field(default, serialization_alias="dryRun"))
    return create_model("Deployment", __config__=settings, dry_run=field)


@pytest.mark.parametrize("extra", ["ignore", "forbid", "allow"])
@pytest.mark.parametrize("given", [{}, {"dry_run": True}])
def test_a_new_default_does_not_replace_a_value_that_is_stored_under_a_serialization_alias(given, extra):
    before, after = deployment(True, extra=extra), deployment(False, extra=extra)
    arrived = received(signature(before), before(**given), signature(after, strict=True))
    assert (dict(arrived), arrived.model_fields_set) == ({"dry_run": True}, set(given))


def test_the_same_holds_within_a_default():
    before, after = [create_model("Plan", step=(one, one())) for one in (deployment(True), deployment(False))]
    assert received(signature(before), before(), signature(after)).step.dry_run is True


def test_the_same_holds_in_a_dataclass():
    def version(default):
        @pydantic.dataclasses.dataclass
        class Step:
            dry_run: bool = Field(default, serialization_alias="dryRun")

        return Step, create_model("Plan", step=(Step, ...))

    (step, before), (_, after) = version(True), version(False)
    assert received(signature(before), before(step=step()), signature(after)).step.dry_run is True


# -- types that msgspec does not know ----------------------------------------------------------------------------------


class Item(BaseModel):
    sku: str
    count: int = 1


class Page(BaseModel, Generic[T]):
    items: list[T]
    next: str | None = None


@pytest.mark.parametrize("convert", [received, returned])
def test_a_generic_model_may_be_built_without_its_type_argument(convert):
    expected = Page[Item](items=[Item(sku="tea")])
    page = Page(items=[Item(sku="tea")])
    assert described(convert(signature(Page[Item], strict=True), page)) == described(expected)
    assert described(convert(signature(list[Page[Item]], strict=True), [page])) == described([expected])
    with pytest.raises(TypeError, match=r"items\.0"):
        convert(signature(Page[Item]), Page(items=["tea"]))


class Hook(BaseModel):
    payload: Json[dict[str, list[int]]]
    headers: Json[dict[str, str]] = Field(default_factory=lambda: {"a": "b"})


@dataclasses.dataclass
class Host:
    address: IPv4Address
    item: Item | None = None


class Route(TypedDict):
    via: IPv4Address


class Money:
    """Has no `__eq__`."""

    def __init__(self, cents):
        self.cents = cents

    @classmethod
    def __get_pydantic_core_schema__(cls, _source, _handler):
        from_cents = core_schema.no_info_after_validator_function(cls, core_schema.int_schema())
        to_cents = core_schema.plain_serializer_function_ser_schema(lambda money: money.cents)
        return core_schema.json_or_python_schema(
            from_cents, core_schema.is_instance_schema(cls), serialization=to_cents
        )


ADDRESS = IPv4Address("192.0.2.1")


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (IPv4Address, ADDRESS),
        (IPv6Network | None, IPv6Network("2001:db8::/32")),
        (dict[IPv4Address, list[IPv4Address]], {ADDRESS: [ADDRESS]}),
        (Host, Host(ADDRESS, Item(sku="tea"))),
        (Route, {"via": ADDRESS}),
        pytest.param(Fraction, Fraction(1, 3)),
        (deque[int], deque([1])),
        (dict[str, object], {"a": [1]}),
        (Hook, Hook(payload='{"a": [1]}')),
        (list[Hook], [Hook(payload="{}", headers="{}")]),
        (Json[list[int]], [1]),
        (NewType("Rows", Iterable[dict[str, object]]), [{"a": 1}]),
        (dict[bool, int], {True: 1}),
    ],
)
def test_what_pydantic_can_carry_arrives_and_is_returned(kind, value):
    task = signature(kind, strict=True)
    for arrived in (received(task, value), returned(task, value)):
        assert (type(arrived), arrived) == (type(value), value)


def test_the_extra_types_of_pydantic_arrive_and_are_returned():
    color, coordinate, mac_address, payment = [
        pytest.importorskip(f"pydantic_extra_types.{name}")
        for name in ("color", "coordinate", "mac_address", "payment")
    ]
    for kind, value in [
        (color.Color, color.Color("red")),
        (list[color.Color], [color.Color("red")]),
        (coordinate.Coordinate, coordinate.Coordinate(coordinate.Latitude(1.5), coordinate.Longitude(2.5))),
        (mac_address.MacAddress, "00:00:5e:00:53:01"),
        (payment.PaymentCardNumber, payment.PaymentCardNumber("4242424242424242")),
    ]:
        test_what_pydantic_can_carry_arrives_and_is_returned(kind, value)


def test_a_class_without_equality_is_compared_by_its_attributes():
    task = signature(list[Money], strict=True)
    assert received(task, [Money(5)])[0].cents == 5

    money = Money(5)
    money.currency = "EUR"
    with pytest.raises(TypeError, match=r"value\[0\] of task shop.task does not keep its value"):
        received(task, [money])


@pytest.mark.parametrize(("kind", "value"), [(IPv4Address, "192.0.2.1"), (Host, Host("nowhere")), (Json[int], True)])
def test_such_a_type_refuses_other_values(kind, value):
    with pytest.raises(TypeError, match="cannot store the argument value"):
        received(signature(kind), value)


# -- refusals ----------------------------------------------------------------------------------------------------------


class Listener(TypedDict):
    connection: socket.socket


@pytest.mark.parametrize(
    ("kind", "fault"),
    [
        (socket.socket, "value of task shop.task has the type socket,"),
        (Callable[[], int], "value of task shop.task has the type Callable,"),
        (list[Route | Listener], "value.connection of task shop.task has the type socket,"),
    ],
)
def test_a_refused_annotation_names_the_field_and_its_type(kind, fault):
    with pytest.raises(TypeError, match=fault) as refusal:
        signature(kind)
    assert len(str(refusal.value)) < 240


class Envelope(BaseModel):
    content: Any


@pytest.mark.parametrize(
    ("kind", "value", "path"),
    [
        (list[Listener], [{"connection": range(1)}], r"\[0\]\['connection'\]"),
        (Envelope, Envelope(content=[range(1)]), r"\.content\[0\]"),
    ],
)
def test_a_refused_value_names_the_field_and_its_type(kind, value, path):
    with pytest.raises(TypeError, match=f"argument value{path} of task shop.task: .*range"):
        received(signature(kind), value)


@pytest.mark.parametrize(
    "wrap", [lambda kind: kind, lambda kind: Annotated[kind, Field()]], ids=["msgspec", "pydantic"]
)
@pytest.mark.parametrize("convert", [received, returned])
def test_a_model_within_a_json_field_keeps_its_unset_fields(wrap, convert):
    hook = create_model("Hook", body=(Json[Item], ...), attempt=(int, 1))
    arrived = convert(signature(wrap(hook), strict=True), hook(body='{"sku": "tea"}'))
    assert described(arrived) == described(hook(body='{"sku": "tea"}'))


class Measure(BaseModel):
    model_config = pydantic.ConfigDict(ser_json_inf_nan="constants")

    size: float
    unit: str = "NaN or Infinity"


@pytest.mark.parametrize("size", ["inf", "-inf", "nan"])
def test_a_constant_that_json_lacks_is_refused(size):
    task = signature(Measure)
    with pytest.raises(TypeError, match=r"cannot store the argument value .* JSON has no Infinity or NaN"):
        task.call_of([Measure(size=size)], {})
    with pytest.raises(TypeError, match=r"cannot store the return value .* JSON has no Infinity or NaN"):
        task.encode_result(Measure(size=size))
    assert received(task, Measure(size=1)) == Measure(size=1)

    advised = create_model("Measure", __config__={"ser_json_inf_nan": "strings"}, size=(float, ...))
    assert str(received(signature(advised, strict=True), advised(size=size)).size) == size


# -- changes that `==` overlooks ---------------------------------------------------------------------------------------


class Details(TypedDict):
    ids: list[int]
    anything: Any


class Open(BaseModel, extra="allow"):
    pass


CET = timezone(timedelta(hours=1), "CET")


@pytest.mark.parametrize(
    ("kind", "value", "problem"),
    [
        (Details, {"ids": (1,), "anything": {1}}, r"value\['anything'\] of task shop.task changes from set"),
        (Open, Open(pair={1, 2}), "value.pair of task shop.task changes from set"),
        (frozenset[Any], frozenset([Decimal(1)]), "does not keep its value"),
        pytest.param(deque[int], deque([1], maxlen=3), "maxlen", marks=needs_pydantic("2.14")),
    ],
)
def test_a_change_between_equal_or_similar_values_is_reported(kind, value, problem):
    with pytest.raises(TypeError, match=problem):
        received(signature(kind, strict=True), value)


def test_the_local_time_with_its_fixed_offset_is_accepted():
    """`datetime.now().astimezone()` returns such a time. Its label is dropped, but no calculation depends on that."""
    moment = datetime(2030, 1, 1, tzinfo=CET)
    assert received(signature(datetime, strict=True), moment).isoformat() == moment.isoformat()


# -- secrets -----------------------------------------------------------------------------------------------------------

Password = TypeAliasType("Password", SecretStr)
Token = NewType("Token", SecretStr)
Passwords = TypeAliasType("Passwords", "list[Passwords] | SecretStr")
Revealed = TypeAliasType("Revealed", Annotated[SecretStr, PlainSerializer(SecretStr.get_secret_value)])
SECRET = SecretStr(PASSWORD)


class Early(BaseModel):
    login: "Late"


EARLY_TASK = signature(Early, strict=True)


class Late(BaseModel):
    password: SecretStr


@dataclasses.dataclass
class Keyring(Generic[T]):
    label: T
    password: Password


class Vault:
    """Its own schema reveals its secret."""

    def __init__(self, password):
        self.password = SecretStr(password)

    def __eq__(self, other):
        return self.password == other.password

    __hash__ = None

    @classmethod
    def __get_pydantic_core_schema__(cls, source, handler):
        read = PlainValidator(lambda value: value if isinstance(value, cls) else cls(value))
        write = PlainSerializer(lambda vault: vault.password.get_secret_value())
        return handler(Annotated[Any, read, write])


class Renaming(BaseModel):
    user: str
    password: SecretStr = Field(validation_alias="pw")

    @pydantic.model_serializer
    def write(self):
        return {"user": self.user, "pw": self.password.get_secret_value()}


class Login(TypedDict):
    host: IPv4Address
    password: SecretStr


class Pin(pydantic.Secret[str]):
    pass


def holder_of(kind, value):
    model = create_model("Holder", part=(kind, ...))
    return model, model(part=value)


NEWLY_ACCEPTED = [
    (Login, {"password": SECRET, "host": ADDRESS}),
    (list[Route | Login], [{"password": SECRET, "host": ADDRESS}]),
    (Page[SecretStr], Page(items=[SECRET])),
    (Pin, Pin(PASSWORD)),
    (Vault, Vault(PASSWORD)),
]


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        holder_of(Password, SECRET),
        holder_of(Token, SECRET),
        holder_of(Passwords, [[SECRET]]),
        holder_of(Revealed, SECRET),
        (tuple[IPv4Address, Revealed], (ADDRESS, SECRET)),
        (Keyring[int], Keyring(1, SECRET)),
        (Renaming, Renaming(user="ada", pw=SECRET)),
        *NEWLY_ACCEPTED,
    ],
)
def test_a_secret_arrives_and_is_masked_however_its_type_is_named(kind, value):
    task = signature(kind, strict=True)
    assert received(task, value) == value
    assert PASSWORD not in shown(task, value)


def test_a_secret_may_be_in_a_class_that_is_defined_after_the_task():
    value = Early(login=Late(password=SECRET))
    assert received(EARLY_TASK, value) == value
    assert json.loads(shown(EARLY_TASK, value))["args"] == [{"login": {"password": "**********"}}]


def test_the_secrets_of_an_iterable_field_arrive_and_are_masked():
    kind, value = holder_of(Iterable[SecretStr], [SECRET])
    task = signature(kind, strict=True)
    assert PASSWORD not in shown(task, value)
    assert received(task, value).part == [SECRET]


def test_a_task_never_gets_the_mask_of_a_secret_in_a_default_that_has_changed():
    database = create_model("Database", host=(str, ...), password=(SecretStr, ...))
    before, after = [create_model("Export", to=(database, database(host=host, password=SECRET))) for host in "ab"]
    assert received(signature(before), before()).to.password == SECRET
    with pytest.raises(TypeError, match="has the wrong type"):
        received(signature(before), before(), signature(after))


def test_the_secrets_of_a_generator_are_masked():
    assert PASSWORD not in shown(signature(Iterable[Any], strict=False), iter([SECRET]))


@pytest.mark.parametrize(("kind", "value"), NEWLY_ACCEPTED)
def test_a_result_with_a_secret_is_refused(kind, value):
    with pytest.raises(TypeError, match="cannot store the return value") as refusal:
        returned(signature(kind), deepcopy(value))
    assert PASSWORD not in str(refusal.value)
