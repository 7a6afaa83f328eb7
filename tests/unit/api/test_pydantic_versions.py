"""Whatever a version of pydantic lacks, no value changes silently. `make test-pydantic` runs this with old versions."""

import gc
from collections.abc import Iterable
from typing import Annotated

import pydantic
import pytest
from pydantic import BaseModel, Field, field_validator
from tests.unit.api.task_values import has_pydantic, received, signature

from logmq.api.codec.annotated import iterators
from logmq.api.task_queue import messages

IGNORES_NESTED_CORRECTIONS = not has_pydantic("2.13")


class Mail(BaseModel):
    to: str | dict[str, str] | Iterable[str]


class SortedMail(Mail):
    @field_validator("to")
    @classmethod
    def sort(cls, to):
        return to if isinstance(to, str | dict) else sorted(set(to))


class Numbers(BaseModel):
    to: str | Iterable[int]


def outbox_of(model):
    return pydantic.create_model("Outbox", mails=(list[model], ...))


def as_worker(kind, argument):
    """What a task gets for some JSON, which a sender with any version may have stored."""
    call = messages.decode(b'{"task":"shop.task","args":[%b],"kwargs":{}}' % argument)
    [value], _ = signature(kind, strict=True).arguments_of(call)
    return value


@pytest.mark.parametrize(
    ("model", "stored", "expected"),
    [(Mail, b'"a@b"', "a@b"), (Mail, b'""', ""), (SortedMail, b'"a@a"', "a@a"), (Numbers, b'"a@b"', "a@b")],
)
def test_a_string_in_a_nested_model_arrives_whole_or_the_job_waits(model, stored, expected):
    argument = b'{"mails":[{"to":%b}]}' % stored
    if IGNORES_NESTED_CORRECTIONS:
        with pytest.raises(TypeError, match=f"pydantic {pydantic.VERSION} cannot read .* install pydantic 2.13"):
            as_worker(outbox_of(model), argument)
    else:
        assert as_worker(outbox_of(model), argument).mails[0].to == expected


@pytest.mark.parametrize("to", ["a@b", {"a": "b"}])
def test_a_sender_delivers_such_a_value_whole_or_names_the_version(to):
    outbox = outbox_of(Mail)
    value = outbox(mails=[Mail.model_construct(to=to)])
    try:
        arrived = received(signature(outbox), value).mails[0].to
    except TypeError as error:
        arrived = str(error)
    assert arrived == to or (IGNORES_NESTED_CORRECTIONS and f"pydantic {pydantic.VERSION}" in arrived)


def test_the_items_of_a_nested_model_and_the_string_of_an_outer_one_arrive_with_any_version():
    assert as_worker(outbox_of(Mail), b'{"mails":[{"to":["a@b"]}]}').mails[0].to == ["a@b"]
    assert as_worker(Mail, b'{"to":"a@b"}').to == "a@b"
    assert as_worker(Annotated[list[str | Iterable[str]], Field()], b'["a@b",["c"]]') == ["a@b", ["c"]]


@pytest.fixture
def opaque_iterators(monkeypatch):
    """A version of pydantic whose iterators do not tell the garbage collector what they wrap."""
    monkeypatch.setattr(gc, "get_referents", lambda _: [])
    iterators._can_look_inside.cache_clear()
    yield
    iterators._can_look_inside.cache_clear()


@pytest.mark.usefixtures("opaque_iterators")
def test_a_field_that_cannot_be_read_twice_is_refused_the_second_time():
    task = signature(Numbers)
    original = Numbers(to=[1, 2])
    assert received(task, Numbers(to=original.to)).to == [1, 2]
    with pytest.raises(TypeError, match=f"pydantic {pydantic.VERSION} does not show .* declare the field as a list"):
        received(task, Numbers(to=original.to))
