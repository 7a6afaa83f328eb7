"""Two calls have the same unique and exclusive keys if, and only if, the task gets equal arguments.

Keys that differ only in their spelling share a line.
"""

import dataclasses
import enum
import math
from collections.abc import Iterable, Sequence
from datetime import date, datetime
from decimal import Decimal
from pathlib import PurePosixPath
from typing import Any
from uuid import UUID, uuid4

import msgspec
import pytest
from pydantic import BaseModel, Field, HttpUrl, SecretBytes, SecretStr

import logmq
from logmq.api.task_queue.enqueueing import enqueueing, pending_call
from logmq.records.job_headers import EXCLUSIVE, LINE

NOTHING = object()


class Color(enum.Enum):
    RED = "red"
    GREEN = "green"


class Patch(BaseModel):
    name: str | None = Field(None, alias="Name")
    shelves: set[int] = Field(default_factory=set)


class Order(BaseModel):
    id: UUID = Field(default_factory=uuid4)
    patch: Patch = Field(default_factory=Patch)


class Query(BaseModel, use_enum_values=True):
    color: Color = Color.RED
    states: list[str] = Field(default_factory=lambda: ["open"])


@dataclasses.dataclass
class Page:
    size: int = 10
    patch: Patch | None = None


class Event(msgspec.Struct, tag=True, rename="camel"):
    user_id: int
    amounts: set[Decimal]


class Tag(BaseModel, frozen=True):
    color: str = "red"
    name: str


class Login(BaseModel):
    password: SecretStr = SecretStr("guest")
    salt: SecretBytes = SecretBytes(b"none")
    tokens: dict[str, list[SecretStr]] = {"api": [SecretStr("demo")]}


def key(*arguments, **options):
    return headers_of(*arguments, **options)[EXCLUSIVE].decode()


def line(*arguments, **options):
    headers = headers_of(*arguments, **options)
    return headers.get(LINE, headers[EXCLUSIVE]).decode()


def headers_of(kind, value, default=NOTHING, **options):
    """The task is not strict, since keys must also agree for the values that JSON changes."""

    def function(value): ...

    function.__annotations__ = {"value": kind}
    function.__defaults__ = None if default is NOTHING else (default,)
    with logmq.Client("127.0.0.1:1") as mq:  # which is never asked
        task = mq.task(function, strict=False, **(options or {"unique": True}))._definition
        call = pending_call(task, [] if value is NOTHING else [value], {})
        with enqueueing(task.client, [call]) as (message,):
            return dict(message.headers)


@pytest.mark.parametrize("options", [{"unique": True}, {"exclusive": True}, {"unique": lambda call: call.arguments}])
@pytest.mark.parametrize(
    ("kind", "one", "other"),
    [
        (Patch, Patch(), Patch(Name=None)),
        (Patch, Patch(), Patch(shelves=set())),
        (Query, Query(), Query(states=["open"])),
        (Order, Order(id=UUID(int=1)), Order(id=UUID(int=1), patch=Patch())),
        (dict[int, tuple[Page]], {1: (Page(patch=Patch()),)}, {1: (Page(patch=Patch(Name=None)),)}),
        (Query, Query(), Query(color=Color.RED)),
        (Any, 1, True),
        (Any, [1, 2], [2, 1]),
    ],
)
def test_arguments_that_differ_have_different_keys(kind, one, other, options):
    assert key(kind, one, **options) != key(kind, other, **options)


@pytest.mark.parametrize(
    ("kind", "one", "other"),
    [
        (Patch, Patch(shelves=[0, 8]), Patch(shelves=[8, 0])),  # these collide, so a set keeps their order
        (Any, {0, 8}, {8, 0}),
        (set[int], [2, 1], {1, 2}),
        (set[Color], ["red", "green"], {Color.GREEN, Color.RED}),
        (set[frozenset[int]], [[1], [2], [3], [4]], [[4], [3], [2], [1]]),
        (Iterable[int], range(2), [0, 1]),
        (list[Page], [{}], [Page()]),
        (list[Order], [{}], [{}]),
        (list[UUID], [UUID(int=10).hex], [UUID(int=10)]),
        (Any, Query(), Query(states=["open"])),  # both arrive as the same dict
        (Any, {1: 2.0, "a": ()}, {"a": [], "1": 2}),
        (HttpUrl, "https://EXAMPLE.com", HttpUrl("https://example.com/")),
    ],
)
def test_arguments_that_arrive_equal_have_the_same_key(kind, one, other):
    assert key(kind, one) == key(kind, other)


def test_a_class_may_compare_itself_only_with_its_own_kind():
    class User(BaseModel):
        id: int
        boss: "User | None" = None

        def __eq__(self, other):
            return self.id == other.id

        __hash__ = None

    assert key(User, User(id=1, boss=User(id=2))) != key(User, User(id=1))


def test_set_fields_count_beside_a_type_that_only_pydantic_can_encode():
    url = HttpUrl("https://example.com/")
    assert key(tuple[HttpUrl, Patch], (url, Patch())) != key(tuple[HttpUrl, Patch], (url, Patch(Name=None)))


@pytest.mark.parametrize(
    ("kind", "default", "given", "is_same"),
    [
        (Color, Color.RED, Color.RED, True),
        (float, 1, 1.0, True),
        (Sequence[int], (), (), True),
        (Patch, Patch(), Patch(), True),
        (Patch, Patch(), Patch(Name=None), False),
        (Any, Color.RED, "red", False),
        (float | None, math.inf, None, False),
    ],
)
def test_a_default_counts_as_the_task_gets_it(kind, default, given, is_same):
    assert (key(kind, NOTHING, default) == key(kind, given, default)) is is_same


@pytest.mark.parametrize(
    ("kind", "value", "expected"),
    [
        (str, "é", "9a430a3d9c6fd03ace8e36dfc97fb4ec"),
        (float, 2.0, "a2370af8163160ca3befe054422dcde4"),
        (bytes, b"a", "2f641cfe82c9088f1c22db2f93aa485d"),
        (Any, {"b": [1.5, None, True], "a": {10, 9}}, "fc0c1d9ee946371621af0a2543593abb"),
        (dict[int, date], {10: date(2030, 1, 2), 9: date.min}, "f03ff987099f73d87a1c268fecc467d0"),
        (tuple[Color, PurePosixPath], (Color.RED, PurePosixPath("a")), "e98bd43d974adb6d9761409d2039ae83"),
        (Page, Page(), "369576bd99f3f4fe67691b1744316de4"),
        (Event, Event(7, {Decimal(10), Decimal(9)}), "3df45dfd170732c56ed9fe23e8d4cc67"),
        (Patch, Patch(), "48ee859f87bc680c3d97c367772f54c4"),
        (Patch, Patch(Name="Ada", shelves={1, 2}), "fc58d49bd139b97ea04f3c76fb4c76a9"),
        (Order, Order(id=UUID(int=1)), "57527eef6f067a6f15a66bb481b5b75a"),
    ],
)
def test_ordinary_calls_have_the_keys_of_release_0_2_0(kind, value, expected):
    """Otherwise exclusive jobs could run at the same time during a deployment."""
    assert key(kind, value) == expected
    assert LINE not in headers_of(kind, value)


@pytest.mark.parametrize("option", ["exclusive", "unique"])
@pytest.mark.parametrize("rule", [True, lambda call: call.arguments["value"]])
@pytest.mark.parametrize(
    ("kind", "one", "other"),
    [
        (Patch, Patch(), Patch(Name=None)),
        (Patch, Patch(Name=None), Patch(shelves=set())),
        (Query, Query(), Query(states=["open"], color=Color.RED)),
        (Order, Order(id=UUID(int=1)), Order(id=UUID(int=1), patch=Patch(Name=None))),
        (dict[int, tuple[Page]], {1: (Page(patch=Patch()),)}, {1: (Page(patch=Patch(Name=None)),)}),
        (set[Tag], {Tag(name="a"), Tag(name="b")}, {Tag(name="a", color="red"), Tag(name="b")}),
        pytest.param(Login, Login(), Login(password="guest")),
        pytest.param(Login, Login(), Login(salt=b"none")),
        pytest.param(Login, Login(), Login(tokens={"api": ["demo"]})),
        (Decimal, Decimal("1.50"), Decimal("1.5")),
        (Event, Event(7, {Decimal(10)}), Event(7, {Decimal("10.00")})),
        (
            list[datetime],
            [datetime.fromisoformat("2030-01-01T12:00Z")],
            [datetime.fromisoformat("2030-01-01T13:00+01")],
        ),
    ],
)
def test_equal_keys_share_a_line(kind, one, other, option, rule):
    assert key(kind, one, **{option: rule}) != key(kind, other, **{option: rule})
    assert line(kind, one, **{option: rule}) == line(kind, other, **{option: rule})


def test_a_default_that_is_passed_shares_the_line_of_one_that_is_left_out():
    assert line(Any, NOTHING, Color.RED) == line(Any, "red", Color.RED)
    assert line(Patch, NOTHING, Patch()) == line(Patch, Patch(Name=None), Patch())


def test_a_secret_default_is_hashed_into_no_header():
    class Other(Login):
        password: SecretStr = SecretStr("other")

    assert key(Login, Login()) == line(Login, Login()) == line(Other, Other())


def test_a_secret_default_may_have_parts_that_only_its_model_can_encode():
    class Hook(BaseModel):
        target: tuple[HttpUrl, SecretStr] = (HttpUrl("https://example.com"), SecretStr("demo"))

    assert line(Hook, Hook(target=Hook().target)) == line(Hook, Hook())


def test_unequal_keys_share_no_line():
    assert line(Login, Login()) != line(Login, Login(password="other"))
    assert line(Tag, Tag(name="a", color="red")) != line(Tag, Tag(name="b", color="red"))
    assert line(float | None, NOTHING, math.inf) != line(float | None, None, math.inf)
