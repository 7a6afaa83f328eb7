"""Tasks whose keywords are declared by `Unpack` or by `object`."""

from __future__ import annotations  # a `TypedDict` then no longer knows which of its keys are required

import socket
from typing import Annotated, Generic, NotRequired, Required, TypedDict, TypeVar, Unpack
from uuid import UUID

import msgspec
import pytest

from logmq.api.task_queue import messages
from logmq.api.task_queue.keys import key_of
from logmq.api.task_queue.options import task_options
from logmq.api.task_queue.signature import TaskSignature

T = TypeVar("T")
ID = UUID(int=1)


class Extras(TypedDict, Generic[T], total=False):
    owner: Required[T]
    tags: set[str]


class Options(TypedDict):
    order: UUID
    copies: Annotated[NotRequired[int], msgspec.Meta(gt=0)]


class Connection(TypedDict):
    peer: socket.socket


def ship(note: str, **options: Unpack[Options]): ...
def label(**extras: Unpack[Extras[UUID]]): ...
def connect(**options: Unpack[Connection]): ...
def record(first: object, *others: object, **fields: object): ...


def signature_of(function):
    return TaskSignature(function, task_options(function, {"name": "shop.task", "strict": True}))


@pytest.mark.parametrize(
    ("function", "args", "kwargs"),
    [
        (ship, ["a"], {"order": ID}),
        (ship, [], {"copies": 2, "note": "a", "order": ID}),
        (label, [], {"owner": ID, "tags": {"a"}}),
        (record, [1, [2.5]], {"user": {"name": None}}),
    ],
)
def test_each_keyword_arrives_with_its_type(function, args, kwargs):
    task = signature_of(function)
    assert task.arguments_of(messages.decode(messages.encode(task.call_of(args, kwargs)))) == (args, kwargs)


@pytest.mark.parametrize(
    ("function", "kwargs", "problem"),
    [
        (ship, {"note": "a"}, "missing a required argument: 'order'"),
        (label, {}, "missing a required argument: 'owner'"),
        (ship, {"note": "a", "order": ID, "colour": "red"}, "unexpected keyword argument 'colour'"),
        (ship, {"note": "a", "order": ID, "copies": 0}, r"cannot store the argument options\['copies'\]"),
        (record, {"first": 1, "user": ID}, "changes from UUID to str"),
    ],
)
def test_a_wrong_keyword_is_refused(function, kwargs, problem):
    with pytest.raises(TypeError, match=problem):
        signature_of(function).call_of([], kwargs)


def test_a_keyword_that_cannot_be_stored_is_named_when_the_task_is_defined():
    with pytest.raises(TypeError, match=r"argument options\['peer'\] of task shop.task has the type socket"):
        signature_of(connect)


def test_the_values_of_the_keywords_decide_on_the_unique_key_and_their_order_does_not():
    task = signature_of(ship)

    def key(**kwargs):
        return key_of(task.key_input(["a"], kwargs, task.call_of(["a"], kwargs)))

    assert key(order=ID, copies=1) == key(copies=1, order=ID) != key(order=ID, copies=2)
