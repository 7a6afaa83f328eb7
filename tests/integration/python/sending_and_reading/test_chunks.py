"""`send_many` takes a list a chunk at a time, and nothing that a user sees shows that."""

from dataclasses import dataclass
from datetime import UTC, datetime
from itertools import chain, count, repeat

import pydantic
import pytest
from tests.support.waiting import until

import logmq
from logmq.runtime.clock import SYSTEM_CLOCK
from logmq.wire.partitioner import partition_of

BAD_AT = 1500
"""In the middle of the second chunk."""


@dataclass
class Click:
    id: int


@dataclass
class View:
    id: int


@pytest.fixture
def mq(logmq_broker):
    with logmq.Client(logmq_broker.address) as client:
        yield client


def outcome_of(topic, items, **options):
    """The error of a call, and the keys and values that the call has stored."""
    try:
        topic.send_many(items, **options)
        error = None
    except Exception as raised:
        error = (type(raised), str(raised), raised.__notes__)
    return error, [(one.key, one.value) for one in topic.read()]


def key_of(value):
    if value == {"id": "no key"}:
        raise StopIteration
    return 7 if value == {"id": "wrong key"} else "k"


@pytest.mark.parametrize(
    "bad",
    [[1], {"id": object()}, {"id": float("nan")}, {"id": "no key"}, {"id": "wrong key"}],
    ids=["class", "unencodable", "loss", "key function", "key"],
)
def test_a_list_fails_like_a_generator(mq, logmq_topic, bad):
    """Tombstones, and values that come back in another form, lie before the bad value. A later value is bad too."""
    good = [None, {"id": (1, 2)}, {"at": datetime(2030, 1, 1, tzinfo=UTC)}, *[{"id": n} for n in range(BAD_AT - 3)]]
    values = [*good[3:], *good[:3], bad, {"id": float("inf")}, {"id": object()}]

    error, stored = outcome_of(mq.topic(logmq_topic, dict), values, key=key_of)
    assert (error, stored) == outcome_of(mq.topic(f"{logmq_topic}-2", dict), iter(values), key=key_of)
    assert error[2] == [f"send_many stored the first {BAD_AT} messages before this error"]
    assert len(stored) == BAD_AT


def test_an_equal_value_of_another_class_of_a_union_is_refused(mq, logmq_topic):
    class Equal(View):
        def __eq__(self, other):
            return True

        __hash__ = None

    with pytest.raises(TypeError, match="would be read back as"):
        mq.topic(logmq_topic, Click | Equal).send_many([Click(1), Equal(2)])
    assert [one.value for one in mq.topic(logmq_topic, dict).read()] == [{"id": 1}]


def test_key_functions_and_validators_run_once_for_each_value(mq, logmq_topic):
    validated = []

    class Order(pydantic.BaseModel):
        id: int

        @pydantic.field_validator("id")
        @classmethod
        def refuse_the_last(cls, id: int) -> int:
            validated.append(id)
            if id == BAD_AT:
                raise ValueError("too late")
            return id

    numbers = count()
    orders = [Order.model_construct(id=number) for number in range(BAD_AT + 1)]
    with pytest.raises(TypeError, match="too late"):
        mq.topic(logmq_topic, Order).send_many(orders, key=lambda _: str(next(numbers)))

    assert validated == list(range(BAD_AT + 1))
    assert [one.key for one in mq.topic(logmq_topic).read()] == list(map(str, range(BAD_AT)))


def test_a_generator_may_change_its_one_object_and_wait_for_its_messages(mq, logmq_topic):
    topic = mq.topic(logmq_topic, dict)

    def events():
        event = {}
        for number in range(3):
            event["id"] = number
            yield event
            until(lambda: len(list(topic.read())) > number)  # noqa: B023 - it is called at once

    assert topic.send_many(events(), key=lambda event: str(event["id"])) == 3
    assert [(one.key, one.value["id"]) for one in topic.read()] == [("0", 0), ("1", 1), ("2", 2)]


def test_a_message_of_a_slow_generator_has_the_time_at_which_it_was_yielded(mq, logmq_topic):
    yielded_ms = []

    def values():
        for _ in range(3):
            due_ms = SYSTEM_CLOCK.now_ms() + 2
            until(lambda: SYSTEM_CLOCK.now_ms() >= due_ms)  # noqa: B023 - it is called at once
            yielded_ms.append(due_ms)
            yield b"value"

    topic = mq.topic(logmq_topic)
    topic.send_many(values())
    assert all(one.timestamp_ms >= due_ms for one, due_ms in zip(topic.read(), yielded_ms, strict=True))


def test_the_error_of_a_generator_is_not_taken_for_that_of_a_value(mq, logmq_topic):
    def values():
        yield {"id": 1}
        raise RecursionError("its own")

    error, stored = outcome_of(mq.topic(logmq_topic, dict), values())
    assert error == (RecursionError, "its own", ["send_many stored the first 1 messages before this error"])
    assert stored == [(None, {"id": 1})]


class Rewinding:
    """An iterator that goes back to its start when a loop begins. Its values fill several chunks."""

    loop_count = 0

    def __iter__(self):
        self.loop_count += 1
        assert self.loop_count == 1
        self._values = repeat(bytes(100_000), 20)
        return self

    def __next__(self):
        return next(self._values)


def test_an_iterable_is_started_only_once(mq, logmq_topic):
    assert mq.topic(logmq_topic).send_many(Rewinding()) == 20


async def test_an_async_topic_starts_an_iterable_only_once(logmq_broker, logmq_topic):
    async with logmq.AsyncClient(logmq_broker.address) as client:
        assert await client.topic(logmq_topic).send_many(Rewinding()) == 20


def test_all_messages_get_the_headers_with_which_the_call_has_begun(mq, logmq_topic):
    headers = {"number": "first"}

    def values():
        for number in range(20):
            headers["number"] = str(number)
            yield bytes(100_000)

    topic = mq.topic(logmq_topic)
    topic.send_many(values(), headers=headers)
    assert [dict(one.headers) for one in topic.read()] == [{"number": "first"}] * 20


def test_an_endless_iterator_is_left_after_a_refusal(mq, logmq_topic):
    with pytest.raises(logmq.SendError) as raised:
        mq.topic(logmq_topic).send_many(chain([b"stored", bytes(2_000_000)], repeat(b"later")))
    assert set(raised.value.stored) == {0}


def test_each_key_of_many_chunks_is_in_its_partition(mq, logmq_topic):
    mq.create_topic(f"{logmq_topic}-5", 5)
    topic = mq.topic(f"{logmq_topic}-5", int)
    topic.send_many(range(10_000), key=lambda number: str(number % 700))
    assert [one.partition == partition_of(one.raw_key, 5) for one in topic.read()] == [True] * 10_000


LARGE = "x" * 500_000


@pytest.mark.parametrize(
    "values",
    [[LARGE] * 50, ["x"] * 3000 + [LARGE] * 40, ["x", None] * 1500 + [LARGE] * 40, [LARGE, "x"] * 50],
    ids=["large", "behind small ones", "behind tombstones", "mixed"],
)
def test_large_values_are_not_encoded_all_at_once(mq, logmq_topic, values):
    """The key function sees how far the call is ahead of the broker."""
    topic = mq.topic(logmq_topic, str)
    ahead = []
    numbers = count()

    def note_lead(value: str) -> str:
        if (number := next(numbers)) >= len(values) - 20:
            stored_count = mq.describe_topic(logmq_topic).partitions[0].end_offset
            ahead.append(values[stored_count:number].count(LARGE))
        return "k"

    topic.send_many(values, key=note_lead)
    assert max(ahead) < 15


@pytest.mark.parametrize("large_part", ["key", "headers"])
def test_large_keys_and_headers_are_not_encoded_all_at_once(mq, logmq_topic, large_part):
    mq.create_topic(name := f"{logmq_topic}-1", 1)
    ahead = []

    def note_lead(value: str) -> str:
        ahead.append(int(value) - mq.describe_topic(name).partitions[0].end_offset)
        return LARGE if large_part == "key" else "k"

    headers = {"note": LARGE} if large_part == "headers" else None
    mq.topic(name, str).send_many(list(map(str, range(30))), key=note_lead, headers=headers)
    assert max(ahead) < 15


def test_a_key_function_may_change_a_value_that_is_in_the_list_several_times(mq, logmq_topic):
    numbers = count()

    def stamp(value: dict) -> str:
        value["id"] = next(numbers)
        return str(value["id"])

    topic = mq.topic(logmq_topic, dict)
    topic.send_many([{}] * 30, key=stamp)
    assert [(one.key, one.value) for one in topic.read()] == [(str(number), {"id": number}) for number in range(30)]


def test_a_key_function_may_change_its_value_and_reuse_its_key(mq, logmq_topic):
    key = bytearray()

    def take_key(value: dict) -> bytearray:
        key[:] = value.pop("key").encode()
        return key

    topic = mq.topic(logmq_topic, dict)
    topic.send_many([{"key": str(number), "id": number} for number in range(30)], key=take_key)
    assert [(one.key, one.value) for one in topic.read()] == [(str(number), {"id": number}) for number in range(30)]


@dataclass
class Touchy:
    """Raises an error while it is read back or compared, if `fault` says so."""

    fault: str

    def __post_init__(self):
        if self.fault == "stop":
            raise StopIteration

    def __eq__(self, other):
        if self.fault == "compare":
            raise LookupError("cannot compare")
        return self.fault == other.fault

    __hash__ = None


@pytest.mark.parametrize(("fault", "error"), [("stop", StopIteration), ("compare", LookupError), (7, TypeError)])
def test_a_list_ends_at_the_first_value_whose_check_raises(mq, logmq_topic, fault, error):
    """A later value fails in an earlier step."""
    values = [Touchy("") for _ in range(300)]
    values[200].fault = fault
    values[250].fault = object()

    with pytest.raises(error, match="stored the first 200 messages"):
        mq.topic(logmq_topic, Touchy).send_many(values)
    assert len(list(mq.topic(logmq_topic).read())) == 200


@pytest.mark.parametrize("way", [list, iter])
def test_a_refusal_in_the_middle_of_a_chunk_is_accounted_for_in_all_partitions(mq, logmq_topic, way):
    mq.create_topic(name := f"{logmq_topic}-3", 3)
    values = [b"%d" % number for number in range(3000)]
    values[BAD_AT] += b" " * 2_000_000

    with pytest.raises(logmq.SendError) as raised:
        mq.topic(name).send_many(way(values), key=lambda value: None if int(value) % 7 == 0 else value[:4])

    stored = [(one.partition, int(one.value)) for one in mq.topic(name).read()]
    assert sorted(number for _, number in stored) == list(raised.value.stored)
    assert set(range(BAD_AT)) <= raised.value.stored
    assert not raised.value.unknown
    for partition in range(3):
        numbers = [number for place, number in stored if place == partition]
        assert numbers == sorted(numbers)
        if partition == partition_of(b"%d" % BAD_AT, 3):
            assert max(numbers) < BAD_AT


def test_a_value_that_cannot_be_decoded_affects_only_its_message(mq, logmq_topic):
    """Single messages and batches of several sizes take turns, so that they begin and end inside the chunks."""
    stored = [b"broken" if number % 97 == 0 else b"%d" % number for number in range(1, 1500)]
    mq.topic(logmq_topic).send_many(stored)

    messages = mq.topic(logmq_topic, int).read()
    read = []
    for size in (1, 3, 400, 1, 255, 2000):
        read += [next(messages), *next(messages.batches(size))]
    read += messages

    def text_of(message) -> bytes:
        try:
            return b"%d" % message.value
        except logmq.DecodeError:
            return b"broken"

    assert list(map(text_of, read)) == stored


def test_a_group_commits_only_what_its_loop_has_consumed(mq, logmq_topic):
    topic = mq.topic(logmq_topic, int)
    topic.send_many(list(range(1000)))
    for first in (0, 300, 600):
        with topic.subscribe(f"{logmq_topic}-group") as messages:
            assert next(messages).value == first
            next(message for message in messages if message.value == first + 300)
