"""A task that ends with `return outbox.enqueue(...)` has done its work, and must not fail."""

from dataclasses import dataclass
from typing import Any, NamedTuple
from uuid import UUID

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
    set[str]: lambda job: {job},
    frozenset[str]: lambda job: frozenset({job}),
}


@pytest.fixture
def database_url(new_database):
    return new_database("sqlite")


@pytest.mark.parametrize("shape", SHAPES)
def test_a_returned_job_is_stored_as_its_uuid(shop, shape):
    shipments = []

    @shop.log.task
    def order():
        with shop.engine.begin() as connection:
            shipments.append(shop.outbox.enqueue(connection, shop.ship, 1))
        return SHAPES[shape](shipments[0])

    job = order.enqueue()
    assert shop.work() == [1]
    assert job.result() == SHAPES[shape](shipments[0].uuid)


@pytest.mark.parametrize("kind", OBJECTS)
def test_a_job_in_a_returned_object_is_stored_as_its_uuid(shop, kind):
    shipments = []

    def order():
        with shop.engine.begin() as connection:
            shipments.append(shop.outbox.enqueue(connection, shop.ship, 1))
        return OBJECTS[kind](shipments[0])

    order.__annotations__["return"] = kind
    job = shop.log.task(order).enqueue()
    assert shop.work() == [1]
    assert job.result() == OBJECTS[kind](shipments[0].uuid)


@pytest.mark.parametrize(("kind", "expected"), [(None, type(None)), (str | None, str), (UUID | None, UUID)])
def test_a_returned_job_gets_the_return_type(shop, kind, expected):
    def order():
        return shop.ship.enqueue(1)

    order.__annotations__["return"] = kind
    job = shop.log.task(order).enqueue()
    assert shop.work() == [1]
    assert type(job.result()) is expected


def test_any_job_fits_the_return_type_none(shop):
    @shop.log.task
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
