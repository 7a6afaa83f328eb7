"""A task sees what a direct call would have given it, and its caller what the function has returned."""

import dataclasses
import enum
import inspect
import json
import sys
from collections.abc import Iterable, Sequence
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from pathlib import Path, PurePosixPath
from types import ModuleType
from typing import Annotated, Any, Generic, Literal, NamedTuple, TypedDict, TypeVar, no_type_check
from uuid import UUID, uuid4
from zoneinfo import ZoneInfo

import msgspec
import pydantic
import pytest
import typing_extensions
from hypothesis import given
from hypothesis import strategies as st
from typing_extensions import TypeAliasType  # noqa: UP035 - it is another class

from logmq.api.task_queue import messages
from logmq.api.task_queue.options import task_options
from logmq.api.task_queue.signature import TaskSignature
from logmq.wire.changed_results import split_result, stored_result

T = TypeVar("T")


class Color(enum.Enum):
    RED = "red"
    GREEN = "green"


class Size(enum.StrEnum):
    SMALL = "s"


class Address(pydantic.BaseModel):
    city: str = "London"
    street: str | None = None


class Patch(pydantic.BaseModel):
    name: str | None = None
    email: str = None  # pydantic does not validate defaults
    token: UUID = pydantic.Field(default_factory=uuid4)
    address: Address | None = None
    tags: list[str] = []


class Renamed(pydantic.BaseModel):
    both: int = pydantic.Field(0, alias="Both")
    read: int = pydantic.Field(0, validation_alias="Read")
    written: int = pydantic.Field(0, serialization_alias="Written")


@pydantic.dataclasses.dataclass
class Link:
    url: pydantic.HttpUrl
    weight: int = pydantic.Field(gt=0, alias="Weight")


@dataclasses.dataclass
class Box(Generic[T]):
    content: T


@dataclasses.dataclass
class Upload:
    path: Path
    patch: Patch


@dataclasses.dataclass
class Stop:
    size: Literal[Size.SMALL]


class Point(NamedTuple):
    x: int
    when: date


class Row(TypedDict):
    id: UUID


class Event(msgspec.Struct, rename="camel"):
    user_id: int
    address: Address


def signature(kind=None, **options):
    def task(value): ...

    if kind is not None:
        task.__annotations__ = {"value": kind, "return": kind}
    return TaskSignature(task, task_options(task, {"name": "shop.task", **options}))


def received(sender, value, worker=None):
    call = messages.decode(messages.encode(sender.call_of([value], {})))
    [argument], _ = (worker or sender).arguments_of(call)
    return argument


def described(value):
    """All that a task can see of a value, in a form that can be compared."""
    if isinstance(value, pydantic.BaseModel):
        parts = described(dict(value)), sorted(value.model_fields_set)
    elif dataclasses.is_dataclass(value):
        parts = [described(getattr(value, field.name)) for field in dataclasses.fields(value)]
    elif isinstance(value, msgspec.Struct):
        parts = described(msgspec.structs.astuple(value))
    elif isinstance(value, dict):
        parts = described(list(value.items()))
    elif isinstance(value, list | tuple):
        parts = [described(part) for part in value]
    elif isinstance(value, datetime):
        parts = value.isoformat()
    else:
        parts = value
    return type(value), parts


def models(kind, **fields):
    return st.fixed_dictionaries({}, optional=fields).map(lambda given: kind(**given))


texts = st.text(max_size=8) | st.sampled_from(['"\t:', '\\"\t:', "{"])
numbers = st.integers(-(2**63), 2**63)
addresses = models(Address, city=texts, street=st.none() | texts)
patches = models(Patch, name=st.none() | texts, email=texts, token=st.uuids(), address=st.none() | addresses)
paths = st.lists(st.sampled_from(["a", "b c", "é", "/"]), max_size=3).map(lambda parts: Path(*parts))
zones = st.sampled_from([None, UTC, timezone(timedelta(hours=5, minutes=30))])
LEAVES = [
    (int, numbers),
    (float, st.floats(allow_nan=False, allow_infinity=False)),
    (str, texts),
    (bool, st.booleans()),
    (bytes, st.binary(max_size=8)),
    (UUID, st.uuids()),
    (Decimal, st.decimals(allow_nan=False, allow_infinity=False)),
    (datetime, st.datetimes(datetime(1900, 1, 1), datetime(2200, 1, 1), timezones=zones)),
    (timedelta, st.timedeltas(timedelta(days=-999), timedelta(days=999))),
    (Path, paths),
    (PurePosixPath, paths.map(PurePosixPath)),
    (Color, st.sampled_from(Color)),
    (Literal[Color.RED, Size.SMALL, 7], st.sampled_from([Color.RED, Size.SMALL, 7])),
    (Point, st.builds(Point, numbers, st.dates())),
    (Row, st.fixed_dictionaries({"id": st.uuids()})),
    (Patch, patches),
    (Renamed, models(Renamed, Both=numbers, Read=numbers, written=numbers)),
    (Upload, st.builds(Upload, paths, patches)),
    (Event, st.builds(Event, numbers, addresses)),
    (Box[UUID], st.uuids().map(Box)),
]


def nested(typed):
    kind, values = typed
    return st.sampled_from(
        [
            (list[kind], st.lists(values, max_size=3)),
            (Iterable[kind], st.lists(values, max_size=3)),
            (tuple[kind, ...], st.lists(values, max_size=3).map(tuple)),
            (tuple[int, kind], st.tuples(numbers, values)),
            (dict[str, kind], st.dictionaries(texts, values, max_size=3)),
            (dict[UUID, kind], st.dictionaries(st.uuids(), values, max_size=3)),
            (kind | None, st.none() | values),
            (Annotated[kind, "a remark"], values),
            (TypeAliasType("Alias", kind), values),
        ]
    )


leaves = st.sampled_from(LEAVES)
annotations = leaves | leaves.flatmap(nested) | leaves.flatmap(nested).flatmap(nested)


@given(st.data())
def test_arguments_and_results_arrive_as_in_a_direct_call(data):
    for _ in range(10):
        kind, values = data.draw(annotations)
        value = data.draw(values)
        task = signature(kind, strict=True)

        assert described(received(task, value)) == described(value)
        assert described(task.decode_result(task.encode_result(value))) == described(value)


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (Link, Link("https://example.com/", Weight=2)),
        (list[Link] | None, [Link("https://example.com/", Weight=2)]),
        (Stop, Stop(Size.SMALL)),
        (Annotated[list[Patch], pydantic.Field(min_length=1)], [Patch(name=None)]),
        (Patch | Address, Address(street="Baker Street")),
    ],
)
def test_types_that_only_pydantic_can_read(kind, value):
    assert described(received(signature(kind, strict=True), value)) == described(value)


class Card(pydantic.BaseModel):
    kind: Literal["card"] = "card"
    holder: str | None = None


class Transfer(pydantic.BaseModel):
    kind: Literal["transfer"] = "transfer"
    holder: str | None = None
    bank_name: str = pydantic.Field("none", alias="bankName")
    iban: str = None


Payment = Annotated[Card | Transfer, pydantic.Field(discriminator="kind")]


class Order(pydantic.BaseModel):
    note: str | None = None
    payment: Payment


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (Order, Order(payment=Card())),
        (Order, Order(payment=Transfer(holder=None))),
        (dict[int, list[Order]], {1: [Order(note=None, payment=Card()), Order(payment=Transfer(bankName="x"))]}),
        (Box[Order], Box(Order(payment=Card()))),
        (pydantic.RootModel[list[Payment]], pydantic.RootModel[list[Payment]]([Card()])),
        (Payment, Transfer(iban="1")),
        (Card | Transfer, Transfer(iban="1")),
        (Card | Address, Address()),
    ],
)
def test_a_member_of_a_union_keeps_its_unset_fields_even_if_only_they_tell_its_class(kind, value):
    assert described(received(signature(kind, strict=True), value)) == described(value)


def test_a_default_that_was_changed_in_place_keeps_its_value_and_stays_unset():
    patch = Patch(name="Ada")
    patch.tags.append("new")
    arrived = received(signature(Patch), patch)
    assert (arrived.tags, arrived.model_dump(exclude_unset=True)) == (["new"], {"name": "Ada"})


@pytest.mark.parametrize(("kind", "value"), [(Path | str, "a//b/"), (list[Path] | list[str], ["a"])])
def test_a_string_stays_a_string_in_a_union_with_paths(kind, value):
    assert received(signature(kind, strict=True), value) == value


def test_a_typed_dict_may_come_from_typing_extensions():
    """Before Python 3.12, pydantic accepts no other."""

    class Change(typing_extensions.TypedDict):
        patch: Patch

    value = Change(patch=Patch(name="Ada"))
    assert described(received(signature(Change, strict=True), value)) == described(value)


def test_a_program_may_have_imported_pydantic_1(monkeypatch):
    """That has no `TypeAdapter`."""
    monkeypatch.setitem(sys.modules, "pydantic", ModuleType("pydantic"))
    assert received(signature(dict[str, int]), {"a": 1}) == {"a": 1}


class Total(pydantic.BaseModel):
    net: int = 0
    tax: int = 2

    @pydantic.model_serializer(mode="wrap")
    def with_sum(self, handler):
        fields = handler(self)
        return {**fields, "sum": fields["net"] + fields["tax"]}


class Sparse(pydantic.BaseModel):
    net: int = 0

    def model_dump_json(self, **options):
        return super().model_dump_json(exclude_unset=True, **options)


@pytest.mark.parametrize("value", [Total(net=5), Sparse(net=5)])
def test_a_model_that_cannot_be_asked_for_only_its_set_fields_is_stored_whole(value):
    assert received(signature(type(value), strict=False), value) == value


def test_it_is_reported_if_such_a_model_forgets_which_fields_were_set():
    with pytest.raises(TypeError, match="which of its fields were set"):
        received(signature(Total, strict=True), Total(net=5))


class Audited(pydantic.BaseModel):
    net: int

    @classmethod
    def model_validate_json(cls, json_data, *, strict=None, context=None):
        return super().model_validate_json(json_data, strict=strict, context=context)


@pytest.mark.parametrize(("kind", "value"), [(Audited, Audited(net=5)), (list[Audited], [Audited(net=5)])])
def test_a_model_may_override_its_decoding_without_the_options_of_newer_pydantic(kind, value):
    assert received(signature(kind, strict=True), value) == value


@dataclasses.dataclass(eq=False)
class Helper:
    owner: Any


class Cart(pydantic.BaseModel):
    size: int
    _helper: Any = None

    def model_post_init(self, _):
        self._helper = Helper(self)


@pytest.mark.parametrize(("kind", "value"), [(Cart, Cart(size=1)), (set[tuple[int, int]], [[1, 2]])])
def test_a_value_that_cannot_be_compared_is_refused_only_by_a_strict_task(kind, value):
    assert received(signature(kind, strict=False), value)
    with pytest.raises(TypeError, match="cannot be checked for changes"):
        received(signature(kind, strict=True), value)


def test_the_annotations_count_even_if_a_decorator_has_set_a_signature_without_them():
    def task(session, value: UUID): ...

    task.__signature__ = inspect.signature(lambda value: None)
    assert received(TaskSignature(task, task_options(task, {})), UUID(int=7)) == UUID(int=7)


def test_no_type_check_makes_a_task_ignore_its_annotations():
    @no_type_check
    def task(value: "any number"): ...

    assert received(TaskSignature(task, task_options(task, {})), 7) == 7


Tree = TypeAliasType("Tree", "list[Tree] | int")


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (Annotated[Tree, pydantic.Field()], [[1], 2]),
        (TypeAliasType("Mode", Annotated[Literal["fast"], "a remark"]), "fast"),
    ],
)
def test_an_alias_may_name_itself_in_a_string(kind, value):
    assert received(signature(kind, strict=True), value) == value


def test_the_alias_of_pydantic_for_any_json_arrives():
    limited = Annotated[dict[str, pydantic.JsonValue], pydantic.Field(max_length=5)]
    for kind, value in [(limited, {"a": [1, {"b": None}]}), (pydantic.JsonValue, {"a": [1]})]:
        assert received(signature(kind, strict=True), value) == value


def test_other_readers_see_all_fields_of_a_model():
    stored = signature(Address).encode_result(Address(street="Baker Street"))
    assert json.loads(bytes(stored.json)) == {"city": "London", "street": "Baker Street"}


@pytest.mark.parametrize("kind", [Iterable[int], Iterable[int] | None, Iterable[pydantic.PositiveInt]])
@pytest.mark.parametrize("make", [iter, tuple, set, lambda _: range(1, 3)])
def test_any_iterable_arrives_as_a_list(kind, make):
    assert received(signature(kind, strict=True), make([1, 2])) == [1, 2]


@pytest.mark.parametrize(
    ("kind", "value"),
    [(Literal[Color.RED], Color.GREEN), (Literal[Color.RED], "red"), (Path, "a"), (Iterable[int], "a")],
)
def test_a_value_of_another_type_is_refused(kind, value):
    with pytest.raises(TypeError, match=r"argument value of task shop.task"):
        received(signature(kind), value)


def test_a_value_that_is_nested_too_deeply_is_refused():
    deep = []
    for _ in range(100_000):
        deep = [deep]
    with pytest.raises(TypeError, match="nested too deeply"):
        signature().encode_result(deep)


@pytest.mark.parametrize("annotation", [object, "OnlyForTypeCheckers"])
def test_the_return_type_matters_only_if_results_are_kept(annotation):
    def task(value: int): ...

    task.__annotations__["return"] = annotation
    assert received(TaskSignature(task, task_options(task, {"keep_result": False})), 1) == 1
    with pytest.raises(TypeError):
        TaskSignature(task, task_options(task, {}))


class Note(pydantic.BaseModel):
    details: dict[str, Any]


@dataclasses.dataclass
class Entry:
    detail: Any


AN_ID = UUID(int=7)
CHANGED = [
    (None, AN_ID, str(AN_ID), "value of task shop.task changes from UUID to str"),
    (None, b"abc", "YWJj", "from bytes to str"),
    (None, Decimal("1.5"), "1.5", "from Decimal to str"),
    (None, Point(1, 2), [1, 2], "from Point to list"),
    (None, (1, Decimal(19)), [1, "19"], r"value\[1\] of task shop.task changes from Decimal to str"),
    (None, datetime(2030, 1, 1, tzinfo=UTC), "2030-01-01T00:00:00Z", "from datetime to str"),
    (None, Color.RED, "red", "from Color to str"),
    (None, Address(), {"city": "London", "street": None}, "from Address to dict"),
    (dict, {1: 2}, {"1": 2}, r"value.keys\(\) of task shop.task changes from int to str"),
    (dict[str, Any], {"day": [date(2030, 1, 2)]}, {"day": ["2030-01-02"]}, r"value\['day'\]\[0\] of task"),
    (T, {1}, [1], "from set to list"),
    (Note, Note(details={"ids": {1}}), Note(details={"ids": [1]}), "from set to list"),
    (list[Entry], [Entry({1})], [Entry([1])], r"value\[0\].detail of task shop.task changes from set"),
    (str | Path, Path("a"), "a", "Path to str"),
    (time, time(9, tzinfo=ZoneInfo("Europe/London")), time(9), "loses its time zone"),
]


@pytest.mark.parametrize(("kind", "value", "arrived", "problem"), CHANGED)
def test_an_argument_that_json_changes_is_refused(kind, value, arrived, problem, caplog):
    with pytest.raises(TypeError, match=f"{problem}.*annotate it.*strict=False"):
        received(signature(kind), value)

    assert received(signature(kind, strict=False), value) == arrived
    assert not caplog.records


@pytest.mark.parametrize(("kind", "value", "arrived", "_problem"), CHANGED)
def test_a_result_that_json_changes_is_stored_but_cannot_be_read(kind, value, arrived, _problem, caplog):
    lenient = signature(kind, strict=False)
    assert lenient.decode_result(lenient.encode_result(value)) == arrived
    assert not caplog.records

    stored = signature(kind).encode_result(value)
    assert stored.json == lenient.encode_result(value).json
    with pytest.raises(TypeError, match=r"the return value.* when it is stored as JSON; annotate it"):
        lenient.decode_result(stored)


def test_no_return_value_is_taken_for_the_mark_of_a_changed_result():
    task = signature()
    marked = stored_result(b'"1"', "it has changed \N{SNOWMAN}")
    assert split_result(marked) == (b'"1"', "it has changed \N{SNOWMAN}")
    for value in (json.loads(marked), marked.decode(), {"logmq-changed": "x", "json": 1}):
        stored = bytes(task.encode_result(value).json)
        assert split_result(stored) == (stored, None)


@pytest.mark.parametrize(
    ("kind", "value", "arrived"),
    [(None, (1, (2,)), [1, [2]]), (T, (1, 2), [1, 2]), (list[Entry], [Entry((1, 2))], [Entry([1, 2])])],
)
def test_a_tuple_without_an_annotation_arrives_as_a_list(kind, value, arrived):
    task = signature(kind)
    assert received(task, value) == task.decode_result(task.encode_result(value)) == arrived


class Meeting(pydantic.BaseModel):
    start: datetime


@pytest.mark.parametrize(("month", "fold"), [(7, 0), (10, 0), (10, 1)])
def test_an_annotated_datetime_arrives_with_the_offset_of_its_zone(month, fold):
    """On 27 October, the clocks show this time twice."""
    moment = datetime(2030, month, 27, 1, 30, tzinfo=ZoneInfo("Europe/London"), fold=fold)
    arrived = [received(signature(datetime), moment), received(signature(Meeting), Meeting(start=moment)).start]
    assert [one.isoformat() for one in arrived] == [moment.isoformat()] * 2


@pytest.mark.parametrize(
    ("kind", "value"), [(float, 1), (str, Size.SMALL), (Sequence[int], (1,)), (None, {"a": [1.5, None]}), (dict, {})]
)
def test_a_form_that_the_annotation_asks_for_is_no_change(kind, value, caplog):
    received(signature(kind, strict=True), value)
    assert not caplog.records


def versions_of_refund(library):
    if library == "pydantic":
        return [pydantic.create_model("Refund", order=(int, ...), **more) for more in ({}, {"amount": (int, 0)})]
    define = dataclasses.make_dataclass if library == "dataclass" else msgspec.defstruct
    return [define("Refund", [("order", int), *more]) for more in ([], [("amount", int, 0)])]


@pytest.mark.parametrize("library", ["dataclass", "msgspec", "pydantic"])
def test_a_field_that_the_worker_lacks_is_refused_unless_it_is_named_as_dropped(library, caplog):
    old, new = versions_of_refund(library)
    sender = signature(list[new])
    refunds = [new(order=7, amount=5)]
    for options in ({}, {"dropped_fields": ["note"]}):
        with pytest.raises(TypeError, match=r"has the field \[0\].amount, .* dropped_fields=\['amount'\]"):
            received(sender, refunds, signature(list[old], **options))

    for options in ({"dropped_fields": ["amount"]}, {"strict": False}):
        assert received(sender, refunds, signature(list[old], **options)) == [old(order=7)]
    assert received(signature(list[old]), [old(order=7)], sender) == [new(order=7)]
    assert not caplog.records


def test_a_dropped_field_does_not_hide_a_new_one():
    old, _ = versions_of_refund("dataclass")
    with pytest.raises(TypeError, match="has the field amount"):
        received(signature(), {"order": 7, "note": "", "amount": 5}, signature(old, dropped_fields=["note"]))


def test_a_job_of_release_0_14_loses_a_field_unless_its_task_was_strict_then():
    old, _ = versions_of_refund("dataclass")
    call = messages.decode(b'{"task":"shop.task","args":[{"order":7,"amount":5}],"names":["value"]}')
    assert signature(old).arguments_of(call, lambda: True) == ([old(order=7)], {})
    with pytest.raises(TypeError, match="amount"):
        signature(old, strict=True).arguments_of(call, lambda: True)


class Inputs(pydantic.BaseModel):
    hidden: int = pydantic.Field(0, exclude=True)
    renamed: int = pydantic.Field(0, validation_alias=pydantic.AliasChoices("old", pydantic.AliasPath("outer", 0)))


class Terse(msgspec.Struct, omit_defaults=True):
    count: int = 0


@pytest.mark.parametrize(
    ("kind", "sent"),
    [
        (Inputs, {"hidden": 1}),
        (Inputs, {"old": 1}),
        (list[Inputs], [{"outer": [1]}]),
        (Terse, {"count": 0}),
        (dict[UUID, int], {uuid4().hex: 1}),
    ],
)
def test_a_field_that_the_worker_reads_but_would_not_write_is_not_lost(kind, sent):
    assert received(signature(), sent, signature(kind))


def test_a_field_that_was_never_set_does_not_need_a_newer_worker():
    _, new = versions_of_refund("pydantic")
    old = pydantic.create_model("Refund", __config__={"extra": "forbid"}, order=(int, ...))
    assert received(signature(new), new(order=7), signature(old, strict=True)) == old(order=7)


def test_a_stored_default_is_kept_when_the_model_changes_or_loses_it():
    before = pydantic.create_model("Mail", retries=(int, 3))
    for default in (5, ...):
        after = pydantic.create_model("Mail", retries=(int, default))
        assert received(signature(before), before(), signature(after)).retries == 3


def test_a_pydantic_dataclass_gets_the_default_of_a_new_field():
    @pydantic.dataclasses.dataclass
    class Mail:
        retries: int = pydantic.Field(default=3, gt=0)

    assert received(signature(dict), {}, signature(Mail)) == Mail(3)
