"""A task that ends with `return outbox.enqueue(...)` has done its work, and must not fail."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, NamedTuple

import msgspec
import pydantic
import pytest

import logmq

SHAPES = {
    "alone": lambda job: job,
    "in a list": lambda job: [job, job],
    "nested": lambda job: {"count": 1, "jobs": [job]},
}


@dataclass(frozen=True, slots=True)
class Data:
    job: Any


class Model(pydantic.BaseModel, frozen=True, extra="allow"):
    job: Any


class Struct(msgspec.Struct, frozen=True):
    job: Any


class Named(NamedTuple):
    job: Any


OBJECTS = {
    Data: lambda job: Data([job]),
    Model: lambda job: Model(job=job, extra=job),
    Struct: Struct,
    Named: Named,
    set[None]: lambda job: {job},
    frozenset[None]: lambda job: frozenset({job}),
}


@pytest.fixture
def database_url(new_database):
    return new_database("sqlite")


@pytest.mark.parametrize("shape", SHAPES)
def test_a_returned_job_is_stored_as_none(shop, shape):
    @shop.log.task
    def order():
        with shop.engine.begin() as connection:
            return SHAPES[shape](shop.outbox.enqueue(connection, shop.ship, 1))

    job = order.enqueue()
    assert shop.work() == [1]
    assert job.result() == SHAPES[shape](None)


@pytest.mark.parametrize("kind", OBJECTS)
def test_a_job_in_a_returned_object_is_stored_as_none(shop, kind):
    def order():
        with shop.engine.begin() as connection:
            return OBJECTS[kind](shop.outbox.enqueue(connection, shop.ship, 1))

    order.__annotations__["return"] = kind
    job = shop.log.task(order).enqueue()
    assert shop.work() == [1]
    assert job.result() == OBJECTS[kind](None)


def test_any_job_fits_the_return_type_none(shop):
    @shop.log.task(strict=True)
    async def order() -> tuple[int, None]:
        return 7, await shop.ship.aenqueue(1)

    job = order.enqueue()
    assert shop.work() == [1]
    assert job.result() == (7, None)


def test_other_values_that_are_not_json_are_still_refused(shop):
    @shop.log.task
    def order(is_cyclic: bool):
        value = [shop.ship.enqueue(1)]
        value.append(value if is_cyclic else object())
        return value

    jobs = [order.enqueue(is_cyclic) for is_cyclic in (False, True)]
    shop.log.work(timeout=0)
    for job in jobs:
        with pytest.raises(logmq.TaskFailed, match="cannot store the return value"):
            job.result()
    assert shop.shipped == [1, 1]
