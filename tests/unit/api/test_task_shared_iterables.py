"""pydantic keeps an `Iterable` field as an iterator for one use, which copies of a model and threads share."""

import sys
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from threading import Barrier

import pytest
from pydantic import BaseModel
from tests.unit.api.task_values import received, signature
from typing_extensions import TypedDict


class Mailing(BaseModel):
    recipients: Iterable[int]


class Message(TypedDict):
    parts: Iterable[str]


class Request(BaseModel):
    messages: list[Message]


@pytest.mark.parametrize("collect", [list, tuple])
def test_the_copies_of_a_model_arrive_whole_and_leave_the_original_whole(collect):
    task = signature(Mailing, strict=True)
    original = Mailing(recipients=collect(["1", 2]))
    assert [received(task, original.model_copy()).recipients for _ in range(2)] == [[1, 2], [1, 2]]
    assert list(original.recipients) == [1, 2]


def test_models_that_are_built_from_one_field_arrive_whole():
    task = signature(Request, strict=True)
    original = Request(messages=[{"parts": ["a", "b"]}])
    for _ in range(2):
        assert received(task, Request(messages=original.messages)).messages == [{"parts": ["a", "b"]}]


def test_the_field_itself_may_be_passed_twice():
    task = signature(Iterable[int], strict=True)
    recipients = Mailing(recipients=[1, 2]).recipients
    assert [received(task, recipients), received(task, recipients)] == [[1, 2], [1, 2]]


@pytest.mark.parametrize("collect", [list, lambda items: (item for item in items)], ids=["list", "generator"])
def test_threads_may_enqueue_one_model(collect):
    task = signature(Mailing, strict=True)
    mailing = Mailing(recipients=collect(range(20_000)))
    start = Barrier(4)

    def count(_):
        start.wait()
        return len(received(task, mailing).recipients)

    interval = sys.getswitchinterval()
    sys.setswitchinterval(1e-5)
    try:
        with ThreadPoolExecutor(4) as pool:
            assert list(pool.map(count, range(4))) == [20_000] * 4
    finally:
        sys.setswitchinterval(interval)


@pytest.mark.parametrize("share", [Mailing.model_copy, lambda one: Mailing(recipients=one.recipients)])
def test_a_shared_generator_that_is_used_up_is_reported(share):
    task = signature(Mailing, strict=True)
    original = Mailing(recipients=(number for number in [1, 2]))
    assert received(task, share(original)).recipients == [1, 2]

    second = share(original)
    for _ in range(2):
        with pytest.raises(TypeError, match=r"value.recipients of task shop.task .* already been used"):
            received(task, second)
    assert received(signature(Mailing, strict=False), second).recipients == []


def test_a_field_that_the_caller_has_used_up_is_reported():
    mailing = Mailing(recipients=[1])
    assert list(mailing.recipients) == [1]
    for kind, value in [(Iterable[int], mailing.recipients), (Mailing, mailing)]:
        with pytest.raises(TypeError, match="already been used"):
            received(signature(kind, strict=True), value)


def test_a_field_that_was_always_empty_is_no_change():
    task = signature(Mailing, strict=True)
    original = Mailing(recipients=[])
    assert [received(task, original.model_copy()).recipients for _ in range(2)] == [[], []]
