"""Handlers choose their types of event, and can be kept from ever going past one."""

from collections.abc import Hashable
from dataclasses import dataclass
from typing import Annotated, Any, Literal, NewType, Optional, Protocol, TypedDict, TypeVar

import pytest
from msgspec import defstruct
from pydantic import Field, create_model
from tests.simulation.product.simulation import Simulation, on_either_engine, on_one_broker

import logmq
from logmq.api.task_queue.tombstones import allows_none


@dataclass
class Paid:
    type: Literal["Paid"] = "Paid"


@dataclass
class Moved:
    type: Literal["Moved"] = "Moved"


@pytest.mark.parametrize("never_skip", [None, True])
@on_either_engine
async def test_a_new_type_holds_up_its_key_until_new_code_comes(simulation: Simulation, never_skip) -> None:
    handled = []

    def version(kind: object) -> logmq.AsyncClient:
        mq = simulation.client()

        @mq.topic("orders", kind).handler("shipping", never_skip=never_skip, backoff=0.001)
        async def ship(event: logmq.Record) -> None:
            handled.append(f"{event.key} {event.value.type}")

        return mq

    old, new = version(Paid), version(Paid | Moved)
    orders = new.topic("orders", Paid | Moved)
    await orders.send_many([Moved(), Paid()], key="a")
    await orders.send(Paid(), key="b")
    await simulation.work(old, timeout=3)

    queue = new.queue("shipping", orders)
    (stuck,) = await queue.list_jobs("delayed") or (await queue.list_jobs("ready"))[:1]
    assert (handled, stuck.attempts > 10) == (["b Paid"], True)
    assert "is not of type Paid" in stuck.error
    (problem,) = (await queue.info()).problems
    assert f"logmq group cancel shipping orders {stuck.id}" in problem

    await simulation.work(new, timeout=10)
    assert handled == ["b Paid", "a Moved", "a Paid"]
    assert (await queue.info()).problems == []


@on_one_broker
async def test_a_handler_gets_only_its_types_or_is_refused(simulation: Simulation) -> None:
    mq, shipped = simulation.client(), []
    orders = mq.topic("orders", Paid | Moved)

    @orders.handler("shipping", types=Paid)
    def ship(event: Paid) -> None:
        shipped.append(event)

    with pytest.raises(TypeError, match="handler bill takes Paid, but would also get Moved; pass types=Paid"):

        @orders.handler("billing", name="bill")
        async def bill(event: logmq.Record[Paid]) -> None: ...

    await orders.send_many([Moved(), None, Paid()], key="a")
    await simulation.work(mq, timeout=1)
    assert shipped == [Paid()]
    assert (await mq.queue("shipping", orders).info()).failed == 0


@on_one_broker
async def test_a_handler_skips_tombstones_only_if_its_annotation_excludes_none(simulation: Simulation) -> None:
    mq = simulation.client()
    orders = mq.topic("orders", Paid)
    skipping = {"value": Paid, "batch": list[Paid]}
    getting = {"optional": Paid | None, "bare": None, "record": logmq.Record[Paid]}
    getting |= {"optional batch": list[Paid | None], "bare batch": None, "record batch": list[logmq.Record[Paid]]}
    handled = {name: [] for name in skipping | getting}

    def define(name: str, annotation: object) -> None:
        async def handle(event):
            events = event if "batch" in name else [event]
            handled[name] += [one.value if "record" in name else one for one in events]

        handle.__annotations__ = {} if annotation is None else {"event": annotation}
        orders.handler(name.replace(" ", "-"), name=name, batch_size=10 if "batch" in name else None)(handle)

    for name, annotation in (skipping | getting).items():
        define(name, annotation)
    await orders.send_many([Paid(), None, Paid()], key="a")
    await orders.send(None, key="b")
    await simulation.work(mq, timeout=1)

    for name, values in handled.items():
        assert (values.count(Paid()), values.count(None)) == (2, 0 if name in skipping else 2), name
        info = await mq.queue(name.replace(" ", "-"), orders).info()
        assert (info.ready, info.delayed, info.failed) == (0, 0, 0), name


class Row(TypedDict):
    id: int


class HasType(Protocol):
    type: str


class Printable(Protocol):
    def __repr__(self) -> str: ...


type Maybe[T] = T | None


def test_which_annotations_allow_none() -> None:
    allowing = [Any, object, Hashable, Printable, Maybe[Paid], Annotated[Paid | None, ""], Literal["a", None]]
    allowing += [Optional[Paid], TypeVar("T"), TypeVar("T", bound=Paid | None), TypeVar("T", Paid, None)]  # noqa: UP045
    excluding = [Paid | Moved, Row, HasType, bytes, float, dict[str, Any], list[None], Literal["a"]]
    excluding += [Annotated[Paid, ""], NewType("Id", int), TypeVar("T", bound=Paid), TypeVar("T", Paid, Moved)]
    assert list(filter(allows_none, allowing + excluding)) == allowing


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"types": "Paid"}, "takes classes"),
        ({"types": [Paid, int]}, "takes classes"),
        ({"types": []}, "must not be empty"),
        ({"never_skip": 1}, "never_skip must be"),
        ({"never_skip": True, "max_attempts": 3}, "leave out"),
        ({"never_skip": True, "retry_on": OSError}, "leave out"),
    ],
)
def test_wrong_options_are_refused(options, message) -> None:
    with logmq.Client() as mq, pytest.raises((TypeError, ValueError), match=message):
        mq.topic("orders", Paid | Moved).handler("shipping", **options)(lambda event: None)


def test_only_a_union_without_tags_is_warned_of(caplog) -> None:
    first, second = (create_model(name, type=(Literal[name], name)) for name in "AB")
    untagged = Paid | defstruct("Refunded", ["cents"])
    with logmq.Client() as mq:
        mq.topic("orders", Paid | Moved | None)
        mq.topic("orders", defstruct("A", [], tag=True) | defstruct("B", [], tag=True))
        mq.topic("orders", Annotated[first | second, Field(discriminator="type")])
        assert "only their fields" not in caplog.text
        mq.topic("orders", untagged)
        mq.topic("orders", untagged)
    assert caplog.text.count("only their fields tell Paid and Refunded apart") == 1


@on_one_broker
async def test_the_receipt_of_several_events_is_the_next_condition(simulation: Simulation) -> None:
    entries = simulation.client().topic("entries", int)
    count, receipt = await entries.send_many([1, 2], key="a", if_last=None, with_receipt=True)
    assert (count, receipt.offset) == (2, 1)
    assert await entries.send_many([3], key="a", if_last=receipt) == 1
    with pytest.raises(logmq.Conflict):
        await entries.send_many([4], key="a", if_last=receipt)
    with pytest.raises(ValueError, match="needs if_last or if_end"):
        await entries.send_many([4], with_receipt=True)
